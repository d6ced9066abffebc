/**
 * Tests disaster recovery: choosing the most up-to-date journal, estimating data loss, and creating
 * the journals for the new cluster.
 */

import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Configuration } from "../../../src/raft/types.ts";
import type { SimDisk } from "../../../src/simulator/disk.ts";
import { recordLocation } from "../../../src/storage/copy-detection.ts";
import {
  estimateLoss,
  type JournalCandidate,
  mostUpToDate,
  planRecoveredJournal,
  readCandidate,
} from "../../../src/storage/disaster-recovery.ts";
import { snapshotName } from "../../../src/storage/file-names.ts";
import { installRepairedJournal } from "../../../src/storage/install-repaired.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { salvageJournal } from "../../../src/storage/salvage.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";
import { LogWriter, put, register } from "../cli/inspect-support.ts";
import { cluster, entryPicture, newDisk, segmentBytesMax, Workbench } from "./workbench.ts";

const five: Configuration = {
  voters: [1, 2, 3, 4, 5].map(nodeId),
  outgoing: [],
  learners: [],
};

/** Creates a journal that has `terms[i]` entries in term i + 1, with commit index `known`. */
function journalOf(node: number, terms: readonly number[], known = 0): SimDisk {
  const disk = newDisk();
  const writer = new LogWriter(node, { segmentBytesMax: 4096, disk });
  for (const [at, entries] of terms.entries()) {
    writer.enterTerm(at + 1, node);
    if (entries > 0) writer.write(at === 0 ? ["leader", register] : ["leader"]);
    while (writer.last < terms.slice(0, at + 1).reduce((sum, more) => sum + more)) {
      writer.write([put(`key${writer.last % 5}`, "v".repeat(100) + writer.last)]);
    }
  }
  if (known > 0) writer.advanceCommit(known);
  return disk;
}

/** Creates a journal with 40 committed entries, one of which is damaged. */
function damagedJournal(): SimDisk {
  const disk = journalOf(1, [40], 40);
  disk.flipBit(must(disk.list()[0], "there is a closed segment"), 8 * 2000);
  return disk;
}

const candidate = (node: number, terms: readonly number[], known = 0): JournalCandidate =>
  readCandidate(journalOf(node, terms, known), nodeId(node), restoreStore);

describe("the most up-to-date journal", () => {
  test("is the one with the highest last term, with ties broken by the last index", () => {
    const [long, late, later] = [candidate(1, [20]), candidate(2, [5, 3]), candidate(3, [5, 4])];
    expect(mostUpToDate([long, late, later])).toBe(later as never);
    expect(mostUpToDate([later, late, long])).toBe(later as never);
    expect(mostUpToDate([long])).toBe(long as never);
    expect(mostUpToDate([])).toBeNull();
  });

  test("may be damaged, in which case only the entries before its first gap count", () => {
    const damaged = readCandidate(damagedJournal(), nodeId(1), restoreStore);
    const { damaged: range, last, commitIndex } = must(mostUpToDate([damaged]), "it is readable");
    expect(range).toEqual({ from: last.index + 1, to: 40 });
    expect(last.index).toBeGreaterThan(0);
    expect(commitIndex).toBe(logIndex(40));
    const complete = candidate(2, [39]);
    expect(mostUpToDate([damaged, complete])).toBe(complete as never);
  });

  test("must have a readable header", () => {
    const disk = journalOf(1, [5]);
    disk.flipBit("node1.log", 8 * 20);
    const unreadable = readCandidate(disk, nodeId(1), restoreStore);
    expect(unreadable).toMatchObject({ kind: "unreadable", reason: "identity-lost" });
    expect(mostUpToDate([unreadable])).toBeNull();
  });
});

describe("the data loss estimate", () => {
  const lossAmong = (...candidates: readonly JournalCandidate[]) =>
    estimateLoss(must(mostUpToDate(candidates), "there is one"), candidates);

  test("includes no acknowledged entries if a majority of the journals is readable", () => {
    // The cluster has three voters, so two journals are a majority and one is not.
    expect(lossAmong(candidate(1, [9], 7), candidate(2, [8]))).toEqual({
      ...{ hasMajority: true, committed: logIndex(7), lost: null },
      uncertain: { from: 8, to: 9 },
    });
    expect(lossAmong(candidate(1, [9], 9))).toMatchObject({ hasMajority: false, uncertain: null });
  });

  test.each([
    [[1, 2, 3, 4], [], false],
    [[1, 2, 3], [1, 2, 4], true],
    [[1, 2, 3], [1, 4, 5], false],
  ])(
    "for voters %j and outgoing voters %j counts the logs of n1 and n2 as a majority: %p",
    (voters, outgoing, expected) => {
      const configuration = {
        voters: voters.map(nodeId),
        outgoing: outgoing.map(nodeId),
        learners: [],
      };
      const candidates = [1, 2].map((node) => ({ ...candidate(node, [3]), configuration }));
      expect(lossAmong(...candidates).hasMajority).toBe(expected);
    },
  );

  test("does not count a log toward the majority if its location file proves that it has lost its end", () => {
    const disk = journalOf(2, [8]);
    const bytes = disk.size("node2.log");
    recordLocation(disk, nodeId(2), { segment: 1, bytes });
    const loss = () => lossAmong(candidate(1, [3]), readCandidate(disk, nodeId(2), restoreStore));
    expect(loss().hasMajority).toBe(true);
    disk.truncate("node2.log", bytes - 400);
    expect(loss().hasMajority).toBe(false);
    disk.append("node2.log", new Uint8Array(400));
    expect(loss().hasMajority).toBe(false);
  });

  test("does not count the new journal of a node whose data was wiped", () => {
    const empty = must(mostUpToDate([candidate(2, [])]), "it is readable");
    const hasMajority = (recorded: number): boolean => {
      const disk = newDisk();
      new LogWriter(1, { disk }).recordPeer(2, recorded).enterTerm(1).write(["leader"]);
      return lossAmong(readCandidate(disk, nodeId(1), restoreStore), empty).hasMajority;
    };
    expect(hasMajority(empty.incarnation)).toBe(true);
    expect(hasMajority(empty.incarnation + 1)).toBe(false);
  });

  test("uses the voters from the most up-to-date log, even if a different log is selected", () => {
    const outdated = must(mostUpToDate([candidate(1, [3])]), "it is readable");
    const newer = must(mostUpToDate([candidate(2, [9])]), "it is readable");
    expect(estimateLoss(outdated, [outdated, newer]).hasMajority).toBe(true);
    const removed = { ...newer, configuration: { ...five, voters: [nodeId(3)] } };
    expect(estimateLoss(outdated, [outdated, removed]).hasMajority).toBe(false);
  });

  test("includes committed entries that are known only from a damaged log", () => {
    const disk = journalOf(2, [30], 30);
    disk.flipBit("node2.log", 8 * 400);
    const damaged = readCandidate(disk, nodeId(2), restoreStore);
    const loss = lossAmong(candidate(1, [25], 10), damaged);
    expect(loss).toMatchObject({ hasMajority: false, committed: logIndex(30) });
    expect(loss.lost).toEqual({ from: 26, to: 30 });
  });
});

test("the data loss estimate ignores a configuration entry that was overwritten in a later segment", () => {
  const bench = new Workbench();
  bench.recordState(1, nodeId(1));
  bench.recordEntry(new Uint8Array(segmentBytesMax));
  bench.recordEntry({ ...five, voters: [nodeId(1)] });
  bench.syncAll();
  bench.recordState(2, null);
  bench.recordEntry(null, logIndex(2));
  bench.syncAll();
  bench.commitIndex = logIndex(2);
  bench.recordSnapshot("kept");
  bench.syncAll();
  bench.removeObsoleteFiles();
  expect(bench.removed).toBe(1);
  const found = readCandidate(bench.disk, nodeId(1), restoreStore);
  // Only one of the three voters is readable. In the overwritten configuration, it would have been
  // the only voter.
  expect(estimateLoss(must(mostUpToDate([found]), "it is readable"), [found]).hasMajority).toBe(
    false,
  );
});

describe("a recovered journal for a new cluster", () => {
  const identity = { node: nodeId(4), cluster: 0x777, incarnation: 0x99 };

  function rewritten(oldDisk: SimDisk) {
    const old = salvageJournal(oldDisk, { node: nodeId(1), cluster: 0 }, restoreStore);
    if (old.kind !== "salvaged") throw new Error(old.reason);
    const { node } = identity;
    const plan = planRecoveredJournal(
      old.salvage,
      {
        cluster: identity.cluster,
        configuration: five,
      },
      storeSections,
    );
    const disk = newDisk();
    installRepairedJournal(disk, { ...plan, identity });
    // Cut the power to check that the new journal is already durable.
    disk.crash("lose-all");
    const create = { incarnation: 1, configuration: five };
    const open = (expected: number) =>
      openJournal({ restore: restoreStore, disk, node, cluster: expected, create });
    const entries = old.salvage.log.entriesBeforeGap;
    return { open, recovered: open(identity.cluster).recovered, old: { ...old.salvage, entries } };
  }

  test("takes its term from a received snapshot even if the old journal had not recorded that term yet", () => {
    const bench = new Workbench();
    bench.recordState(1, null);
    bench.syncAll();
    const last = { index: logIndex(9), term: term(3) };
    const header = { last, time: millis(9), configuration: five, cluster };
    bench.disk.create(
      snapshotName(nodeId(1), { last: { index: 9 }, extension: "snap" }),
      encodeSnapshot(header, storeSections(createStore())).bytes,
    );
    const { recovered } = rewritten(bench.disk);
    expect(recovered.entries).toMatchObject([{ index: 10, term: 3 }]);
    expect(recovered.hardState.term).toBe(last.term);
  });

  test("has the same entries, a new identity and the new members", () => {
    const { recovered, old } = rewritten(journalOf(1, [60, 3], 40));
    expect(recovered.origin).toBe("opened");
    expect(recovered.identity).toEqual(identity);
    expect(recovered.peers.size).toBe(0);
    const last = must(recovered.entries.at(-1), "there are entries");
    expect(recovered.entries.slice(0, -1).map(entryPicture)).toEqual(old.entries.map(entryPicture));
    expect(last).toMatchObject({ index: logIndex(64), term: term(2), kind: "configuration" });
    expect(last.body).toEqual(five);
    expect(recovered.truncatedTail).toBeNull();
  });

  test("keeps the old term but clears the vote", () => {
    const { recovered } = rewritten(journalOf(1, [3, 2, 0]));
    expect(recovered.hardState).toEqual({ term: term(3), votedFor: null });
  });

  test("cannot be opened with the old cluster ID", () => {
    const { open, old } = rewritten(journalOf(1, [5]));
    expect(() => open(old.identity.cluster)).toThrow("does not belong to this node");
  });

  test("ends before the first missing entry if the old journal was damaged", () => {
    const { recovered, old } = rewritten(damagedJournal());
    expect(old.log.last.index).toBe(logIndex(40));
    expect(recovered.entries.length).toBe(old.entries.length + 1);
    expect(recovered.entries.length).toBeLessThan(40);
  });

  test("starts with the same snapshot, rewritten with the new cluster ID", () => {
    const bench = new Workbench();
    bench.recordState(1, null);
    const fill = (count: number) => {
      for (let at = 0; at < count; at++) bench.recordEntry(new Uint8Array(1000));
      bench.syncAll();
    };
    fill(12);
    bench.commitIndex = logIndex(12);
    bench.recordSnapshot("kept");
    bench.syncAll();
    bench.removeObsoleteFiles();
    fill(3);
    const { recovered, old } = rewritten(bench.disk);
    bench.reopen();
    const before = must(bench.recovered.snapshot, "so has the old one");
    const snapshot = must(recovered.snapshot, "it has a snapshot");
    expect(snapshot.id.last).toEqual(before.id.last);
    expect([...snapshot.content.keys]).toEqual([...before.content.keys]);
    expect(old.snapshot).not.toBeNull();
    expect(recovered.base.index).toBe(logIndex(12));
    expect(recovered.entries.map(({ index }) => index)).toEqual([13, 14, 15, 16].map(logIndex));
    expect(recovered.entries.at(-1)?.body).toEqual(five);
  });

  test("continues from the old cluster time", () => {
    const { recovered, old } = rewritten(journalOf(1, [7]));
    expect(recovered.entries.at(-1)?.time).toBe(old.entries.at(-1)?.time ?? millis(0));
  });
});
