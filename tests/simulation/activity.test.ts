/**
 * Tests the activity that the servers of a simulated cluster record about elections, writes,
 * replaced entries and links.
 */
import { expect, test } from "bun:test";
import { formatAddress } from "../../src/base/address.ts";
import { must } from "../../src/base/assert.ts";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { addMs, indexAfter, logIndex, type NodeId, nodeId, noIndex } from "../../src/base/ids.ts";
import { ClientCore } from "../../src/client/client-core.ts";
import { putOperation } from "../../src/operations/command.ts";
import {
  type ActivityEvent,
  activityLimits,
  type NodeActivity,
} from "../../src/protocol/activity.ts";
import { wellKnownKeys } from "../../src/protocol/encryption.ts";
import { progressLimits } from "../../src/replica/activity-recorder.ts";
import { openSocket } from "../../src/simulator/client.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import { dropOneWay } from "../../src/simulator/network.ts";
import type { SimServer } from "../../src/simulator/server.ts";

type EventOf<Kind> = Extract<ActivityEvent, { kind: Kind }>;

const activityOf = ({ replica }: SimServer, after = 0): NodeActivity =>
  must(replica, "the server runs").activity({ id: 1, after, entriesAfter: noIndex });

const eventsOf = <Kind extends ActivityEvent["kind"]>(
  { events }: Pick<NodeActivity, "events">,
  kind: Kind,
): readonly EventOf<Kind>[] =>
  events.filter((event): event is EventOf<Kind> => event.kind === kind);

/** Returns all recorded events, fetching them page by page as a client would. */
function allEvents(server: SimServer): readonly ActivityEvent[] {
  const events: ActivityEvent[] = [];
  let activity = activityOf(server);
  while (activity.events.length > 0) {
    events.push(...activity.events);
    activity = activityOf(server, activity.next);
  }
  return events;
}

const put = (key: string) => putOperation(key, encodeUtf8("value"));

function startCluster(servers: number, seed = 1) {
  const cluster = new SimCluster({ seed, servers });
  cluster.start();
  expect(cluster.runUntil(() => cluster.leaders().length === 1, 10_000)).toBe(true);
  cluster.clock.advance(100);
  const leader = must(cluster.leaders()[0], "there is a leader");
  const followers = [...cluster.servers.values()].filter((server) => server !== leader);
  return { cluster, leader, followers };
}

test("a write can be traced through the progress events that the servers record", () => {
  const { cluster, leader, followers } = startCluster(3);
  const request = cluster.client().submit(put("color"));
  expect(cluster.runUntil(() => request.result !== null, 1000)).toBe(true);
  cluster.clock.advance(200);
  const { result } = request;
  if (result?.kind !== "committed") throw new Error("the write is committed");
  const { index } = result;

  const events = eventsOf(activityOf(leader), "progress");
  const firstAt = (isReached: (event: EventOf<"progress">) => boolean) =>
    must(events.find(isReached), "the step is recorded").at;
  const appended = firstAt(({ last }) => last >= index);
  const durable = firstAt((event) => event.durable >= index);
  const committed = firstAt((event) => event.commit >= index);
  const applied = firstAt((event) => event.applied >= index);
  expect(appended).toBeLessThan(durable);
  expect(durable).toBeLessThanOrEqual(committed);
  expect(committed).toBeLessThanOrEqual(applied);
  expect(applied).toBeLessThanOrEqual(must(request.completedAt, "the write is answered"));
  for (const follower of followers) {
    const progressOf = ({ followers: rows }: EventOf<"progress">) =>
      rows.find(({ node }) => node === follower.id);
    const sent = firstAt((event) => (progressOf(event)?.sent ?? 0) >= index);
    const acknowledged = firstAt((event) => (progressOf(event)?.acknowledged ?? 0) >= index);
    // The leader does not wait for its own disk before it sends the entry.
    expect(sent).toBe(appended);
    expect(acknowledged).toBeGreaterThan(sent);
    const onDisk = eventsOf(activityOf(follower), "progress").find(
      (event) => event.durable >= index,
    );
    expect(onDisk).toBeDefined();
  }
  expect(activityOf(leader).entries.at(-1)).toMatchObject({
    index,
    operation: "put",
    key: "color",
  });
  expect(activityOf(leader).durations.commit.sumMs).toBeGreaterThan(0);
});

test("an election is recorded with its reason and the votes", () => {
  const { cluster, leader } = startCluster(3);
  leader.crash(cluster.random);
  expect(cluster.runUntil(() => cluster.leaders().length === 1, 10_000)).toBe(true);
  const successor = must(cluster.leaders()[0], "there is a new leader");
  const { events } = activityOf(successor);
  const reports = eventsOf({ events }, "report").filter(({ code }) => code === "campaign-started");
  const silentMs = must(reports.at(-1)?.silentMs, "the campaign has a reason");
  const { electionMsMin, electionMsMax } = must(successor.replica, "it runs").state.settings.timing;
  expect(silentMs).toBeGreaterThanOrEqual(electionMsMin);
  expect(silentMs).toBeLessThanOrEqual(electionMsMax + 100);
  expect(reports.at(-1)?.text).toContain(`no message from n${leader.id} for ${silentMs} ms`);
  const states = eventsOf({ events }, "state");
  expect(states.at(-1)).toMatchObject({ role: "leader", leader: successor.id });
  expect(states.some(({ role, votes }) => role === "candidate" && votes.length === 1)).toBe(true);
});

test("replaced entries are recorded", () => {
  const { cluster, leader, followers } = startCluster(3);
  cluster.partition(
    [leader.id],
    followers.map(({ id }) => id),
  );
  // The isolated leader appends entries that it cannot commit.
  const lost = must(leader.replica, "it runs").state.log.lastIndex;
  const client = cluster.client();
  client.submit(put("lost"), { timeoutMs: 300 });
  const isReplaced = () =>
    eventsOf(activityOf(leader), "report").some(({ code }) => code === "conflict-truncated");
  cluster.clock.advance(3000);
  expect(must(leader.replica, "it runs").state.log.lastIndex).toBeGreaterThan(lost);
  cluster.network.rules.clear();
  expect(cluster.runUntil(isReplaced, 5000)).toBe(true);
  const replaced = eventsOf(activityOf(leader), "report").find(({ entries }) => entries !== null);
  expect(replaced?.entries?.from).toBe(indexAfter(lost));
});

test("a link that is cut in one direction shows as silent at the receiving end, even between followers", () => {
  const { cluster, leader, followers } = startCluster(3);
  const [from, to] = [must(followers[0], "two followers"), must(followers[1], "two followers")];
  cluster.clock.advance(3000);
  const linkOf = (server: SimServer, other: SimServer) =>
    activityOf(server).links.find((link) => link.from === other.id);
  expect(linkOf(to, from)?.roundTripMs).not.toBeNull();
  const name = (id: NodeId) => formatAddress(cluster.addressOf(nodeId(id)));
  cluster.network.rules.add(dropOneWay([name(from.id)], [name(to.id)]));
  cluster.clock.advance(5000);
  expect(linkOf(to, from)?.silentMs).toBeGreaterThan(4000);
  expect(linkOf(from, to)?.silentMs).toBeLessThan(1500);
  expect(linkOf(from, to)?.roundTripMs).toBeNull();
  expect(linkOf(to, leader)?.silentMs).toBeLessThan(200);
  cluster.network.rules.clear();
  cluster.clock.advance(2500);
  expect(linkOf(to, from)).toMatchObject({ lostProbes: 5 });
});

test("a busy server records a bounded number of events, but every step of the sampled entries [slow]", () => {
  const { cluster, leader } = startCluster(1);
  const client = cluster.client();
  const { sampledIndexes, burstMax, perSecond } = progressLimits;
  const startedAt = cluster.clock.now();
  let at = 0;
  while (must(leader.replica, "it runs").applied <= 2 * sampledIndexes) {
    const request = client.submit(put(`key${at++}`));
    cluster.runUntil(() => request.result !== null, 1000);
  }
  const events = eventsOf({ events: allEvents(leader) }, "progress");
  const seconds = (cluster.clock.now() - startedAt) / 1000;
  expect(events.length).toBeLessThan(burstMax + perSecond * seconds + 50);
  const steps = (index: number) =>
    (["last", "durable", "applied"] as const).map(
      (step) => events.find((event) => event[step] >= index)?.[step],
    );
  const sampled = logIndex(2 * sampledIndexes);
  expect(steps(sampled)).toEqual([sampled, sampled, sampled]);
});

test("responses are limited in size, and each one continues where the previous one ended [slow]", () => {
  const { cluster, leader } = startCluster(1);
  const client = cluster.client();
  for (let at = 0; at < 400; at++) {
    const request = client.submit(put("key"));
    cluster.runUntil(() => request.result !== null, 1000);
    cluster.clock.advance(200);
  }
  const first = activityOf(leader);
  expect(first.events).toHaveLength(activityLimits.eventsMax);
  const events = allEvents(leader);
  expect(events.length).toBeGreaterThan(activityLimits.eventsMax);
  expect(new Set(events).size).toBe(events.length);
  expect(events.map(({ at }) => at)).toEqual(events.map(({ at }) => at).sort((a, b) => a - b));
});

test("a client without a key can read a node's activity", () => {
  const { cluster, leader } = startCluster(3);
  const { clock, network, random } = cluster;
  const nodes = [{ id: leader.id, address: cluster.addressOf(leader.id) }];
  const core = new ClientCore({ nodes, cluster: 0, datagramBytesMax: 1200, random }, clock.now());
  const address = { host: "127.0.0.1", port: 30_000 };
  const socket = openSocket({ clock, network, keys: wellKnownKeys }, address, (datagram) =>
    core.receive(datagram, clock.now()),
  );
  core.submitToNode(
    {
      address: cluster.addressOf(leader.id),
      deadline: addMs(clock.now(), 1000),
      query: { kind: "activity", after: 0, entriesAfter: noIndex },
    },
    clock.now(),
  );
  const results = [];
  while (results.length === 0) {
    const { datagrams, completed } = core.drainOutput();
    socket.send(datagrams);
    results.push(...completed.map(({ result }) => result));
    clock.advance(1);
    core.tick(clock.now());
  }
  expect(results[0]).toMatchObject({
    kind: "node-response",
    response: { kind: "activity", activity: { events: activityOf(leader).events } },
  });
});
