/**
 * Writes a snapshot of the state machine as it was when the writer was created. Each replica turn
 * writes only one slice, so that no turn blocks for long. The snapshot file has a temporary name
 * until it is complete and durable.
 */

import type { FeatureLevel } from "../../base/ids.ts";
import { addMs, distantPast, type Millis, type NodeId, noDeadline } from "../../base/ids.ts";
import type { SectionReader, StateMachine } from "../../machine/state-machine.ts";
import type { SnapshotMetadata } from "../../raft/types.ts";
import type { DiskEffect } from "../../storage/disk.ts";
import { snapshotName, temporarySnapshotName } from "../../storage/file-names.ts";
import { SnapshotEncoder } from "../../storage/snapshot.ts";
import {
  type SnapshotFile,
  type SnapshotSettings,
  snapshotFile,
  snapshotLimits,
  TemporaryFile,
} from "./snapshot-file.ts";

export class SnapshotWriter {
  readonly metadata: SnapshotMetadata;
  readonly file: TemporaryFile;
  pausedUntil: Millis = distantPast;
  readonly #me: NodeId;
  readonly #encoder: SnapshotEncoder;
  readonly #sections: SectionReader;
  readonly #sliceBytes: number;
  readonly #sliceBytesMax: number;
  #nextSliceAt: Millis;
  #slices = 0;
  #bytes = 0;

  constructor(options: {
    me: NodeId;
    cluster: number;
    machine: StateMachine;
    level: FeatureLevel;
    metadata: SnapshotMetadata;
    settings: Pick<SnapshotSettings, "blockBytes" | "sliceBytes" | "sliceBytesMax">;
    nextOperationId: () => number;
    now: Millis;
  }) {
    const { me, cluster, machine, level, metadata, settings, nextOperationId, now } = options;
    this.#me = me;
    this.metadata = metadata;
    this.#encoder = new SnapshotEncoder({ ...metadata, cluster, level });
    this.#sections = machine.snapshot(settings.blockBytes);
    this.#sliceBytes = settings.sliceBytes;
    this.#sliceBytesMax = settings.sliceBytesMax;
    const temporary = temporarySnapshotName(me, metadata.last.index, "made");
    this.file = new TemporaryFile(temporary, nextOperationId);
    this.#nextSliceAt = now;
  }

  get sliceCount(): number {
    return this.#slices;
  }

  get writtenBytes(): number {
    return this.#bytes;
  }

  nextDeadline(): Millis {
    if (this.file.state !== "open" || !this.file.canAppend()) return noDeadline;
    return Math.max(this.#nextSliceAt, this.pausedUntil) as Millis;
  }

  /**
   * Writes the next slice of the snapshot if a slice is due. Returns the resulting disk operations.
   * `dueBytes` is the number of bytes that should have been written by now. A writer that has
   * fallen behind writes a larger slice.
   */
  advance(now: Millis, dueBytes = 0): readonly DiskEffect[] {
    if (now >= this.nextDeadline()) {
      this.#nextSliceAt = addMs(now, snapshotLimits.sliceMs);
      const missingBytes = Math.min(dueBytes - this.#bytes, this.#sliceBytesMax);
      this.#writeSlice(Math.max(this.#sliceBytes, missingBytes));
    }
    return this.file.drainDiskEffects();
  }

  /** Returns the snapshot once it is complete and durable, and null before that. */
  completed(): SnapshotFile | null {
    if (this.file.state !== "durable") return null;
    return snapshotFile(this.#me, this.#encoder.id(), this.metadata);
  }

  /** Aborts the snapshot and discards its file. */
  cancel(): void {
    this.#sections.end?.();
    this.file.discard();
  }

  #writeSlice(bytesMin: number): void {
    const { file } = this;
    const encoder = this.#encoder;
    this.#slices += 1;
    let end = this.#bytes + bytesMin;
    while (this.#bytes < end) {
      const block = this.#sections.next();
      this.#bytes += (block === null ? encoder.end() : encoder.section(block)).length;
      // An empty block means that the state machine has used up the time for one slice without
      // producing any output. Count such a block as a full slice.
      if (block?.bytes.length === 0) end -= this.#sliceBytes;
      if (block !== null) continue;
      file.append(encoder.drain());
      return file.finish(snapshotName(this.#me, encoder.id()));
    }
    file.append(encoder.drain());
  }
}
