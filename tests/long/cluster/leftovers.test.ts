/**
 * Checks that a failing test or an interrupted script leaves no process or temporary folder behind.
 */
import { beforeAll, expect, test } from "bun:test";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../../scripts/shared/programs.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { waitForExit } from "../../support/harness/processes.ts";
import { buildExecutable, temporaryFolder } from "../../support/harness/real-cluster.ts";

beforeAll(buildExecutable);

/** Starts a detached cluster and a shell with a child process, and prints their process IDs. */
const program = `
  const harness = await import(${JSON.stringify(join(root, "tests/support/harness/real-cluster.ts"))});
  const folder = harness.temporaryFolder();
  await harness.runExecutable(["cluster", "up", "1", "--detach", "--base-port=${await freePorts()}", "--http=off", "--data", folder]);
  const { supervisor, nodes } = await Bun.file(folder + "/cluster.json").json();
  const shell = Bun.spawn(["sh", "-c", "sleep 600 & echo $!; wait"], { detached: true });
  const { value } = await shell.stdout.getReader().read();
  const pids = [supervisor.pid, nodes[0].pid, shell.pid, Number(Buffer.from(value).toString())];
  console.log(JSON.stringify({ folder, pids }));`;

test.each([
  ["a test that fails", ["test"], null],
  ["a script that gets SIGTERM", ["run"], "SIGTERM"],
] as const)("no process or folder is left behind by %s", async (_, words, signal) => {
  const file = join(temporaryFolder(), "failing.test.ts");
  const failing = `import { test } from "bun:test"; test("fails", async () => { ${program}; throw new Error(); });`;
  writeFileSync(file, signal === null ? failing : program);
  const child = Bun.spawn([process.execPath, ...words, file], { cwd: root, stderr: "ignore" });
  let output = "";
  for await (const text of child.stdout.pipeThrough(new TextDecoderStream())) {
    output += text;
    if (output.includes("}") && signal !== null) child.kill(signal);
  }
  expect(await child.exited).toBe(signal === null ? 1 : 143);
  const { folder, pids } = JSON.parse(/\{.*/.exec(output)![0]);
  expect(pids).toEqual(Array(4).fill(expect.any(Number)));
  for (const pid of pids) await waitForExit(pid);
  expect(existsSync(folder)).toBe(false);
});
