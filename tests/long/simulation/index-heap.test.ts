/** Compares the charges for the queues' memory with the heap that it really takes. */
import { expect, test } from "bun:test";
import { join } from "node:path";

/** The charges are part of a feature level, so they stay the same when a shape gets smaller. */
function expectedShareOf(name: string): [min: number, max: number] {
  if (name.startsWith("a queue for each")) return [0.15, 0.6];
  return name === "a group for each failed job" ? [0.5, 0.8] : [0.6, 1.1];
}

test("the charges cover the heap with every shape of jobs", async () => {
  // Garbage must not be freed during a measurement. Earlier test files leave some behind, and a
  // compiler thread can keep it alive for a while, so use a new process without such threads. On a
  // slow machine, the runtime would also discard compiled code that has not run for a few seconds.
  const jitOptions = { BUN_JSC_useConcurrentJIT: "0", BUN_JSC_forceCodeBlockLiveness: "1" };
  const env = { ...process.env, ...jitOptions };
  const child = Bun.spawn([process.execPath, join(import.meta.dir, "index-heap.ts")], { env });
  const shares = await child.stdout.json();
  expect(shares).toHaveLength(9);
  for (const [name, share] of shares) {
    const [min, max] = expectedShareOf(name);
    expect(share, name).toBeWithin(min, max);
  }
});
