/**
 * Tests snapshots in a simulated cluster: log compaction, snapshot transfers, and pending requests
 * whose entries a snapshot skips.
 */

import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { streamBudgets } from "../../../src/protocol/stream/streams.ts";
import type { SnapshotRequest } from "../../../src/raft/message.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { fetchTiming } from "../../../src/replica/repair/server.ts";
import {
  type SnapshotSettings,
  snapshotLimits,
} from "../../../src/replica/snapshots/snapshot-file.ts";
import type { SimClient } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";

const every = 10;

class Trio {
  readonly cluster: SimCluster;
  readonly client: SimClient;
  #count = 0;

  constructor(keptEntriesMax: number, frequency: Partial<SnapshotSettings> = {}) {
    const snapshots = { everyEntries: every, keptEntriesMax, chunkBytes: 16, ...frequency };
    const settings = { snapshots, segmentBytesMax: 4096 };
    this.cluster = new SimCluster({ seed: 4, servers: 3, settings });
    this.cluster.start();
    this.client = this.cluster.client();
    this.until(() => this.cluster.leaders().length === 1);
    this.put(1);
  }

  get leader(): SimServer {
    return must(this.cluster.leaders()[0], "there is a leader");
  }

  get follower(): SimServer {
    const others = [...this.cluster.servers.values()].filter((one) => one !== this.leader);
    return must(others[0], "there are three servers");
  }

  until(done: () => boolean, ms = 10_000): void {
    expect(this.cluster.runUntil(done, ms)).toBe(true);
  }

  submit() {
    this.#count += 1;
    const [key, value] = [toBinaryString(encodeUtf8("k")), encodeUtf8(`${this.#count}`)];
    return this.client.submit(putOperation(key, value));
  }

  put(times: number): void {
    for (let at = 0; at < times; at++) {
      const request = this.submit();
      this.until(() => request.result !== null);
      expect(request.result?.kind).toBe("committed");
    }
  }

  /**
   * Heals a partition, after waiting long enough that the streams have given up on delivering the
   * missed entries.
   */
  heal(): void {
    this.cluster.clock.advance(streamBudgets.silenceMsMax);
    this.cluster.network.rules.clear();
  }

  /** Partitions the server from the other two. */
  cutOff({ id }: SimServer): void {
    const others = [1, 2, 3].filter((other) => other !== id);
    this.cluster.partition([id], others);
  }
}

const appliedOf = ({ replica }: SimServer): number => replica?.applied ?? 0;
const snapshotOf = ({ replica }: SimServer): number =>
  replica?.["snapshots"].current?.id.last.index ?? 0;
const installs = ({ events }: SimServer): number =>
  events.filter(({ code }) => code === "snapshot-installed").length;

test("a follower that is only slightly behind is sent entries instead of a snapshot", () => {
  const trio = new Trio(every);
  trio.put(every - 7);
  const { follower, leader } = trio;
  trio.until(() => appliedOf(follower) === appliedOf(leader));
  const had = appliedOf(follower);
  trio.cutOff(follower);
  trio.put(every - 1);
  trio.until(() => snapshotOf(leader) > had);
  trio.cluster.network.rules.clear();
  trio.until(() => appliedOf(follower) === appliedOf(leader));
  expect(installs(follower)).toBe(0);
  const status = parseNodeStatus(must(leader.replica, "the server runs").describe());
  expect(status?.snapshot).toBe(snapshotOf(leader));
});

test("after installing a snapshot, a follower catches up from the log even if the leader has taken newer snapshots [slow]", () => {
  const trio = new Trio(0, { chunkBytes: 2 });
  const { follower, leader } = trio;
  trio.cutOff(follower);
  trio.put(3 * every);
  trio.heal();
  const sent = snapshotOf(leader);
  trio.until(() => (leader.replica?.["snapshots"].senders.targets.length ?? 0) > 0);
  while (installs(follower) === 0) trio.put(1);
  expect(snapshotOf(leader)).toBeGreaterThan(sent + every);
  trio.until(() => appliedOf(follower) === appliedOf(leader));
  expect(installs(follower)).toBe(1);
  trio.until(() => leader.disk.list().filter((name) => name.endsWith(".snapshot")).length === 1);
});

test("a follower that makes no progress does not prevent log compaction indefinitely [slow]", () => {
  const trio = new Trio(0);
  const { follower, leader } = trio;
  const { electionMsMax } = must(leader.replica, "the server runs").state.settings.timing;
  trio.cutOff(follower);
  trio.put(3 * every);
  trio.heal();
  trio.until(() => (leader.replica?.["snapshots"].senders.targets[0]?.receivedBytes ?? 0) > 0);
  trio.cutOff(follower);
  const kept = leader.replica?.state.log.base.index ?? 0;
  trio.put(2 * every);
  expect(leader.replica?.state.log.base.index).toBe(logIndex(kept));
  trio.cluster.clock.advance(snapshotLimits.stalledElectionTimeouts * electionMsMax);
  trio.put(2 * every);
  expect(leader.replica?.state.log.base.index).toBeGreaterThan(kept + every);
});

test("pending writes are dropped when a snapshot skips their entries", () => {
  const trio = new Trio(0);
  const old = trio.leader;
  trio.cutOff(old);
  trio.submit();
  trio.cluster.clock.advance(20);
  expect(old.replica?.describe()).toContain("(writes 1)");
  trio.until(() => trio.cluster.leaders().some((one) => one !== old));
  trio.put(3 * every);
  trio.cluster.network.rules.clear();
  trio.until(() => installs(old) === 1);
  expect(old.replica?.["clientService"].admission.writeCount).toBe(0);
});

test("a partially received snapshot is removed once the log passes it, and the follower resumes taking snapshots", () => {
  const trio = new Trio(every);
  trio.put(every);
  const { follower, leader } = trio;
  trio.until(() => snapshotOf(leader) > 0 && appliedOf(follower) === appliedOf(leader));
  const snapshots = must(follower.replica, "the server runs").snapshots;
  const last = { index: logIndex(appliedOf(follower) + 3), term: leader.replica!.state.term };
  const file = must(leader.replica?.["snapshots"].current?.file, "it has taken one");
  const chunk = leader.disk.read(file, 0, 16);
  const message: SnapshotRequest = {
    ...{ kind: "snapshot-request", from: leader.id, to: follower.id, term: last.term },
    ...{ snapshot: { last, bytes: 100, checksum: 1 }, offset: 0, chunk },
  };
  snapshots.onRaftEffects({ needsSnapshot: [], snapshotMessages: [message] });
  expect(snapshots.inProgress.receiving).not.toBeNull();
  const before = snapshotOf(follower);
  trio.put(2 * every);
  trio.until(() => snapshotOf(follower) > before + every);
  expect(snapshots.inProgress.receiving).toBeNull();
  trio.until(() => !follower.disk.list().some((name) => name.endsWith(".part")));
});

test("a snapshot is kept for as long as a repairing server keeps requesting it", () => {
  const trio = new Trio(0);
  trio.put(every);
  trio.until(() => snapshotOf(trio.leader) > 0);
  const { leader, follower } = trio;
  const replica = must(leader.replica, "the server runs");
  const { file, id } = must(replica.snapshots.current, "it has one");
  replica.repairServer.onRequest(follower.id, {
    kind: "snapshot-chunk",
    round: 1,
    snapshot: id,
    offset: 0,
  });
  trio.put(3 * every);
  trio.until(() => snapshotOf(leader) > id.last.index + every);
  expect(leader.disk.list()).toContain(file);
  trio.cluster.clock.advance(fetchTiming.keepAfterRequestMs);
  expect(leader.disk.list()).not.toContain(file);
});

test("after many snapshots, only the newest snapshot and the segments after it remain on disk [slow]", () => {
  const trio = new Trio(0);
  trio.put(20 * every);
  trio.cluster.clock.advance(1000);
  const { disk } = trio.leader;
  const files = disk.list();
  expect(files.filter((name) => name.endsWith(".snapshot"))).toHaveLength(1);
  expect(files.length, files.join()).toBeLessThan(5);
});

test("a snapshot is taken each time the journal grows by everyBytes, and no more often [slow]", () => {
  const everyBytes = 5000;
  const trio = new Trio(0, { everyEntries: 1_000_000, everyBytes });
  trio.put(200);
  const replica = must(trio.leader.replica, "the server runs");
  // Each write adds 100 to 300 bytes to the journal.
  const taken = replica.counters.get("snapshots-taken");
  expect(taken).toBeGreaterThan((200 * 100) / everyBytes - 2);
  expect(taken).toBeLessThanOrEqual((200 * 300) / everyBytes);
});

test("entries from before a restart count toward the next snapshot", () => {
  const trio = new Trio(0, { everyEntries: 1_000_000, everyBytes: 5000 });
  for (let life = 0; life < 12 && snapshotOf(trio.leader) === 0; life++) {
    trio.put(10);
    for (const server of trio.cluster.servers.values()) {
      server.kill();
      server.start();
    }
    trio.until(() => trio.cluster.leaders().length === 1);
  }
  expect(snapshotOf(trio.leader)).toBeGreaterThan(20);
});

test("a large store does not take a new snapshot after only a few changes", () => {
  const trio = new Trio(0, { everyBytes: 5000 });
  const large = trio.client.submit(putOperation("large", new Uint8Array(30_000)));
  trio.until(() => large.result !== null);
  trio.put(every);
  const { leader } = trio;
  trio.until(() => snapshotOf(leader) > 0);
  trio.put(every);
  const before = snapshotOf(leader);
  expect(leader.replica?.["snapshots"].current?.id.bytes).toBeGreaterThan(30_000);
  trio.put(3 * every);
  expect(snapshotOf(leader)).toBe(before);
});

test("a joining server takes no snapshot until it has applied a configuration", () => {
  const server = new LoneReplica({ joining: true, snapshots: { everyEntries: 5 } });
  const envelope = { from: nodeId(2), to: server.me, term: term(1) };
  const append = (
    first: number,
    contents: readonly Pick<Entry, "kind" | "body">[],
    committed: number,
  ): void => {
    const entries = contents.map(
      (content, at) =>
        ({ index: logIndex(first + at), term: term(1), time: millis(0), ...content }) as Entry,
    );
    const commitIndex = logIndex(committed);
    const previous = { index: logIndex(first - 1), term: term(first === 1 ? 0 : 1) };
    server.receive({ kind: "append-request", ...envelope, previous, entries, commitIndex });
    for (let turn = 0; turn < 5; turn++) {
      server.finishSyncs();
      server.wait(10);
    }
  };
  const noops = new Array(8).fill({ kind: "noop", body: null });
  append(1, noops, 8);
  expect(server.replica.applied).toBe(logIndex(8));
  expect(server.replica.snapshots.current).toBeNull();
  const body = { voters: [nodeId(2)], outgoing: [], learners: [server.me] };
  append(9, [{ kind: "configuration", body }], 8);
  expect(server.replica.snapshots.current).toBeNull();
  append(10, noops, 17);
  expect(server.replica.snapshots.current?.metadata.configuration.voters).toEqual([nodeId(2)]);
});

test("a snapshot does not include an uncommitted membership change", () => {
  const follower = new LoneReplica({ snapshots: { everyEntries: 1 } });
  const changed = { voters: [1, 2, 3].map(nodeId), outgoing: [], learners: [nodeId(4)] };
  const entries: readonly Entry[] = [
    { index: logIndex(1), term: term(1), time: millis(0), kind: "noop", body: null },
    { index: logIndex(2), term: term(1), time: millis(0), kind: "configuration", body: changed },
  ];
  follower.receive({
    kind: "append-request",
    from: nodeId(2),
    to: nodeId(1),
    term: term(1),
    previous: { index: logIndex(0), term: term(0) },
    entries,
    commitIndex: logIndex(1),
  });
  for (let turn = 0; turn < 10; turn++) {
    follower.finishSyncs();
    follower.wait(snapshotLimits.sliceMs);
  }
  expect(follower.replica.state.membership.current.learners).toEqual([nodeId(4)]);
  expect(follower.replica.snapshots.current?.metadata.configuration.learners).toEqual([]);
});
