/** Resolves host names, because our sockets accept only numeric addresses. */

import { lookup } from "node:dns/promises";
import { type Address, isLoopback } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import { addMs, type Millis, noDeadline } from "../base/ids.ts";
import { loopbackHost } from "./local-hosts.ts";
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

/**
 * Returns the address with its host resolved to a numeric address. Returns null if the lookup fails
 * or takes longer than `timeoutMs`.
 */
export async function resolveAddress(
  { host: name, port }: Address,
  timeoutMs?: number,
): Promise<Address | null> {
  const isLimited = timeoutMs !== undefined && numericHost(name) === null;
  const [host] = await (isLimited ? lookupHostWithin(name, timeoutMs) : lookupHost(name));
  return host === undefined ? null : { host, port };
}

/** Returns all numeric addresses of a host, or an empty array if the name cannot be resolved. */
async function lookupHost(host: string): Promise<readonly string[]> {
  const numeric = numericHost(host);
  if (numeric !== null) return [numeric];
  try {
    const found = await lookup(host, { all: true });
    return [...new Set(found.map(({ address }) => address))];
  } catch {
    return [];
  }
}

/** Like `lookupHost`, but returns no addresses if the lookup takes longer than `timeoutMs`. */
export function lookupHostWithin(host: string, timeoutMs: number): Promise<readonly string[]> {
  return new Promise((resolve) => {
    const cancel = systemClock.scheduleAt(addMs(systemClock.now(), timeoutMs), () => resolve([]));
    void lookupHost(host).then(resolve).finally(cancel);
  });
}

type ResolvedHost = {
  /** The addresses from the last successful lookup. */
  addresses: readonly string[];
  usedAt: Millis;
  refreshAt: Millis;
  isFailing: boolean;
};

/**
 * A name that is still in use is looked up again after this long, because its address can change.
 */
const refreshMs = 1000;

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
  readonly #lookup: typeof lookupHost;
  readonly #clock: Pick<Clock, "now">;
  readonly #onFailure: (host: string) => void;
  readonly #onFirstAddresses: ((host: string, addresses: readonly string[]) => void) | undefined;

  constructor(
    options: {
      readonly lookup?: typeof lookupHost;
      readonly clock?: Pick<Clock, "now">;
      /**
       * Called when a lookup fails. Consecutive failures for the same name are reported only once.
       */
      readonly onFailure?: (host: string) => void;
      /** Called when a lookup finds addresses for a host name that previously had none. */
      readonly onFirstAddresses?: (host: string, addresses: readonly string[]) => void;
    } = {},
  ) {
    this.#lookup = options.lookup ?? lookupHost;
    this.#clock = options.clock ?? systemClock;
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
    if (now >= known.refreshAt) {
      known.refreshAt = noDeadline;
      void this.#refresh(host, known);
    }
    return known.addresses;
  };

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

  async #refresh(host: string, known: ResolvedHost): Promise<void> {
    const addresses = await this.#lookup(host);
    if (addresses.length > 0 && known.addresses.length === 0)
      this.#onFirstAddresses?.(host, addresses);
    if (addresses.length > 0) known.addresses = addresses;
    else if (!known.isFailing) this.#onFailure(host);
    known.isFailing = addresses.length === 0;
    known.refreshAt = addMs(this.#clock.now(), refreshMs);
  }
}
