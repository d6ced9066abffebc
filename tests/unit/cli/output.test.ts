/** Tests the buffering of a command's output to a pipe. */
import { expect, test } from "bun:test";
import { Output } from "../../../src/cli/output/output.ts";

test("many short lines are written in a few large chunks while the command is still running", async () => {
  const sizes = [];
  const sink = { write: ({ length }) => sizes.push(length), flush() {} };
  const output = new Output({ sink, format: "text", isTerminal: false });
  for (let line = 0; line < 1000; line++) await output.write("x".repeat(100));
  expect(sizes.length).toBeWithin(2, 6);
});
