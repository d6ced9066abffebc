/**
 * Builds a state machine from the file of an installed snapshot, reading one chunk per replica
 * turn.
 */
import type { Restore } from "../../machine/state-machine.ts";
import { type LoadedSnapshot, SnapshotLoader } from "../../storage/snapshot.ts";
import type { ChunkReader, SnapshotFile } from "./snapshot-file.ts";

type FileLoaderOptions<Machine> = {
  readonly snapshot: SnapshotFile;
  readonly restore: Restore<Machine>;
  readonly reader: ChunkReader;
  readonly chunkBytes: number;
};

export class FileLoader<Machine> {
  readonly snapshot: SnapshotFile;
  loadedBytes = 0;
  /** The outcome of the load. Null until the file has been fully loaded or found to be invalid. */
  result: LoadedSnapshot<Machine> | null = null;
  readonly #options: FileLoaderOptions<Machine>;
  readonly #loader: SnapshotLoader<Machine>;

  constructor(options: FileLoaderOptions<Machine>) {
    this.snapshot = options.snapshot;
    this.#options = options;
    this.#loader = new SnapshotLoader(options.restore);
    this.#readNext();
  }

  #readNext(): void {
    const { reader, chunkBytes } = this.#options;
    const { file, id } = this.snapshot;
    reader.read({ file, offset: this.loadedBytes, length: chunkBytes }, (bytes) => {
      this.loadedBytes += bytes.length;
      const isValid = bytes.length > 0 && this.#loader.push(bytes);
      if (isValid && this.loadedBytes < id.bytes) this.#readNext();
      else this.result = this.#loader.finish(id);
    });
  }
}
