/** Tests the detection of journal records that contradict earlier records. */
import { expect, test } from "bun:test";
import { logIndex, term } from "../../../src/base/ids.ts";
import type { SnapshotId } from "../../../src/raft/types.ts";
import { JournalState } from "../../../src/storage/journal-state.ts";
import { three } from "./workbench.ts";

const entryAt = (index: number) => ({ index: logIndex(index), term: term(1) });
const snapshotAt = (index: number) => ({ last: entryAt(index) }) as SnapshotId;

test.each([
  [4, "snapshot-decreases"],
  [5, "snapshot-decreases"],
  [6, null],
  [9, null],
  [10, "snapshot-of-unknown-entry"],
])(
  "with a snapshot at index 5 and a log that ends at 9, applying a snapshot at %d returns %p",
  (index, inconsistency) => {
    const state = new JournalState({
      ...{ previous: entryAt(9), commitIndex: logIndex(5), snapshot: snapshotAt(5) },
      ...{ hardState: { term: term(1), votedFor: null }, peers: new Map(), configuration: three },
    });
    const record = {
      kind: "snapshot",
      id: snapshotAt(index),
      log: "kept",
      configuration: three,
    } as const;
    expect(state.applySnapshot(record)).toBe(inconsistency as never);
  },
);
