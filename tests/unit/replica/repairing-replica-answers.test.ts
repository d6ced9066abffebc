/** How a repairing server handles single answers, also in an unusual order. */

import { beforeEach, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  type RepairAnswer,
  repairRequestSchema,
  repairResponseSchema,
} from "../../../src/protocol/peer-messages.ts";
import type { SnapshotId } from "../../../src/raft/types.ts";
import { RepairingReplica, repairTiming } from "../../../src/replica/repair/repairing-replica.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import type { PartialLog } from "../../../src/storage/partial-log.ts";
import { salvageJournal } from "../../../src/storage/salvage.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";
import { cluster, me, three, Workbench } from "../storage/workbench.ts";

const [n2, n3] = [nodeId(2), nodeId(3)];
const addresses = new Map([me, n2, n3].map((id) => [id, { host: "10.0.0.1", port: 7100 + id }]));

const snapshotUpTo = (index: number): SnapshotId => ({
  ...{ last: { index: logIndex(index), term: term(1) }, bytes: 1000, checksum: index },
});

const {
  retryMs,
  chunkRetriesMax,
  unavailableAnswersMin: refusalsMin,
  serveAfterFailureMs,
} = repairTiming;

const compacted = { kind: "unavailable", reason: "compacted" } as const;
const otherSnapshot = { kind: "unavailable", reason: "other-snapshot" } as const;

let replica: RepairingReplica;
let log: PartialLog;
let now = 0;

/** A journal with five entries, of which the second and the fourth are damaged. */
beforeEach(() => {
  now = 0;
  const bench = new Workbench();
  bench.recordState(1, me);
  for (let count = 1; count <= 5; count++) {
    bench.recordEntry(encodeUtf8(`entry ${count}`));
    bench.syncAll();
  }
  bench.writeTrailer();
  const { disk } = bench;
  const bytes = Buffer.from(disk.read("node1.log", 0, disk.size("node1.log")));
  for (const text of ["entry 2", "entry 4"]) disk.flipBit("node1.log", bytes.indexOf(text) * 8);
  const result = salvageJournal(disk, { node: me, cluster }, restoreStore);
  if (result.kind === "unrecoverable") throw new Error(result.reason);
  log = result.salvage.log;
  replica = new RepairingReplica({
    definition: storeDefinition(),
    settings: {
      ...{ me, cluster, incarnation: 0xabc, addresses },
      datagramBytesMax: 1200,
    },
    salvage: result.salvage,
    openError: new OperatorError({
      code: "log-damaged",
      exitCode: 6,
      message: "damaged",
      reason: "seen",
      suggestions: ["none"],
    }),
    random: seededRandom(1),
    now: millis(now),
  });
});

/** Advances the time and returns the error if the repair has failed. */
function advance(ms: number): OperatorError | null {
  now += ms;
  return replica.handle(millis(now), []).stop;
}

const respond = (
  from: typeof n2,
  round: number,
  answer: RepairAnswer,
  availableSnapshot: SnapshotId | null = snapshotUpTo(9),
) => replica.onResponse(from, { round, availableSnapshot, answer });

const currentFetch = () => replica.fetch;

/** n2 offers a snapshot, and the server requests its first chunk. */
function startFetch(): number {
  advance(0);
  respond(n2, 1, compacted);
  return must(currentFetch(), "a snapshot is being fetched").round;
}

test("a snapshot is fetched if it contains the first missing entry", () => {
  advance(0);
  respond(n2, 1, compacted, snapshotUpTo(1));
  expect(currentFetch()).toBe(null);
  respond(n2, 1, compacted, snapshotUpTo(2));
  expect(currentFetch()?.receiver.id).toEqual(snapshotUpTo(2));
});

test("a response about entries does not end a snapshot fetch", () => {
  const round = startFetch();
  expect(round).toBe(1);
  respond(n2, 1, compacted);
  expect(currentFetch()).not.toBe(null);
  respond(n2, round + 1, otherSnapshot);
  respond(n3, round, otherSnapshot);
  expect(currentFetch()).not.toBe(null);
  respond(n2, round, otherSnapshot);
  expect(currentFetch()).toBe(null);
});

test("a chunk of another fetch or another snapshot is ignored", () => {
  const round = startFetch();
  const chunk = { kind: "snapshot-chunk", offset: 0, chunk: new Uint8Array(10) } as const;
  respond(n2, round + 1, chunk);
  respond(n2, round, chunk, snapshotUpTo(12));
  expect(currentFetch()).not.toBe(null);
  // This chunk belongs to the fetch, but is invalid.
  respond(n2, round, chunk);
  expect(currentFetch()).toBe(null);
  expect(replica.counters.get("repair-answers-invalid")).toBe(1);
});

test("each chunk of a snapshot allows as many retries as the first one", () => {
  const round = startFetch();
  for (let offset = 0; offset < 2 * chunkRetriesMax; offset++) {
    advance(retryMs);
    // The beginning of a long block, which is not verified yet.
    respond(n2, round, { kind: "snapshot-chunk", offset, chunk: new Uint8Array([0xff]) });
  }
  expect(currentFetch()?.receiver.receivedBytes).toBe(2 * chunkRetriesMax);
});

test("a snapshot fetch ends if no chunk arrives after many retries", () => {
  startFetch();
  for (let retry = 0; retry < chunkRetriesMax; retry++) advance(retryMs);
  expect(currentFetch()).not.toBe(null);
  advance(retryMs);
  expect(currentFetch()).toBe(null);
});

/** Every peer reports often enough that it does not have the entries. */
function everyPeerLacksTheEntries(): void {
  for (let times = 0; times < refusalsMin; times++)
    for (const id of [n2, n3]) respond(id, 1, compacted);
}

test("the repair does not fail while a snapshot is being fetched", () => {
  const round = startFetch();
  everyPeerLacksTheEntries();
  respond(n2, round, otherSnapshot);
  expect(currentFetch()).toBe(null);
  expect(advance(retryMs)).toBe(null);
  respond(n2, 1, compacted, snapshotUpTo(12));
  expect(currentFetch()).not.toBe(null);
  expect(advance(serveAfterFailureMs)).toBe(null);
  expect(advance(retryMs)).toBe(null);
});

test("the repair fails if no peer has the entries or a snapshot", () => {
  const round = startFetch();
  everyPeerLacksTheEntries();
  respond(n2, round, otherSnapshot);
  expect(advance(retryMs)).toBe(null);
  expect(advance(serveAfterFailureMs)).toBeInstanceOf(OperatorError);
});

test("after every progress, each peer is asked again before the repair fails", () => {
  const everyPeerLags = (round: number): void => {
    for (let times = 0; times < refusalsMin; times++)
      for (const id of [n2, n3]) respond(id, round, { ...compacted, reason: "lagging" }, null);
  };
  const second = { index: logIndex(2), term: term(1), time: millis(0) };
  advance(0);
  everyPeerLags(1);
  respond(n2, 1, { kind: "entries", entries: [{ ...second, kind: "noop", body: null }] }, null);
  expect(replica.counters.get("repair-answers")).toBe(1);
  // These answers were sent before the progress.
  everyPeerLags(1);
  expect(advance(retryMs)).toBe(null);
  expect(advance(serveAfterFailureMs)).toBe(null);
  everyPeerLags(2);
  expect(advance(retryMs)).toBe(null);
  expect(advance(serveAfterFailureMs)).toBeInstanceOf(OperatorError);
});

test("the repair continues if a peer sends entries after every peer had reported that it lacks them", () => {
  advance(0);
  for (let times = 0; times < refusalsMin; times++)
    for (const id of [n2, n3]) respond(id, 1, compacted, null);
  expect(advance(retryMs)).toBe(null);
  expect(replica.counters.get("repairs-failed")).toBe(1);
  const second = { index: logIndex(2), term: term(1), time: millis(0) };
  respond(n2, 1, { kind: "entries", entries: [{ ...second, kind: "noop", body: null }] }, null);
  expect(advance(serveAfterFailureMs)).toBe(null);
});

const id = (index: number, termNumber = 1) => ({ index: logIndex(index), term: term(termNumber) });
const entryAnswer = (index: number): RepairAnswer => ({
  kind: "entries",
  entries: [{ ...id(index), time: millis(0), kind: "noop", body: null }],
});

/** Advances the time and returns the requests that are sent. */
function requestsAfter(ms: number): string[] {
  now += ms;
  return replica.handle(millis(now), []).datagrams.map(({ receiver, body }) => {
    const request = must(repairRequestSchema.decode(body), "only repair requests are sent");
    return request.kind === "entries"
      ? `n${receiver} entry ${request.to}`
      : `n${receiver} byte ${request.offset}`;
  });
}

/** n2 offers a valid snapshot. Returns a function that delivers a part of it. */
function offerSnapshot(index: number): (offset: number, end?: number) => void {
  const snapshot = encodeSnapshot(
    { last: id(index), time: millis(0), configuration: three, cluster },
    storeSections(createStore()),
  );
  advance(0);
  respond(n2, 1, compacted, snapshot.id);
  const { round } = must(currentFetch(), "a snapshot is being fetched");
  return (offset, end) =>
    respond(
      n2,
      round,
      { kind: "snapshot-chunk", offset, chunk: snapshot.bytes.slice(offset, end) },
      snapshot.id,
    );
}

function fillBothGaps(): void {
  respond(n2, 1, entryAnswer(2));
  respond(n2, 2, entryAnswer(4));
}

test("all peers are asked once per interval, and a peer that sent entries is asked again at once", () => {
  expect(requestsAfter(0)).toEqual(["n2 entry 2", "n3 entry 2"]);
  expect(replica.handle(millis(0), []).wakeAt).toBe(millis(retryMs));
  expect(requestsAfter(retryMs - 1)).toEqual([]);
  respond(n3, 1, entryAnswer(2));
  expect(requestsAfter(0)).toEqual(["n3 entry 4"]);
  expect(requestsAfter(1)).toEqual(["n2 entry 4", "n3 entry 4"]);
});

test("the repair is complete when the last gap is filled", () => {
  expect(replica.repairedJournal).toBeNull();
  fillBothGaps();
  expect(replica.repairedJournal?.entries).toHaveLength(5);
  expect(replica.summary()).toContain("2 from n2");
});

test("a disk failure stops the repair without a journal", () => {
  fillBothGaps();
  const error = new DiskError({ code: "disk-full", operation: "read", file: "node1.log" });
  expect(replica.handle(millis(0), [{ kind: "disk-failed", error }]).stop).not.toBeNull();
  expect(replica.repairedJournal).toBeNull();
});

test("a peer that asks during the repair gets an answer, and its incarnation is stored", () => {
  advance(0);
  const body = repairRequestSchema.encode({
    kind: "snapshot-chunk",
    round: 7,
    snapshot: snapshotUpTo(9),
    offset: 0,
  });
  const sender = { cluster, node: n2, incarnation: 55, role: "peer" } as const;
  const datagram = { kind: "repair-request", from: addresses.get(n2)!, sender, body } as const;
  const { datagrams } = replica.handle(millis(0), [{ kind: "datagram", datagram }]);
  expect(repairResponseSchema.decode(datagrams[0]!.body)).toMatchObject({
    round: 7,
    answer: otherSnapshot,
  });
  fillBothGaps();
  expect(replica.repairedJournal?.peers.get(n2)).toBe(55);
});

test.each<[string, number, RepairAnswer]>([
  ["an entry outside the gap", 0, entryAnswer(3)],
  ["a conflict with a committed entry", 3, { kind: "conflict", committedEntry: id(3, 2) }],
  ["a conflict before the gap", 0, { kind: "conflict", committedEntry: id(1, 2) }],
])("%s is invalid and changes nothing", (_, commitIndex, answer) => {
  log.commitIndex = logIndex(commitIndex);
  respond(n2, 1, answer);
  expect(replica.counters.get("repair-answers-invalid")).toBe(1);
  expect(log.last).toEqual(id(5));
});

test("a conflict at the first missing entry replaces the uncommitted log", () => {
  respond(n2, 1, { kind: "conflict", committedEntry: id(2, 2) });
  expect(log.gap).toMatchObject({ from: 1, nextKnown: id(2, 2) });
});

test("a diverged log is discarded if the gap follows the snapshot", () => {
  offerSnapshot(3)(0);
  respond(n2, 2, { kind: "diverged" });
  expect(replica.repairedJournal).toMatchObject({ base: id(3), entries: [] });
});

test("a log cannot diverge after an entry that follows the snapshot", () => {
  offerSnapshot(2)(0);
  respond(n2, 2, entryAnswer(3));
  respond(n2, 3, { kind: "diverged" });
  expect(replica.counters.get("repair-answers-invalid")).toBe(1);
  expect(log.last).toEqual(id(5));
});

test("a log cannot diverge before entry 1", () => {
  log.truncateConflict(id(2, 2));
  respond(n2, 1, { kind: "diverged" });
  expect(log.last).toEqual(id(2, 2));
});

test("no snapshot is fetched while another peer sends entries", () => {
  advance(0);
  respond(n2, 1, entryAnswer(2));
  respond(n3, 2, compacted);
  expect(currentFetch()).toBeNull();
});

test("chunks are requested at once and after each interval; duplicates are ignored", () => {
  const deliver = offerSnapshot(9);
  expect(requestsAfter(0)).toEqual(["n2 byte 0"]);
  for (let copy = 0; copy < 2; copy++) deliver(0, 10);
  expect(requestsAfter(0)).toEqual(["n2 byte 10"]);
  expect(requestsAfter(retryMs)).toContain("n2 byte 10");
  for (let copy = 0; copy < 2; copy++) deliver(10);
  expect(replica.counters.get("repair-snapshots")).toBe(1);
  expect(replica.repairedJournal).toMatchObject({ base: id(9), entries: [] });
});

test("a chunk without the id of its snapshot is ignored", () => {
  respond(n2, startFetch(), { kind: "snapshot-chunk", offset: 0, chunk: new Uint8Array(10) }, null);
  expect(currentFetch()?.receiver.receivedBytes).toBe(0);
});

test("a log without its snapshot is not complete, and asks for no entries", () => {
  log.resetTo(id(5));
  expect(replica.repairedJournal).toBeNull();
  expect(requestsAfter(0)).toEqual(["n2 entry 0", "n3 entry 0"]);
});

test("a log without its snapshot is not discarded as diverged", () => {
  log.rebaseOnSnapshot(id(3));
  respond(n2, 1, { kind: "diverged" });
  expect(log.last).toEqual(id(5));
});

test("refusals during a snapshot fetch do not fail the repair", () => {
  startFetch();
  everyPeerLacksTheEntries();
  advance(retryMs);
  expect(advance(serveAfterFailureMs)).toBeNull();
});

test("retries do not postpone the failure", () => {
  everyPeerLacksTheEntries();
  advance(0);
  expect(advance(serveAfterFailureMs - 1)).toBeNull();
  expect(advance(1)).toBeInstanceOf(OperatorError);
});

test("the progress is logged once per interval, with the peers that have not answered", () => {
  const linesAt = (time: number) => replica.handle(millis(time), []).events.map(({ text }) => text);
  expect(linesAt(0)).toEqual([expect.stringMatching(/entries: 2; waiting for n2, n3$/)]);
  respond(n2, 1, compacted, null);
  expect(linesAt(retryMs)).toEqual([]);
  expect(linesAt(repairTiming.progressLogMs)).toEqual([expect.stringMatching(/waiting for n3$/)]);
});

test("a repairing server wakes for the chunks of a large answer before its next retry", () => {
  log.append({ ...id(6), time: millis(0), kind: "command", body: new Uint8Array(2000) });
  const { index: to, term } = log.last;
  const body = repairRequestSchema
    .encode({
      kind: "entries",
      round: 1,
      previous: id(5),
      to,
      knownEntries: [{ from: to, to, term }],
    })
    .slice();
  const sender = { cluster, node: n2, incarnation: 55, role: "peer" } as const;
  const datagram = { kind: "repair-request", from: addresses.get(n2)!, sender, body } as const;
  advance(0);
  replica.handle(millis(50), [{ kind: "datagram", datagram }]);
  expect(replica.handle(millis(retryMs), []).wakeAt).toBeLessThan(2 * retryMs);
});
