/**
 * Counts the function calls that a client and three nodes make for one request.
 *
 * Unlike a time, this count is the same on every machine. In the client, each iteration of a loop
 * counts as a call, so that a scan shows up however it is written.
 *
 * A budget is about a fifth above the actual count. Extracting some functions stays within it, while
 * a second request or a scan for each call exceeds it.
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
    return /src.(client|connection|library)\b/.test(file)
      ? "functionCalls.client"
      : "functionCalls.other";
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
  const loop = /^(For(In|Of)?|(Do)?While)Statement$/.test(node.type ?? "") && node.body;
  if (loop && counterAt(loop.start) === "functionCalls.client")
    insertions.push({ at: loop.start, text: "if (++functionCalls.client < 0); else " });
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

test("a put and other common calls stay within their function call budgets [slow]", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-calls-"));
  try {
    const bundle = await runBun("build", "--target=bun", join(import.meta.dir, "daily-calls.ts"));
    const program = join(folder, "program.js");
    await Bun.write(program, instrument(bundle));
    const { all, client, bursts } = JSON.parse(await runBun(program));
    const { put, get, ttl, add, lock } = all;
    expect(client.put).toBeGreaterThan(50);
    expect(client.put).toBeLessThan(270);
    expect(client.get).toBeLessThan(260);
    expect(client.add).toBeLessThan(430);
    expect(bursts.small).toBeLessThan(225);
    expect(bursts.large / bursts.small).toBeLessThan(1.25);
    expect(all.status).toBeLessThan(480);
    expect(get).toBeLessThan(4100);
    expect(put).toBeGreaterThan(1000);
    expect(put).toBeLessThan(7500);
    expect(ttl / put).toBeLessThan(1.3);
    expect(add / put).toBeLessThan(1.5);
    expect(lock / put).toBeLessThan(2.7);
  } finally {
    rmSync(folder, { recursive: true });
  }
});
