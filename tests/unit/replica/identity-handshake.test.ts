/**
 * Tests the identity handshake. A new server must not send votes or acknowledgments until all of
 * its peers have stored its incarnation (P16).
 */

import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { Peers } from "../../../src/replica/peers.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { addressOf, incarnationOf, LoneReplica } from "../../support/harness/lone-replica.ts";

const [one, two, three] = [nodeId(1), nodeId(2), nodeId(3)];
const nothing = { index: logIndex(0), term: term(0) };

const voteRequest: Message = {
  ...{ kind: "vote-request", from: two, to: one, term: term(1), reason: "timeout" },
  lastEntry: nothing,
};
const first: Entry = {
  ...{ index: logIndex(1), term: term(1) },
  ...{ time: millis(0), kind: "noop", body: null },
};
const append: Message = {
  ...{ kind: "append-request", from: two, to: one, term: term(1), previous: nothing },
  ...{ entries: [first], commitIndex: logIndex(0) },
};
/** The incarnation that LoneReplica uses. */
const own = 77;
const confirmation = { kind: "response", incarnation: own } as const;
const identityRequest = { kind: "request" } as const;

test("a server sends no votes or acknowledgments until its peers have confirmed its identity", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receive(voteRequest);
  replica.receive(append);
  const messages = [];
  while (replica.syncsInFlight > 0) messages.push(...replica.finishSync().messages);
  expect(messages).toEqual([]);
  expect(replica.replica.describe()).toContain("(unconfirmed-by 2 3)");
});

test("a wiped server is not elected by delayed votes for its previous incarnation", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  const { state } = replica.replica;
  replica.wait(state.settings.timing.electionMsMax);
  for (const kind of ["pre-vote-response", "vote-response"] as const) {
    replica.receive({ kind, from: two, to: one, term: term(1), answer: "granted" });
    replica.finishSyncs();
  }
  expect(state.role.kind).toBe("candidate");
});

test("a server starts acknowledging entries once all peers have confirmed its identity", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receiveIdentity(two, confirmation);
  replica.receiveIdentity(three, confirmation);
  replica.finishSyncs();
  replica.receive(append);
  expect(replica.finishSync().messages).toMatchObject([{ kind: "append-response" }]);
  expect(replica.replica.describe()).not.toContain("unconfirmed-by");
});

test("peers that have not confirmed are asked again every heartbeat interval", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  expect(askedPeers(replica)).toEqual([two, three]);
  replica.receiveIdentity(two, confirmation);
  expect(askedPeers(replica)).toEqual([three]);
  replica.receiveIdentity(three, confirmation);
  replica.finishSyncs();
  expect(askedPeers(replica)).toEqual([]);
});

test("other messages from a peer do not count as a confirmation", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receive(append);
  replica.receiveIdentity(three, identityRequest);
  replica.finishSyncs();
  expect(replica.replica.describe()).toContain("(unconfirmed-by 2 3)");
});

test("identity requests from non-members are ignored", () => {
  const replica = new LoneReplica();
  replica.receiveIdentity(nodeId(7), identityRequest);
  replica.finishSyncs();
  replica.wait(100);
  expect(replica.identityMessages.filter(({ to }) => to === 7)).toEqual([]);
});

test("a peer that has stored a different incarnation does not count as confirmed, and this is logged once", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receiveIdentity(two, confirmation);
  replica.receiveIdentity(three, { kind: "response", incarnation: own + 1 });
  expect(replica.last?.events).toMatchObject([{ code: "identity-rejected" }]);
  expect(replica.replica.describe()).toContain("(unconfirmed-by 3) (rejected-by 3)");
  replica.receiveIdentity(three, { kind: "response", incarnation: own + 1 });
  expect(replica.last?.events).toEqual([]);
});

test("unresponsive peers are logged once, leaving out peers that have rejected this server", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receiveIdentity(three, { kind: "response", incarnation: own + 1 });
  const events = Array.from({ length: 200 }, () => {
    replica.wait(60);
    return replica.last?.events ?? [];
  });
  const waits = events.flat().filter(({ code }) => code === "identity-unconfirmed");
  expect(waits).toEqual([expect.objectContaining({ text: expect.stringContaining("n2") })]);
});

test("an identity request is answered only after the peer's incarnation is durable", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receiveIdentity(two, identityRequest);
  expect(replica.identityMessages.filter(({ kind }) => kind === "response")).toEqual([]);
  replica.finishSync();
  const answer = { to: two, kind: "response", incarnation: incarnationOf(two) };
  expect(replica.identityMessages).toContainEqual(answer as never);
});

test("a peer whose incarnation has changed is rejected and is told which incarnation was stored", () => {
  const replica = new LoneReplica();
  replica.receiveIdentity(two, identityRequest, 4711);
  expect(replica.identityMessages.at(-1)).toEqual({
    ...{ to: two, kind: "response", incarnation: incarnationOf(two) },
  });
  expect(replica.replica.counters.get("dropped-wrong-incarnation")).toBe(1);
});

test("a confirmation from a wiped peer does not count", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receive(append);
  replica.receiveIdentity(three, confirmation);
  replica.receiveIdentity(two, confirmation, 4711);
  replica.finishSyncs();
  expect(replica.replica.describe()).toContain("(unconfirmed-by 2)");
  replica.receiveIdentity(two, confirmation);
  replica.finishSyncs();
  expect(replica.replica.describe()).not.toContain("unconfirmed-by");
});

test("the incarnation in the configuration overrides one that was seen earlier", () => {
  const [seen, replacement] = [1002, 2002];
  const peers = new Peers({
    ...{ me: one, incarnation: own, report: () => {} },
    addresses: new Map([one, two].map((id) => [id, addressOf(id)])),
    incarnations: new Map([[two, seen]]),
    configuration: { voters: [one, two], outgoing: [], learners: [] },
  });
  const check = (incarnation: number) =>
    peers.validateSender(two, incarnation, addressOf(two)).kind;
  expect([check(seen), check(replacement)]).toEqual(["known", "refused"]);
  const info = { id: two, address: null, incarnation: replacement };
  peers.applyConfiguration({ voters: [one, two], outgoing: [], learners: [], memberInfo: [info] });
  expect([check(seen), check(replacement)]).toEqual(["refused", "known"]);
});

test("an initial member's incarnation is stored on first contact even if the configuration already lists it", () => {
  const info = { id: two, address: null, incarnation: incarnationOf(two) };
  const peers = new Peers({
    ...{ me: one, incarnation: own, report: () => {} },
    addresses: new Map([one, two].map((id) => [id, addressOf(id)])),
    incarnations: new Map(),
    configuration: { voters: [one, two], outgoing: [], learners: [], memberInfo: [info] },
  });
  expect(peers.knownIncarnation(two)).toBeNull();
  const checked = peers.validateSender(two, incarnationOf(two), addressOf(two));
  expect(checked).toMatchObject({ kind: "new-peer", incarnation: incarnationOf(two) });
  expect(peers.knownIncarnation(two)).toBe(incarnationOf(two));
});

test("the incarnation of a member that joined later is not stored", () => {
  const info = { id: two, address: null, incarnation: incarnationOf(two) };
  const peers = new Peers({
    ...{ me: one, incarnation: own, report: () => {} },
    addresses: new Map([[one, addressOf(one)]]),
    incarnations: new Map(),
    configuration: { voters: [one, two], outgoing: [], learners: [], memberInfo: [info] },
  });
  expect(peers.validateSender(two, incarnationOf(two), addressOf(two)).kind).toBe("known");
  expect(peers.knownIncarnation(two)).toBeNull();
});

test("a server that joined later does not wait for the initial members to confirm it", () => {
  const unconfirmedPeersOf = (me: typeof two, initialMembers: readonly (typeof two)[]) =>
    new Peers({
      ...{ me, incarnation: own },
      ...{
        addresses: new Map(initialMembers.map((id) => [id, addressOf(id)])),
        incarnations: new Map(),
      },
      report: () => {},
      configuration: { voters: [one, two, three], outgoing: [], learners: [] },
    }).unconfirmedPeers();
  expect(unconfirmedPeersOf(nodeId(5), [nodeId(5)])).toEqual([]);
  expect(unconfirmedPeersOf(one, [one, two, three])).toEqual([two, three]);
});

test("a completed handshake survives a restart", () => {
  const replica = new LoneReplica();
  const restarted = new LoneReplica({ disk: replica.disk, unconfirmed: true });
  expect(askedPeers(restarted)).toEqual([]);
  expect(restarted.replica.describe()).not.toContain("unconfirmed-by");
});

test("the handshake starts over if the server restarts before all peers have confirmed", () => {
  const replica = new LoneReplica({ unconfirmed: true });
  replica.receiveIdentity(two, confirmation);
  replica.finishSyncs();
  const restarted = new LoneReplica({ disk: replica.disk, unconfirmed: true });
  expect(askedPeers(restarted)).toEqual([two, three]);
});

/** Waits for one heartbeat interval and returns the peers that were sent an identity message. */
function askedPeers(replica: LoneReplica): readonly number[] {
  const before = replica.identityMessages.length;
  replica.wait(60);
  return replica.identityMessages.slice(before).map(({ to }) => to);
}

test("a wiped server and a lagging server cannot form a majority that is missing a committed write", () => {
  const cluster = new SimCluster({ seed: 3, servers: 3 });
  cluster.start();
  const until = (done: () => boolean, ms = 5000) => cluster.runUntil(done, ms);
  expect(until(() => cluster.leaders().length === 1)).toBe(true);
  const [leader] = cluster.leaders();
  const [lagging, wiped] = [...cluster.servers.values()].filter((server) => server !== leader);
  const client = cluster.client();
  lagging?.crash("lose-all");
  const key = toBinaryString(encodeUtf8("x"));
  const put = client.submit(putOperation(key, encodeUtf8("new")));
  expect(until(() => put.result !== null)).toBe(true);
  expect(put.result).toMatchObject({ kind: "committed" });
  leader?.crash("lose-all");
  wiped?.crash("lose-all");
  for (const name of wiped?.disk.list() ?? []) wiped?.disk.remove(name);
  wiped?.disk.syncFolder();
  lagging?.start();
  wiped?.start();
  expect(until(() => cluster.leaders().length > 0, 20_000)).toBe(false);
  leader?.start();
  const get = client.submit(getOperation(key));
  expect(until(() => get.result !== null, 12_000)).toBe(true);
  expect(get.result).toMatchObject({ kind: "committed", reply: { value: encodeUtf8("new") } });
});

test("wiped initial members cannot form a second cluster while another member still has its data", () => {
  const cluster = new SimCluster({ seed: 4, servers: 3 });
  cluster.start();
  const until = (done: () => boolean, ms = 5000) => cluster.runUntil(done, ms);
  const client = cluster.client();
  const key = toBinaryString(encodeUtf8("x"));
  const put = client.submit(putOperation(key, encodeUtf8("kept")));
  expect(until(() => put.result !== null)).toBe(true);
  const [survivor, ...lost] = [...cluster.servers.values()];
  for (const server of lost) {
    server.crash("lose-all");
    server.disk.wipe();
    server.start();
  }
  expect(until(() => cluster.leaders().some((one) => one !== survivor), 60_000)).toBe(false);
  for (const { replica } of lost) {
    expect(replica?.describe()).toContain("(unconfirmed-by 1) (rejected-by 1)");
    expect(replica?.state.commitIndex).toBe(logIndex(0));
  }
  const get = client.submit(getOperation(key));
  expect(until(() => get.result?.kind === "committed", 20_000)).toBe(false);
});
