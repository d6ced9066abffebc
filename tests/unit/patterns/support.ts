/** Loads the recipes in docs/patterns, and provides the setups in which each must work. */
import { expect, onTestFinished } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { open } from "../../../src/embedded.ts";
import type { Boat } from "../../../src/index.ts";
import type { Bench } from "../library/recipe-support.ts";

const AsyncFunction = (async () => undefined).constructor;

/** Runs code with the variables in `scope`. */
export const evaluate = (code: string, scope: object) =>
  AsyncFunction(...Object.keys(scope), code)(...Object.values(scope));

/** Runs the code blocks of a page, and returns their exports. `scope` replaces their imports. */
export function loadRecipe(name: string, scope: object = {}, selected?: readonly number[]) {
  const blocks = blocksIn(`patterns/${name}.md`, "js");
  const code = (selected?.map((at) => blocks[at]) ?? blocks).join("\n");
  const names = code.match(/(?<=^export (?:const|function|async function) )\w+/gm);
  return evaluate(`${code.replace(/^import .*|^export /gm, "")}; return { ${names} };`, scope);
}

/** Like `open`, but in a new folder that is deleted after the test. */
export async function openTemporary(options: object = {}): Promise<Boat> {
  const data = mkdtempSync(join(tmpdir(), "rusty-boat-pattern-"));
  const boat = await open({ ...options, data, timeoutMs: 60_000, log: () => {} });
  onTestFinished(() => boat.dispose().then(() => rmSync(data, { recursive: true })));
  return boat;
}

/**
 * Returns the ways to get a client. The named key can write only under `prefix`. A sample of every
 * second one leaves out the embedded node, which takes most of a second to start.
 */
export const setupsOf = (t: Bench, prefix: string | readonly string[]) =>
  Object.entries({
    "with a role key": async () => t.boat,
    "with an embedded node": () => openTemporary(),
    "with a named key": async () =>
      t.cluster.connect({ secret: await t.boat.createKey("app", { write: prefix }) }),
  });

export async function restartWithQuota(t: Bench, memoryBytes: number = 200_000): Promise<void> {
  const capacity = { memoryBytes, diskBytes: 1e9, historyBytes: 1 << 20 };
  await t.restart({ prepare: (server) => (server.capacity = capacity) });
  await t.cluster.advance("4s");
}

/** Fills a store from `restartWithQuota` until not even the smallest key fits. */
export async function fillStore(boat: Boat): Promise<void> {
  for (let bytes = 1 << 17; bytes >= 1; bytes /= 2)
    await boat
      .put(`${bytes}`, "x".repeat(bytes))
      .catch(({ code }) => expect(code).toBe("store-full"));
}
