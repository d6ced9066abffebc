/**
 * Randomized tests of journal repair. A damaged log fetches its missing entries from peers whose
 * logs may differ from it, have gaps or start later.
 *
 * Committed entries have even terms. Entries with odd terms were appended by a leader but never
 * committed.
 */

import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { logIndex, millis, nodeId, noIndex, noTerm, term } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { repairRequestSchema } from "../../../src/protocol/peer-messages.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { RepairingReplica, repairTiming } from "../../../src/replica/repair/repairing-replica.ts";
import { repairAnswer } from "../../../src/replica/repair/server.ts";
import { JournalState } from "../../../src/storage/journal-state.ts";
import { PartialLog } from "../../../src/storage/partial-log.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

const entry = (index: number, inTerm: number): Entry => ({
  ...{ index: logIndex(index), term: term(inTerm), time: millis(0), kind: "command" },
  body: new Uint8Array([index, inTerm]),
});

/**
 * A member's log: a prefix of the committed log, possibly followed by uncommitted entries from a
 * deposed leader.
 */
type Member = { readonly entries: readonly Entry[]; readonly commitIndex: number };

function anyMember(random: Random, committed: readonly Entry[]): Member {
  const length = 1 + random.below(committed.length);
  const common = committed.slice(0, length);
  const next = committed[length];
  const last = must(common.at(-1), "a member has an entry");
  const isReplaced = next !== undefined && next.term > last.term && random.below(2) === 0;
  // Never extend past the end of the committed log, because no server could tell that such an entry
  // was replaced.
  const count = isReplaced ? 1 + random.below(committed.length - length) : 0;
  const others = Array.from({ length: count }, (_, at) => entry(length + 1 + at, last.term + 1));
  return { entries: [...common, ...others], commitIndex: random.below(length + 1) };
}

/**
 * Returns the part of the member's log that is still readable after damage in up to `damages`
 * random places.
 */
function readable(random: Random, { entries, commitIndex }: Member, damages: number): PartialLog {
  const log = new PartialLog({ index: noIndex, term: noTerm }, noIndex);
  let at = 0;
  const skip = (to: number): void => {
    const last = must(entries[to - 1], "the damage ends before an entry");
    const before = log.last.term;
    const bounds = { termBefore: before, termAfter: last.term, mayHaveReplaced: false };
    log.resumeAfterDamage(last, bounds);
    at = to;
  };
  for (let count = 0; count < damages; count++) {
    const begin = at + random.below(entries.length - at + 1);
    for (; at < begin; at++) log.append(entries[at]!);
    if (at < entries.length) skip(at + 1 + random.below(entries.length - at));
  }
  for (; at < entries.length; at++) log.append(entries[at]!);
  log.commitIndex = logIndex(commitIndex);
  return log;
}

const [me, ...peers] = [nodeId(1), nodeId(2), nodeId(3), nodeId(4)];
const identity = { node: me, cluster: 1, incarnation: 1 };
const addresses = new Map(peers.map((id) => [id, { host: "127.0.0.1", port: 7100 + id }]));
const configuration = { voters: [me, ...peers], outgoing: [], learners: [] };
const openError = new OperatorError({
  ...{ code: "log-damaged", exitCode: 6, message: "damaged", reason: "seen", suggestions: [] },
});

/**
 * Repairs the log and returns the elapsed milliseconds. Peer n responds instantly from
 * `sources[n - 2]`, or not at all if there is no such source.
 */
function repair(log: PartialLog, sources: readonly PartialLog[], random: Random): number {
  const { last: previous, commitIndex } = log;
  const hardState = { term: previous.term, votedFor: null };
  const fields = {
    previous,
    hardState,
    commitIndex,
    peers: new Map(),
    configuration,
    snapshot: null,
  };
  const repairer = new RepairingReplica({
    definition: storeDefinition(),
    settings: { ...{ me, cluster: 1, incarnation: 1, addresses }, datagramBytesMax: 1200 },
    salvage: {
      ...{
        identity,
        segment: 1,
        openCount: 1,
        state: new JournalState(fields),
        log,
        snapshot: null,
      },
      ...{ configuration, otherMembers: peers, damages: [], damagedSnapshots: [] },
    },
    ...{ openError, random, now: millis(0) },
  });
  for (let ms = 0; ms < 60_000;) {
    const { datagrams, stop } = repairer.handle(millis(ms), []);
    if (log.gap === null || stop !== null) return ms;
    if (datagrams.length === 0) ms += repairTiming.retryMs;
    for (const { receiver, body } of datagrams) {
      const request = must(repairRequestSchema.decode(body), "a repairing server sends requests");
      const source = sources[receiver - 2];
      if (source === undefined || request.kind !== "entries") continue;
      const answer = repairAnswer(source, request, random.below(300));
      const { round } = request;
      repairer.onResponse(nodeId(receiver), { round, availableSnapshot: null, answer });
    }
  }
  return Number.POSITIVE_INFINITY;
}

/** Returns a random committed log in which every term is even. */
function anyCommittedLog(random: Random): readonly Entry[] {
  let inTerm = 2;
  return Array.from({ length: 5 + random.below(40) }, (_, at) => {
    if (random.below(5) === 0) inTerm += 2;
    return entry(at + 1, inTerm);
  });
}

test("a repaired log keeps all of its committed entries and never mixes in uncommitted entries from another log", () => {
  let complete = 0;
  for (let seed = 1; seed <= 200; seed++) {
    const random = seededRandom(seed);
    const committed = anyCommittedLog(random);
    const damaged = anyMember(random, committed);
    const log = readable(random, damaged, 1 + random.below(3));
    const others = [anyMember(random, committed), anyMember(random, committed)];
    const sources = others.map((member) => readable(random, member, random.below(2)));
    const whole = { entries: committed, commitIndex: committed.length };
    const hasWhole = random.below(2) === 0;
    if (hasWhole) sources.push(readable(random, whole, 0));
    repair(log, sources, random);
    if (log.gap !== null) {
      // The repair may stall only if no peer has the whole committed log, since uncommitted entries
      // may exist nowhere else.
      expect(hasWhole, `seed ${seed}`).toBe(false);
      continue;
    }
    complete += 1;
    const { entries } = log;
    const own = entries.findIndex(({ index, term }) => committed[index - 1]?.term !== term);
    if (own >= 0)
      expect(entries.slice(own), `seed ${seed}`).toEqual(
        damaged.entries.slice(own, entries.length),
      );
    const had = damaged.entries.filter(({ index, term }) => committed[index - 1]?.term === term);
    expect(entries.slice(0, had.length), `seed ${seed}`).toEqual(had);
  }
  expect(complete).toBeGreaterThan(100);
});

test("if a peer has all the entries, the repair finishes without waiting for a retry", () => {
  for (let seed = 1; seed <= 50; seed++) {
    const random = seededRandom(seed);
    const entries = anyCommittedLog(random);
    const whole = { entries, commitIndex: entries.length };
    const log = readable(random, whole, 1 + random.below(3));
    expect(repair(log, [readable(random, whole, 0)], random), `seed ${seed}`).toBe(0);
    expect(log.entries, `seed ${seed}`).toEqual(entries);
  }
});
