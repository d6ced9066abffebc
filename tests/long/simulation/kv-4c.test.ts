/**
 * MIT 6.5840 lab 4C, the key-value service with snapshots, with the course's test names. The course
 * limits the log to 8 × 1,000 bytes, whereas the limit here is a number of entries.
 */

import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { putOperation } from "../../../src/operations/command.ts";
import type { SimClient, SimRequest } from "../../../src/simulator/client.ts";
import { expectGood, type Play, play } from "../../simulation/kv-play.ts";
import { Lab } from "../../simulation/lab.ts";
import { gateSample } from "../../support/harness/soak.ts";

const every = 20;
const logMax = 8 * every;
const snapshots = { everyEntries: every, keptEntriesMax: 2, blockBytes: 100, chunkBytes: 300 };

const put = (client: SimClient, key: string, value: string): SimRequest =>
  client.submit(putOperation(toBinaryString(encodeUtf8(key)), encodeUtf8(value)));

function putAll(lab: Lab, client: SimClient, count: number): void {
  for (let at = 0; at < count; at++) {
    const asked = put(client, `k${at % 5}`, `${at}`);
    expect(lab.settle([asked], 5000)).toBe(true);
    expect(asked.result?.kind).toBe("committed");
  }
}

const expectShortLogs = (lab: Lab): void => {
  // While a leader sends a snapshot, it keeps the entries that follow. Let such a transfer finish.
  lab.sleep(5000);
  for (const at of lab.all) expect(lab.logLength(at)).toBeLessThanOrEqual(logMax);
  expect(lab.eventCount("snapshot-taken")).toBeGreaterThan(lab.count);
};

test("SnapshotRPC4C: a server that missed compacted entries receives a snapshot, and all logs stay short", () => {
  const lab = new Lab({ servers: 3, snapshots });
  const { client } = lab.client();
  putAll(lab, client, 1);
  lab.disconnect(2);
  putAll(lab, client, 100);
  for (const at of [0, 1]) expect(lab.logLength(at)).toBeLessThanOrEqual(logMax);
  lab.connect(2);
  lab.disconnect(0);
  putAll(lab, client, 10);
  lab.connect(0);
  lab.disconnect(1);
  putAll(lab, client, 10);
  lab.connect(1);
  lab.sleep(2000);
  expect(lab.eventCount("snapshot-installed")).toBeGreaterThan(0);
  const stores = lab.all.map((at) =>
    JSON.stringify([...lab.server(at).replica!.machine.store.keys]),
  );
  expect(new Set(stores).size).toBe(1);
});

test("SnapshotSize4C: after two hundred puts to two keys, a snapshot has a few hundred bytes", () => {
  const lab = new Lab({ servers: 3, snapshots });
  const { client } = lab.client();
  for (let at = 0; at < 200; at++) {
    const asked = put(client, at % 2 === 0 ? "x" : "y", `${at}`);
    expect(lab.settle([asked], 5000)).toBe(true);
  }
  expectShortLogs(lab);
  for (const at of lab.all) {
    const bytes = lab
      .server(at)
      .events.flatMap(({ text }) => /: (\d+) bytes$/.exec(text)?.[1] ?? []);
    expect(Math.max(...bytes.map(Number))).toBeLessThanOrEqual(500);
  }
});

test("Speed4C: snapshots slow down five hundred sequential puts by at most 10 %", () => {
  const timed = (settings: typeof snapshots | Record<string, never>): number => {
    const lab = new Lab({ servers: 3, snapshots: settings });
    const { client } = lab.client();
    putAll(lab, client, 10);
    const began = lab.cluster.clock.now();
    putAll(lab, client, 500);
    return lab.cluster.clock.now() - began;
  };
  // In simulated time, writing a snapshot does not delay puts.
  expect(timed(snapshots)).toBeLessThanOrEqual(timed({}) * 1.1);
});

const bad = "unreliable";

const plays: readonly (readonly [name: string, how: Play])[] = [
  [
    "SnapshotRecover4C: all servers crash and restart, one client",
    { clients: 1, crashes: "crashes" },
  ],
  ["SnapshotRecoverManyClients4C: twenty clients", { clients: 20, keys: 10, crashes: "crashes" }],
  ["SnapshotUnreliable4C", { clients: 5, network: bad }],
  ["SnapshotUnreliableRecover4C", { clients: 5, network: bad, crashes: "crashes" }],
  [
    "SnapshotUnreliableRecoverConcurrentPartition4C",
    { clients: 5, network: bad, partitions: "partitions", crashes: "crashes" },
  ],
  [
    "SnapshotUnreliableRecoverConcurrentPartitionLinearizable4C: fifteen clients, seven servers",
    {
      ...{ servers: 7, clients: 15, keys: 5 },
      ...{ network: bad, partitions: "partitions", crashes: "crashes" },
    },
  ],
];

for (const [name, how] of gateSample(plays, 5)) {
  test(name, () => {
    const load = play({ ...how, snapshots, onEnd: expectShortLogs });
    expectGood([load], how.clients * 20);
  });
}
