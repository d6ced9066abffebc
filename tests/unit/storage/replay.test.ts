/**
 * Tests that a long journal is replayed while it is being opened, so that only its newest entries
 * are kept in memory and returned.
 */
import { expect, test } from "bun:test";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { cluster, me, newDisk, open, three } from "./workbench.ts";

const four = { ...three, learners: [nodeId(4)] };

/**
 * Writes 30 entries, of which entry 3 adds a member, and reopens the journal with replay enabled.
 * Returns the recovered journal, whose `replayed.content` lists the applied indexes.
 */
function replay({ committed, unknown }: { committed: number; unknown: number | null }) {
  const disk = newDisk();
  const { journal } = open(disk);
  journal.recordState({ term: term(1), votedFor: null });
  for (let index = 1; index <= 30; index++) {
    const id = { index: logIndex(index), term: term(1), time: millis(0) };
    const command: Entry = { ...id, kind: "command", body: new Uint8Array(1000) };
    journal.recordEntry(index === 3 ? { ...id, kind: "configuration", body: four } : command);
    for (const effect of journal.flush({ commitIndex: logIndex(committed) })) {
      if (effect.kind === "sync") journal.onSynced(effect.operationId);
      else performDiskEffect(disk, effect);
    }
  }
  return openJournal<number[]>({
    ...{ disk, node: me, cluster, create: { incarnation: 1, configuration: three } },
    restore: () => ({ add: () => "added", finish: () => [] }),
    replay: {
      logBytesMax: 5000,
      begin: () => [],
      apply: (applied, { index }) => index !== unknown && applied.push(index) > 0,
    },
  }).recovered;
}

test.each([
  ["all committed entries", { committed: 28, unknown: null }, 28, 25],
  ["only entries up to the commit index", { committed: 10, unknown: null }, 10, 9],
  ["only entries before the first unknown one", { committed: 30, unknown: 8 }, 7, 7],
])(
  "opening a journal applies %s, each only once, and returns only the newest entries",
  (_, options, applied, dropped) => {
    const { replayed, base, entries, configuration } = replay(options);
    expect(replayed?.content).toEqual(Array.from({ length: applied }, (_, at) => at + 1));
    // `bytes` excludes the returned entries, because the server counts those itself. The
    // configuration entry counts as 96 bytes.
    expect(replayed?.bytes).toBe((dropped - 1) * 1032 + 96);
    expect([base.index, entries.length, configuration]).toEqual([
      logIndex(dropped),
      30 - dropped,
      four,
    ]);
  },
);
