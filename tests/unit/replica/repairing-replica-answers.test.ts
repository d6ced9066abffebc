/**
 * Tests how a server that is repairing its journal handles individual responses, including those
 * that arrive out of order.
 */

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

/** Starts a repair of a journal with five entries, in which entries 2 and 4 are damaged. */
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

/** Advances the clock, and returns the error if the repair has failed or null otherwise. */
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

/** Starts a snapshot fetch by having n2 offer a snapshot. Returns the round number of the fetch. */
function startFetch(): number {
  advance(0);
  respond(n2, 1, compacted);
  return must(currentFetch(), "a snapshot is being fetched").round;
}

test("a snapshot is fetched only if it covers the first missing entry", () => {
  advance(0);
  respond(n2, 1, compacted, snapshotUpTo(1));
  expect(currentFetch()).toBe(null);
  respond(n2, 1, compacted, snapshotUpTo(2));
  expect(currentFetch()?.receiver.id).toEqual(snapshotUpTo(2));
});

test("a snapshot fetch is not aborted by responses to other requests", () => {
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

test("a chunk from a different fetch or snapshot is ignored", () => {
  const round = startFetch();
  const chunk = { kind: "snapshot-chunk", offset: 0, chunk: new Uint8Array(10) } as const;
  respond(n2, round + 1, chunk);
  respond(n2, round, chunk, snapshotUpTo(12));
  expect(currentFetch()).not.toBe(null);
  // This chunk belongs to the current fetch, but its content is invalid.
  respond(n2, round, chunk);
  expect(currentFetch()).toBe(null);
  expect(replica.counters.get("repair-answers-invalid")).toBe(1);
});

test("the retry count is reset after each snapshot chunk", () => {
  const round = startFetch();
  for (let offset = 0; offset < 2 * chunkRetriesMax; offset++) {
    advance(retryMs);
    // These bytes start a long block, so they are not verified yet.
    respond(n2, round, { kind: "snapshot-chunk", offset, chunk: new Uint8Array([0xff]) });
  }
  expect(currentFetch()?.receiver.receivedBytes).toBe(2 * chunkRetriesMax);
});

test("a snapshot fetch is aborted if no chunk arrives within the retry limit", () => {
  startFetch();
  for (let retry = 0; retry < chunkRetriesMax; retry++) advance(retryMs);
  expect(currentFetch()).not.toBe(null);
  advance(retryMs);
  expect(currentFetch()).toBe(null);
});

/**
 * Makes every peer report that it lacks the entries, as many times as it takes for the repair to
 * give up.
 */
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

test("the repair fails if no peer can supply the entries or a snapshot", () => {
  const round = startFetch();
  everyPeerLacksTheEntries();
  respond(n2, round, otherSnapshot);
  expect(advance(retryMs)).toBe(null);
  expect(advance(serveAfterFailureMs)).toBeInstanceOf(OperatorError);
});

test("after any progress, every peer is asked again before the repair can fail", () => {
  const everyPeerLags = (round: number): void => {
    for (let times = 0; times < refusalsMin; times++)
      for (const id of [n2, n3]) respond(id, round, { ...compacted, reason: "lagging" }, null);
  };
  const second = { index: logIndex(2), term: term(1), time: millis(0) };
  advance(0);
  everyPeerLags(1);
  respond(n2, 1, { kind: "entries", entries: [{ ...second, kind: "noop", body: null }] }, null);
  expect(replica.counters.get("repair-answers")).toBe(1);
  // These responses belong to the previous round, before the repair made progress.
  everyPeerLags(1);
  expect(advance(retryMs)).toBe(null);
  expect(advance(serveAfterFailureMs)).toBe(null);
  everyPeerLags(2);
  expect(advance(retryMs)).toBe(null);
  expect(advance(serveAfterFailureMs)).toBeInstanceOf(OperatorError);
});

test("the repair resumes if a peer sends entries after all peers had reported them missing", () => {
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

/** Advances the clock and returns a description of each request that is sent. */
function requestsAfter(ms: number): string[] {
  now += ms;
  return replica.handle(millis(now), []).datagrams.map(({ receiver, body }) => {
    const request = must(repairRequestSchema.decode(body), "only repair requests are sent");
    return request.kind === "entries"
      ? `n${receiver} entry ${request.to}`
      : `n${receiver} byte ${request.offset}`;
  });
}

/**
 * Makes n2 offer a valid snapshot. Returns a function that delivers a byte range of that snapshot.
 */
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

test("all peers are asked once per retry interval, and a peer that sent entries is asked for more immediately", () => {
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

test("a disk failure aborts the repair without producing a journal", () => {
  fillBothGaps();
  const error = new DiskError({ code: "disk-full", operation: "read", file: "node1.log" });
  expect(replica.handle(millis(0), [{ kind: "disk-failed", error }]).stop).not.toBeNull();
  expect(replica.repairedJournal).toBeNull();
});

test("a repairing server answers a peer's repair request and stores that peer's incarnation", () => {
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
])("a response with %s is counted as invalid and ignored", (_, commitIndex, answer) => {
  log.commitIndex = logIndex(commitIndex);
  respond(n2, 1, answer);
  expect(replica.counters.get("repair-answers-invalid")).toBe(1);
  expect(log.last).toEqual(id(5));
});

test("a conflict at the first missing entry discards the uncommitted log", () => {
  respond(n2, 1, { kind: "conflict", committedEntry: id(2, 2) });
  expect(log.gap).toMatchObject({ from: 1, nextKnown: id(2, 2) });
});

test("a diverged log is discarded if the gap directly follows the snapshot", () => {
  offerSnapshot(3)(0);
  respond(n2, 2, { kind: "diverged" });
  expect(replica.repairedJournal).toMatchObject({ base: id(3), entries: [] });
});

test('a "diverged" response is invalid if there are entries between the snapshot and the gap', () => {
  offerSnapshot(2)(0);
  respond(n2, 2, entryAnswer(3));
  respond(n2, 3, { kind: "diverged" });
  expect(replica.counters.get("repair-answers-invalid")).toBe(1);
  expect(log.last).toEqual(id(5));
});

test('a "diverged" response is ignored if the gap starts at entry 1', () => {
  log.truncateConflict(id(2, 2));
  respond(n2, 1, { kind: "diverged" });
  expect(log.last).toEqual(id(2, 2));
});

test("no snapshot is fetched while another peer is sending entries", () => {
  advance(0);
  respond(n2, 1, entryAnswer(2));
  respond(n3, 2, compacted);
  expect(currentFetch()).toBeNull();
});

test("the next chunk is requested immediately and retried every interval, and duplicate chunks are ignored", () => {
  const deliver = offerSnapshot(9);
  expect(requestsAfter(0)).toEqual(["n2 byte 0"]);
  for (let copy = 0; copy < 2; copy++) deliver(0, 10);
  expect(requestsAfter(0)).toEqual(["n2 byte 10"]);
  expect(requestsAfter(retryMs)).toContain("n2 byte 10");
  for (let copy = 0; copy < 2; copy++) deliver(10);
  expect(replica.counters.get("repair-snapshots")).toBe(1);
  expect(replica.repairedJournal).toMatchObject({ base: id(9), entries: [] });
});

test("a chunk without a snapshot ID is ignored", () => {
  respond(n2, startFetch(), { kind: "snapshot-chunk", offset: 0, chunk: new Uint8Array(10) }, null);
  expect(currentFetch()?.receiver.receivedBytes).toBe(0);
});

test("if only the snapshot is missing, the repair is incomplete but requests no entries", () => {
  log.resetTo(id(5));
  expect(replica.repairedJournal).toBeNull();
  expect(requestsAfter(0)).toEqual(["n2 entry 0", "n3 entry 0"]);
});

test('a "diverged" response does not discard a log whose snapshot is missing', () => {
  log.rebaseOnSnapshot(id(3));
  respond(n2, 1, { kind: "diverged" });
  expect(log.last).toEqual(id(5));
});

test('"unavailable" responses during a snapshot fetch do not fail the repair', () => {
  startFetch();
  everyPeerLacksTheEntries();
  advance(retryMs);
  expect(advance(serveAfterFailureMs)).toBeNull();
});

test("retries do not postpone the failure of the repair", () => {
  everyPeerLacksTheEntries();
  advance(0);
  expect(advance(serveAfterFailureMs - 1)).toBeNull();
  expect(advance(1)).toBeInstanceOf(OperatorError);
});

test("progress is logged once per interval and lists the peers that have not responded", () => {
  const linesAt = (time: number) => replica.handle(millis(time), []).events.map(({ text }) => text);
  expect(linesAt(0)).toEqual([expect.stringMatching(/entries: 2; waiting for n2, n3$/)]);
  respond(n2, 1, compacted, null);
  expect(linesAt(retryMs)).toEqual([]);
  expect(linesAt(repairTiming.progressLogMs)).toEqual([expect.stringMatching(/waiting for n3$/)]);
});
