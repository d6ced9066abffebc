/**
 * The cache entries that a client keeps in its memory, and the windows in which it may serve them
 * (docs/internals/store.md, "Hits from memory"). This class sends nothing.
 *
 * A kept entry was current at its own log index or at its cache's, whichever is higher. A check
 * lists what was replaced after the cache's index, so it brings all kept entries up to its own.
 *
 *     closed ──▶ requested ──▶ open ──▶ requested …
 *        ▲───────────┘ the check has failed, or was answered without a window
 *
 * Tag keys are kept like entries. An entry with tags is a hit only while they are all kept.
 *
 * The leader does not wait for a client's own window before it answers that client's writes and
 * reads of single keys. The client must therefore report them here before it acts on their results.
 */

import { assert } from "../../base/assert.ts";
import { ownString } from "../../base/bytes.ts";
import {
  addMs,
  distantPast,
  type LogIndex,
  type Millis,
  noIndex,
  type Revision,
} from "../../base/ids.ts";
import { LinkedList } from "../../base/linked-list.ts";
import { type GrantedWindow, windowTiming } from "../../operations/cache-check.ts";
import { cacheNameOf, cachePrefixOf } from "../../operations/cache-keys.ts";
import { isUninvalidated } from "../../operations/cache-tags.ts";
import type { KeyFilter } from "../../operations/key-filter.ts";
import { decodeValue } from "../entry.ts";
import type { CacheEntry, Tagging } from "./tags.ts";

/** The heap that a kept entry needs besides its key and value. */
const entryOverheadBytes = 750;
/** The heap that an entry's list of tags needs, and each tag in it besides its text. */
const tagOverheadBytes = { list: 120, tag: 48 } as const;
/** The heap that a cache with kept entries needs besides its prefix, mostly for its map of slots. */
const copyOverheadBytes = 400;
/**
 * After this many hits at one reading of the clock, a read goes to the cluster. Simulated time passes
 * only during requests, so a loop that polls a key would otherwise never end.
 */
const hitsPerInstantMax = 100;

/** When a check was made, on the monotonic clock and on the wall clock. */
type Requested = { readonly state: "requested"; readonly at: Millis; readonly unixMs: number };

type Window =
  | { readonly state: "closed" }
  | Requested
  | {
      readonly state: "open";
      readonly until: Millis;
      /** The monotonic clock stops while the machine is suspended, so the wall clock counts too. */
      readonly fromUnixMs: number;
      /** An entry that expires by this time on the store's clock may expire within the window. */
      readonly expiryMax: number;
    };

/** The client's copy of one cache. It exists while it has slots. */
type Copy = {
  /** The prefix of its keys in the store. */
  readonly prefix: string;
  /** By the key within the cache, so that a hit need not build the key in the store. */
  readonly slots: Map<string, Slot>;
  /** The number of slots that keep an entry. */
  keptCount: number;
  /** 0 until the first entry is kept. */
  index: LogIndex;
  window: Window;
};

/** @internal An entry in memory. Its value is decoded at the first hit. */
export type Kept = { readonly stored: CacheEntry; text: string | null };

/** @internal */
export type Hit = Kept & { readonly text: string };

/** A key that is kept or is being read. Once a slot is removed, its pending reads are not kept. */
type Slot = {
  readonly keyInCache: string;
  readonly copy: Copy;
  isRemoved: boolean;
  kept: Kept | null;
  /** The log index of the newest read. */
  index: LogIndex;
  readCount: number;
  /** The neighbors in the order of use, if an entry is kept. */
  previous: Slot | null;
  next: Slot | null;
};

/** @internal A read that is on its way to the cluster. */
export type PendingRead = {
  readonly slot: Slot;
  /** The entry that was kept when the read began. */
  readonly kept: CacheEntry | null;
  /** Set if the read asks for a window. */
  readonly request: Requested | null;
  readonly since: LogIndex | undefined;
};

/** @internal What a read has found out about an entry. The caller owns the value. */
export type EntryRead = {
  readonly found: CacheEntry | null;
  /** The decoded value, if it comes from memory. */
  readonly text?: string;
  /** The log index at which the entry was read. */
  readonly index: LogIndex;
  /** No write has named the key between this index and `index`. */
  readonly writtenAt: LogIndex;
  readonly window?: GrantedWindow | undefined;
  /** The keys of the entry's invalidated tags within the cache. Omitted if it has none. */
  readonly invalidated?: readonly string[];
};

type Clocks = {
  readonly now: () => Millis;
  /** See `Clock.canLag`. A clock that can lag cannot tell whether a window is still open. */
  readonly canLag: () => boolean;
  readonly unixMs: () => number;
};

const closed: Window = { state: "closed" };

/** The store's time is rounded down to a millisecond. */
const expiryMaxOf = ({ unixMs }: GrantedWindow): number => unixMs + windowTiming.holdMs + 1;

/** A text needs two bytes for each character unless it is ASCII. An invalid byte becomes U+FFFD. */
function bytesOfText(text: string, value: Uint8Array): number {
  const isAscii = text.length === value.length && !text.includes("\ufffd");
  return text.length * (isAscii ? 1 : 2);
}

/** Node.js keeps two bytes for each character if the caller cut the key from a text that needs them. */
const bytesOfKey = (key: string): number => 2 * key.length;

function bytesOfTags({ keys }: Tagging): number {
  let bytes: number = tagOverheadBytes.list;
  for (const key of keys) bytes += tagOverheadBytes.tag + bytesOfKey(key);
  return bytes;
}

function bytesOf({ keyInCache }: Slot, { stored: { value, tagging }, text }: Kept): number {
  const textBytes = text === null ? 0 : bytesOfText(text, value);
  const tagBytes = tagging === undefined ? 0 : bytesOfTags(tagging);
  return entryOverheadBytes + bytesOfKey(keyInCache) + value.length + textBytes + tagBytes;
}

const keyOf = ({ copy, keyInCache }: Slot): string => copy.prefix + keyInCache;

const currentIndexOf = ({ index, copy }: Slot): LogIndex => Math.max(index, copy.index) as LogIndex;

const bytesOfCopy = ({ prefix }: Copy): number => copyOverheadBytes + bytesOfKey(prefix);

/** @internal */
export class LocalCopies {
  readonly #bytesMax: number;
  readonly #clocks: Clocks;
  /** By prefix. */
  readonly #copies = new Map<string, Copy>();
  /** The slots that keep an entry, least recently used first. */
  readonly #byUse = new LinkedList<Slot>();
  #bytes = 0;
  #lastHitAt: Millis = distantPast;
  #hitsAtInstant = 0;
  #lastPrefix: string | null = null;

  constructor(bytesMax: number, clocks: Clocks) {
    this.#bytesMax = bytesMax;
    this.#clocks = clocks;
  }

  /** Returns the entry if it may be served without a request. The caller must not change it. */
  hit(prefix: string, keyInCache: string): Hit | null {
    const slot = this.#copies.get(prefix)?.slots.get(keyInCache);
    if (slot === undefined || slot.kept === null) return null;
    const { window } = slot.copy;
    const now = this.#clocks.now();
    if (window.state !== "open" || this.#hasEnded(window, now)) return null;
    const { kept } = slot;
    const { expiresAt, tagging } = kept.stored;
    if (expiresAt !== undefined && expiresAt <= window.expiryMax) return null;
    if (tagging !== undefined && !this.#useTagKeys(slot.copy, tagging)) return null;
    this.#hitsAtInstant = now === this.#lastHitAt ? this.#hitsAtInstant + 1 : 1;
    this.#lastHitAt = now;
    if (this.#hitsAtInstant > hitsPerInstantMax) {
      this.#hitsAtInstant = 0;
      return null;
    }
    return this.#use(slot, kept);
  }

  /**
   * Returns true if the kept tag keys show that an entry is valid. Their expiry times are ignored,
   * because a tag key outlives its entries, and no check reports that its TTL was extended.
   */
  #useTagKeys({ slots }: Copy, tagging: Tagging): boolean {
    for (const key of tagging.keys) {
      const slot = slots.get(key);
      if (slot === undefined || slot.kept === null) return false;
      if (!isUninvalidated(tagging, slot.kept.stored.created)) return false;
      this.#markUsed(slot);
    }
    return true;
  }

  /**
   * Returns the revision that created a tag key, if the kept key is known to be current at `index`
   * or a window is open.
   */
  createdOf(prefix: string, keyInCache: string, index: LogIndex): Revision | undefined {
    const slot = this.#copies.get(prefix)?.slots.get(keyInCache);
    if (slot === undefined || slot.kept === null) return undefined;
    const { window } = slot.copy;
    const isOpen = window.state === "open" && !this.#hasEnded(window, this.#clocks.now());
    if (!isOpen && currentIndexOf(slot) < index) return undefined;
    this.#markUsed(slot);
    return slot.kept.stored.created;
  }

  /** Returns the log index at which a kept entry is known to have been current, or 0. */
  indexOf(key: string): LogIndex {
    const slot = this.#slotOf(key);
    return slot === undefined || slot.kept === null ? noIndex : currentIndexOf(slot);
  }

  #markUsed(slot: Slot): void {
    this.#byUse.remove(slot);
    this.#byUse.append(slot);
  }

  #use(slot: Slot, kept: Kept): Hit {
    this.#markUsed(slot);
    if (kept.text === null) this.#decode(slot, kept);
    return kept as Hit;
  }

  #decode(slot: Slot, kept: Kept): void {
    this.#bytes -= bytesOf(slot, kept);
    kept.text = decodeValue(kept.stored.value);
    this.#bytes += bytesOf(slot, kept);
    this.#evict();
  }

  #hasEnded({ until, fromUnixMs }: Extract<Window, { state: "open" }>, now: Millis): boolean {
    if (this.#clocks.canLag()) return true;
    return now >= until || Math.abs(this.#clocks.unixMs() - fromUnixMs) >= windowTiming.trustMs;
  }

  /**
   * Returns the prefix of the key's cache if a read of the key would now renew its window. A client
   * that has had no window may lack the right to check the whole cache.
   */
  cacheToCheck(key: string): string | null {
    const copy = this.#copies.get(this.#prefixOf(key));
    if (copy?.window.state !== "open") return null;
    const slot = copy.slots.get(key.slice(copy.prefix.length));
    return slot !== undefined && this.#needsWindow(slot) ? copy.prefix : null;
  }

  /**
   * A miss asks for no window, because each window can delay the writers. A read of the cache's
   * prefix is a shared check.
   */
  #needsWindow({ keyInCache, kept, copy: { window } }: Slot): boolean {
    if ((kept === null && keyInCache !== "") || window.state === "requested") return false;
    return window.state === "closed" || this.#hasEnded(window, this.#clocks.now());
  }

  /** Answers a read that began before this check of its cache, unless the entry must be read again. */
  afterCheck(key: string, { index, window }: EntryRead): EntryRead | null {
    const slot = this.#slotOf(key);
    if (window === undefined || slot === undefined || slot.kept === null) return null;
    const { expiresAt } = slot.kept.stored;
    if (expiresAt !== undefined && expiresAt <= expiryMaxOf(window)) return null;
    const { stored, text } = this.#use(slot, slot.kept);
    return { found: { ...stored, value: stored.value.slice() }, text, index, writtenAt: index };
  }

  /** Call it before a read is submitted, and `endRead` once it has ended. */
  beginRead(key: string): PendingRead {
    const slot = this.#findOrAddSlot(key);
    const { copy } = slot;
    const kept = slot.kept?.stored ?? null;
    slot.readCount += 1;
    if (!this.#needsWindow(slot)) return { slot, kept, request: null, since: undefined };
    const { now, unixMs } = this.#clocks;
    const request: Requested = { state: "requested", at: now(), unixMs: unixMs() };
    copy.window = request;
    return { slot, kept, request, since: copy.index };
  }

  /** `outcome` is null if the read has failed, or if its result must not be kept. */
  endRead({ slot, request }: PendingRead, outcome: EntryRead | null): void {
    if (request !== null) this.#onChecked(slot.copy, request, outcome);
    const current = slot.isRemoved ? this.#slotOf(keyOf(slot)) : slot;
    if (outcome !== null && current !== undefined && outcome.index >= current.index) {
      // A check with a higher index may already have listed the key. If the slot has been replaced,
      // this client has written the key since. Either way, an older value must not outlive the read.
      const isKept = current === slot && outcome.index >= slot.copy.index;
      if (isKept || outcome.index > current.index)
        this.#keep(current, isKept ? outcome.found : null, outcome.index);
    }
    slot.readCount -= 1;
    if (current !== undefined) this.#removeIfUnused(current);
  }

  #onChecked(copy: Copy, request: Requested, outcome: EntryRead | null): void {
    assert(copy.window === request, "a cache has one check at a time");
    copy.window = closed;
    if (outcome?.window === undefined || this.#copies.get(copy.prefix) !== copy) return;
    const { index, window } = outcome;
    for (const key of window.replaced ?? Array.from(copy.slots.values(), keyOf)) {
      const slot = this.#slotOf(key);
      if (slot === undefined || slot.index >= index) continue;
      this.#keep(slot, null, slot.index);
      this.#removeIfUnused(slot);
    }
    copy.index = index;
    copy.window = {
      state: "open",
      until: addMs(request.at, windowTiming.trustMs),
      fromUnixMs: request.unixMs,
      expiryMax: expiryMaxOf(window),
    };
  }

  /** Replaces what the slot keeps, and evicts other entries if the copies no longer fit. */
  #keep(slot: Slot, found: CacheEntry | null, index: LogIndex): void {
    const { kept, copy } = slot;
    slot.index = index;
    slot.kept = null;
    if (kept !== null) {
      this.#bytes -= bytesOf(slot, kept);
      this.#byUse.remove(slot);
      copy.keptCount -= 1;
      if (copy.keptCount === 0) this.#bytes -= bytesOfCopy(copy);
    }
    // With its text, a larger value could displace all other entries and still not fit.
    if (found === null || found.value.length > this.#bytesMax / 4) return;
    slot.kept =
      found.revision === kept?.stored.revision
        ? { stored: { ...found, value: kept.stored.value }, text: kept.text }
        : { stored: { ...found, value: new Uint8Array(found.value) }, text: null };
    this.#bytes += bytesOf(slot, slot.kept);
    this.#byUse.append(slot);
    if (copy.keptCount === 0) this.#bytes += bytesOfCopy(copy);
    copy.keptCount += 1;
    if (copy.index === noIndex) copy.index = index;
    this.#evict();
  }

  #evict(): void {
    while (this.#bytes > this.#bytesMax) {
      const oldest = this.#byUse.first!;
      this.#keep(oldest, null, oldest.index);
      this.#removeIfUnused(oldest);
    }
  }

  /** Drops these entries, and keeps their pending reads from bringing them back. */
  readonly forget = ({ prefix, isExact }: KeyFilter): void => {
    if (isExact) {
      const slot = this.#slotOf(prefix);
      if (slot !== undefined) this.#remove(slot);
      return;
    }
    for (const { prefix: own, slots } of this.#copies.values()) {
      if (!own.startsWith(prefix) && !prefix.startsWith(own)) continue;
      for (const slot of slots.values()) if (keyOf(slot).startsWith(prefix)) this.#remove(slot);
    }
  };

  /** Most reads use the same cache as the last one, which saves building and hashing its prefix. */
  #prefixOf(key: string): string {
    if (this.#lastPrefix !== null && key.startsWith(this.#lastPrefix)) return this.#lastPrefix;
    const name = cacheNameOf(key);
    if (name === undefined) return cachePrefixOf("");
    this.#lastPrefix = cachePrefixOf(name);
    return this.#lastPrefix;
  }

  #slotOf(key: string): Slot | undefined {
    const prefix = this.#prefixOf(key);
    return this.#copies.get(prefix)?.slots.get(key.slice(prefix.length));
  }

  /** Stores copies of the strings, because `bytesOf` does not count the text that a slice refers to. */
  #findOrAddSlot(key: string): Slot {
    const prefix = this.#prefixOf(key);
    const keyInCache = key.slice(prefix.length);
    let copy = this.#copies.get(prefix);
    if (copy === undefined) {
      copy = {
        prefix: ownString(prefix),
        slots: new Map(),
        keptCount: 0,
        index: noIndex,
        window: closed,
      };
      this.#copies.set(copy.prefix, copy);
    }
    const found = copy.slots.get(keyInCache);
    if (found !== undefined) return found;
    const slot: Slot = {
      keyInCache: ownString(keyInCache),
      copy,
      isRemoved: false,
      kept: null,
      index: noIndex,
      readCount: 0,
      previous: null,
      next: null,
    };
    copy.slots.set(slot.keyInCache, slot);
    return slot;
  }

  #removeIfUnused(slot: Slot): void {
    if (slot.kept === null && slot.readCount === 0) this.#remove(slot);
  }

  #remove(slot: Slot): void {
    const { keyInCache, copy } = slot;
    assert(!slot.isRemoved, "a slot is removed once");
    this.#keep(slot, null, slot.index);
    slot.isRemoved = true;
    copy.slots.delete(keyInCache);
    if (copy.slots.size === 0) this.#copies.delete(copy.prefix);
    assert(this.#copies.size > 0 || this.#bytes === 0, "only kept entries take up space");
  }
}
