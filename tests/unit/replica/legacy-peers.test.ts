/** Tests who may use the legacy handshake in a simulated cluster, and what the operator is told. */
import { expect, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import {
  formatLegacyHandshakeUse,
  legacyHandshakeUse,
} from "../../../src/diagnostics/legacy-handshake.ts";
import { latestLevel, noiseLevel } from "../../../src/machine/feature-level.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { fullStatus } from "../../../src/protocol/status.ts";
import { LegacyPeers } from "../../../src/replica/legacy-peers.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";

const legacyLevel = featureLevel(noiseLevel - 1);
const hourMs = 3_600_000;

/** Starts three members and one spare server, each with a release that supports the given level. */
function start(levels: readonly number[], options = {}) {
  const cluster = new SimCluster({ seed: 1, servers: 3, spares: 1, ...options });
  for (const [at, level] of levels.entries()) cluster.server(at + 1).changeRelease(level);
  for (const id of [1, 2, 3]) cluster.server(id).start();
  const spare = cluster.server(4).start();
  cluster.clock.advance(5000);
  return { cluster, spare, leader: () => cluster.leaders()[0].replica };
}

const statusesOf = (cluster: SimCluster, options = { showsUsers: true }) =>
  [1, 2, 3].map((id) => parseNodeStatus(cluster.server(id).replica.describe(options)));

/** Asks the leader to add server 4 until the request is decided, and returns the last outcome. */
function addSpare({ cluster, leader, spare }) {
  const { incarnation } = spare.identity;
  const changes = [{ kind: "add", member: { id: 4, address: cluster.addressOf(4), incarnation } }];
  for (let attempt = 1; ; attempt++) {
    const { adminHandler, state } = leader();
    const command = {
      kind: "change",
      changes,
      expectedVersion: state.membership.configurationIndex,
    };
    const outcome = adminHandler.handle(cluster.clock.now(), command);
    if (outcome.kind !== "pending" || attempt === 20) return outcome;
    cluster.leaders()[0].push({ kind: "tick" });
    cluster.clock.advance(100);
  }
}

test("below the Noise level, older nodes take part and can join, and `doctor` lists them", () => {
  const world = start([latestLevel, latestLevel, legacyLevel, legacyLevel]);
  expect(statusesOf(world.cluster).map(({ level }) => level)).toEqual(Array(3).fill(legacyLevel));
  expect(addSpare(world)).toEqual({ kind: "done" });
  expect(formatLegacyHandshakeUse(legacyHandshakeUse(statusesOf(world.cluster)))).toEqual([
    "Traffic to node 3 uses the legacy handshake, which has no forward secrecy.",
  ]);
});

test.each([
  [legacyLevel, { kind: "refused", reason: "release-too-old" }],
  // The first release cannot decode that refusal.
  [1, { kind: "pending", reason: "address-not-confirmed" }],
])(
  "at the Noise level, a node that supports level %d gets no channel, but an answer to its join request",
  (level, outcome) => {
    const world = start([latestLevel, latestLevel, latestLevel, level]);
    const { cluster, leader } = world;
    expect(addSpare(world)).toEqual(outcome);
    expect(leader().counters.get("dropped-legacy-handshake")).toBeGreaterThan(0);
    cluster.server(4).kill();
    cluster.server(4).changeRelease(latestLevel);
    cluster.clock.advance(2000);
    cluster.server(4).start();
    expect(addSpare(world)).toEqual({ kind: "done" });
    expect(formatLegacyHandshakeUse(legacyHandshakeUse(statusesOf(cluster)))).toEqual([]);
  },
);

test.each([
  [true, { clients: ["host 127.0.0.1"], refusedClients: [] }],
  [false, { clients: [], refusedClients: ["host 127.0.0.1"] }],
])(
  "an older client is served only if the handshake is on (%p), and is listed either way",
  (legacyHandshake, listed) => {
    const { cluster } = start([], { hasOldClients: true, settings: { legacyHandshake } });
    const before = statusesOf(cluster)[0].revision;
    const clients = [cluster.client(), cluster.client()];
    for (const [at, client] of clients.entries())
      client.submit(putOperation(`${at}`, Uint8Array.of(1)));
    cluster.clock.advance(2000);
    expect(statusesOf(cluster)[0].revision - before).toBe(legacyHandshake ? 2 : 1);
    const use = legacyHandshakeUse(statusesOf(cluster));
    expect(use).toEqual({ nodes: [], ...listed });
    expect(formatLegacyHandshakeUse(use)).toEqual([expect.stringContaining("host 127.0.0.1")]);
    const reported = [1, 2, 3].map((id) =>
      parseNodeStatus(
        cluster.server(id).replica.activity({ id, after: 0, entriesAfter: 0 }).status,
      ),
    );
    expect(legacyHandshakeUse(reported)).toEqual(use);
    // The holder of a named key does not learn about other clients.
    const restricted = legacyHandshakeUse(statusesOf(cluster, { showsUsers: false }));
    expect(formatLegacyHandshakeUse(restricted)).toEqual([]);
  },
);

test("many refused clients cause one warning a minute and a short list, which expires", () => {
  const warnings: string[] = [];
  const peers = new LegacyPeers({
    ...{ me: 1, isEnabled: false, level: () => latestLevel, clientsSince: () => [] },
    warn: (text) => warnings.push(text),
  });
  for (let second = 0; second < 100; second++) {
    const address = { host: `10.0.0.${second}`, port: 5000 };
    peers.onRefused(1000 * second, { remote: { node: 0, role: "client" }, address });
  }
  expect(warnings).toEqual([
    expect.stringMatching(/a client at 10.0.0.0:5000.*turned off; upgrade that client/),
    expect.stringContaining("10.0.0.60:5000"),
  ]);
  const listedAt = (now: number) => fullStatus.format(peers.describe(now)).match(/host/g);
  expect(listedAt(100_000)).toHaveLength(8);
  expect(listedAt(99_000 + hourMs)).toHaveLength(1);
  expect(listedAt(100_000 + hourMs)).toBeNull();
});
