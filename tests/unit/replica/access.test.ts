/** Tests access control with real clients and encrypted channels on a simulated cluster. */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { Client, type ClientMachine } from "../../../src/connection/client.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { packRequests, storeCodec } from "../../../src/operations/messages.ts";
import { deriveRoleKey, keysOf } from "../../../src/protocol/encryption.ts";
import { issueKey } from "../../../src/protocol/named-keys.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import { accessTiming } from "../../../src/replica/access-gate.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { dropOneWay } from "../../../src/simulator/network.ts";
import { storeOf } from "../../../src/simulator/server.ts";
import {
  checkAllKinds,
  childOf,
  createKey,
  denialOf,
  exchange,
  replyOf,
  request,
} from "../../support/harness/access-cases.ts";

const secret = { kind: "peer", bytes: encodeUtf8("a secret") } as const;
const roleKeys = (kind) => keysOf({ kind, bytes: deriveRoleKey(secret.bytes, kind) });
const put = (key: string) => putOperation(key, encodeUtf8("1"));
const revoke = (name: string) => ({ kind: "access", change: { kind: "revoke-key", name } });
const grant = { kind: "lease-grant", ttlMs: 60_000, lease: 0 };
const allClients = Array.from({ length: 20 }, (_, at) => `127.0.0.1:${30_000 + at}`);

/**
 * Defines a test that runs `work` against a three-node cluster while advancing the simulated clock.
 */
function scenario(name: string, work: (tools) => Promise<void>, settings = {}): void {
  test(name, async () => {
    const keys = keysOf(secret);
    const cluster = new SimCluster({ seed: 1, servers: 3, settings: { keys, ...settings } });
    cluster.start();
    const { clock, network, random } = cluster;
    cluster.runUntil(() => cluster.leaders().length > 0, 10_000);
    let port = 30_000;
    const machine: ClientMachine = {
      clock,
      random: () => random,
      wait: (promise) => promise,
      openChannels: (options) => new SecureChannels(options),
      openSocket: async (_, { onDatagram }) =>
        network.open({ host: "127.0.0.1", port: port++ }, onDatagram),
    };
    const nodes = [...cluster.servers.keys()].map((id) => ({ id, address: cluster.addressOf(id) }));
    const target = { nodes, cluster: 0, keys, datagramBytesMax: 60_000, machine };
    const leader = cluster.leaders()[0]!;
    const follower = nodes.find(({ id }) => id !== leader.id)!;
    const tools = {
      ...{ cluster, target, leader, follower, operator: await Client.open(target) },
      open: (keys, more = {}) => Client.open({ ...target, keys, ...more }),
      sleep: (ms: number) => new Promise((resolve) => clock.after(ms, resolve)),
      isolate: () =>
        cluster.partition(
          [follower.id],
          [1, 2, 3].filter((id) => id !== follower.id),
        ),
    };
    let isDone = false;
    const done = work(tools).finally(() => (isDone = true));
    done.catch(() => undefined);
    while (!isDone) {
      expect(clock.now()).toBeLessThan(120_000);
      clock.advance(2);
      await new Promise(setImmediate);
    }
    await done;
  });
}

scenario(
  "a key for a/ cannot see or change anything under b/ with any kind of request",
  ({ target }) => checkAllKinds(target),
);

scenario("a denied write does not reach the log", async ({ operator, open, leader }) => {
  const client = await open(await createKey(operator, "a", { write: ["a/"], read: ["c/"] }));
  await replyOf(client, put("a/1"));
  const { lastIndex } = leader.replica.state.log;
  for (const operation of [put("c/1"), { kind: "delete", key: "c/1" }, { ...grant, lease: 77 }])
    expect(denialOf(await request(client, operation))?.name).toBe("a");
  expect(leader.replica.state.log.lastIndex).toBe(lastIndex);
});

scenario("a write that follows its key's revocation in the log has no effect", async (tools) => {
  const { operator, open, leader } = tools;
  const client = await open(await createKey(operator, "a", { write: ["a/"] }));
  await replyOf(client, put("a/1"));
  const { lastIndex } = leader.replica.state.log;
  const writes = [put("a/2"), { kind: "delete", key: "a/1" }];
  const [, ...results] = await Promise.all([
    replyOf(operator, revoke("a")),
    ...writes.map((operation) => request(client, operation)),
  ]);
  expect(leader.replica.state.log.lastIndex).toBe(lastIndex + 3);
  expect(results.map((result) => denialOf(result)?.kind)).toEqual(["unknown", "unknown"]);
  expect([...storeOf(leader.replica).keys.keysFrom("")]).toEqual(["a/1"]);
});

scenario(
  "access to a lease is checked again when the command is applied",
  async ({ operator, open }) => {
    const client = await open(await createKey(operator, "a", { write: ["a/"] }));
    await replyOf(client, put("a/1"));
    const [, result] = await Promise.all([
      replyOf(operator, { ...grant, lease: 77 }),
      request(client, { kind: "lease-revoke", lease: 77 }),
    ]);
    expect(denialOf(result)).toEqual({ kind: "lease", name: "a", lease: 77 });
  },
);

scenario(
  "reusing another key's request ID neither reveals the reply nor cancels the request",
  async (tools) => {
    const { operator, open } = tools;
    const parent = await createKey(operator, "a", { write: ["a/"] });
    const [one, sibling] = [1, 2].map(() => childOf(parent, { write: ["a/"] }));
    const other = await createKey(operator, "b", { write: ["a/", "b/"] });
    const owner = await open(one);
    const { requestId } = await request(owner, put("a/1"));
    const { requestId: ofRole } = await request(operator, put("b/1"));
    for (const keys of [parent, sibling, other]) {
      const client = await open(keys);
      await replyOf(client, put("a/2"));
      for (const retryOf of [requestId, ofRole])
        for (const operation of [{ kind: "noop" }, put("a/1")])
          expect(await request(client, operation, { retryOf })).toMatchObject({
            kind: "unknown",
            denial: { kind: "session" },
          });
      // The owner's write is still pending when the other client's request arrives.
      const retryOf = { ...requestId, sequence: ++requestId.sequence };
      const results = await Promise.all([
        request(owner, put("a/3")),
        request(client, { kind: "noop" }, { retryOf }),
      ]);
      expect(results.map(({ kind }) => kind)).toEqual(["committed", "unknown"]);
    }
    const again = await replyOf(await open(one), { kind: "noop" }, { retryOf: requestId });
    expect(again.kind).toBe("written");
  },
);

scenario("a client whose key file changes continues with a new session", async (tools) => {
  const { operator, open, sleep } = tools;
  let keys = await createKey(operator, "old", { write: ["a/"] });
  const client = await open({ of: (role) => keys.of(role) });
  await replyOf(client, put("a/1"));
  keys = await createKey(operator, "new", { write: ["a/"] });
  await sleep(1100);
  await replyOf(client, put("a/1"));
  const { items } = await replyOf(client, { kind: "history", key: "a/1", before: 0, limit: 9 });
  expect(items.map(({ author }) => author)).toEqual(["new", "old"]);
});

scenario(
  "a client cannot choose a write's author, and only an operator can act on behalf of others",
  async (tools) => {
    const { operator, open, target, leader, cluster } = tools;
    const named = await createKey(operator, "a", { write: ["a/"] });
    await createKey(operator, "b", { write: ["b/"] });
    const { serial } = storeOf(leader.replica).access.byName.get("b");
    const author = { serial, name: "b", child: null, isOnBehalf: true };
    const ids = { session: 1, sequence: 1, acknowledged: 1 };
    const command = encodeCommand({ kind: "request", ...ids, operation: put("b/1"), author });
    const forged = () => packRequests([{ id: 1, body: { kind: "write", command } }], 1000)[0];
    for (const keys of [named, roleKeys("client")]) {
      const to = cluster.addressOf(leader.id);
      const { body } = await exchange({ ...target, keys }, to, [["request-batch", forged]]);
      expect(storeCodec.decodeResponses(body)[0].outcome).toMatchObject({ reason: "malformed" });
      for (const operation of [put("b/1"), getOperation("b/1")])
        expect((await request(await open(keys), operation, { onBehalfOf: "b" })).kind).toBe(
          "rejected",
        );
    }
    await replyOf(operator, put("b/1"), { onBehalfOf: "b" });
    await replyOf(operator, put("b/1"));
    const { items } = await replyOf(operator, { kind: "history", key: "b/1", before: 0, limit: 9 });
    expect(items.map(({ author }) => author)).toEqual([undefined, "b"]);
    const unknown = await request(operator, put("b/1"), { onBehalfOf: "c" });
    expect(denialOf(unknown)).toEqual({ kind: "unknown", name: "c" });
  },
);

scenario(
  "only an operator can manage named keys, and a key's seed never reaches the log",
  async (tools) => {
    const client = await tools.open(roleKeys("client"));
    const issue = { kind: "access-read", query: { kind: "issue", seed: new Uint8Array(32) } };
    for (const operation of [revoke("a"), issue])
      expect(denialOf(await request(client, operation))?.needs).toBe("operator");
    expect((await request(tools.operator, issue, { consistency: "logged" })).kind).toBe("rejected");
  },
);

scenario(
  "a child key that claims a right its parent lacks has no rights at all",
  async ({ operator, open }) => {
    const parent = await createKey(operator, "a", { read: ["a/"] });
    const client = await open(childOf(parent, { write: ["a/"] }));
    for (const operation of [put("a/1"), getOperation("a/1")])
      expect(denialOf(await request(client, operation))).toMatchObject({ kind: "child" });
    expect(denialOf(await request(await open(parent), grant))?.kind).toBe("role");
  },
);

scenario("a node without a leader stops serving named keys, but not role keys", async (tools) => {
  const { operator, open, follower, sleep, isolate } = tools;
  const keys = await createKey(operator, "a", { read: ["a/"] });
  const [named, role] = [await open(keys, { nodes: [follower] }), await open(roleKeys("reader"))];
  const read = (client, more = {}) =>
    request(client, getOperation("a/1"), {
      consistency: "stale",
      deadline: client.now + 300,
      ...more,
    });
  const watch = named.watch({ prefix: "a/", from: 1 });
  await watch.accepted(1000);
  expect((await read(named)).kind).toBe("committed");
  isolate();
  const names = [1, 2, 3]
    .filter((id) => id !== follower.id)
    .map((id) => tools.cluster.addressName(id));
  tools.cluster.network.rules.add(dropOneWay(names, allClients));
  await sleep(accessTiming.staleMsMax - 1500);
  expect((await read(named)).kind).toBe("committed");
  await sleep(1500);
  for (const more of [{}, { ageMsMax: 60_000 }])
    expect((await read(named, more)).kind).toBe("rejected");
  await sleep(500);
  expect(tools.cluster.server(follower.id).replica.describe()).toContain("(watchers 0)");
  expect((await read(role, { deadline: role.now + 5000 })).kind).toBe("committed");
});

scenario("a lagging node does not report a new key as revoked", async (tools) => {
  const { operator, open, follower, isolate, cluster } = tools;
  const old = await open(await createKey(operator, "old", { read: [""] }), { nodes: [follower] });
  await replyOf(old, getOperation("a/1"), { consistency: "anywhere" });
  isolate();
  const client = await open(await createKey(operator, "a", { read: ["a/"] }), {
    nodes: [follower],
  });
  const watch = client.watch({ prefix: "a/", from: 1 });
  const read = request(client, getOperation("a/1"), { consistency: "stale" });
  await tools.sleep(300);
  cluster.network.rules.clear();
  expect([(await read).kind, (await watch.accepted(5000)).kind]).toEqual(["committed", "accepted"]);
});

scenario(
  "after a key is revoked, its watches receive no more changes and its queries are denied",
  async (tools) => {
    const { operator, open, follower } = tools;
    const client = await open(await createKey(operator, "a", { read: ["a/"] }));
    const watch = client.watch({ prefix: "a/", from: 1 });
    await watch.next(1000);
    await Promise.all([replyOf(operator, revoke("a")), replyOf(operator, put("a/1"))]);
    expect(await watch.next(1000)).toMatchObject({ kind: "denied", denial: { kind: "unknown" } });
    await tools.sleep(500);
    for (const query of [{ kind: "status" }, { kind: "activity", after: 0, entriesAfter: 0 }]) {
      const result = await client.submitToNode({ ...follower, query, deadline: client.now + 1000 });
      expect(denialOf(result)?.kind).toBe("unknown");
    }
  },
);

scenario("a key from another cluster with the same secret is not valid", async ({ open }) => {
  const issued = issueKey(keysOf(secret).of("peer")[0], new Uint8Array(32));
  const keyInfo = { id: issued.id, name: "a", child: null };
  const client = await open(keysOf({ kind: "named", bytes: issued.bytes, keyInfo }));
  expect(denialOf(await request(client, put("a/1")))).toEqual({ kind: "unknown", name: "a" });
});

scenario(
  "named keys cannot be created at feature level 1",
  async ({ operator }) => {
    expect(await createKey(operator, "a", { read: [""] }).catch(String)).toContain("level-too-low");
  },
  { supportedLevel: 1 },
);
