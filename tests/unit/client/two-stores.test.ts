/** Tests what a client does if its addresses lead to two clusters with different IDs. */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { explainNewStore } from "../../../src/client/stores/known-store.ts";
import { putOperation, storeLimits } from "../../../src/operations/command.ts";
import { isAutomaticRestore } from "../../../src/operations/identity.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { emptyConfiguration } from "../../../src/raft/membership.ts";
import { SimClient } from "../../../src/simulator/client.ts";
import { storeOf } from "../../../src/simulator/server.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { founderId, Site, trialId } from "../../support/simulator/stores/site.ts";

/** A cluster that grew from node 1 to three nodes. */
class Grown {
  #count = 0;

  constructor(isEmbedded = true) {
    this.site = new Site(1, { isEmbedded });
    this.original = this.site.prepareFounder();
    this.nodes = [1, 2, 3].map((id) => this.site.cluster.server(id));
    this.site.start(this.nodes[0]);
    for (const server of this.nodes.slice(1)) this.site.join(server, this.original);
    for (let count = 0; count < 5; count++) this.put(this.client());
  }

  client(ids = [1, 2, 3], cluster = 0) {
    const { clock, network, random } = this.site.cluster;
    const client = new SimClient({
      ...{ clock, network, random, cluster, storeLimits, keys: wellKnownKeys },
      address: { host: "127.0.0.1", port: 30_000 + this.#count++ },
      nodes: ids.map((id) => ({ id: null, address: this.site.cluster.addressOf(id) })),
      datagramBytesMax: 1200,
      mayFollow: () => cluster === 0,
    });
    client.warnings = [];
    client.onOtherStore((text) => client.warnings.push(text));
    return client;
  }

  /** Returns the kind of the store that has the write, or the reason for the failure. */
  put(client, options = {}) {
    const key = `key/${this.#count++}`;
    const request = client.submit(putOperation(key, encodeUtf8("v")), options);
    this.site.cluster.runUntil(() => request.result !== null, 20_000);
    return this.site.storeWith(key)?.kind ?? request.result.reason.kind ?? request.result.kind;
  }

  lock = (client) => this.put(client, { takesToken: true });
  wait = (ms) => this.site.cluster.clock.advance(ms);

  removeFounder() {
    this.site.change(this.original, { kind: "remove", id: founderId });
    this.wait(2000);
  }

  loseFounder() {
    this.site.loseDisk(this.nodes[0]);
    const stray = this.site.prepareFounder();
    this.site.start(this.nodes[0]);
    this.site.cluster.runUntil(() => this.site.leaderOf(stray) !== undefined, 5000);
    this.wait(100);
    return stray;
  }

  stop = (...ids) => ids.map((id) => this.site.stop(this.nodes[id - 1]));

  start(...ids) {
    for (const id of ids) this.site.start(this.nodes[id - 1]);
    this.wait(3000);
  }

  /** Restores a backup on node 1 alone, after the loss of its disk. */
  restore(mark = "m") {
    const parent = storeOf(this.nodes[1].replica).identity.id;
    this.stop(2, 3);
    this.loseFounder();
    const client = this.client([1]);
    const successor = { id: 2 ** 45, parent, revision: 2 ** 40 };
    client.submit({ kind: "restore-begin", mark, successor });
    this.wait(100);
    client.submit({ kind: "restore-end", mark });
    this.wait(100);
    this.site.storeOn(founderId).kind = isAutomaticRestore(mark) ? "refilled" : "restored";
  }

  /** Restores a backup of the store of `source` on a machine of its own. */
  restoreTrial(source) {
    this.site.prepareTrial();
    this.site.start(this.site.cluster.server(trialId));
    const operator = this.client([trialId]);
    const { identity, keys } = storeOf(source.replica);
    const successor = { id: 2 ** 45, parent: identity.id, revision: keys.revision + 2 ** 40 };
    operator.submit({ kind: "restore-begin", mark: "m", successor });
    this.wait(1000);
    operator.submit({ kind: "restore-end", mark: "m" });
    this.wait(100);
  }

  recover() {
    this.stop(1, 2, 3);
    this.site.recover(this.nodes[0]);
    this.start(1);
  }
}

const times = (count, run) => Array.from({ length: count }, run);

test("new clients use the older store, take locks there, and warn once", () => {
  const grown = new Grown();
  grown.removeFounder();
  const stray = grown.loseFounder();
  grown.put(grown.client([1]));
  for (const client of times(6, () => grown.client([1, 2]))) {
    const startedAt = grown.site.cluster.clock.now();
    expect([grown.put(client), grown.lock(client)]).toEqual(["original", "original"]);
    expect(grown.site.cluster.clock.now() - startedAt).toBeLessThan(100);
    grown.wait(5000);
    grown.put(client);
    grown.wait(100);
    expect(client.warnings).toEqual([expect.stringContaining("reaches another store too")]);
    client.close();
  }
  const bound = grown.client([1, 2], stray.cluster);
  expect(grown.put(bound)).toBe("accidental");
});

test("a new client that moves before it has used a store reports no replacement", () => {
  const grown = new Grown();
  grown.removeFounder();
  grown.loseFounder();
  const moved = times(6, () => grown.client([1, 2])).filter((client) => {
    client.submit(putOperation("first", encodeUtf8("v")));
    grown.site.cluster.runUntil(() => client.store !== null, 1000);
    const first = client.store;
    expect([grown.put(client), first.isReplaced]).toEqual(["original", false]);
    return first !== client.store;
  });
  expect(moved.length).toBeGreaterThan(0);
});

test("a new client's watch reports the older store's changes", () => {
  const grown = new Grown();
  grown.removeFounder();
  grown.loseFounder();
  grown.put(grown.client([1]));
  const seen = times(6, () => {
    const events = [];
    const onEvents = (changes) => events.push(...changes.map(({ key }) => key));
    const onEnded = ({ kind }) => events.push(kind);
    grown.client().watch({ prefix: "", from: 1 }, { onEvents, onEnded });
    return events;
  });
  grown.wait(200);
  expect(seen).toEqual(times(6, () => ["key/1", "key/3", "key/5", "key/7", "key/9"]));
});

test("a new client's watch waits for the check only as long as a request does", () => {
  const grown = new Grown();
  const keys = [];
  const consumer = { onEvents: (changes) => keys.push(...changes), onEnded() {} };
  grown.site.cluster.network.reportsClosedPorts = false;
  const startedAt = grown.site.cluster.clock.now();
  const clients = times(4, () => grown.client([1, 2, 3, 4]));
  for (const client of clients) client.watch({ prefix: "", from: 1 }, consumer);
  grown.site.cluster.runUntil(() => keys.length > 0, 1000);
  expect(grown.site.cluster.clock.now() - startedAt).toBeWithin(250, 290);
});

test("a client takes no lock in a second store, and takes locks again after its return", () => {
  const grown = new Grown(false);
  const client = grown.client();
  grown.lock(client);
  grown.stop(2, 3);
  grown.loseFounder();
  times(2, () => grown.put(client));
  times(20, () => grown.put(client));
  expect([grown.put(client), grown.lock(client)]).toEqual(["accidental", "store-replaced"]);
  grown.start(2, 3);
  times(2, () => grown.put(client));
  expect(grown.lock(client)).toBe("original");
});

test("a client that has seen a successor takes no lock in the predecessor", () => {
  const grown = new Grown();
  const client = grown.client();
  grown.lock(client);
  grown.recover();
  grown.put(client);
  expect(grown.put(client)).toBe("recovered");
  expect(explainNewStore(client.store)).toContain("after a restore or a recovery");
  grown.site.loseDisk(grown.nodes[0]);
  grown.start(2, 3);
  // The operator undoes the recovery, so that the predecessor runs at all addresses again.
  grown.nodes[0].changeCluster({
    cluster: grown.original.cluster,
    configuration: emptyConfiguration,
  });
  grown.start(1);
  grown.put(client);
  expect([grown.put(client), grown.lock(client)]).toEqual(["original", "store-replaced"]);
  expect(explainNewStore(client.store)).toContain("from which another one was restored");
});

test.each(sampled([[[1, 2, 3]], [[1]]], 2))(
  "a client of the nodes %j waits for its recovered store",
  (ids) => {
    const grown = new Grown();
    grown.site.cluster.network.reportsClosedPorts = true;
    const client = grown.client(ids);
    grown.put(client);
    grown.wait(1500);
    grown.put(client);
    grown.recover();
    grown.put(client);
    expect(grown.put(client)).toBe("recovered");
    grown.stop(1);
    grown.start(2, 3);
    grown.put(client);
    grown.wait(60_000);
    expect(times(2, () => grown.put(client))).not.toContain("original");
    grown.start(1);
    expect(grown.put(client)).toBe("recovered");
  },
);

test("a client follows a trial restore if the original has stopped, but not if it stalls", () => {
  const grown = new Grown();
  const { site, nodes } = grown;
  site.cluster.network.reportsClosedPorts = true;
  grown.restoreTrial(nodes[1]);
  const client = grown.client([1, 2, 3, trialId]);
  expect([grown.put(client), client.warnings.length]).toEqual(["original", 1]);
  for (const node of nodes) node.pause();
  expect(times(2, () => grown.put(client))).not.toContain("trial");
  grown.stop(1, 2, 3);
  expect(times(2, () => grown.put(client))).toContain("trial");
});

test("a client does not leave a recovered store that stalls for a trial restore of it", () => {
  const grown = new Grown();
  grown.recover();
  grown.restoreTrial(grown.nodes[0]);
  const client = grown.client([1, trialId]);
  expect(grown.put(client)).toBe("recovered");
  expect(client.warnings).toEqual([expect.stringContaining("was restored after")]);
  grown.nodes[0].pause();
  expect(times(2, () => grown.put(client))).not.toContain("trial");
});

test("clients use a recovered node next to the old members, unless they were not given its address", () => {
  const grown = new Grown();
  grown.recover();
  grown.start(2, 3);
  grown.wait(10_000);
  expect(times(8, () => grown.put(grown.client()))).toEqual(times(8, () => "recovered"));
  expect(grown.put(grown.client([2, 3]))).toBe("original");
  expect(grown.put(grown.client([1, 2, 3], grown.original.cluster))).toBe("original");
});

test("new clients use a restored store next to a minority of its predecessor", () => {
  const grown = new Grown();
  grown.restore();
  grown.start(2);
  expect(times(6, () => grown.put(grown.client()))).toEqual(times(6, () => "restored"));
});

test("clients use a node that an operator has restored, next to the old members", () => {
  const grown = new Grown();
  grown.restore();
  grown.start(2, 3);
  expect(times(6, () => grown.put(grown.client()))).toEqual(times(6, () => "restored"));
  grown.stop(1);
  grown.start(1);
  expect(grown.put(grown.client())).toBe("restored");
});

test("with the old cluster ID, that node keeps running, and no client goes back to the old members", () => {
  const grown = new Grown(false);
  grown.restore();
  const client = grown.client();
  times(2, () => grown.put(client));
  grown.wait(1500);
  expect(grown.put(client)).toBe("restored");
  grown.stop(1);
  grown.start(2, 3);
  expect(times(3, () => grown.put(client))).not.toContain("original");
  grown.start(1);
  expect(times(6, () => grown.put(grown.client(), { timeoutMs: 1000 }))).not.toContain("original");
  expect(grown.put(grown.client([1]))).toBe("restored");
  grown.stop(2, 3);
  expect([grown.put(client), grown.put(grown.client())]).toEqual(["restored", "restored"]);
});

test("a node that has restored automatically is rejected, and runs again after the suggested steps", () => {
  const grown = new Grown(false);
  grown.restore('{"isAutomatic":true}');
  grown.start(2, 3);
  expect(grown.nodes[0].failure.details.suggestions).toContainEqual(
    expect.stringContaining("stop its members for good, and delete node1.rejected"),
  );
  grown.stop(2, 3);
  grown.nodes[0].disk.remove("node1.rejected");
  grown.start(1);
  expect(grown.put(grown.client())).toBe("refilled");
});

test("a client does not switch to a store with the same cluster ID while its own elects a leader", () => {
  const grown = new Grown(false);
  grown.removeFounder();
  const client = grown.client();
  grown.put(client);
  grown.site.cluster.partition([2], [3]);
  grown.loseFounder();
  grown.wait(2000);
  expect(times(2, () => grown.put(client))).not.toContain("accidental");
});

test("a member that is down delays a new client's first write by no more than 50 ms", () => {
  const grown = new Grown();
  grown.stop(3);
  grown.wait(5000);
  const { clock } = grown.site.cluster;
  const durations = times(8, () => {
    const startedAt = clock.now();
    grown.put(grown.client());
    return clock.now() - startedAt;
  });
  // Clients that try the silent node first also wait for a timeout.
  expect(Math.min(...durations)).toBeWithin(50, 80);
});

test("a new client does not take the empty store of a joining node for the cluster's", () => {
  const grown = new Grown();
  grown.restore();
  grown.wait(100);
  const [founder, joining] = grown.nodes;
  grown.site.loseDisk(joining);
  joining.changeCluster({ cluster: founder.replica.cluster, configuration: emptyConfiguration });
  joining.start();
  const client = grown.client([1, 2], founder.replica.cluster);
  let status = null;
  client.requestStatus(grown.site.cluster.addressOf(2), 1000, (response) => (status = response));
  grown.site.cluster.runUntil(() => status !== null, 1000);
  const first = client.store;
  grown.put(client);
  expect([status.kind, client.store.id]).toEqual(["status", 2 ** 45]);
  expect(first?.isReplaced).not.toBe(true);
});
