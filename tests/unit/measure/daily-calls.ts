/**
 * Prints the median number of function calls for each common library call. function-calls.test.ts
 * bundles and instruments this script, then runs it.
 */
import { parseStoreStatus } from "../../../src/client/status/node-status.ts";
import { testCluster } from "../../../src/testing.ts";

declare const functionCalls: { client: number; other: number };

const rounds = 40;

const cluster = await testCluster({ nodes: 3, seed: 1 });
const boat = await cluster.connect();
const queue = boat.queue("mail");
const value = "x".repeat(64);
const shortStatus = `(node 1 (addresses (1 "10.0.0.1:7101") (2 "10.0.0.2:7101") (3 "10.0.0.3:7101")) (release "0.4.0") (supported-level 4) (level 4) (store (revision 1234) (keys 100) (sessions 3) (hash "0123abcd") (leases 0)))`;
const calls: Record<string, (round: number) => Promise<unknown>> = {
  put: (round) => boat.put(`key/${round}`, value),
  get: (round) => boat.get(`key/${round}`),
  status: async () => parseStoreStatus(shortStatus),
  ttl: (round) => boat.put(`session/${round}`, value, { ttlMs: 3_600_000 }),
  add: (round) => queue.add({ to: `user${round}@example.com` }),
  lock: (round) => boat.lock(`order/${round}`, () => {}),
};
const medians: Record<"all" | "client", Record<string, number>> = { all: {}, client: {} };
// Using the median filters out the rounds that include a heartbeat.
const median = (counts: number[]): number => counts.sort((a, b) => a - b)[rounds / 2]!;
for (const [name, call] of Object.entries(calls)) {
  const all: number[] = [];
  const client: number[] = [];
  for (let round = 0; round < rounds; round++) {
    functionCalls.client = 0;
    functionCalls.other = 0;
    await call(round);
    all.push(functionCalls.client + functionCalls.other);
    client.push(functionCalls.client);
  }
  medians.all[name] = median(all);
  medians.client[name] = median(client);
}
/** The client's work for each call of a burst. The window holds fewer calls than the smaller one. */
async function workInBurst(length: number): Promise<number> {
  functionCalls.client = 0;
  await Promise.all(Array.from({ length }, (_, at) => calls[at % 4 === 0 ? "get" : "put"]!(at)));
  return functionCalls.client / length;
}
const bursts = { small: await workInBurst(2000), large: await workInBurst(6000) };
await cluster[Symbol.asyncDispose]();
process.stdout.write(JSON.stringify({ ...medians, bursts }));
