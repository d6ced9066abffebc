/**
 * Tests the text that the CLI exchanges with other programs: script lines, and the arguments of
 * suggested commands.
 */
import { expect, test } from "bun:test";
import { shellQuote } from "../../../src/cli/output/format-values.ts";
import { splitLines } from "../../../src/cli/repl/script.ts";
import { posixTest } from "../../support/harness/skip.ts";

test("lines are split at LF or CRLF, even if a chunk ends between the CR and the LF", async () => {
  async function* pieces() {
    yield* ["one\r\n", "tw", "o\r", "\n", "\r\n", "thr\ree\n", "four"];
  }
  expect(await Array.fromAsync(splitLines(pieces()))).toEqual([
    "one",
    "two",
    "",
    "thr\ree",
    "four",
  ]);
});

posixTest("a shell parses each quoted argument back to the original string", () => {
  const texts = ["plain", "", "two words", "it's", "'a' and 'b'", '"$HOME"', "*", "a\\b", "a\nb"];
  const { stdout } = Bun.spawnSync(["sh", "-c", `printf '%s|' ${texts.map(shellQuote).join(" ")}`]);
  expect(stdout.toString().split("|").slice(0, -1)).toEqual(texts);
});
