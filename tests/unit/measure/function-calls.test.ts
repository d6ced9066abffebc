/**
 * Counts the function calls that a client and three nodes make for one request.
 *
 * A caller that waits for each result pays for all of these calls with cold caches, and mostly
 * before the JIT compiler has optimized them. Each new feature adds a few calls to every replica or
 * client turn, which is too little to show up in any single timing measurement.
 */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parse } from "@babel/parser";

type SyntaxNode = { type?: string; start: number; end: number; body?: SyntaxNode };
type Insertion = { readonly at: number; readonly text: string };

/** Returns the counter for the function at a position in the bundle. */
type CounterAt = (position: number) => string;

/** The bundler begins each module with a comment that names its file. */
function countersOf(bundle: string): CounterAt {
  const modules = [...bundle.matchAll(/^\/\/ (\S+\.[jt]s)$/gm)];
  return (position) => {
    const file = modules.findLast(({ index }) => index < position)?.[1] ?? "";
    return /src.(client|connection)\b/.test(file) ? "functionCalls.client" : "functionCalls.other";
  };
}

function findBodies(node: SyntaxNode, insertions: Insertion[], counterAt: CounterAt): void {
  const body = /Function(Declaration|Expression)$|Method$/.test(node.type ?? "") && node.body;
  if (body && body.type === "BlockStatement")
    insertions.push({ at: body.start + 1, text: `${counterAt(body.start)}++;` });
  else if (body)
    insertions.push(
      { at: body.start, text: `(${counterAt(body.start)}++,` },
      { at: body.end, text: ")" },
    );
  for (const [name, child] of Object.entries(node))
    if (name !== "loc" && typeof child === "object" && child !== null)
      findBodies(child, insertions, counterAt);
}

function instrument(source: string): string {
  const insertions: Insertion[] = [];
  const { program } = parse(source, { sourceType: "module", attachComment: false });
  findBodies(program as unknown as SyntaxNode, insertions, countersOf(source));
  const parts = ["const functionCalls = { client: 0, other: 0 };"];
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

test("a put and other common calls stay within their function call budgets", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-calls-"));
  try {
    const bundle = await runBun("build", "--target=bun", join(import.meta.dir, "daily-calls.ts"));
    const program = join(folder, "program.js");
    await Bun.write(program, instrument(bundle));
    const { all, client } = JSON.parse(await runBun(program));
    const { put, get, ttl, add, lock } = all;
    expect(client.put).toBeGreaterThan(50);
    expect(client.put).toBeLessThan(110);
    expect(client.get).toBeLessThan(100);
    expect(all.status).toBeLessThan(420);
    expect(get).toBeLessThan(3350);
    expect(put).toBeGreaterThan(1000);
    expect(put).toBeLessThan(6400);
    expect(ttl / put).toBeLessThan(1.1);
    expect(add / put).toBeLessThan(1.3);
    expect(lock / put).toBeLessThan(2.3);
  } finally {
    rmSync(folder, { recursive: true });
  }
});
