/**
 * Prefetches the next backup files while the caller processes the current file. Prefetching helps
 * because S3 has high latency but can serve many requests concurrently.
 */
import type { BackupBlock } from "./backup-file.ts";
import type { StoredFile } from "./storage.ts";
import type { BackupTarget } from "./target.ts";

/**
 * Limits on prefetched files. A file larger than `bytesMax` is not prefetched, but streamed when it
 * is needed.
 */
export const readAheadLimits = { filesMax: 32, bytesMax: 20 << 20 } as const;

/**
 * The contents of a prefetched file. If reading failed, `blocks` holds the valid blocks before the
 * failure.
 */
type Content = { readonly blocks: BackupBlock[]; failure?: { readonly error: unknown } };

export type OpenFile<File> = {
  readonly file: File;
  readonly blocks: AsyncIterable<BackupBlock>;
};

/**
 * Yields the files in order while prefetching later ones. A read error is thrown when the affected
 * file's `blocks` are iterated.
 */
export function* readAhead<File extends StoredFile>(
  target: Pick<BackupTarget, "read">,
  files: readonly File[],
): Generator<OpenFile<File>> {
  const { filesMax, bytesMax } = readAheadLimits;
  const started = new Map<File, Promise<Content>>();
  let next = 0;
  let bytes = 0;
  for (const file of files) {
    for (; next < files.length && started.size < filesMax; next++) {
      const ahead = files[next]!;
      if (ahead.bytes > bytesMax) continue;
      if (bytes + ahead.bytes > bytesMax) break;
      bytes += ahead.bytes;
      started.set(ahead, readAll(target.read(ahead)));
    }
    const content = started.get(file);
    yield { file, blocks: content === undefined ? target.read(file) : blocksOf(content) };
    if (started.delete(file)) bytes -= file.bytes;
  }
}

async function readAll(blocks: AsyncIterable<BackupBlock>): Promise<Content> {
  const content: Content = { blocks: [] };
  try {
    for await (const block of blocks) content.blocks.push(block);
  } catch (error) {
    content.failure = { error };
  }
  return content;
}

async function* blocksOf(content: Promise<Content>): AsyncGenerator<BackupBlock> {
  const { blocks, failure } = await content;
  yield* blocks;
  if (failure !== undefined) throw failure.error;
}
