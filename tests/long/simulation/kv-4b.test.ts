/**
 * MIT 6.5840 lab 4B, the key-value service, with the course's test names. Two of the course's tests
 * have "unreliable" in their names but use a reliable network. Here they use an unreliable one.
 *
 * Every history is checked for linearizability. The clients are instances of the real ClientCore.
 */

import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import type { SimRequest } from "../../../src/simulator/client.ts";
import { expectGood, type Play, play } from "../../simulation/kv-play.ts";
import { Lab } from "../../simulation/lab.ts";
import { gateSample } from "../../support/harness/soak.ts";

const bad = "unreliable";

const plays: readonly (readonly [name: string, how: Play])[] = [
  ["Basic4B: one client, five servers", { clients: 1 }],
  ["Concurrent4B: five clients", { clients: 5 }],
  ["Unreliable4B: five clients, a tenth of all datagrams lost", { clients: 5, network: bad }],
  ["ManyPartitionsOneClient4B", { clients: 1, partitions: "partitions" }],
  ["ManyPartitionsManyClients4B", { clients: 5, partitions: "partitions" }],
  ["PersistOneClient4B: all servers crash and restart", { clients: 1, crashes: "crashes" }],
  ["PersistConcurrent4B", { clients: 5, crashes: "crashes" }],
  ["PersistConcurrentUnreliable4B", { clients: 5, network: bad, crashes: "crashes" }],
  ["PersistPartition4B", { clients: 5, partitions: "partitions", crashes: "crashes" }],
  [
    "PersistPartitionUnreliable4B",
    { clients: 5, network: bad, partitions: "partitions", crashes: "crashes" },
  ],
  [
    "PersistPartitionUnreliableLinearizable4B: fifteen clients, seven servers",
    {
      ...{ servers: 7, clients: 15, keys: 5 },
      ...{ network: bad, partitions: "partitions", crashes: "crashes" },
    },
  ],
];

for (const [name, how] of gateSample(plays, 5)) {
  test(name, () => {
    const isReliable = how.network === undefined;
    const loads = (isReliable ? [1] : [1, 2, 3]).map((seed) => play({ ...how, seed }));
    expectGood(loads, how.clients * 30);
    // Without faults, no request is rejected and every outcome is known.
    if (isReliable && how.partitions === undefined && how.crashes === undefined) {
      for (const { counts } of loads) expect(counts).toMatchObject({ rejected: 0, unknown: 0 });
    }
  });
}

test("Speed4B: a thousand sequential puts take less than 10 ms each", () => {
  const lab = new Lab({ servers: 3 });
  const { client } = lab.client();
  lab.checkOneLeader();
  const key = toBinaryString(encodeUtf8("x"));
  const put = (count: number): SimRequest =>
    client.submit(putOperation(key, encodeUtf8(`${count}`)));
  expect(lab.settle([put(0)], 5000)).toBe(true);
  const began = lab.cluster.clock.now();
  for (let count = 1; count <= 1000; count++) {
    const asked = put(count);
    lab.settle([asked], 1000);
    expect(asked.result?.kind).toBe("committed");
  }
  expect((lab.cluster.clock.now() - began) / 1000).toBeLessThan(33.3);
  // Puts do not wait for heartbeats, so each takes only the few milliseconds of three network
  // delays and one disk write.
  expect((lab.cluster.clock.now() - began) / 1000).toBeLessThan(10);
});

test("OnePartition4B: requests complete in the majority, and in the minority only after the partition has ended", () => {
  const lab = new Lab({ servers: 5 });
  const [inMajority, putter, getter] = [lab.client(), lab.client(), lab.client()];
  const key = toBinaryString(encodeUtf8("1"));
  const put = (text: string) => putOperation(key, encodeUtf8(text));
  lab.settle([inMajority.client.submit(put("13"))], 5000);

  const leader = lab.checkOneLeader();
  const [a, b, c, d] = [1, 2, 3, 4].map((on) => lab.address(leader + on)) as [
    string,
    string,
    string,
    string,
  ];
  // The leader and one other server are the minority.
  lab.partition([b, c, d, inMajority.end], [lab.address(leader), a, putter.end, getter.end]);
  const progress = inMajority.client.submit(put("14"));
  expect(lab.settle([progress], 5000)).toBe(true);
  expect(progress.result?.kind).toBe("committed");

  const held = [
    putter.client.submit(put("15"), { timeoutMs: 20_000 }),
    getter.client.submit(getOperation(key), { timeoutMs: 20_000 }),
  ];
  expect(lab.settle([held[0]!], 1000)).toBe(false);
  expect(held[1]!.result).toBeNull();
  const read = inMajority.client.submit(getOperation(key));
  lab.settle([read], 1000);
  expect(read.result).toMatchObject({ reply: { kind: "found", value: encodeUtf8("14") } });
  const again = inMajority.client.submit(put("16"));
  lab.settle([again], 1000);
  expect(again.result?.kind).toBe("committed");

  lab.heal();
  expect(lab.settle(held, 3000)).toBe(true);
  expect(held.map(({ result }) => result?.kind)).toEqual(["committed", "committed"]);
  const last = inMajority.client.submit(getOperation(key));
  lab.settle([last], 1000);
  expect(last.result).toMatchObject({ reply: { kind: "found", value: encodeUtf8("15") } });
});
