/** Resolves host names, because our sockets accept only numeric addresses. */

import { lookup } from "node:dns/promises";
import { type Address, isLoopback } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import { exponentialBackoff } from "../base/duration.ts";
import { addMs, type Millis, noDeadline } from "../base/ids.ts";
import { loopbackHost } from "./local-hosts.ts";
import { type Lookup, LookupQueue } from "./lookup-queue.ts";
import { systemClock } from "./system.ts";

/**
 * Returns an IPv6 address in the canonical form that sockets report, or null if it cannot be
 * parsed.
 */
function canonicalV6(host: string): string | null {
  const url = `http://[${host}]/`;
  return URL.canParse(url) ? new URL(url).hostname.slice(1, -1) : null;
}

/**
 * Returns the numeric address for an IP literal or `localhost`, or null if the host needs a DNS
 * lookup.
 */
function numericHost(host: string): string | null {
  if (/^[\d.]+$/.test(host)) return host;
  if (host.includes(":")) return canonicalV6(host) ?? host;
  return isLoopback(host) ? loopbackHost() : null;
}

const lookupTiming = {
  /** How long a caller waits for the lookups of other names. See `LookupQueue.expedite`. */
  turnMs: 200,
  /**
   * A lookup that is not urgent is abandoned if it has not started after this long. Otherwise, the
   * timeouts of all the silent names ahead of it would add up.
   */
  abandonMs: 5000,
  /**
   * A name that is still in use is looked up again after `min`, because its address can change. The
   * delay doubles with each lookup that times out.
   */
  refreshMs: { min: 1000, max: 16_000 },
} as const;

const askSystem: Lookup = async (host) => {
  try {
    const found = await lookup(host, { all: true });
    return [...new Set(found.map(({ address }) => address))];
  } catch {
    return [];
  }
};

// All clients and nodes in a thread share one queue. It is global because each of the package's
// bundles has its own copy of this module. The key must change if the queue's interface does.
const shared = globalThis as Record<symbol, LookupQueue | undefined>;
const queueKey = Symbol.for("rusty-boat.lookup-queue.1");
shared[queueKey] ??= new LookupQueue(askSystem, systemClock);
const systemLookups = shared[queueKey];

/** See `LookupQueue.delegateTo`. The other thread calls `lookupInTurn`. */
export const delegateLookups = (lookup: Lookup): void => systemLookups.delegateTo(lookup);

export const lookupInTurn: Lookup = (host) => systemLookups.request(host, noDeadline);

/**
 * Returns the first numeric address of a host. Returns null if the lookup fails or takes longer than
 * `timeoutMs`. If `isUrgent` returns false, the lookup never starts out of turn, and may be abandoned.
 */
export async function resolveAddress(
  { host: name, port }: Address,
  timeoutMs = Number.POSITIVE_INFINITY,
  isUrgent?: () => boolean,
): Promise<Address | null> {
  const [host] = await awaitLookup(systemLookups, name, { timeoutMs, isUrgent });
  return host === undefined ? null : { host, port };
}

/** Returns all numeric addresses of a host, or none if it is not resolved within `timeoutMs`. */
export const lookupHostWithin = (host: string, timeoutMs: number): Promise<readonly string[]> =>
  awaitLookup(systemLookups, host, { timeoutMs });

type LookupWait = { readonly timeoutMs: number; readonly isUrgent?: (() => boolean) | undefined };

async function awaitLookup(
  queue: LookupQueue,
  host: string,
  { timeoutMs, isUrgent = () => true }: LookupWait,
): Promise<readonly string[]> {
  const numeric = numericHost(host);
  if (numeric !== null) return [numeric];
  const now = systemClock.now();
  const deadline = addMs(now, timeoutMs);
  const { promise, resolve } = Promise.withResolvers<readonly string[]>();
  const turnEndsAt = addMs(now, Math.min(lookupTiming.turnMs, timeoutMs / 2));
  const cancelExpedite = systemClock.scheduleAt(turnEndsAt, () => {
    if (isUrgent()) queue.expedite(host);
  });
  const abandonAt = addMs(now, Math.min(lookupTiming.abandonMs, timeoutMs));
  const cancelAbandon = systemClock.scheduleAt(abandonAt, () => {
    if (!queue.isWaiting(host)) return;
    if (isUrgent()) void queue.request(host, deadline);
    else resolve([]);
  });
  const cancelTimeout =
    deadline === noDeadline ? null : systemClock.scheduleAt(deadline, () => resolve([]));
  void queue.request(host, abandonAt).then(resolve);
  const addresses = await promise;
  cancelExpedite();
  cancelAbandon();
  cancelTimeout?.();
  return addresses;
}

function takesLongerThan(work: Promise<unknown>, ms: number): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const cancel = systemClock.scheduleAt(addMs(systemClock.now(), ms), () => resolve(true));
  void work.then(() => resolve(false));
  return promise.finally(cancel);
}

type ResolvedHost = {
  /** The addresses from the last successful lookup. */
  addresses: readonly string[];
  usedAt: Millis;
  refreshAt: Millis;
  isFailing: boolean;
  /** True while a lookup out of turn is scheduled or running. */
  isOutOfTurn?: boolean;
  /** The latest lookup, which may still be pending. */
  lookup?: Promise<readonly string[]>;
  /** Resolves once the first call of `resolve` has stopped waiting. */
  firstWait?: Promise<unknown>;
};

/**
 * Limits for the host cache. It must be bounded because clients can cause arbitrary names to be
 * looked up by adding members.
 */
const cacheLimits = { hostsMax: 256, unusedMs: 10_000 } as const;

/**
 * A non-blocking cache of host name lookups. When a caller asks for a name whose entry is missing
 * or stale, the cache starts a lookup in the background. If the lookup fails, the last known
 * addresses stay in use.
 */
export class HostResolver {
  readonly #hosts = new Map<string, ResolvedHost>();
  readonly #queue: LookupQueue;
  readonly #clock: Pick<Clock, "now">;
  readonly #lookupOutOfTurn: Lookup | undefined;
  readonly #onFailure: (host: string) => void;
  readonly #onFirstAddresses: ((host: string, addresses: readonly string[]) => void) | undefined;

  constructor(
    options: {
      readonly lookup?: Lookup;
      /**
       * Used for a name without an address if its lookup is slow, or waits behind a silent name. It
       * must not occupy a thread, because any number of names can be silent.
       */
      readonly lookupOutOfTurn?: Lookup;
      readonly clock?: Pick<Clock, "now">;
      /**
       * Called when a lookup fails. Consecutive failures for the same name are reported only once.
       */
      readonly onFailure?: (host: string) => void;
      /** Called when a lookup finds addresses for a host name that previously had none. */
      readonly onFirstAddresses?: (host: string, addresses: readonly string[]) => void;
    } = {},
  ) {
    this.#clock = options.clock ?? systemClock;
    this.#queue =
      options.lookup === undefined ? systemLookups : new LookupQueue(options.lookup, this.#clock);
    this.#lookupOutOfTurn = options.lookupOutOfTurn;
    this.#onFailure = options.onFailure ?? (() => undefined);
    this.#onFirstAddresses = options.onFirstAddresses;
  }

  /**
   * Returns the cached addresses of `host`. The result is empty if the name has not been resolved
   * yet, or if the cache is full.
   */
  readonly addressesOf = (host: string): readonly string[] => {
    const known = this.#hosts.get(host) ?? this.#add(host);
    if (known === null) return [];
    const now = this.#clock.now();
    known.usedAt = now;
    if (now >= known.refreshAt) this.#refresh(host, known, now);
    return known.addresses;
  };

  /** Like `addressesOf`, but waits up to `timeoutMs` the first time that a name is requested. */
  async resolve(host: string, timeoutMs: number): Promise<readonly string[]> {
    const addresses = this.addressesOf(host);
    const known = this.#hosts.get(host);
    if (addresses.length > 0 || known === undefined) return addresses;
    known.firstWait ??= awaitLookup(this.#queue, host, { timeoutMs });
    await known.firstWait;
    return known.addresses;
  }

  #add(host: string): ResolvedHost | null {
    const numeric = numericHost(host);
    const now = this.#clock.now();
    const added: ResolvedHost =
      numeric === null
        ? { addresses: [], usedAt: now, refreshAt: now, isFailing: false }
        : { addresses: [numeric], usedAt: now, refreshAt: noDeadline, isFailing: false };
    if (this.#hosts.size >= cacheLimits.hostsMax) this.#removeUnused(now);
    if (this.#hosts.size < cacheLimits.hostsMax) this.#hosts.set(host, added);
    else if (numeric === null) return null;
    return added;
  }

  #removeUnused(now: Millis): void {
    for (const [host, { usedAt }] of this.#hosts) {
      if (now >= addMs(usedAt, cacheLimits.unusedMs)) this.#hosts.delete(host);
    }
  }

  /** Requests a lookup. While the name is in use, the request is renewed until the lookup ends. */
  #refresh(host: string, known: ResolvedHost, now: Millis): void {
    const wantedMs = lookupTiming.refreshMs.min;
    known.refreshAt = addMs(now, wantedMs / 2);
    const lookup = this.#queue.request(host, addMs(now, wantedMs));
    void this.#tryOutOfTurn(host, known, lookup);
    if (lookup === known.lookup) return;
    known.lookup = lookup;
    void lookup.then((addresses) => this.#onResult(host, known, addresses));
  }

  /** Finds a name's first addresses if `inTurn` is late. The result of `inTurn` then replaces them. */
  async #tryOutOfTurn(host: string, known: ResolvedHost, inTurn: Promise<unknown>): Promise<void> {
    const lookup = this.#lookupOutOfTurn;
    if (lookup === undefined || known.addresses.length > 0 || known.isOutOfTurn === true) return;
    known.isOutOfTurn = true;
    const addresses = (await takesLongerThan(inTurn, lookupTiming.turnMs))
      ? await lookup(host)
      : [];
    known.isOutOfTurn = false;
    if (addresses.length > 0 && known.addresses.length === 0)
      this.#onResult(host, known, addresses);
  }

  #onResult(host: string, known: ResolvedHost, addresses: readonly string[]): void {
    if (addresses.length > 0 && known.addresses.length === 0)
      this.#onFirstAddresses?.(host, addresses);
    if (addresses.length > 0) known.addresses = addresses;
    else if (!known.isFailing) this.#onFailure(host);
    known.isFailing = addresses.length === 0;
    const delayMs = exponentialBackoff(lookupTiming.refreshMs, this.#queue.timeoutsOf(host));
    known.refreshAt = addMs(this.#clock.now(), delayMs);
  }
}
