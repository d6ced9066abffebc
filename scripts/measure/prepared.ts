/**
 * Creates node data folders that all contain the same log, with a given number of puts. It writes
 * through the journal directly, which is deterministic and much faster than running a cluster.
 */

import { cpSync } from "node:fs";
import { must } from "../../src/base/assert.ts";
import { formatClusterId, logIndex, type NodeId, nodeId } from "../../src/base/ids.ts";
import { FileDisk } from "../../src/platform/disk.ts";
import { recordLocation } from "../../src/storage/copy-detection.ts";
import type { DiskEffect } from "../../src/storage/disk.ts";
import { performDiskEffect } from "../../src/storage/disk.ts";
import type { Journal } from "../../src/storage/journal.ts";
import { openJournal } from "../../src/storage/open-journal.ts";
import { restoreStore } from "../../src/store/snapshot-sections.ts";
import { firstTerm, Puts } from "./puts.ts";

/** The cluster ID of the prepared folders, and the flag that passes it to a node. */
export const preparedCluster = { id: 0xbe4c, flag: `--cluster-id=${formatClusterId(0xbe4c)}` };

/** Entries per write, chosen to resemble heavy load. */
const batchEntries = 500;

export type PreparedLog = {
  readonly entries: number;
  readonly keys: number;
  readonly valueBytes: number;
};

type Writer = { readonly disk: FileDisk; readonly journal: Journal };

/**
 * Writes the journals of nodes 1 through `nodes`. It skips syncing, because the files are only read
 * afterward.
 */
export function prepareLogs(folder: string, nodes: number, log: PreparedLog): void {
  const { entries, keys, valueBytes } = log;
  const voters = Array.from({ length: nodes }, (_, at) => nodeId(at + 1));
  const writers = voters.map((node) => newWriter(folder, node, voters));
  const source = new Puts({ keys, valueBytes, order: "each-once-first" });
  for (let done = 0; done < entries; done += batchEntries) {
    const batch = source.entries(Math.min(batchEntries, entries - done));
    for (const { journal, disk } of writers) {
      for (const entry of batch) journal.recordEntry(entry);
      perform(journal, disk, journal.flush({ commitIndex: logIndex(done) }));
    }
  }
  for (const { journal, disk } of writers) {
    perform(journal, disk, journal.writeTrailer({ commitIndex: logIndex(entries) }));
    disk.close();
  }
}

/** Copies prepared journals into an empty data folder and records their new location. */
export function copyLogs(from: string, to: string, nodes: number): void {
  cpSync(from, to, { recursive: true });
  const disk = new FileDisk(to, () => {});
  for (let node = 1; node <= nodes; node++) recordLocation(disk, nodeId(node));
  disk.close();
}

function newWriter(folder: string, node: NodeId, voters: readonly NodeId[]): Writer {
  const disk = new FileDisk(folder, () => {});
  const { journal } = openJournal({
    restore: restoreStore,
    ...{ disk, node, cluster: preparedCluster.id },
    create: {
      incarnation: 1000 + node,
      configuration: { voters, outgoing: [], learners: [] },
    },
  });
  journal.recordState({ term: firstTerm, votedFor: must(voters[0], "there is a first node") });
  return { disk, journal };
}

function perform(journal: Journal, disk: FileDisk, effects: readonly DiskEffect[]): void {
  for (const effect of effects) {
    if (effect.kind === "sync") journal.onSynced(effect.operationId);
    else performDiskEffect(disk, effect);
  }
}
