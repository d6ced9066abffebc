/**
 * Checks that the leader counts toward the quorum only once its own write is durable (dissertation
 * 10.2.1, P12).
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { drainEffects, step } from "../../../src/raft/raft.ts";
import { appendAccepted, appendRequest, entryId, Solo } from "../../support/harness/solo.ts";

// Proposes an entry without completing the disk write. `Solo` completes writes immediately, so
// these tests call `step` directly.

function proposeWithoutDisk(solo: Solo): void {
  step(solo.state, solo.now, { kind: "propose", commands: [encodeUtf8("x")] });
  drainEffects(solo.state);
}

test("a leader counts toward the quorum only after its own write is durable", () => {
  const solo = new Solo();
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  proposeWithoutDisk(solo);
  step(solo.state, solo.now, { kind: "message", message: appendAccepted(2, 1, 2) });
  expect(Number(solo.state.commitIndex)).toBe(1);
  step(solo.state, solo.now, { kind: "durable", last: entryId(2, 1) });
  expect(Number(solo.state.commitIndex)).toBe(2);
});

test("two followers can commit an entry before it is on the leader's disk", () => {
  const solo = new Solo();
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  proposeWithoutDisk(solo);
  for (const id of [2, 3]) {
    step(solo.state, solo.now, { kind: "message", message: appendAccepted(id, 1, 2) });
  }
  expect(Number(solo.state.commitIndex)).toBe(2);
  expect(Number(solo.state.durableIndex)).toBe(1);
});

test("a completed write does not count if its entries were replaced (P12)", () => {
  const solo = new Solo({ log: [1] });
  solo.winElection();
  proposeWithoutDisk(solo);
  proposeWithoutDisk(solo);
  expect(Number(solo.state.log.lastIndex)).toBe(4);
  // The leader of term 5 replaces entries 3 and 4 before their write completes.
  const request = appendRequest(2, 5, { previous: entryId(2, 2), entries: [5] });
  step(solo.state, solo.now, { kind: "message", message: request });
  for (const last of [entryId(3, 2), entryId(4, 2)]) {
    step(solo.state, solo.now, { kind: "durable", last });
    expect(Number(solo.state.durableIndex)).toBe(2);
  }
  step(solo.state, solo.now, { kind: "durable", last: entryId(3, 5) });
  expect(Number(solo.state.durableIndex)).toBe(3);
});

test("truncating the log lowers the durable index", () => {
  const solo = new Solo({ log: [1, 1, 1], term: 2 });
  const request = appendRequest(2, 2, { previous: entryId(1, 1), entries: [2] });
  step(solo.state, solo.now, { kind: "message", message: request });
  expect(Number(solo.state.durableIndex)).toBe(1);
});
