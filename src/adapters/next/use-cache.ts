/**
 * The `cacheHandlers` interface of Next.js, for `use cache`. All requests share the handler, and `set`
 * does not say which `get` preceded it. A result is therefore stored only for the lookups that had
 * ended when its function started.
 */
import {
  addPending,
  type Durations,
  type Lookup,
  now,
  type SharedEntries,
  shorten,
} from "./entries.ts";
import { readMarkOf, withoutMarks } from "./read-marks.ts";

type Metadata = {
  readonly tags: string[];
  /** When the cached function started. */
  readonly timestamp: number;
  /** In seconds, like `expire`. */
  readonly revalidate: number;
  readonly expire: number;
};

type Result = Metadata & { readonly value: ReadableStream<Uint8Array> };

type Stored = Metadata & { readonly value: Uint8Array };

type PendingFill = Pick<Lookup<Stored>, "index" | "fill"> & {
  readonly endedAt: number;
  /** The implicit tags of the request's path, which `revalidatePath` revalidates. */
  readonly softTags: readonly string[];
};

/** @internal */
export type UseCacheHandler = {
  readonly get: (key: string, softTags: readonly string[]) => Promise<Result | undefined>;
  readonly set: (key: string, result: Promise<Result>) => Promise<void>;
  readonly refreshTags: () => Promise<void>;
  readonly getExpiration: () => Promise<number>;
  readonly updateTags: (tags: readonly string[], durations?: Durations) => Promise<void>;
};

/** The most paths for which one result is stored. A further path computes its own result. */
const pathsMax = 8;

/** @internal */
export function useCacheHandler(entries: SharedEntries): UseCacheHandler {
  /** By the shortened key. Each path has its oldest lookup here, because a render may depend on it. */
  const pendingFills = new Map<string, readonly PendingFill[]>();
  const runningSets = new Map<string, Promise<void>>();

  function expectResult(name: string, pending: PendingFill): void {
    const earlier = pendingFills.get(name) ?? [];
    const path = pending.softTags.join();
    if (earlier.some(({ softTags }) => softTags.join() === path)) return;
    addPending(pendingFills, name, [...earlier, pending].slice(-pathsMax));
  }

  function takeFills(name: string, startedAt: number): readonly PendingFill[] {
    const all = pendingFills.get(name) ?? [];
    const later = all.filter(({ endedAt }) => endedAt > startedAt);
    if (later.length === 0) pendingFills.delete(name);
    else pendingFills.set(name, later);
    return all.filter(({ endedAt }) => endedAt <= startedAt);
  }

  async function store(name: string, pendingResult: Promise<Result>): Promise<void> {
    let result: Result;
    let stored: Stored;
    try {
      result = await pendingResult;
      const value = await new Response(result.value).bytes();
      stored = { ...result, tags: withoutMarks(result.tags), value };
    } catch {
      // The cached function has failed, which Next.js reports itself.
      return;
    }
    const fills = takeFills(name, stored.timestamp);
    // Next.js shares this array with the callers that have joined the function (read-marks.ts).
    result.tags.push(readMarkOf(Math.max(0, ...fills.map(({ index }) => index()))));
    await Promise.all(
      fills.map(({ softTags, fill }) =>
        fill({ value: stored, tags: [...result.tags, ...softTags], expireSeconds: stored.expire }),
      ),
    );
  }

  return {
    async get(key, softTags) {
      const name = shorten(key);
      // The interface requires a `get` to wait for the result of an earlier `set`.
      await runningSets.get(name);
      // Only the tags that are stored with an entry can invalidate it, so they are part of its key.
      const storedKey = JSON.stringify(["use cache", name, ...softTags]);
      const { value: stored, isStale, index, fill } = await entries.lookUp<Stored>(storedKey);
      const endedAt = now();
      if (stored === null || isStale || endedAt > stored.timestamp + stored.revalidate * 1000)
        expectResult(name, { endedAt, softTags, index, fill });
      if (stored === null) return undefined;
      const revalidate = isStale ? -1 : stored.revalidate;
      const tags = [...stored.tags, readMarkOf(index())];
      return { ...stored, tags, revalidate, value: streamOf(stored.value) };
    },

    async set(key, result) {
      const name = shorten(key);
      const running = store(name, result);
      runningSets.set(name, running);
      await running;
      if (runningSets.get(name) === running) runningSets.delete(name);
    },

    refreshTags: async () => {},
    // This value tells Next.js that `get` checks the implicit tags.
    getExpiration: async () => Number.POSITIVE_INFINITY,
    updateTags: (tags, durations) => entries.revalidate(tags, durations),
  };
}

function streamOf(bytes: Uint8Array): ReadableStream<Uint8Array> {
  return new ReadableStream({
    start(controller) {
      controller.enqueue(bytes);
      controller.close();
    },
  });
}
