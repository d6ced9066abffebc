/** Compares the charges for the queues' memory with the heap that it really takes. */
import { expect, test } from "bun:test";
import { join } from "node:path";

test("the charges cover the heap with every shape of jobs", async () => {
  // Garbage must not be freed during a measurement. Earlier test files leave some behind, and a
  // compiler thread can keep it alive for a while, so use a new process without such threads.
  const env = { ...process.env, BUN_JSC_useConcurrentJIT: "0" };
  const child = Bun.spawn([process.execPath, join(import.meta.dir, "index-heap.ts")], { env });
  const shares = await child.stdout.json();
  expect(shares).toHaveLength(8);
  for (const [name, share] of shares) expect(share, name).toBeWithin(0.6, 1.1);
});
