/**
 * Receives a snapshot in chunks, either from the leader or from another server during a repair. The
 * receiver builds the state machine as the chunks arrive, which reveals corruption early. The
 * snapshot can then be installed as soon as its file is durable.
 */
import type { FeatureLevel } from "../../base/ids.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import type { Restore } from "../../machine/state-machine.ts";
import type { SnapshotId, SnapshotMetadata } from "../../raft/types.ts";
import type { StoredSnapshotId } from "../../storage/file-names.ts";
import { SnapshotLoader } from "../../storage/snapshot.ts";

/**
 * The result of adding a chunk. "unexpected-offset" means that the chunk does not start where the
 * previous one ended. "too-new" means that only a later release can read the snapshot.
 */
type ChunkResult = "accepted" | "complete" | "unexpected-offset" | "invalid" | "too-new";

export class SnapshotReceiver<Machine = unknown> {
  readonly id: SnapshotId;
  receivedBytes = 0;
  /** The decoded snapshot, or null until it has been received in full. */
  content: {
    readonly id: StoredSnapshotId;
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
    /** Called with each accepted chunk so that the caller can store it. */
    readonly append: (chunk: Uint8Array) => void;
  }) {
    this.id = options.id;
    this.#cluster = options.cluster;
    this.#loader = new SnapshotLoader(options.restore);
    this.#append = options.append;
  }

  /**
   * Adds the next chunk. After the last chunk, verifies that the snapshot has the expected ID and
   * belongs to this cluster.
   */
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
    const metadata = { last, time, configuration };
    this.content = { id: loaded.id, metadata, machine: loaded.content, level };
    return "complete";
  }
}
