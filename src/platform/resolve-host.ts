/** Resolves host names, because sockets take numeric addresses only. */

import { lookup } from "node:dns/promises";
import { type Address, isLoopback } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import { addMs, type Millis, noDeadline } from "../base/ids.ts";
import { loopbackHost } from "./local-hosts.ts";
import { systemClock } from "./system.ts";

/** Returns the canonical form of an IPv6 address, as sockets report it. */
function canonicalV6(host: string): string | null {
  const url = `http://[${host}]/`;
  return URL.canParse(url) ? new URL(url).hostname.slice(1, -1) : null;
}

/** The numeric form of a host that is no name; null if a lookup is necessary. */
function numericHost(host: string): string | null {
  if (/^[\d.]+$/.test(host)) return host;
  if (host.includes(":")) return canonicalV6(host) ?? host;
  return isLoopback(host) ? loopbackHost() : null;
}

/** Returns the address with a numeric host, or null if the name cannot be resolved, or not within `timeoutMs`. */
export async function resolveAddress(
  { host: name, port }: Address,
  timeoutMs?: number,
): Promise<Address | null> {
  const isLimited = timeoutMs !== undefined && numericHost(name) === null;
  const [host] = await (isLimited ? lookupHostWithin(name, timeoutMs) : lookupHost(name));
  return host === undefined ? null : { host, port };
}

/** Returns all numeric addresses of a host; none if the name cannot be resolved. */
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
  /** Those of the last successful lookup. */
  addresses: readonly string[];
  usedAt: Millis;
  refreshAt: Millis;
  isFailing: boolean;
};

/** A name is looked up again after this time if it is still in use: its machine can get another address. */
const refreshMs = 1000;

/** Clients choose which hosts are looked up: they add members. */
const cacheLimits = { hostsMax: 256, unusedMs: 10_000 } as const;

/**
 * The current addresses of host names, without waiting. A lookup runs in the background when a name is used. If it
 * fails, the last known addresses remain.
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
      /** Called once when a name cannot be resolved, and again after it could be in between. */
      readonly onFailure?: (host: string) => void;
      /** Called when a name gets addresses, after it had none. */
      readonly onFirstAddresses?: (host: string, addresses: readonly string[]) => void;
    } = {},
  ) {
    this.#lookup = options.lookup ?? lookupHost;
    this.#clock = options.clock ?? systemClock;
    this.#onFailure = options.onFailure ?? (() => undefined);
    this.#onFirstAddresses = options.onFirstAddresses;
  }

  /** Empty if the name has not been resolved yet, or if too many names are in use. */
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
