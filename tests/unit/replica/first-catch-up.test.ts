/** Tests that a server answers nothing without the leader until it has had the cluster's data. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { nodeId } from "../../../src/base/ids.ts";
import {
  getOperation,
  listAllKeys,
  putOperation,
  storeLimits,
} from "../../../src/operations/command.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { hasHadData } from "../../../src/replica/first-catch-up.ts";
import { SimClient } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { incarnationOf } from "../../support/harness/grown-cluster.ts";

const keyCount = 30;
const range = { prefix: "", from: "", to: "", after: "" };
const reads = [
  getOperation("price"),
  getOperation("price", keyCount + 2),
  listAllKeys,
  { kind: "count", ...range, revision: 0 },
  { kind: "history", key: "price", before: 0, limit: 5 },
];

/** Nodes 1 and 2 have the data, of which "price" was written last. Node 3 joins, or was wiped. */
class Site {
  readonly cluster: SimCluster;
  #clientCount = 0;

  constructor({ isWiped = false, needsSnapshot = false } = {}) {
    const snapshots = needsSnapshot
      ? { everyEntries: 10, keptEntriesMax: 0, chunkBytes: 4096 }
      : {};
    const members = isWiped ? { servers: 3 } : { servers: 2, spares: 1 };
    const settings = { snapshots, datagramBytesMax: 1200 };
    this.cluster = new SimCluster({ seed: 5, ...members, settings });
    this.cluster.start();
    const client = this.client([1, 2]);
    for (let at = 0; at < keyCount; at++)
      this.result(
        client,
        putOperation(`page/${at}`, new Uint8Array(needsSnapshot ? 2000 : 50_000)),
      );
    expect(this.result(client, putOperation("price", encodeUtf8("25"))).kind).toBe("committed");
    if (isWiped) this.#wipeThird();
    else this.#addThird();
  }

  #wipeThird(): void {
    this.third.kill();
    this.third.disk.wipe();
    this.third.start();
  }

  get third() {
    return this.cluster.server(3);
  }

  #addThird(): void {
    const { cluster } = this;
    const { state, adminHandler } = cluster.leaders()[0].replica;
    const id = nodeId(3);
    const member = { id, address: cluster.addressOf(id), incarnation: incarnationOf(this.third) };
    const expectedVersion = state.membership.configurationIndex;
    const changes = [{ kind: "add", member }];
    const command = { kind: "change", changes, expectedVersion };
    this.until(() => {
      adminHandler.handle(cluster.clock.now(), command);
      return state.membership.current.learners.includes(id);
    });
  }

  until(isDone: () => boolean): void {
    expect(this.cluster.runUntil(isDone, 20_000)).toBe(true);
  }

  /** Cuts node 3 off from the other nodes. Clients still reach all nodes. */
  isolateThird(): void {
    this.cluster.partition([3], [1, 2]);
  }

  restartThird(): void {
    // The journal records the commit index a little later than the entries.
    this.cluster.clock.advance(2000);
    this.third.kill();
    this.third.start();
  }

  client(ids: readonly number[]): SimClient {
    const { clock, network, random, clusterId } = this.cluster;
    return new SimClient({
      clock,
      network,
      random,
      address: { host: "127.0.0.1", port: 30_000 + ++this.#clientCount },
      nodes: ids.map(nodeId).map((id) => ({ id, address: this.cluster.addressOf(id) })),
      cluster: clusterId,
      keys: wellKnownKeys,
      datagramBytesMax: 1200,
      storeLimits,
    });
  }

  result(client: SimClient, operation, options = {}) {
    const request = client.submit(operation, options);
    this.until(() => request.result !== null);
    return request.result;
  }

  staleRead(client: SimClient, operation = getOperation("price")) {
    return this.result(client, operation, { consistency: "stale", timeoutMs: 1000 });
  }

  stopOthers(): void {
    for (const id of [1, 2]) this.cluster.server(id).kill();
  }
}

const isPartial = ({ third }: Site): boolean => third.replica.applied > 5;
const isReceiving = ({ third }: Site): boolean =>
  third.replica.describe().includes("receiving-snapshot");

describe.each([
  ["a learner that has not heard of a leader", {}, () => true, false],
  ["a learner with a part of the log", {}, isPartial, false],
  ["a learner with a part of the log, after a restart,", {}, isPartial, true],
  ["a learner with a part of a snapshot", { needsSnapshot: true }, isReceiving, false],
  [
    "a learner with a part of a snapshot, after a restart,",
    { needsSnapshot: true },
    isReceiving,
    true,
  ],
  ["a wiped member that has not been rejected yet", { isWiped: true }, () => true, false],
])("%s", (_, options, isReached, restarts) => {
  function createSite(): Site {
    const site = new Site(options);
    site.until(() => isReached(site));
    site.isolateThird();
    if (restarts) site.restartThird();
    site.cluster.clock.advance(20);
    expect(site.third.replica.applied).toBeLessThan(keyCount);
    return site;
  }

  test("leaves stale reads to the other nodes, and fails them if it is alone", () => {
    const site = createSite();
    for (const operation of reads) {
      const expected = site.result(site.client([1, 2]), operation).reply;
      expect(site.staleRead(site.client([3, 1]), operation).reply).toEqual(expected);
    }
    site.stopOthers();
    expect(site.staleRead(site.client([3]))).toMatchObject({ reason: { kind: "no-leader" } });
  });

  test("serves no watch", () => {
    const site = createSite();
    site.stopOthers();
    const consumer = { onEvents: () => expect.unreachable(), onEnded: () => expect.unreachable() };
    site.client([3]).watch({ prefix: "", from: 2 }, consumer);
    site.cluster.clock.advance(500);
    expect(site.third.replica.describe()).toContain("(watchers 0)");
  });
});

test("a learner that has stored its whole log has no data until it has applied it", () => {
  const site = new Site();
  site.cluster.clock.advance(2000);
  const { state } = site.third.replica;
  const addedAt = state.membership.configurationIndex;
  expect([addedAt - 1, addedAt].map((applied) => hasHadData(state, applied))).toEqual([
    false,
    true,
  ]);
});

test("a client that knows only a joining node is sent to the leader, and does not wait for the snapshot", () => {
  const site = new Site({ needsSnapshot: true });
  site.until(() => isReceiving(site));
  site.isolateThird();
  expect(site.staleRead(site.client([3])).reply.kind).toBe("found");
});

test.each([
  ["a learner that got the log", {}],
  ["a learner that got a snapshot", { needsSnapshot: true }],
])("%s answers without a quorum once it has caught up, also after a restart", (_, options) => {
  const site = new Site(options);
  site.cluster.clock.advance(2000);
  site.stopOthers();
  expect(site.staleRead(site.client([3])).reply.kind).toBe("found");
  site.third.kill();
  for (const server of site.cluster.servers.values()) {
    server.start();
    expect(site.staleRead(site.client([server.id])).reply.kind).toBe("found");
    server.kill();
  }
});
