/**
 * Stores the entries of both Next.js handlers in one cache, and revalidates their tags.
 *
 * Each tag of Next.js has two tags here. A revalidation invalidates `expired/TAG` if readers must wait
 * for a new render, and `stale/TAG` if they may get the old entry meanwhile. They may get it only while
 * the entry `grace/TAG` exists, whose TTL is the revalidation's `expire`. Losing that entry causes a miss.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { type Millis, noIndex } from "../../base/ids.ts";
import type { Boat } from "../../library/boat.ts";
import { limitedWarnings, warnOnce } from "../../library/warnings.ts";
import { tagHeaderBytes, tagLimits } from "../../operations/cache-tags.ts";
import { storeLimits } from "../../operations/command.ts";
import { LateRevalidations } from "./late-revalidations.ts";
import { oldestMarkIn, withoutMarks } from "./read-marks.ts";

type Cache = ReturnType<Boat["cache"]>;
type CacheLookup = Awaited<ReturnType<Cache["lookUp"]>>;

/** @internal The seconds for which a revalidated entry may still be served as stale. */
export type Durations = { readonly expire?: number | undefined };

/** @internal A value to store. */
export type Render = {
  readonly value: unknown;
  readonly tags: readonly string[];
  readonly expireSeconds: number | undefined;
};

/** @internal Returns false if the value is not stored, as after a revalidation since the lookup. */
export type Fill = (render: Render) => Promise<boolean>;

/** @internal */
export type Lookup<Value> = {
  /** Null after a miss. */
  readonly value: Value | null;
  readonly isStale: boolean;
  readonly index: CacheLookup["index"];
  readonly fill: Fill;
};

const stalePrefix = "stale/";
const expiredPrefix = "expired/";
const gracePrefix = "grace/";
/** The entries of earlier builds are never read again, so all entries expire. */
const ttlMsMax = 30 * 86_400_000;
/** A text of this length fits into a key or a tag, even with three bytes for each character. */
const readableLengthMax = 256;
const pendingFillsMax = 10_000;

const unavailable: Lookup<never> = {
  value: null,
  isStale: false,
  index: () => noIndex,
  fill: async () => false,
};

/**
 * @internal Next.js bundles the handler into middleware for the Edge runtime too, which must not import
 * most modules of Node.js. They are therefore loaded on use.
 */
export const nodeProcess = (): typeof process => globalThis.process;

/** @internal The clock by which Next.js dates its entries, as a Unix time in milliseconds. */
export const now = (): number => performance.timeOrigin + performance.now();

/** @internal Adds a lookup that waits for its render. A render can fail, so the oldest is dropped. */
export function addPending<Pending>(all: Map<string, Pending>, key: string, one: Pending): void {
  all.set(key, one);
  if (all.size > pendingFillsMax) all.delete(all.keys().next().value!);
}

/** @internal Returns the text, or its hash if it cannot be part of a key. */
export const shorten = (text: string): string =>
  text.length <= readableLengthMax && text.isWellFormed()
    ? text
    : nodeProcess().getBuiltinModule("node:crypto").hash("sha256", text, "base64url");

const ttlMsOf = (seconds: number = Number.POSITIVE_INFINITY): number =>
  Math.min(Math.ceil(seconds * 1000), ttlMsMax);

const isBuilding = (): boolean => process.env["NEXT_PHASE"] === "phase-production-build";

/** @internal */
export class SharedEntries {
  readonly #open: () => Promise<Cache>;
  /** Next.js aborts a prerender that reads the wall clock or random bytes, as the client does. */
  readonly #outsideRender = AsyncLocalStorage.snapshot();
  readonly #warn = limitedWarnings({ now: () => now() as Millis }, "pages are still rendered");
  readonly #late = new LateRevalidations((error) => this.#report("revalidate", error));
  #cache: Cache | null = null;
  #opening: Promise<Cache> | null = null;
  #hasOpeningFailed = false;

  constructor(open: () => Promise<Cache>) {
    this.#open = open;
  }

  /** Never fails. If the cache cannot be read, the result is a miss whose render is not stored. */
  async lookUp<Value>(key: string): Promise<Lookup<Value>> {
    if (isBuilding()) return unavailable;
    try {
      return await this.#outsideRender(() => this.#lookUp<Value>(shorten(key)));
    } catch (error) {
      this.#report("read from", error);
      return unavailable;
    }
  }

  /**
   * Without `durations`, the entries expire at once. Waits for the cluster, and fails without it. The
   * entries then expire when it is back.
   */
  async revalidate(tags: readonly string[], durations: Durations | undefined): Promise<void> {
    if (isBuilding()) return;
    const graceMs = durations === undefined ? 0 : ttlMsOf(durations.expire);
    await this.#outsideRender(async () => {
      const names = tags.map(shorten);
      try {
        const cache = this.#cache ?? (await this.#whenOpen());
        await Promise.all(names.map((name) => revalidateTag(cache, name, graceMs)));
      } catch (error) {
        this.#late.add(names.map((name) => expiredPrefix + name));
        if (this.#cache !== null) void this.#late.send(this.#cache);
        throw error;
      }
    });
  }

  async delete(key: string): Promise<void> {
    if (isBuilding()) return;
    await this.#outsideRender(async () => (await this.#whenOpen()).delete(shorten(key)));
  }

  #whenOpen(): Promise<Cache> {
    if (this.#opening !== null) return this.#opening;
    this.#opening = this.#open().then((cache) => {
      this.#cache = cache;
      void this.#late.send(cache);
      return cache;
    });
    this.#opening.catch((error: unknown) => {
      this.#opening = null;
      this.#hasOpeningFailed = true;
      this.#report("open", error);
    });
    return this.#opening;
  }

  /** Only the first attempt to connect delays readers, so that an outage costs them one timeout. */
  async #openForReader(): Promise<Cache | null> {
    const opening = this.#whenOpen();
    return this.#hasOpeningFailed ? null : await opening.catch(() => null);
  }

  async #lookUp<Value>(key: string): Promise<Lookup<Value>> {
    const cache = this.#cache ?? (await this.#openForReader());
    if (cache === null) return unavailable;
    const { entry, invalidatedTags, index, fill } = await cache.lookUp(key);
    const isStale = invalidatedTags.length > 0;
    const canServe = entry !== null && (!isStale || (await areInGrace(cache, invalidatedTags)));
    return {
      value: canServe ? decode<Value>(entry.bytes) : null,
      isStale,
      index,
      fill: this.#fillOf({ cache, key, fill, hasEntry: entry !== null }),
    };
  }

  #fillOf(target: FillTarget): Fill {
    return (render) =>
      this.#outsideRender(() => store(target, render)).catch((error: unknown) => {
        this.#report("write to", error);
        return false;
      });
  }

  #report(action: string, error: unknown): void {
    const reason = error instanceof Error ? error.message : String(error);
    this.#warn("cache-failing", `Next.js cannot ${action} its shared cache: ${reason}`);
  }
}

type FillTarget = {
  readonly cache: Cache;
  readonly key: string;
  readonly fill: CacheLookup["fill"];
  readonly hasEntry: boolean;
};

async function store({ cache, key, fill, hasEntry }: FillTarget, render: Render): Promise<boolean> {
  const bytes = nodeProcess().getBuiltinModule("node:v8").serialize(render.value);
  const names = [...new Set(withoutMarks(render.tags))].map(shorten);
  const tags = names.flatMap((name) => [stalePrefix + name, expiredPrefix + name]);
  const ttlMs = ttlMsOf(render.expireSeconds);
  const fits =
    tags.length <= tagLimits.countMax &&
    tagHeaderBytes(tags) + bytes.length <= storeLimits.valueBytesMax;
  if (fits && ttlMs > 0) return await fill(bytes, { tags, ttlMs }, oldestMarkIn(render.tags));
  if (!fits) {
    const limits = `at most ${storeLimits.valueBytesMax} bytes and ${tagLimits.countMax / 2} tags`;
    const text = `Next.js cannot cache ${key}, which has ${bytes.length} bytes and ${names.length} tags, so it is rendered for each request; an entry can have ${limits}`;
    warnOnce("cache-failing", text, "a large entry of Next.js");
  }
  // Otherwise the previous render would be served as stale until it expires.
  if (hasEntry) await cache.delete(key);
  return false;
}

async function revalidateTag(cache: Cache, name: string, graceMs: number): Promise<void> {
  if (graceMs > 0) {
    // Both writes are sent at once, because a route handler responds without waiting for them.
    const [hasGrace] = await Promise.all([
      cache.put(gracePrefix + name, "", { ttlMs: graceMs }).catch(() => false),
      cache.invalidate(stalePrefix + name),
    ]);
    if (hasGrace) return;
  }
  await cache.invalidate(expiredPrefix + name);
}

async function areInGrace(cache: Cache, invalidatedTags: readonly string[]): Promise<boolean> {
  if (!invalidatedTags.every((tag) => tag.startsWith(stalePrefix))) return false;
  const keys = invalidatedTags.map((tag) => gracePrefix + tag.slice(stalePrefix.length));
  return !(await Promise.all(keys.map((key) => cache.get(key)))).includes(null);
}

/** Returns null if another runtime has written the bytes in a format that this one cannot read. */
function decode<Value>(bytes: Uint8Array): Value | null {
  try {
    return nodeProcess().getBuiltinModule("node:v8").deserialize(bytes);
  } catch {
    return null;
  }
}
