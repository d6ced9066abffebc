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
  for (const [name, share] of shares) {
    // The charges are part of a feature level, and count each queue as if it were not packed.
    const [min, max] = name.startsWith("a queue for each") ? [0.15, 0.6] : [0.6, 1.1];
    expect(share, name).toBeWithin(min, max);
  }
});
