/** Text between the command line and other programs: lines of scripts, and arguments of suggested commands. */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { shellQuote } from "../../../src/cli/output/format-values.ts";
import { splitLines } from "../../../src/cli/repl/script.ts";

test("lines end with LF or CRLF, also if a chunk ends between CR and LF", async () => {
  async function* chunks() {
    yield* ["one\r\ntw", "o\r", "\n\r\nthr\ree\nfour"].map(encodeUtf8);
  }
  expect(await Array.fromAsync(splitLines(chunks()))).toEqual([
    "one",
    "two",
    "",
    "thr\ree",
    "four",
  ]);
});

test("a shell reads each quoted argument as the original text", () => {
  const texts = ["plain", "", "two words", "it's", "'a' and 'b'", '"$HOME"', "*", "a\\b", "a\nb"];
  const { stdout } = Bun.spawnSync(["sh", "-c", `printf '%s|' ${texts.map(shellQuote).join(" ")}`]);
  expect(stdout.toString().split("|").slice(0, -1)).toEqual(texts);
});
