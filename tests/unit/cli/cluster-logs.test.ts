/** Tests `cluster logs` with real files. */
import { expect, test } from "bun:test";
import { appendFileSync, writeFileSync } from "node:fs";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runCommandLine } from "../../../src/cli/run.ts";
import { Folder } from "./inspect-support.ts";
import { runArgv, TextSink } from "./support.ts";

test("the last lines are printed, with control characters escaped", async () => {
  using folder = new Folder();
  writeFileSync(folder.file("node2.txt"), "first\nsecond\n\x1b[2Jthird\n");
  const argv = ["cluster", "logs", "2", "--lines", "2", "--data", folder.path];
  expect((await runArgv(rootCommand, argv)).stdout).toBe("second\n\\x1b[2Jthird\n");
});

test("--follow prints each line once", async () => {
  using folder = new Folder();
  const path = folder.file("node2.txt");
  writeFileSync(path, "first\n");
  const later = ["second\n", "third\n"];
  const sink = new TextSink();
  // The command flushes after each poll.
  sink.flush = () => {
    if (sink.text.includes("third")) process.emit("SIGHUP", "SIGHUP");
    else appendFileSync(path, later.shift() ?? "");
  };
  await runCommandLine(rootCommand, {
    argv: ["cluster", "logs", "2", "--follow", "--data", folder.path],
    ...{ environment: {}, isStdinTerminal: false },
    stdout: { sink, isTerminal: false },
    stderr: { sink: new TextSink(), isTerminal: false },
  });
  expect(sink.text).toBe("first\nsecond\nthird\n");
});
