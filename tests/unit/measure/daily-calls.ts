/** Runs in an instrumented bundle (function-calls.test.ts), and prints the function calls of each kind of call. */
import { testCluster } from "../../../src/testing.ts";

declare const functionCalls: { count: number };

const rounds = 40;

const cluster = await testCluster({ nodes: 3, seed: 1 });
const boat = await cluster.connect();
const queue = boat.queue("mail");
const value = "x".repeat(64);
const calls: Record<string, (round: number) => Promise<unknown>> = {
  put: (round) => boat.put(`key/${round}`, value),
  ttl: (round) => boat.put(`session/${round}`, value, { ttlMs: 3_600_000 }),
  add: (round) => queue.add({ to: `user${round}@example.com` }),
  lock: (round) => boat.lock(`order/${round}`, () => {}),
};
const medians: Record<string, number> = {};
for (const [name, call] of Object.entries(calls)) {
  const counts: number[] = [];
  for (let round = 0; round < rounds; round++) {
    functionCalls.count = 0;
    await call(round);
    counts.push(functionCalls.count);
  }
  // The median leaves out the rounds with a heartbeat.
  medians[name] = counts.sort((a, b) => a - b)[rounds / 2]!;
}
await cluster[Symbol.asyncDispose]();
process.stdout.write(JSON.stringify(medians));
