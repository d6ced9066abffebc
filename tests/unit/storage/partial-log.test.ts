/** Tests logs with missing entries: which entries survive damage, and how the gaps are filled. */
import { describe, expect, test } from "bun:test";
import { logIndex, millis, noIndex, noTerm, term } from "../../../src/base/ids.ts";
import type { Entry, EntryId } from "../../../src/raft/types.ts";
import { type DamageBounds, listGaps, PartialLog } from "../../../src/storage/partial-log.ts";

const id = (index: number, termNumber: number): EntryId => ({
  index: logIndex(index),
  term: term(termNumber),
});

const entry = (index: number, termNumber: number): Entry => ({
  ...{ ...id(index, termNumber), time: millis(0) },
  ...{ kind: "noop", body: null },
});

/** Returns a log that has one entry for each of `terms`, starting at index 1. */
function logOf(terms: readonly number[], commitIndex = 0): PartialLog {
  const log = new PartialLog(id(0, 0), logIndex(commitIndex));
  terms.forEach((termNumber, at) => {
    log.append(entry(at + 1, termNumber));
  });
  return log;
}

const damage = (before: number, after: number, mayHaveReplaced: boolean): DamageBounds => ({
  ...{ termBefore: term(before), termAfter: term(after), mayHaveReplaced },
});

const shown = (log: PartialLog): string =>
  Array.from({ length: log.last.index - log.base.index }, (_, at) => {
    return log.entryAt(logIndex(log.base.index + at + 1))?.term ?? "-";
  }).join(" ");

describe("after a damaged range, the log", () => {
  const cases: readonly [string, PartialLog, EntryId, DamageBounds, string][] = [
    [
      "keeps all entries if none were replaced",
      logOf([1, 1, 2]),
      id(5, 4),
      damage(2, 4, false),
      "1 1 2 - -",
    ],
    [
      "keeps all entries if a single leader wrote the range",
      logOf([1, 1, 2]),
      id(5, 2),
      damage(2, 2, true),
      "1 1 2 - -",
    ],
    [
      "keeps only committed entries if some may have been replaced",
      logOf([1, 1, 2], 2),
      id(5, 4),
      damage(2, 4, true),
      "1 1 - - -",
    ],
    [
      "discards uncommitted entries of an older leader in the same term",
      logOf([1, 1], 1),
      id(4, 2),
      damage(2, 2, true),
      "1 - - -",
    ],
    [
      "keeps all entries if the log ends with the same entry",
      logOf([1, 1, 2]),
      id(3, 2),
      damage(2, 5, true),
      "1 1 2",
    ],
    [
      "is shorter if the last entries were replaced",
      logOf([1, 1, 2]),
      id(2, 1),
      damage(2, 5, true),
      "1 1",
    ],
  ];
  for (const [what, log, last, ends, then] of cases) {
    test(what, () => {
      log.resumeAfterDamage(last, ends);
      expect(shown(log)).toBe(then);
      expect(log.last).toEqual(last);
    });
  }
});

describe("a gap", () => {
  const logWithGaps = (): PartialLog => {
    const log = logOf([1, 1]);
    log.resumeAfterDamage(id(4, 2), damage(1, 2, false));
    log.append(entry(5, 3));
    return log;
  };

  test("is described by the entries before and after it", () => {
    const log = logWithGaps();
    expect(log.gap).toEqual({
      ...{ previous: id(2, 1), from: logIndex(3), to: logIndex(4), nextKnown: id(5, 3) },
    });
    expect(log.knownEntries).toEqual([{ from: logIndex(5), to: logIndex(5), term: term(3) }]);
    expect(listGaps(log)).toEqual([{ from: logIndex(3), to: logIndex(4) }]);
  });

  test("can be filled piece by piece from either end", () => {
    const log = logWithGaps();
    expect(log.fillGap(log.gap!, [entry(4, 2)])).toBe(true);
    expect(log.gap).toMatchObject({ from: 3, to: 3, nextKnown: id(4, 2) });
    expect(log.fillGap(log.gap!, [entry(3, 2)])).toBe(true);
    expect(log.gap).toBe(null);
    expect(log.entries.map((filled) => Number(filled.term))).toEqual([1, 1, 2, 2, 3]);
  });

  const wrong: readonly [string, readonly Entry[]][] = [
    ["no entries", []],
    ["entries that are not missing", [entry(2, 1), entry(3, 1)]],
    ["too many entries", [entry(3, 1), entry(4, 1), entry(5, 1)]],
    ["decreasing terms", [entry(3, 2), entry(4, 1)]],
    ["a term above that of the next entry", [entry(3, 4)]],
    ["a term below that of the previous entry", [entry(3, 0)]],
  ];
  for (const [what, entries] of wrong) {
    test(`cannot be filled with ${what}`, () => {
      const log = logWithGaps();
      expect(log.fillGap(log.gap!, entries)).toBe(false);
      expect(shown(log)).toBe("1 1 - - 3");
    });
  }

  test("is filled from the start without searching for its end again at each step", () => {
    const log = logOf([1]);
    log.resumeAfterDamage(id(1000, 1), damage(1, 1, false));
    for (let at = 1001; at <= 2000; at++) log.append(entry(at, 1));
    let calls = 0;
    const { entryAt: original } = log;
    log.entryAt = (index) => {
      calls += 1;
      return original.call(log, index);
    };
    for (let at = 2; at <= 1000; at++) {
      expect(log.knownEntries).toEqual([
        { from: logIndex(1001), to: logIndex(2000), term: term(1) },
      ]);
      expect(log.fillGap(log.gap!, [entry(at, 1)])).toBe(true);
    }
    expect(log.gap).toBe(null);
    expect(calls).toBeLessThan(12_000);
  });

  test("at the end of the log accepts only the known last entry", () => {
    const log = logOf([1]);
    log.resumeAfterDamage(id(2, 2), damage(1, 2, false));
    expect(log.fillGap(log.gap!, [entry(2, 1)])).toBe(false);
    expect(log.fillGap(log.gap!, [entry(2, 2)])).toBe(true);
  });

  test("is reported with a list of known entries that always includes the log's last entry", () => {
    const log = logOf([1]);
    log.resumeAfterDamage(id(3, 1), damage(1, 1, false));
    for (let at = 4; at < 40; at += 2) {
      log.append(entry(at, at));
      log.resumeAfterDamage(id(at + 1, at), damage(at, at, false));
    }
    const { knownEntries } = log;
    expect(knownEntries.length).toBe(9);
    expect(knownEntries.at(-1)).toEqual({ from: logIndex(39), to: logIndex(39), term: term(38) });
  });
});

describe("after a conflict with a committed entry", () => {
  test("all entries that are not known to be committed are marked as missing", () => {
    const log = logOf([1, 1, 1, 1], 2);
    log.truncateConflict(id(3, 2));
    expect(shown(log)).toBe("1 1 -");
    expect(log.last).toEqual(id(3, 2));
    expect(Number(log.commitIndex)).toBe(3);
  });
});

describe("when it is rebased on a snapshot, the log", () => {
  test("keeps the entries after the snapshot", () => {
    const log = logOf([1, 1, 2, 2]);
    log.rebaseOnSnapshot(id(2, 1));
    expect([log.base, shown(log)]).toEqual([id(2, 1), "2 2"]);
  });

  test("becomes empty if its entry at the snapshot's last index has a different term", () => {
    const log = logOf([1, 1, 1, 1]);
    log.rebaseOnSnapshot(id(2, 2));
    expect([log.base, log.last, shown(log)]).toEqual([id(2, 2), id(2, 2), ""]);
  });

  test("drops the next known entry if the snapshot ends inside a gap, because that entry might not continue the snapshot", () => {
    const log = logOf([1]);
    log.resumeAfterDamage(id(3, 1), damage(1, 1, false));
    log.append(entry(4, 2));
    log.rebaseOnSnapshot(id(3, 1));
    expect([log.base, shown(log)]).toEqual([id(3, 1), "-"]);
    log.append(entry(5, 2));
    log.resumeAfterDamage(id(7, 2), damage(2, 2, false));
    log.append(entry(8, 2));
    log.rebaseOnSnapshot(id(6, 2));
    expect([log.base, shown(log)]).toEqual([id(6, 2), "- 2"]);
  });

  test("becomes empty if the snapshot ends inside a gap and the terms would decrease", () => {
    const log = logOf([1]);
    log.resumeAfterDamage(id(3, 1), damage(1, 1, false));
    log.append(entry(4, 2));
    log.append(entry(5, 4));
    log.rebaseOnSnapshot(id(3, 3));
    expect([log.base, log.last, shown(log)]).toEqual([id(3, 3), id(3, 3), ""]);
  });

  test("becomes empty if the snapshot extends past its end", () => {
    const log = logOf([1, 1]);
    log.rebaseOnSnapshot(id(9, 3));
    expect([log.base, log.last]).toEqual([id(9, 3), id(9, 3)]);
  });

  test("gets a gap if the snapshot ends before the log's base", () => {
    const log = new PartialLog(id(5, 2), noIndex);
    log.append(entry(6, 2));
    log.rebaseOnSnapshot(id(3, 1));
    expect([log.base, shown(log)]).toEqual([id(3, 1), "- - 2"]);
    expect(log.gap).toMatchObject({ from: 4, to: 5, nextKnown: id(6, 2) });
  });
});

test("an empty log has no gap", () => {
  expect(new PartialLog({ index: noIndex, term: noTerm }, noIndex).gap).toBe(null);
});

describe("in a log with base 2, commit index 3, entries 2 2 - - 3 - and a cached gap,", () => {
  function gappedLog(): PartialLog {
    const log = new PartialLog(id(2, 1), logIndex(3));
    for (const index of [3, 4]) log.append(entry(index, 2));
    log.resumeAfterDamage(id(8, 4), damage(2, 4, false));
    log.addRecovered([entry(7, 3)]);
    expect(log.gap).toMatchObject({ from: 5, to: 6 });
    return log;
  }
  const fill = (log: PartialLog, ...indexes: number[]) =>
    log.fillGap(
      log.gap!,
      indexes.map((index) => entry(index, 2)),
    );

  /**
   * Each case has the test name, the change, the expected "base.term: entries", and the expected
   * commit index.
   */
  const cases: readonly [string, (log: PartialLog) => unknown, string, number][] = [
    ["an entry replaces all later ones", (log) => log.append(entry(6, 5)), "2.1: 2 2 - 5", 3],
    [
      "an entry at the base moves the base to an unknown term",
      (log) => log.append(entry(2, 5)),
      "1.null: 5",
      3,
    ],
    ["entry 1 moves the base to the start", (log) => log.append(entry(1, 5)), "0.0: 5", 3],
    [
      "more damage can open an earlier gap",
      (log) => log.resumeAfterDamage(id(7, 5), damage(4, 5, true)),
      "2.1: 2 - - - -",
      3,
    ],
    [
      "a log that became shorter keeps only committed entries",
      (log) => log.resumeAfterDamage(id(5, 4), damage(4, 4, true)),
      "2.1: 2 - -",
      3,
    ],
    [
      "a log that ends before its base gets a new base",
      (log) => log.resumeAfterDamage(id(1, 5), damage(4, 5, true)),
      "1.5: ",
      3,
    ],
    [
      "recovered entries fill only the gaps",
      (log) => log.addRecovered([entry(4, 1), entry(6, 3), entry(9, 4)]),
      "2.1: 2 2 - 3 3 -",
      3,
    ],
    ["filling a gap reveals the next gap", (log) => fill(log, 5, 6), "2.1: 2 2 2 2 3 -", 3],
    ["entries beyond the gap are rejected", (log) => fill(log, 5, 6, 7), "2.1: 2 2 - - 3 -", 3],
    ["entries for a later gap are rejected", (log) => fill(log, 8), "2.1: 2 2 - - 3 -", 3],
    [
      "entries that are not consecutive are rejected",
      (log) => fill(log, 5, 5),
      "2.1: 2 2 - - 3 -",
      3,
    ],
    [
      "a conflict opens a gap after the commit index",
      (log) => log.truncateConflict(id(7, 5)),
      "2.1: 2 - - - -",
      7,
    ],
    ["a truncation to the base keeps the commit index", (log) => log.truncateToBase(), "2.1: ", 3],
    [
      "a snapshot up to the last entry leaves no entries",
      (log) => log.rebaseOnSnapshot(id(8, 4)),
      "8.4: ",
      8,
    ],
    [
      "a snapshot with a conflicting last entry leaves no entries",
      (log) => log.rebaseOnSnapshot(id(4, 3)),
      "4.3: ",
      4,
    ],
    [
      "the entries of a snapshot are committed",
      (log) => log.rebaseOnSnapshot(id(4, 2)),
      "4.2: - - 3 -",
      4,
    ],
    [
      "a snapshot before the base opens a gap up to the base",
      (log) => log.rebaseOnSnapshot(id(1, 1)),
      "1.1: - 2 2 - - 3 -",
      3,
    ],
  ];

  test.each(cases)("%s", (_, change, expected, commitIndex) => {
    const log = gappedLog();
    change(log);
    expect(`${log.base.index}.${log.base.term}: ${shown(log)}`).toBe(expected);
    expect(log.commitIndex).toBe(logIndex(commitIndex));
    expect(log.missingCount).toBe(expected.split("-").length - 1);
    const { gap } = log;
    expect(gap && { from: gap.from, to: gap.to }).toEqual(listGaps(log)[0] ?? null);
  });

  test("the terms of the base and of the missing last entry are known", () => {
    const log = gappedLog();
    expect([2, 5, 8].map((index) => log.termAt(logIndex(index)))).toEqual([term(1), null, term(4)]);
  });
});

test("if the commit index is before the base, damage and conflicts discard all entries", () => {
  const log = new PartialLog(id(2, 1), noIndex);
  log.append(entry(3, 1));
  log.resumeAfterDamage(id(4, 2), damage(1, 2, true));
  expect(shown(log)).toBe("- -");
  log.truncateConflict(id(3, 3));
  expect(shown(log)).toBe("-");
});

test("the entry after a snapshot is fetched again if the term of the base was unknown", () => {
  const log = new PartialLog(id(3, 1), noIndex);
  for (const index of [3, 4]) log.append(entry(index, 2));
  log.rebaseOnSnapshot(id(2, 1));
  expect(shown(log)).toBe("- 2");
});
