/**
 * Receives a snapshot in chunks: from the leader, or from another server during a repair. The state machine is built while the
 * chunks arrive. So corruption is found early, and the snapshot can be installed as soon as its file is durable.
 */
import type { FeatureLevel } from "../../base/ids.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import type { Restore } from "../../machine/state-machine.ts";
import type { SnapshotId, SnapshotMetadata } from "../../raft/types.ts";
import { SnapshotLoader } from "../../storage/snapshot.ts";

/** "unexpected-offset": the chunk does not start where the previous one ended. "too-new": only a later release can read the snapshot. */
type ChunkResult = "accepted" | "complete" | "unexpected-offset" | "invalid" | "too-new";

export class SnapshotReceiver<Machine = unknown> {
  readonly id: SnapshotId;
  receivedBytes = 0;
  /** The snapshot, when it is complete. */
  content: {
    readonly metadata: SnapshotMetadata;
    readonly machine: Machine;
    readonly level: FeatureLevel;
  } | null = null;
  readonly #cluster: number;
  readonly #append: (chunk: Uint8Array) => void;
  readonly #loader: SnapshotLoader<Machine>;

  constructor(options: {
    readonly id: SnapshotId;
    readonly cluster: number;
    readonly restore: Restore<Machine>;
    /** Stores an accepted chunk. */
    readonly append: (chunk: Uint8Array) => void;
  }) {
    this.id = options.id;
    this.#cluster = options.cluster;
    this.#loader = new SnapshotLoader(options.restore);
    this.#append = options.append;
  }

  /** The complete snapshot is verified. It must have the expected id and belong to this cluster. */
  addChunk({
    offset,
    chunk,
  }: {
    readonly offset: number;
    readonly chunk: Uint8Array;
  }): ChunkResult {
    if (offset !== this.receivedBytes || this.content !== null) return "unexpected-offset";
    if (!this.#loader.push(chunk)) return this.#loader.isOfLaterRelease ? "too-new" : "invalid";
    this.#append(chunk);
    this.receivedBytes += chunk.length;
    if (this.receivedBytes < this.id.bytes) return "accepted";
    const loaded = this.#loader.finish(this.id);
    if (loaded.kind === "invalid" || loaded.header.cluster !== this.#cluster) return "invalid";
    const { last, time, configuration, level = firstLevel } = loaded.header;
    this.content = { metadata: { last, time, configuration }, machine: loaded.content, level };
    return "complete";
  }
}
