/** Tests that a node re-executes itself only if it can reproduce its command line exactly. */
import { expect, test } from "bun:test";
import { hasArguments } from "../../../src/platform/jit-tiers.ts";

test.each([
  ["the same arguments", ["rusty-boat", "node", "--data", "dä ta"], true],
  ["an emulator's path in front", ["/run/rosetta/rosetta", "rb", "node", "--data", "dä ta"], false],
  ["a repeated program name", ["rusty-boat", "rusty-boat", "node", "--data", "dä ta"], false],
  ["an extra argument at the end", ["rusty-boat", "node", "--data", "dä ta", ""], false],
  ["a missing argument", ["rusty-boat", "node", "--data"], false],
  ["arguments that are split differently", ["rusty-boat", "node", "--data", "dä", "ta"], false],
])(
  "only an exact match of the arguments is accepted: a command line with %s",
  (_, words, isSame) => {
    const commandLine = Buffer.from(`${words.join("\0")}\0`);
    expect(hasArguments(commandLine, ["node", "--data", "dä ta"])).toBe(isSame);
  },
);
