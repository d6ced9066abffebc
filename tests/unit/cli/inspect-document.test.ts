/**
 * The examples of `inspect` in docs/reference/inspect.md must be the real output. To update them after a change:
 * `REWRITE=1 bun test inspect-document`, then review the diff.
 */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { Folder, inspect, sampleLog, sampleLogWithTail } from "./inspect-support.ts";

const path = join(import.meta.dir, "../../../docs/reference/inspect.md");

/** Logs of node1, of node2, which is shorter, and of node3, which has a flipped bit. */
function exampleFolder(): Folder {
  const damaged = sampleLogWithTail(3);
  if (damaged.disk instanceof SimDisk) damaged.disk.flipBit("node3.log", 8 * 932);
  return Folder.of(sampleLogWithTail(1), sampleLog(2), damaged);
}

test("every example in the document is the real output", async () => {
  using folder = exampleFolder();
  const document = readFileSync(path, "utf8");
  let actual = "";
  let end = 0;
  let count = 0;
  const block = /```console\n\$ rusty-boat inspect ([^\n]*)\n[\s\S]*?```/g;
  for (const match of document.matchAll(block)) {
    const { stdout, stderr } = await inspect(folder, (match[1] ?? "").split(" "));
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
