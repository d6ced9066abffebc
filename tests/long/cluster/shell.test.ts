/**
 * Tests the executable in a shell on a real terminal. It compares `client lock` with `flock`, and
 * checks what survives when the terminal closes.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { waitForExit } from "../../support/harness/processes.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacksLinux, lacksProgram } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const folder = temporaryFolder();
let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http=off"] });
  writeFileSync(join(folder, "input"), "select 1;\n");
  writeFileSync(join(folder, "no-interpreter"), "echo ran\n", { mode: 0o755 });
});

afterAll(async () => {
  await cluster?.destroy();
  rmSync(folder, { recursive: true, force: true });
});

/**
 * Runs a Bash script on a new terminal, and returns the screen. Each time that a question mark
 * appears, the next of `keys` is typed.
 */
async function runOnTerminal(script: string, keys: readonly string[] = []): Promise<string> {
  let screen = "";
  let typed = 0;
  await using shell = Bun.spawn(["bash", "-c", `stty -echo; trap 'printf END' EXIT; ${script}`], {
    cwd: folder,
    env: { ...process.env, NO_COLOR: "1", RB: executable, RUSTY_BOAT_DATA: cluster.folder },
    terminal: {
      data(terminal, bytes) {
        screen += Buffer.from(bytes).toString();
        while (typed < screen.split("?").length - 1) terminal.write(keys[typed++] ?? "");
      },
    },
  });
  await eventually(`the end of: ${script}`, () => screen.includes("END") || null);
  await shell.exited;
  shell.terminal?.close();
  return screen.replace("END", "").replace(/\s+/g, " ").trim();
}

type Comparison = {
  /** A script in which `@` stands for the program that takes the lock. */
  readonly script: string;
  readonly keys?: readonly string[];
  readonly flags?: string;
  readonly screen: string;
  /** Our screen, if it differs. docs/reference/client.md lists these differences. */
  readonly ours?: string;
};

const [ctrlC, ctrlZ] = ["\u0003", "\u001a"];
const askPassword = `@ sh -c 'exec 3< /dev/tty; echo "password?"; read -r word <&3; echo $word; cat' < input 2> /dev/null`;
const waitForKey = `sh -c 'echo "ready?"; read -r word < /dev/tty; echo $word'`;

const comparisons: Record<string, Comparison> = {
  "exit codes": {
    script: `@ sh -c 'exit 3'; echo $?; @ sh -c 'kill $$'; echo $?`,
    screen: "3 143",
  },
  "arguments and pipes": {
    script: `echo in | @ sh -c 'cat; printf "[%s]" "$@"' sh 'a b' '' --json | cat`,
    screen: "in [a b][][--json]",
  },
  "a closed pipe": { script: "set -o pipefail; @ yes | head -1; echo $?", screen: "y 141" },
  "the keyboard": { script: `@ ${waitForKey}`, keys: ["yes\r"], screen: "ready? yes" },
  "a password with --tty": {
    ...{ script: askPassword, flags: "--tty", keys: ["sesame\r"] },
    screen: "password? sesame select 1;",
  },
  "a password without --tty": {
    ...{ script: askPassword, keys: ["sesame\r"] },
    ...{ screen: "password? sesame select 1;", ours: "" },
  },
  "process substitution": {
    script: "@ cat <(echo a) - <(echo b) < input",
    screen: "a select 1; b",
  },
  "numbered descriptors": {
    script: `@ bash -c 'cat <&3 >&900' 3< input 900> output; cat output`,
    screen: "select 1;",
  },
  "a descriptor that a variable names": {
    script: `FILE=/proc/self/fd/7 @ sh -c 'cat $FILE' 7< input`,
    screen: "select 1;",
  },
  "a descriptor that the command does not name": {
    script: "@ ls /proc/self/fd 9< input | grep -cx 9",
    ...{ screen: "1", ours: "0" },
  },
  "Ctrl-Z and fg": {
    script: `set -m; @ ${waitForKey} < input; echo "stopped?"; fg > /dev/null`,
    ...{ flags: "--tty", keys: [ctrlZ, "resumed\r"] },
    screen: expect.stringMatching(/^ready\? .*stopped\? resumed$/),
  },
  "Ctrl-C in a loop": {
    script: `for i in 1 2; do @ ${waitForKey}; echo $?; done`,
    ...{ keys: [ctrlC], screen: "ready?" },
  },
  nohup: {
    script: `nohup @ sh -c 'kill -HUP $PPID $$; echo alive' < input 2>&1 | cat`,
    ...{ flags: "--tty", screen: "alive" },
  },
  "a trap under nohup": {
    script: `nohup @ sh -c 'trap "echo reload" HUP; kill -HUP $$' < input 2>&1 | cat`,
    ...{ screen: "", ours: "reload" },
  },
  "an ignored SIGHUP, with an unusual variable": {
    script: `trap '' HUP; env app.mode=on @ bash -c 'kill -HUP 0; printenv app.mode'`,
    ...{ flags: "--tty", screen: "on" },
  },
  "SIGHUP without nohup": { script: `@ sh -c 'kill -HUP $$'; echo $?`, screen: "129" },
  "another ignored signal": {
    script: `trap '' TERM; @ sh -c 'kill $$'; echo $?`,
    ...{ screen: "0", ours: "143" },
  },
  "a missing program": { script: "@ ./missing 2> /dev/null; echo $?", screen: "69", ours: "127" },
  "a script without #!": {
    script: "@ ./no-interpreter 2> /dev/null; echo $?",
    ...{ screen: "ran 0", ours: "126" },
  },
};

const lock = '"$RB" client lock deploy --ttl 60s --timeout 60s';

describe.skipIf(lacksLinux() || lacksProgram("flock"))("in a shell", () => {
  test.each(Object.entries(comparisons))(
    "`client lock` and `flock` differ only as documented: %s",
    async (_, { script, keys, flags = "", screen, ours = screen }) => {
      const under = (program: string) =>
        runOnTerminal(script.replaceAll("@ ", `${program} `), keys);
      expect([await under("flock file"), await under(`${lock} ${flags} --`)]).toEqual([
        screen,
        ours,
      ]);
    },
  );

  test("the command gets the shell's descriptors, but neither the secret's nor the client's own", async () => {
    const list = "sh -c 'ls -1 /proc/self/fd' /dev/fd/{3..99} 7< input";
    const expected = await runOnTerminal(list);
    for (const start of [
      `${lock} --secret-file <(cat ${cluster.secretFile})`,
      `${lock} --secret-file /dev/fd/3 3< ${cluster.secretFile} 8<&3`,
      `RUSTY_BOAT_SECRET_FILE=/dev/fd/9 "$RB" client elect jobs 9< ${cluster.secretFile}`,
    ])
      expect(await runOnTerminal(`${start} -- ${list}`)).toBe(expected);
  });

  test.each([
    ["its input is a file", lock],
    ["--tty finds no terminal", `setsid --wait ${lock} --tty`],
  ])("a lost lock stops the command's orphans if %s", async (_, start) => {
    const command = `(sleep 300 & echo $! > orphan); "$RB" client del $RUSTY_BOAT_LOCK_KEY --timeout 60s; sleep 300`;
    const script = `${start} --ttl 10s -- nohup sh -c '${command}' < input > /dev/null 2>&1; echo $?`;
    expect(await runOnTerminal(script)).toBe("124");
    await waitForExit(Number(readFileSync(join(folder, "orphan"), "utf8")));
  });

  // SIGUSR1 can overtake SIGHUP, so the command ends only after a second round trip.
  const awaitSignals = (steps: string) =>
    `sh -c 'trap "seen=1" USR1; ${steps}; kill -HUP $PPID; for i in 1 2; do seen=; kill -USR1 $PPID; until [ $seen ]; do sleep 0.05; done; done; echo end' < input 2> /dev/null`;
  const trapHangup = 'trap "echo reload" HUP';

  test.each([
    ["reaches a handler", "", trapHangup, "reload end"],
    ["reaches a handler without a terminal", "setsid --wait", trapHangup, "reload end"],
    ["spares a command without a handler", "", ":", "end"],
  ])("under nohup, a SIGHUP for the client %s", async (_, prefix, steps, screen) => {
    const script = `${prefix} nohup ${lock} -- ${awaitSignals(steps)} | cat`;
    expect(await runOnTerminal(script)).toBe(screen);
  });

  test("under nohup, the SIGHUP of a closed terminal does not reach a handler", async () => {
    const command = awaitSignals(
      `${trapHangup}; echo > started; until [ -e closed ] || [ ! -e input ]; do sleep 0.05; done`,
    );
    await runOnTerminal(`mkfifo started; nohup ${lock} -- ${command} > log & cat started`);
    writeFileSync(join(folder, "closed"), "");
    const log = () => readFileSync(join(folder, "log"), "utf8");
    await eventually("the command's end", () => log().includes("end") || null);
    expect(log()).toBe("end\n");
  });

  test("under nohup, a program that cannot be started is reported as usual", async () => {
    const screen = await runOnTerminal(
      `trap '' HUP; ${lock} --tty -- ./missing; ${lock} --tty -- ./input`,
    );
    expect(screen).toMatch(/no-such-command.*command-not-executable/);
  });

  test.each([
    ["ignored", "''", [0]],
    // The signal can arrive before the input ends, while the process exits, or too late.
    ["not ignored", "-", [143, 129, 0]],
  ])(
    "if SIGHUP is %s, a closed terminal ends the prompt without running the half-typed line",
    async (_, action, exits) => {
      let screen = "";
      await using prompt = Bun.spawn(["bash", "-c", `trap ${action} HUP; exec "$RB" client`], {
        env: { ...process.env, RB: executable, RUSTY_BOAT_DATA: cluster.folder },
        terminal: {
          data(_, bytes) {
            screen += Buffer.from(bytes).toString();
          },
        },
      });
      await eventually("the prompt", () => screen.includes("rusty-boat>") || null);
      prompt.terminal.write("put half typed");
      await eventually("the echo", () => screen.includes("typed") || null);
      prompt.terminal.close();
      expect(exits).toContain(await prompt.exited);
      const get = ["client", "get", "half", "--data", cluster.folder, "--timeout=30s"];
      expect((await runExecutable(get)).exit).toBe(1);
    },
  );

  test("under nohup, a cluster and its node survive SIGHUP, and SIGTERM still stops them", async () => {
    const data = join(folder, "second");
    const log = join(folder, "second.txt");
    const flags = ["--data", data, "--base-port", `${basePort + 2}`, "--http=off"];
    await using up = Bun.spawn(["nohup", executable, "cluster", "up", "1", ...flags], {
      stdout: Bun.file(log),
      stderr: "ignore",
    });
    await eventually(
      "the cluster is ready",
      () => (existsSync(log) && readFileSync(log, "utf8").includes("ready")) || null,
    );
    for (const pid of [up.pid, readClusterFile(data).nodes[0].pid]) process.kill(pid, "SIGHUP");
    expect(
      (await runExecutable(["client", "put", "a", "1", "--data", data, "--timeout=30s"])).exit,
    ).toBe(0);
    expect(readFileSync(log, "utf8")).not.toContain("stopping");
    up.kill("SIGTERM");
    expect(await up.exited).toBe(0);
  });
});
