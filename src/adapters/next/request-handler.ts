/**
 * The `cacheHandler` interface of Next.js, for pages, route handlers, `fetch` and `unstable_cache`.
 * Each request has its own instance, which calls `get` before a render and `set` after it.
 *
 * The pages in the build's files are never served, because the cache cannot tell whether their tags
 * have been revalidated since the build. Next.js renders such a page again after a miss.
 */
import {
  addPending,
  type Durations,
  type Fill,
  nodeProcess,
  now,
  type SharedEntries,
} from "./entries.ts";

/** @internal */
export type ServerContext = {
  readonly serverDistDir: string;
  readonly _requestHeaders?: Readonly<Record<string, unknown>>;
};

type CacheControl = { readonly revalidate: number | false; readonly expire?: number | undefined };

/** A page, a response or an image. Null stands for a page that was not found. */
type Content = { readonly kind: string; readonly headers?: Record<string, unknown> } | null;

type Stored = {
  readonly value: Content;
  readonly lastModified: number;
  readonly cacheControl?: CacheControl | undefined;
};

type GetContext = {
  readonly kind: string;
  readonly tags?: readonly string[];
  /** The implicit tags of the request's path, which `revalidatePath` revalidates. */
  readonly softTags?: readonly string[];
};

type SetContext = { readonly tags?: readonly string[]; readonly cacheControl?: CacheControl };

type PendingFill = {
  readonly storedKey: string;
  readonly tags: readonly string[];
  readonly fill: Fill;
};

/**
 * Makes the Pages Router render a page and wait for it. After a plain miss, that router would use the
 * build's list of missing pages, or look for the placeholder page of `fallback: true`.
 */
const expiredPage: Stored = { value: { kind: "PAGES" }, lastModified: -1 };

/** If a render fails, Next.js passes the previous content to `set`. These must not become fresh. */
const outdatedContents = new WeakSet<object>([expiredPage.value!]);

/** By `serverDistDir`. */
const buildIds = new Map<string, string>();

/** @internal */
export class RequestHandler {
  readonly #entries: SharedEntries;
  readonly #server: ServerContext;
  readonly #pending = new Map<string, PendingFill>();

  constructor(entries: SharedEntries, server: ServerContext) {
    this.#entries = entries;
    this.#server = server;
  }

  async get(key: string, context: GetContext): Promise<Stored | null> {
    const { kind, tags: ownTags = [], softTags = [] } = context;
    const tags = [...ownTags, ...softTags];
    // Only the tags that are stored with an entry can invalidate it, so they are part of its key.
    const storedKey = JSON.stringify([key, ...(kind === "FETCH" ? tags : this.#build())]);
    const { value: stored, isStale, fill } = await this.#entries.lookUp<Stored>(storedKey);
    const pendingKey = pendingKeyOf(key, context);
    // Only the request's first lookup is known to precede its renders. Images have no tags, and one
    // instance serves all their requests.
    if (kind === "IMAGE" || !this.#pending.has(pendingKey))
      addPending(this.#pending, pendingKey, { storedKey, tags, fill });
    if (stored === null) return kind === "PAGES" ? expiredPage : null;
    if (!isStale) return stored;
    if (stored.value !== null) outdatedContents.add(stored.value);
    return asStale(stored, kind);
  }

  async set(key: string, value: Content, context: SetContext): Promise<void> {
    const pending = this.#pending.get(pendingKeyOf(key, context));
    if (pending === undefined || (value !== null && outdatedContents.has(value))) return;
    const { cacheControl } = context;
    const header = value?.headers?.["x-next-cache-tags"];
    const isStored = await pending.fill({
      value: { value, lastModified: now(), cacheControl } satisfies Stored,
      tags: typeof header === "string" ? header.split(",") : pending.tags,
      expireSeconds: cacheControl?.expire,
    });
    // `res.revalidate` invalidates no tag, so an older render may have been stored instead of this one.
    const isOnDemand = this.#server._requestHeaders?.["x-prerender-revalidate"] !== undefined;
    if (isOnDemand && !isStored) await this.#entries.delete(pending.storedKey);
  }

  revalidateTag(tags: string | readonly string[], durations?: Durations): Promise<void> {
    return this.#entries.revalidate([tags].flat(), durations);
  }

  resetRequestCache(): void {}

  /** Identifies the build. With a deployment ID, all builds have the same build ID. */
  #build(): readonly string[] {
    const buildId = buildIds.getOrInsertComputed(this.#server.serverDistDir, readBuildId);
    return [buildId, process.env["NEXT_DEPLOYMENT_ID"] ?? ""];
  }
}

/** Calls of `fetch` that differ only in their tags have the same key. */
const pendingKeyOf = (key: string, { tags = [] }: Pick<SetContext, "tags">): string =>
  [key, ...tags].join("\n");

function readBuildId(serverDistDir: string): string {
  const { readFileSync } = nodeProcess().getBuiltinModule("node:fs");
  // `next dev` writes no such file, and asks for no pages.
  return readFileSync(`${serverDistDir}/../BUILD_ID`, "utf8");
}

/** Next.js serves an entry and renders it again in the background if it is older than `revalidate`. */
function asStale({ value, lastModified, cacheControl }: Stored, kind: string): Stored {
  // The caller of `fetch` chooses `revalidate`, which can be more than a century.
  if (kind === "FETCH") return { value, lastModified: Number.MIN_SAFE_INTEGER };
  return {
    value,
    lastModified: Math.min(lastModified, now() - 1001),
    cacheControl: { revalidate: 1, expire: cacheControl?.expire },
  };
}
