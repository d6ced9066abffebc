/**
 * Tests that a client does not create extra sessions when it retries an unanswered registration.
 */

import { expect, test } from "bun:test";
import { getOperation } from "../../../src/operations/command.ts";
import { Registrations } from "../../../src/replica/registrations.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { dropOneWay } from "../../../src/simulator/network.ts";
import { type SimServer, storeOf } from "../../../src/simulator/server.ts";

type Fault = (cluster: SimCluster, server: SimServer, clients: string[]) => () => void;

test.each<[string, Fault]>([
  [
    "the leader is stalled",
    (_, server) => {
      server.pause();
      return () => server.resume();
    },
  ],
  [
    "the responses are lost",
    (cluster, server, clients) => {
      const rule = dropOneWay([cluster.addressName(server.id)], clients);
      cluster.network.rules.add(rule);
      return () => void cluster.network.rules.delete(rule);
    },
  ],
])("ten clients create exactly ten sessions even if %s for 3 s", (_, begin) => {
  const cluster = new SimCluster({ seed: 1, servers: 1 });
  cluster.start();
  const clients = Array.from({ length: 10 }, () => cluster.client());
  for (const client of clients) client.submit(getOperation("k"));
  cluster.clock.advance(5000);
  const server = cluster.server(1);
  const names = clients.map(({ address }) => `${address.host}:${address.port}`);
  const end = begin(cluster, server, names);
  const writes = clients.map((client) => client.submit({ kind: "noop" }));
  cluster.clock.advance(3000);
  end();
  cluster.clock.advance(4000);
  expect(writes.map(({ result }) => result?.kind)).toEqual(Array(10).fill("committed"));
  expect(storeOf(server.replica!).sessions.byId.size).toBe(10);
});

test("a node remembers only the most recent registrations", () => {
  const registrations = new Registrations();
  const from = { host: "127.0.0.1", port: 1 };
  for (let nonce = 0; nonce < 10_000; nonce++)
    registrations.add(from, nonce, { index: nonce, term: 1 });
  expect([0, 1, 9999].map((nonce) => registrations.find(from, nonce)?.index)).toEqual([
    undefined,
    undefined,
    9999,
  ]);
});
