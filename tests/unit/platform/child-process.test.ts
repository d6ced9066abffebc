/**
 * Tests child processes: which processes receive a signal, exit codes, and the reaper that stops
 * orphans.
 */
import { afterAll, expect, test } from "bun:test";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { OperatorError } from "../../../src/base/error.ts";
import {
  type ChildProcess,
  type ProcessGroup,
  shellExitCode,
  startChildProcess,
} from "../../../src/platform/child-process.ts";
import { isProcessAlive, waitForExit } from "../../support/harness/processes.ts";
import { eventually, temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksLinux, posixTest } from "../../support/harness/skip.ts";

const folder = temporaryFolder();
/**
 * The condition for shell loops. It ends the loops when this file's tests are over, even if a test
 * fails or this process is killed.
 */
const testsRun = `[ -d ${folder} ] && kill -0 ${process.pid}`;
const children: ChildProcess[] = [];
const parents: Bun.Subprocess[] = [];

afterAll(() => {
  for (const child of children) child.signal("SIGKILL");
  for (const parent of parents) parent.kill("SIGKILL");
  rmSync(folder, { recursive: true, force: true });
});

let files = 0;
const newPath = (): string => join(folder, `file-${++files}`);
const readLine = (path: string): Promise<string> =>
  eventually(`${path} is written`, () =>
    existsSync(path) && readFileSync(path, "utf8").endsWith("\n")
      ? readFileSync(path, "utf8").trim()
      : null,
  );

function start(script: string, group: ProcessGroup = "own-group"): ChildProcess {
  // The redirect discards the shell's messages about signals.
  const argv = ["sh", "-c", `exec >/dev/null 2>&1; ${script}`];
  const child = startChildProcess({
    argv,
    environment: { TOKEN: "7" },
    gracePeriodMs: 50,
    group,
    stdin: "inherit",
  });
  children.push(child);
  return child;
}

posixTest(
  "a command receives its environment variables, and its exit status is reported",
  async () => {
    const path = newPath();
    expect(await start(`echo $TOKEN > ${path}; exit 3`).ended).toEqual({ code: 3, signal: null });
    expect(await readLine(path)).toBe("7");
    const end = await start("kill -9 $$").ended;
    expect(end).toEqual({ code: null, signal: "SIGKILL" });
  },
);

test("the shell exit code is the command's exit code, or 128 plus the signal number", () => {
  expect(shellExitCode({ code: 3, signal: null })).toBe(3);
  const exitCodeOf = (signal: string) => shellExitCode({ code: null, signal });
  expect(["SIGHUP", "SIGINT", "SIGKILL", "SIGTERM"].map(exitCodeOf)).toEqual([129, 130, 137, 143]);
});

for (const group of ["own-group", "shared-group"] as const) {
  posixTest(
    `${group}: a command killed by a signal counts as running until its children exit, and SIGKILL reaches them`,
    async () => {
      const [parentPath, childPath] = [newPath(), newPath()];
      const stubborn = `sh -c 'trap "" TERM; echo $$ > ${childPath}; while ${testsRun}; do sleep 0.02; done'`;
      const child = start(`${stubborn} & echo $$ > ${parentPath}; wait; :`, group);
      const [parent, pid] = [Number(await readLine(parentPath)), Number(await readLine(childPath))];
      const wasAliveAtEnd = child.ended.then(() => isProcessAlive(pid));
      child.signal("SIGTERM");
      await waitForExit(parent);
      // Once a later command has exited, the first command's exit must have been handled too.
      await start(":").ended;
      expect(isProcessAlive(pid)).toBe(true);
      child.signal("SIGKILL");
      expect(await wasAliveAtEnd).toBe(false);
      expect((await child.ended).signal).toBe("SIGTERM");
    },
  );

  posixTest(`${group}: SIGUSR1 reaches only the command itself`, async () => {
    const [parentPath, childPath] = [newPath(), newPath()];
    const child = start(
      `trap 'echo usr1 > ${parentPath}' USR1; sh -c 'echo $$ > ${childPath}; while ${testsRun}; do sleep 0.02; done' & wait; wait`,
      group,
    );
    const pid = Number(await readLine(childPath));
    child.signal("SIGUSR1");
    expect(await readLine(parentPath)).toBe("usr1");
    expect(isProcessAlive(pid)).toBe(true);
    child.signal("SIGKILL");
    await waitForExit(pid);
  });
}

posixTest(
  "in the terminal's process group, signals that the terminal delivers itself are not forwarded",
  async () => {
    const path = newPath();
    const child = start(
      `trap 'echo int >> ${path}' INT; trap 'echo usr1 >> ${path}; exit 0' USR1; echo up >> ${path}; while ${testsRun}; do sleep 0.02; done`,
      "shared-group",
    );
    await readLine(path);
    child.signal("SIGINT");
    child.signal("SIGUSR1");
    await child.ended;
    expect(await readLine(path)).toBe("up\nusr1");
  },
);

/**
 * Runs startChildProcess in a separate process that the test can kill. `started` resolves once the
 * command has started and its reaper is armed.
 */
function startParent(
  script: string,
  exitsWithCommand: boolean,
  { group = "own-group", prelude = "" }: { group?: ProcessGroup; prelude?: string } = {},
) {
  const path = newPath();
  const source = join(import.meta.dir, "../../../src/platform/child-process.ts");
  writeFileSync(
    `${path}.ts`,
    `import { startChildProcess } from ${JSON.stringify(source)};
    ${prelude}
    const argv = ["sh", "-c", ${JSON.stringify(`exec >/dev/null 2>&1; ${script}`)}];
    const child = startChildProcess({ argv, environment: {}, gracePeriodMs: 50, group: ${JSON.stringify(group)}, stdin: "inherit" });
    process.stdout.write("started");
    await child.ended;
    if (!${exitsWithCommand}) setInterval(() => {}, 1000);`,
  );
  const parent = Bun.spawn([process.execPath, `${path}.ts`], { stdin: "ignore", stdout: "pipe" });
  parents.push(parent);
  return { parent, started: parent.stdout.getReader().read() };
}

posixTest("if the parent is killed, the command receives SIGTERM and then SIGKILL", async () => {
  const [path, signalPath] = [newPath(), newPath()];
  const { parent, started } = startParent(
    `trap 'echo term > ${signalPath}' TERM; echo $$ > ${path}; while ${testsRun}; do sleep 0.02; done`,
    false,
  );
  const pid = Number(await readLine(path));
  await started;
  parent.kill("SIGKILL");
  expect(await readLine(signalPath)).toBe("term");
  await waitForExit(pid);
});

const testWithProc = test.skipIf(lacksLinux());

/**
 * Returns a script that starts a process in its own session, like the command of a nested
 * `client lock`.
 */
const inOwnSession = (path: string): string =>
  `setsid sh -c 'trap "" TERM; echo $$ > ${path}; while ${testsRun}; do sleep 0.02; done' & wait`;

testWithProc("SIGKILL reaches a child process in another session (needs setsid)", async () => {
  const path = newPath();
  const child = start(inOwnSession(path));
  const pid = Number(await readLine(path));
  child.signal("SIGKILL");
  await waitForExit(pid);
});

testWithProc(
  "if the parent is killed, a child process in another session is stopped (needs setsid)",
  async () => {
    const path = newPath();
    const { parent, started } = startParent(inOwnSession(path), false);
    const pid = Number(await readLine(path));
    await started;
    parent.kill("SIGKILL");
    await waitForExit(pid);
  },
);

testWithProc(
  "if the parent is killed while it starts the command, the command is stopped (needs /proc)",
  async () => {
    const path = newPath();
    const { parent } = startParent(
      `echo $$ > ${path}; while ${testsRun}; do sleep 0.02; done`,
      false,
      {
        // The first process spawned is the reaper, and the second is the command.
        prelude: `const { spawn } = Bun;
      let started = 0;
      Bun.spawn = (...args) => {
        const child = spawn(...args);
        if (++started === 2) process.kill(process.pid, "SIGKILL");
        return child;
      };`,
      },
    );
    await parent.exited;
    expect(parent.signalCode).toBe("SIGKILL");
    await waitForExit(Number(await readLine(path)));
  },
);

posixTest(
  "in the terminal's process group, killing the parent stops only the command and its descendants",
  async () => {
    const [parentPath, childPath, bystanderPath] = [newPath(), newPath(), newPath()];
    const stubborn = `sh -c 'trap "" TERM; echo $$ > ${childPath}; while ${testsRun}; do sleep 0.02; done'`;
    const { parent, started } = startParent(
      `(${stubborn}; :) & echo $$ > ${parentPath}; wait; :`,
      false,
      { group: "shared-group" },
    );
    const bystander = start(`echo $$ > ${bystanderPath}; exec sleep 60`, "shared-group");
    const pids = [Number(await readLine(parentPath)), Number(await readLine(childPath))];
    const other = Number(await readLine(bystanderPath));
    await started;
    parent.kill("SIGKILL");
    for (const pid of pids) await waitForExit(pid);
    expect(isProcessAlive(other)).toBe(true);
    bystander.signal("SIGKILL");
  },
);

posixTest(
  "after a normal exit, the reaper does not stop the command's background processes",
  async () => {
    const [path, signalPath, idPath] = [newPath(), newPath(), newPath()];
    const script = `trap 'echo term > ${signalPath}; exit' TERM; echo $RUSTY_BOAT_COMMAND_ID > ${idPath}; echo $$ > ${path}; while ${testsRun}; do sleep 0.02; done`;
    const { parent } = startParent(
      `sh -c "${script.replaceAll("$", "\\$")}" & while ${testsRun} && [ ! -s ${path} ]; do :; done`,
      true,
    );
    const pid = Number(await readLine(path));
    expect(await parent.exited).toBe(0);
    // The reaper has the command's ID in its arguments. Once it has exited, it cannot send any more
    // signals.
    const id = await readLine(idPath);
    const processes = () => Bun.spawnSync(["ps", "-A", "-ww", "-o", "args="]).stdout.toString();
    await eventually("the reaper has ended", () => (processes().includes(id) ? null : true));
    expect([isProcessAlive(pid), existsSync(signalPath)]).toEqual([true, false]);
    process.kill(pid, "SIGKILL");
  },
);

posixTest("a command that cannot be started fails with the same exit code as in a shell", () => {
  const failing = (...argv: string[]) => {
    try {
      startChildProcess({
        argv,
        environment: {},
        gracePeriodMs: 50,
        group: "own-group",
        stdin: "inherit",
      });
    } catch (error) {
      if (error instanceof OperatorError) return [error.details.code, error.details.exitCode];
    }
    return null;
  };
  expect(failing(join(folder, "nothing"))).toEqual(["no-such-command", 127]);
  expect(failing(folder)).toEqual(["command-not-executable", 126]);
});
