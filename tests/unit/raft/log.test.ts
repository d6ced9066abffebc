/** Tests the in-memory Raft log and the configurations that it contains. */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  entryOverheadBytes,
  estimatedEntryBytes,
  isLessUpToDate,
  Log,
  zeroEntryId,
} from "../../../src/raft/log.ts";
import { configurationProblem, Membership, memberIds } from "../../../src/raft/membership.ts";
import type { Configuration, Entry } from "../../../src/raft/types.ts";
import { initialEntry } from "../../support/harness/cluster.ts";
import { fc } from "../../support/harness/properties.ts";
import { appendRequest, entryId, Solo } from "../../support/harness/solo.ts";

const logOf = (...terms: readonly number[]): Log =>
  new Log(
    zeroEntryId,
    terms.map((t, at) => initialEntry(at + 1, t)),
  );

/** Returns a log that starts after a snapshot whose last entry has index 10 and term 3. */
const shortened = (...terms: readonly number[]): Log =>
  new Log(
    entryId(10, 3),
    terms.map((t, at) => initialEntry(at + 11, t)),
  );

for (const [mine, other, behind] of [
  [[0, 0], [0, 0], false],
  [[0, 0], [1, 1], true],
  [[3, 2], [3, 2], false],
  [[3, 2], [4, 2], true],
  [[4, 2], [3, 2], false],
  [[9, 2], [1, 3], true],
  [[1, 3], [9, 2], false],
  // Terms and indexes are compared as numbers rather than strings, so 10 is higher than 9.
  [[1, 9], [1, 10], true],
  [[9, 1], [10, 1], true],
] as const) {
  const verb = behind ? "is" : "is not";
  test(`a log that ends at ${mine} (index, term) ${verb} behind one that ends at ${other}`, () => {
    expect(isLessUpToDate(entryId(mine[0], mine[1]), entryId(other[0], other[1]))).toBe(behind);
  });
}

test("the last entry of an empty log is its base", () => {
  expect(logOf().last).toEqual(zeroEntryId);
  expect(shortened().last).toEqual(entryId(10, 3));
});

test("termAt returns the term of the base and of each entry, and null outside the log", () => {
  const log = shortened(3, 5);
  const terms = [9, 10, 11, 12, 13].map((index) => log.termAt(logIndex(index)));
  expect(terms).toEqual([null, term(3), term(3), term(5), null]);
  expect(logOf(1).termAt(logIndex(0))).toBe(term(0));
});

/**
 * Each row has the terms in a log, an (index, term) from another log, and the last entry that could
 * match it (end of §5.3).
 */
for (const [terms, asked, hint] of [
  [[], [5, 5], [0, 0]],
  [
    [1, 1],
    [5, 5],
    [2, 1],
  ],
  [
    [1, 1, 4, 4],
    [4, 3],
    [2, 1],
  ],
  [
    [1, 1, 4, 4],
    [3, 4],
    [3, 4],
  ],
  [
    [4, 4, 4],
    [3, 2],
    [0, 0],
  ],
  [
    [1, 2, 3, 4, 5],
    [5, 3],
    [3, 3],
  ],
  [
    [1, 2, 3, 4, 5],
    [2, 9],
    [2, 2],
  ],
] as const) {
  test(`in a log with terms [${terms}], the last entry whose index and term are at most (${asked}) is (${hint})`, () => {
    const found = logOf(...terms).findConflictByTerm(logIndex(asked[0]), term(asked[1]));
    expect(found).toEqual(entryId(hint[0], hint[1]));
  });
}

test("findConflictByTerm never returns a compacted entry", () => {
  expect(shortened(5, 5).findConflictByTerm(logIndex(12), term(4))).toEqual(entryId(10, 3));
  expect(shortened(5, 5).findConflictByTerm(logIndex(10), term(3))).toEqual(entryId(10, 3));
  // The log cannot answer for an index before its base, or for a term older than the base's term.
  expect(shortened(5, 5).findConflictByTerm(logIndex(9), term(4))).toBe(null);
  expect(shortened(5, 5).findConflictByTerm(logIndex(12), term(2))).toBe(null);
});

test("compaction removes old entries and keeps the others", () => {
  const log = logOf(1, 1, 2, 2, 4);
  log.compact(logIndex(3));
  expect(log.base).toEqual(entryId(3, 2));
  expect([log.termAt(logIndex(2)), log.termAt(logIndex(3)), log.termAt(logIndex(4))]).toEqual([
    null,
    term(2),
    term(2),
  ]);
  expect(Number(log.lastIndex)).toBe(5);
  log.compact(logIndex(2));
  expect(Number(log.firstIndex)).toBe(4);
  log.compact(logIndex(5));
  expect([log.lastIndex, log.lastTerm]).toEqual([logIndex(5), term(4)]);
  expect(log.drainUnrecorded()).toEqual([]);
});

test("entries cannot be compacted before they have been passed to the journal", () => {
  const log = logOf(1, 1);
  log.append(initialEntry(3, 1));
  expect(() => log.compact(logIndex(3))).toThrow("passed to the journal");
});

test("a log that was reset to a snapshot accepts the entries after it", () => {
  const log = logOf(1, 1, 1, 1);
  log.resetTo(entryId(3, 2), millis(70));
  expect([log.last, log.lastTime]).toEqual([entryId(3, 2), millis(70)]);
  log.append(initialEntry(4, 2));
  expect(log.drainUnrecorded().map(({ index }) => Number(index))).toEqual([4]);
  expect(log.truncationCount).toBe(1);
  expect(() => log.resetTo(entryId(4, 2), millis(0))).toThrow("is not discarded");
});

test("append rejects a non-consecutive index or a lower term", () => {
  expect(() => logOf(1).append(initialEntry(3, 1))).toThrow("a new entry has the next index");
  expect(() => logOf(1).append(initialEntry(1, 1))).toThrow("a new entry has the next index");
  expect(() => logOf(2).append(initialEntry(2, 1))).toThrow("terms never decrease along the log");
});

test("committed entries cannot be truncated (P7)", () => {
  expect(() => logOf(1, 1, 1).truncate(logIndex(2), logIndex(2))).toThrow("never truncated");
  const log = logOf(1, 1, 1);
  log.truncate(logIndex(3), logIndex(2));
  expect(Number(log.lastIndex)).toBe(2);
});

const sized = (index: number, bytes: number): Entry => ({
  ...entryId(index, 1),
  time: millis(0),
  kind: "command",
  body: new Uint8Array(bytes),
});

/**
 * Each row has the command sizes, the byte limit, and the number of entries that fit in the slice.
 */
for (const [sizes, limit, count] of [
  [[10, 10, 10], 3 * (entryOverheadBytes + 10), 3],
  [[10, 10, 10], 3 * (entryOverheadBytes + 10) - 1, 2],
  [[10, 10, 10], 1, 1],
  [[5000, 10], 100, 1],
  [[10, 5000, 10], 200, 1],
  [[], 100, 0],
] as const) {
  test(`for commands of [${sizes}] bytes and a limit of ${limit} bytes, entriesFrom returns ${count}`, () => {
    const entries = sizes.map((bytes, at) => sized(at + 1, bytes));
    const slice = new Log(zeroEntryId, entries).entriesFrom(logIndex(1), limit);
    expect(slice).toEqual(entries.slice(0, count));
    const cost = slice.reduce((sum, entry) => sum + estimatedEntryBytes(entry), 0);
    if (count > 1) expect(cost).toBeLessThanOrEqual(limit);
  });
}

test("a slice begins at the requested index, which must be in the log", () => {
  expect(shortened(3, 4, 5).entriesFrom(logIndex(12), 1000)).toEqual([
    initialEntry(12, 4),
    initialEntry(13, 5),
  ]);
  expect(() => shortened(3).entriesFrom(logIndex(10), 1000)).toThrow("have not been compacted");
});

test("compaction keeps a tail of entries that is limited by count and by bytes", () => {
  const log = logOf(1, 1, 1, 1, 1, 1);
  const bytes = estimatedEntryBytes(log.entryAt(logIndex(1)));
  const pointFor = (entries: number, bytesMax: number): number =>
    log.compactionPoint(logIndex(5), { entries, bytes: bytesMax });
  expect([0, 1, 2, 9].map((entries) => pointFor(entries, 1e9))).toEqual([5, 4, 3, 0]);
  expect([0, bytes, 2 * bytes, 3 * bytes - 1].map((max) => pointFor(9, max))).toEqual([5, 4, 3, 3]);
});

test("however appends and truncations overlap, the journal gets each remaining entry once", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const random = seededRandom(seed);
    const model = [initialEntry(1, 1), initialEntry(2, 1)];
    const log = new Log(zeroEntryId, model);
    const recorded = new Set(model);
    for (let leaderTerm = 2; leaderTerm < 20; leaderTerm++) {
      const conflicts = Math.min(model.length, random.below(5));
      model.length -= conflicts;
      if (conflicts > 0) log.truncate(logIndex(model.length + 1), logIndex(0));
      for (let count = random.below(7); count > 0; count--) {
        model.push(initialEntry(model.length + 1, leaderTerm));
        log.append(model.at(-1));
      }
      if (random.below(2) === 0) continue;
      const expected = model.filter((entry) => !recorded.has(entry));
      expect(log.drainUnrecorded(), `seed ${seed}`).toEqual(expected);
      for (const entry of expected) recorded.add(entry);
    }
  }
});

// The following tests cover the configurations in the log.

const group = (voters: readonly number[], rest: Partial<Configuration> = {}): Configuration => ({
  voters: voters.map(nodeId),
  outgoing: [],
  learners: [],
  ...rest,
});

const change = (index: number, body: Configuration): Entry => ({
  ...entryId(index, 1),
  time: millis(0),
  kind: "configuration",
  body,
});

test("a configuration takes effect as soon as it is appended (P17)", () => {
  const membership = new Membership({ index: logIndex(0), configuration: group([1]) }, []);
  membership.onAppended(change(1, group([1, 2])));
  membership.onAppended(initialEntry(2, 1));
  membership.onAppended(change(3, group([1, 2, 3])));
  expect(membership.current).toEqual(group([1, 2, 3]));
  expect(Number(membership.configurationIndex)).toBe(3);
});

for (const [from, voters, since] of [
  [4, [1, 2, 3], 3],
  [3, [1, 2], 1],
  [2, [1, 2], 1],
  [1, [1], 0],
] as const) {
  test(`after the log is truncated from index ${from}, the voters are ${voters}`, () => {
    const log = [change(1, group([1, 2])), initialEntry(2, 1), change(3, group([1, 2, 3]))];
    const membership = new Membership({ index: logIndex(0), configuration: group([1]) }, log);
    membership.onTruncated(logIndex(from));
    expect(membership.current).toEqual(group(voters));
    expect(Number(membership.configurationIndex)).toBe(since);
  });
}

test("compaction keeps the configuration to fall back to if a later one is truncated (P17)", () => {
  const log = [change(1, group([1, 2])), initialEntry(2, 1), change(3, group([1, 2, 3]))];
  for (const [to, voters] of [
    [0, [1, 2]],
    [1, [1, 2]],
    [2, [1, 2]],
    [3, [1, 2, 3]],
  ] as const) {
    const membership = new Membership({ index: logIndex(0), configuration: group([1]) }, log);
    membership.onCompacted(logIndex(to));
    expect(membership.current).toEqual(group([1, 2, 3]));
    membership.onTruncated(logIndex(Math.max(to + 1, 2)));
    expect(membership.current, `compacted to ${to}`).toEqual(group(voters));
  }
});

test("the configuration at an index includes the change at that index", () => {
  const log = [change(1, group([1, 2])), initialEntry(2, 1), change(3, group([1, 2, 3]))];
  const membership = new Membership({ index: logIndex(0), configuration: group([1]) }, log);
  const voters = [0, 1, 2, 3, 4].map((at) => membership.configurationAt(logIndex(at)).voters);
  expect(voters.map((ids) => ids.length)).toEqual([1, 2, 2, 3, 3]);
});

test("if a configuration is truncated, the previous one takes effect again (P17)", () => {
  const solo = new Solo({ log: [1], term: 1 });
  const request = appendRequest(2, 1, { previous: entryId(1, 1) });
  const wider = change(2, group([1, 2, 3, 4]));
  solo.receive({ ...request, entries: [wider] } as typeof request);
  expect(solo.state.membership.current).toEqual(group([1, 2, 3, 4]));
  solo.receive(appendRequest(3, 2, { previous: entryId(1, 1), entries: [2] }));
  expect(solo.state.membership.current).toEqual(group([1, 2, 3]));
});

for (const [configuration, problem] of [
  [group([1, 2, 3]), null],
  [group([1], { outgoing: [nodeId(1), nodeId(2)] }), null],
  [group([]), "a configuration has at least one voter"],
  [group([2, 1]), "each member list is sorted and has no duplicates"],
  [group([1, 1]), "each member list is sorted and has no duplicates"],
  [group([1, 2], { learners: [nodeId(2)] }), "a learner is not a voter"],
] as const) {
  test(`validating the configuration ${JSON.stringify(configuration)} gives: ${problem ?? "sound"}`, () => {
    expect(configurationProblem(configuration)).toBe(problem);
  });
}

test("memberIds returns each member once, sorted", () => {
  const all = group([3, 5], { outgoing: [nodeId(1), nodeId(3)], learners: [nodeId(4)] });
  expect(memberIds(all).map(Number)).toEqual([1, 3, 4, 5]);
});

test("the estimated size of a command includes its overhead", () => {
  expect(estimatedEntryBytes({ ...sized(1, 0), kind: "command", body: encodeUtf8("abc") })).toBe(
    entryOverheadBytes + 3,
  );
});

test("a log with packed entries behaves the same as an unpacked log", async () => {
  const small = { entriesPerBlock: 3, recentCount: 2 };
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(10), fc.nat(5)), { minLength: 20 }), (moves) => {
      const base = entryId(10, 1);
      const plain = new Log(base, [], millis(30));
      const packs = new Log(base, [], millis(30), small);
      let commit = 10;
      for (const [kind, much] of moves) {
        const last = plain.lastIndex;
        if (kind < 6) {
          const at = last + 1;
          const [index, t, time] = [logIndex(at), term(1 + Math.floor(at / 7)), millis(at * 3)];
          const body = new Uint8Array(much === 5 ? 5000 : much).fill(at);
          const entry: Entry =
            much === 0
              ? { index, term: t, time, kind: "noop", body: null }
              : { index, term: t, time, kind: "command", body };
          for (const log of [plain, packs]) log.append(entry);
        } else if (kind === 6) commit = Math.min(last, commit + much);
        else if (kind === 7 && last > commit) {
          for (const log of [plain, packs]) log.truncate(logIndex(commit + 1), logIndex(commit));
        } else if (kind === 8 && commit - much > 10) {
          for (const log of [plain, packs]) {
            log.drainUnrecorded();
            log.compact(logIndex(commit - much));
          }
        } else if (kind === 10 && much === 5) {
          // A snapshot that extends past the end of the log replaces the log.
          commit = last + 3;
          for (const log of [plain, packs])
            log.resetTo(entryId(commit, 1 + Math.floor(commit / 7)), millis(commit * 3));
        } else expect(packs.drainUnrecorded()).toEqual(plain.drainUnrecorded());
        packs.packApplied(logIndex(commit));
        expect(contents(packs)).toEqual(contents(plain));
        expect(plain.lastTime).toBe(millis(plain.lastIndex * 3));
      }
    }),
  );
});

test("packed entries keep their timestamps even if they are 2^32 ms apart", () => {
  const log = new Log(entryId(0, 0), [], millis(0), { entriesPerBlock: 3, recentCount: 0 });
  const times = [5, 2 ** 32 + 4, 2 ** 32 + 5];
  for (const [at, time] of times.entries())
    log.append({
      ...entryId(at + 1, 1),
      time: millis(time),
      kind: "command",
      body: Uint8Array.of(at),
    });
  log.drainUnrecorded();
  log.packApplied(logIndex(3));
  expect(log.entriesFrom(logIndex(1), 1e9).map(({ time }): number => time)).toEqual(times);
});

/** Returns the results of every kind of query, for comparing two logs. */
const contents = (log: Log) => ({
  ...{ base: log.base, last: log.last, lastTime: log.lastTime, first: log.firstIndex },
  terms: Array.from({ length: 60 }, (_, at) => log.termAt(logIndex(at))),
  entries: log.lastIndex > log.base.index ? log.entriesFrom(log.firstIndex, 1e9) : [],
  some: log.lastIndex > log.base.index ? log.entriesFrom(log.lastIndex, 1) : [],
  hint: log.findConflictByTerm(log.lastIndex, term(2)),
  tail: log.compactionPoint(log.lastIndex, { entries: 9, bytes: 6000 }),
});

test("bytesAfter counts each entry once, whether or not it is packed", () => {
  const entries = [1, 2, 3, 4, 5, 6, 7].map((index) => sized(index, 10));
  const log = new Log(zeroEntryId, entries, millis(0), { entriesPerBlock: 3, recentCount: 0 });
  log.packApplied(logIndex(7));
  for (let after = 0; after <= 7; after++)
    expect(log.bytesAfter(logIndex(after))).toBe((7 - after) * estimatedEntryBytes(entries[0]));
});
