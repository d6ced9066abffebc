/**
 * Tests when a follower applies committed entries. Unlike a leader, which applies them immediately,
 * a follower writes its journal first.
 */
import { expect, test } from "bun:test";
import { logIndex, type Millis, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { ReplicaEffects, ReplicaInput } from "../../../src/replica/inputs-and-effects.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const now: Millis = millis(0);

/**
 * Returns an append from n2, the leader of term 1, with `count` entries and commit index `commit`.
 */
function append(after: number, count: number, commit: number): Message {
  const entries = Array.from({ length: count }, (_, at) => ({
    ...{ index: logIndex(after + at + 1), term: term(1), time: now },
    ...({ kind: "noop", body: null } as const),
  }));
  const previous = { index: logIndex(after), term: term(after === 0 ? 0 : 1) };
  const head = { kind: "append-request", from: two, to: one, term: term(1) } as const;
  return { ...head, previous, entries, commitIndex: logIndex(commit) };
}

/** Runs exactly one replica turn and performs its disk effects, as a driver would. */
function turn(lone: LoneReplica, input: ReplicaInput): ReplicaEffects {
  const effects = lone.replica.handle(now, [input]);
  for (const effect of effects.disk) performDiskEffect(lone.disk, effect);
  return effects;
}

test("a follower writes new entries before it applies committed ones", () => {
  const lone = new LoneReplica();
  lone.receive(append(0, 3, 0));
  lone.finishSyncs();
  const first = turn(lone, lone.fromPeer(append(3, 1, 3)));
  expect(first.disk.map(({ kind }) => kind)).toEqual(["append", "sync"]);
  expect(lone.replica.applied).toBe(logIndex(0));
  // The replica requests another turn immediately.
  expect(first.wakeAt).toBe(now);
  const second = turn(lone, { kind: "tick" });
  expect(lone.replica.applied).toBe(logIndex(3));
  expect(second.wakeAt).toBeGreaterThan(now);
});

test("a follower that receives input in every turn postpones applying entries by at most two turns", () => {
  const lone = new LoneReplica();
  lone.receive(append(0, 3, 0));
  lone.finishSyncs();
  const applied = [1, 2, 3].map(() => {
    lone.replica.handle(now, [{ kind: "tick" }, lone.fromPeer(append(3, 0, 3))]);
    return Number(lone.replica.applied);
  });
  expect(applied).toEqual([0, 0, 3]);
});

test.each([
  [1, 32],
  [3, 10],
])("with %d members, a long blocking fsync makes turns %d times as long", (peers, scale) => {
  const lone = new LoneReplica({ peers });
  if (peers === 1) lone.wait(10_000);
  else lone.receive(append(0, 1, 0));
  const finishSync = lone.disk.finishSync.bind(lone.disk);
  lone.disk.finishSync = (id) => ({ ...finishSync(id), blockedMs: 200 });
  lone.finishSync();
  expect(lone.replica.clientService.admission.readBudget.scale).toBe(scale);
});
