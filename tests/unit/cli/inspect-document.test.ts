/**
 * Checks that the `inspect` examples in docs/reference/inspect.md match the real output. To update
 * them after a change, run `REWRITE=1 bun test inspect-document` and review the diff.
 */

import { expect } from "bun:test";
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { Folder, sampleLog, sampleLogWithTail } from "./inspect-support.ts";
import { type RunResult, runArgv } from "./support.ts";

const path = join(import.meta.dir, "../../../docs/reference/inspect.md");

const terminal = { stdout: "terminal", environment: { NO_COLOR: "1" } } as const;

/**
 * Runs `inspect` from within `folder`. This keeps the paths as short as in the document, which
 * matters because their length affects line wrapping.
 */
async function inspectIn(folder: Folder, words: readonly string[]): Promise<RunResult> {
  const before = process.cwd();
  process.chdir(folder.path);
  try {
    return await runArgv(rootCommand, ["inspect", ...words], terminal);
  } finally {
    process.chdir(before);
  }
}

posixTest("every example in the document matches the real output", async () => {
  using folder = Folder.of(sampleLogWithTail(1), sampleLog(2));
  symlinkSync(".", folder.file("data"));
  const document = readFileSync(path, "utf8");
  let actual = "";
  let end = 0;
  let count = 0;
  const block = /```console\n\$ rusty-boat inspect ([^\n]*)\n[\s\S]*?```/g;
  for (const match of document.matchAll(block)) {
    const { stdout, stderr } = await inspectIn(folder, (match[1] ?? "").split(" "));
    actual += document.slice(end, match.index);
    actual += `\`\`\`console\n$ rusty-boat inspect ${match[1]}\n${stdout}${stderr}\`\`\``;
    end = match.index + match[0].length;
    count += 1;
  }
  actual += document.slice(end);
  expect(count).toBeGreaterThanOrEqual(7);
  if (process.env["REWRITE"] === "1") writeFileSync(path, actual);
  else expect(actual).toBe(document);
});
