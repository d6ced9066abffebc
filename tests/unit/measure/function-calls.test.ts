/**
 * The number of functions that a client and three nodes call for one request. A caller that waits for
 * each result pays for all of them with cold caches, and mostly before they are optimized. Each feature
 * adds a few to every turn, which no single measurement of time shows.
 */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parse } from "@babel/parser";

type SyntaxNode = { type?: string; start: number; end: number; body?: SyntaxNode };
type Insertion = { readonly at: number; readonly text: string };

function findBodies(node: SyntaxNode, insertions: Insertion[]): void {
  const body = /Function(Declaration|Expression)$|Method$/.test(node.type ?? "") && node.body;
  if (body && body.type === "BlockStatement")
    insertions.push({ at: body.start + 1, text: "functionCalls.count++;" });
  else if (body)
    insertions.push(
      { at: body.start, text: "(functionCalls.count++," },
      { at: body.end, text: ")" },
    );
  for (const [name, child] of Object.entries(node))
    if (name !== "loc" && typeof child === "object" && child !== null)
      findBodies(child, insertions);
}

function instrument(source: string): string {
  const insertions: Insertion[] = [];
  const { program } = parse(source, { sourceType: "module", attachComment: false });
  findBodies(program as unknown as SyntaxNode, insertions);
  const parts = ["const functionCalls = { count: 0 };"];
  let copied = 0;
  for (const { at, text } of insertions.sort((a, b) => a.at - b.at)) {
    parts.push(source.slice(copied, at), text);
    copied = at;
  }
  return parts.join("") + source.slice(copied);
}

async function runBun(...words: readonly string[]): Promise<string> {
  const child = Bun.spawn([process.execPath, ...words], { stdout: "pipe" });
  const output = await child.stdout.text();
  expect(await child.exited).toBe(0);
  return output;
}

test("a put, and the other daily calls, stay within their budgets of function calls", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-calls-"));
  try {
    const bundle = await runBun("build", "--target=bun", join(import.meta.dir, "daily-calls.ts"));
    const program = join(folder, "program.js");
    await Bun.write(program, instrument(bundle));
    const { put, ttl, add, lock } = JSON.parse(await runBun(program));
    expect(put).toBeGreaterThan(1000);
    expect(put).toBeLessThan(6800);
    expect(ttl / put).toBeLessThan(1.1);
    expect(add / put).toBeLessThan(1.3);
    expect(lock / put).toBeLessThan(2.3);
  } finally {
    rmSync(folder, { recursive: true });
  }
});
