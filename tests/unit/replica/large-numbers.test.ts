/**
 * Simulates a cluster that has been running for years, so that log indexes, terms and cluster time
 * exceed the range of 32-bit integers.
 */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { logIndex, millis, term } from "../../../src/base/ids.ts";
import { getOperation, type Operation, putOperation } from "../../../src/operations/command.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";

const key = (name: string): string => toBinaryString(encodeUtf8(name));
const value = encodeUtf8("v");
const ttlMs = 2000;

for (const [name, start] of [
  ["2^31", 2 ** 31 - 3],
  ["2^32", 2 ** 32 - 3],
  ["2^40", 2 ** 40],
] as const) {
  test(`writes, leases, snapshots and restarts work when indexes, terms and times pass ${name} [slow]`, () => {
    const cluster = new SimCluster({
      ...{ seed: 5, servers: 3 },
      start: { index: logIndex(start), term: term(start), time: millis(start) },
      settings: { snapshots: { everyEntries: 4, keptEntriesMax: 1 } },
    });
    cluster.start();
    const client = cluster.client();
    const run = (operation: Operation) => {
      const request = client.submit(operation);
      expect(cluster.runUntil(() => request.result !== null, 20_000)).toBe(true);
      const result = must(request.result, "there is a result");
      if (result.kind !== "committed") throw new Error(result.kind);
      return result;
    };
    const leased = { kind: "put", value, condition: { kind: "always" } } as const;
    run({ ...leased, key: key("leased"), expiry: { kind: "ttl", ttlMs } });
    const writtenAt = cluster.clock.now();
    for (let at = 0; at < 12; at++) {
      run(putOperation(key(`k${at}`), value));
    }
    const { index, term: lastTerm } = run(getOperation(key("k3")));
    expect(index).toBeGreaterThan(start + 12);
    expect(lastTerm).toBeGreaterThan(start);
    expect(run(getOperation(key("leased"))).reply.kind).toBe("found");
    const isExpired = () => run(getOperation(key("leased"))).reply.kind === "absent";
    expect(cluster.runUntil(isExpired, 20_000)).toBe(true);
    expect(cluster.clock.now() - writtenAt).toBeGreaterThanOrEqual(ttlMs - 1);
    for (const server of cluster.servers.values()) {
      server.crash("lose-all");
      const recovered = must(server.start(), "the journal is intact");
      const snapshot = must(recovered.snapshot, "there is a snapshot");
      expect(snapshot.id.last.index).toBeGreaterThan(start);
      expect(snapshot.metadata.time).toBeGreaterThanOrEqual(start);
    }
    expect(run(getOperation(key("k3"))).reply).toMatchObject({ kind: "found", value });
  });
}
