/**
 * Tests `client lock` and `client elect` against real nodes: mutual exclusion while the leader is
 * killed, signals, lost locks and killed clients.
 */
import { afterAll, beforeAll, expect } from "bun:test";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../src/base/assert.ts";
import { freePorts } from "../support/harness/ports.ts";
import { waitForExit } from "../support/harness/processes.ts";
import {
  buildExecutable,
  type ExecutableResult,
  eventually,
  executable,
  RealCluster,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";
import { posixTest } from "../support/harness/skip.ts";

let cluster: RealCluster;
const folder = temporaryFolder();
/**
 * A shell loop condition that is true while these tests are running. It makes the loops exit even
 * if a test fails or this process is killed.
 */
const testsRun = `[ -d ${folder} ] && kill -0 ${process.pid}`;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort: await freePorts(), flags: ["--http=off"] });
});

afterAll(async () => {
  await cluster?.destroy();
  rmSync(folder, { recursive: true, force: true });
});

const file = (name: string): string => join(folder, name);
const linesOf = (name: string): readonly string[] => {
  const text = existsSync(file(name)) ? readFileSync(file(name), "utf8") : "";
  return text.split("\n").filter((line) => line !== "");
};

/** Starts a client command with the temporary folder as its working directory. */
function start(...args: readonly string[]) {
  const child = Bun.spawn([executable, "client", ...args], {
    cwd: folder,
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
    env: { ...process.env, NO_COLOR: "1", RUSTY_BOAT_DATA: cluster.folder },
  });
  const result = async (): Promise<ExecutableResult> => {
    const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
    return { exit: await child.exited, stdout, stderr };
  };
  return { child, result: result() };
}

const run = (...args: readonly string[]): Promise<ExecutableResult> => start(...args).result;

const appears = (name: string): Promise<string> =>
  eventually(`${name} is written`, () => linesOf(name)[0] ?? null);

posixTest(
  "only one command runs at a time and fencing tokens increase, even if the leader is killed",
  async () => {
    const critical =
      "mkdir inside || echo shared >> violations; echo $RUSTY_BOAT_FENCING_TOKEN >> tokens; " +
      "sleep 0.03; rmdir inside";
    const contend = async (): Promise<void> => {
      for (let round = 0; round < 4; round++) {
        const { exit, stderr } = await run("lock", "a", "--ttl", "20s", "--", "sh", "-c", critical);
        expect({ exit, stderr }).toEqual({ exit: 0, stderr: "" });
      }
    };
    const all = Promise.all([contend(), contend(), contend()]);
    await eventually("three commands have held the lock", () =>
      linesOf("tokens").length >= 3 ? "yes" : null,
    );
    const leader = await cluster.leader();
    await cluster.runClusterCommand("kill", `${leader}`);
    await all;
    await cluster.runClusterCommand("restart", `${leader}`);
    const tokens = linesOf("tokens").map(Number);
    expect(linesOf("violations")).toEqual([]);
    expect(tokens).toHaveLength(12);
    expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
  },
);

posixTest(
  "signals are forwarded to the command, its exit code is returned, and the lock is released immediately",
  async () => {
    const script = `trap 'echo term >> heard; exit 9' TERM; echo up > up; while ${testsRun}; do sleep 0.02; done`;
    const holder = start("lock", "b", "--ttl", "60s", "--", "sh", "-c", script);
    await appears("up");
    expect((await run("lock", "b", "--wait", "0", "--", "true")).exit).toBe(1);
    holder.child.kill("SIGTERM");
    expect((await holder.result).exit).toBe(9);
    expect(linesOf("heard")).toEqual(["term"]);
    const sleeper = start(
      "lock",
      "b",
      "--ttl",
      "60s",
      "--",
      "sh",
      "-c",
      "echo up > up2; sleep 60; :",
    );
    await appears("up2");
    sleeper.child.kill("SIGINT");
    await sleeper.result;
    // A shell stops its script only if the client dies of the signal.
    expect(sleeper.child.signalCode).toBe("SIGINT");
    const trapping = "trap 'exit 3' INT; echo up > up3; while :; do sleep 1; done";
    const handler = start("lock", "b", "--", "sh", "-c", trapping);
    await appears("up3");
    handler.child.kill("SIGINT");
    expect((await handler.result).exit).toBe(3);
    const plain = start("lock", "b", "--", "sh", "-c", "exit 130");
    expect([(await plain.result).exit, plain.child.signalCode]).toEqual([130, null]);
    const next = await run("lock", "b", "--wait", "5s", "--", "sh", "-c", "cat; exit 3");
    expect(next).toEqual({ exit: 3, stdout: "", stderr: "" });
  },
);

posixTest("a signal makes a waiting client leave the lock's queue and exit", async () => {
  const holder = start("lock", "c", "--", "sh", "-c", "echo up > held; sleep 60; :");
  await appears("held");
  const waiter = start("lock", "c", "--ttl", "60s", "--", "touch", "never");
  const waiting = async () =>
    JSON.parse((await run("lock", "c", "--show", "--json")).stdout || "{}").waiting?.length ?? 0;
  await eventually("the second client waits", async () => ((await waiting()) === 1 ? "yes" : null));
  waiter.child.kill("SIGTERM");
  const { exit, stderr } = await waiter.result;
  expect({ exit, stderr }).toEqual({
    exit: 143,
    stderr: 'lock "c" was interrupted; the command was not run\n',
  });
  expect(await waiting()).toBe(0);
  expect(existsSync(file("never"))).toBe(false);
  holder.child.kill("SIGTERM");
  await holder.result;
});

posixTest("if the command cannot be executed, the lock is released", async () => {
  expect((await run("lock", "d", "--", "no-such-command")).exit).toBe(127);
  expect((await run("lock", "d", "--", "/etc/passwd")).exit).toBe(126);
  expect((await run("lock", "d", "--show", "--json")).exit).toBe(1);
});

posixTest(
  "if the lock is lost, the command and its child processes are killed, even if they ignore signals",
  async () => {
    const mortal = `sh -c 'trap "" HUP; echo $$ > mortal; while ${testsRun}; do sleep 0.02; done'; :`;
    const args = ["client", "lock", "j", "--ttl", "4s", "--data", cluster.folder];
    const onTerminal = Bun.spawn([executable, ...args, "--", "sh", "-c", mortal], {
      ...{ cwd: folder, terminal: { data: () => undefined } },
    });
    const script =
      `trap '' TERM; sh -c 'trap "" TERM; echo $$ > below; while ${testsRun}; do sleep 0.02; done' & ` +
      `echo $$ > above; while ${testsRun}; do sleep 0.02; done`;
    const holder = start("lock", "e", "--ttl", "4s", "--", "sh", "-c", script);
    const pids = [
      Number(await appears("above")),
      Number(await appears("below")),
      Number(await appears("mortal")),
    ];
    await Promise.all([1, 2, 3].map((id) => cluster.runClusterCommand("pause", `${id}`)));
    try {
      const { exit, stderr } = await holder.result;
      expect(exit).toBe(124);
      expect(stderr).toContain('error[lock-lost]: lock "e" was lost while the command ran');
      expect(stderr).toContain("the command was terminated (SIGKILL)");
      expect(await onTerminal.exited).toBe(124);
      for (const pid of pids) await waitForExit(pid);
    } finally {
      await Promise.all([1, 2, 3].map((id) => cluster.runClusterCommand("resume", `${id}`)));
    }
    await cluster.leader();
  },
);

posixTest(
  "if the client is killed, its command is killed, and the lock expires with its lease [slow]",
  async () => {
    const script = "echo $$ > killed; sleep 60; :";
    const holder = start("lock", "f", "--ttl", "4s", "--", "sh", "-c", script);
    const pid = Number(await appears("killed"));
    holder.child.kill("SIGKILL");
    await holder.result;
    await waitForExit(pid);
    expect((await run("lock", "f", "--", "true")).exit).toBe(0);
  },
);

posixTest(
  "if the client is suspended, its command is suspended and does not continue without the lock [slow]",
  async () => {
    const script = `while ${testsRun}; do echo x >> count; sleep 0.01; done`;
    const holder = start("lock", "g", "--ttl", "4s", "--", "sh", "-c", script);
    await appears("count");
    holder.child.kill("SIGTSTP");
    const counts = await run(
      "lock",
      "g",
      "--",
      "sh",
      "-c",
      "wc -l < count; sleep 0.1; wc -l < count",
    );
    expect(counts.exit).toBe(0);
    const [before, after] = counts.stdout.trim().split("\n").map(Number);
    expect(before).toBe(must(after, "the output has two lines"));
    holder.child.kill("SIGCONT");
    expect((await holder.result).exit).toBe(124);
    expect(linesOf("count")).toHaveLength(must(after, "the output has two lines"));
  },
);

posixTest("`elect --observe` prints every leader", async () => {
  const observer = Bun.spawn([executable, "client", "elect", "h", "--observe", "--sexpr"], {
    ...{ stdin: "ignore", stdout: Bun.file(file("leaders")), stderr: "ignore" },
    env: { ...process.env, NO_COLOR: "1", RUSTY_BOAT_DATA: cluster.folder },
  });
  expect(await appears("leaders")).toContain('(name "h") (leader null)');
  const first = start("elect", "h", "--as", "one", "--json");
  const show = async () =>
    JSON.parse((await run("elect", "h", "--show", "--json")).stdout || '{"waiting":[]}');
  await eventually("the first candidate leads", async () =>
    (await show()).holder?.owner === "one" ? "yes" : null,
  );
  const second = start("elect", "h", "--", "sh", "-c", "echo $RUSTY_BOAT_LOCK_KEY");
  await eventually("the second candidate waits", async () =>
    (await show()).waiting.length === 1 ? "yes" : null,
  );
  first.child.kill("SIGINT");
  const led = await first.result;
  expect(led.exit).toBe(130);
  const { token } = JSON.parse(led.stdout);
  expect((await second.result).stdout).toMatch(/^elect\/h\/[0-9a-f]{12}\n$/);
  const leaders = await eventually("there is no leader", () => {
    const lines = linesOf("leaders");
    return lines.length > 3 ? lines : null;
  });
  observer.kill("SIGINT");
  expect(await observer.exited).toBe(130);
  expect(leaders).toHaveLength(4);
  expect(leaders[1]).toMatch(new RegExp(`\\(token ${token}\\) .*\\(owner "one"\\)`));
  expect(leaders[3]).toContain("(leader null)");
});

posixTest(
  "on a terminal, the command can read keyboard input and receives SIGINT only once",
  async () => {
    let screen = "";
    const decoder = new TextDecoder();
    const script =
      "trap 'echo int >> ints' INT; echo ready; read -r line; echo \"read $line\"; read -r line; exit 5";
    const args = ["client", "lock", "i", "--data", cluster.folder, "--", "sh", "-c", script];
    const child = Bun.spawn([executable, ...args], {
      cwd: folder,
      terminal: {
        data: (_terminal, bytes) => {
          screen += decoder.decode(bytes, { stream: true });
        },
      },
    });
    const sees = (text: string) =>
      eventually(`the screen shows ${text}`, () => (screen.includes(text) ? "yes" : null));
    const type = (text: string) => must(child.terminal, "the process has a terminal").write(text);
    await sees("ready");
    type("hello\r");
    await sees("read hello");
    type("\u0003");
    await appears("ints");
    type("\r");
    expect(await child.exited).toBe(5);
    expect(linesOf("ints")).toEqual(["int"]);
  },
);
