/** Decides whether an address from a member list leads to this node's socket. */
import { type Address, addressesEqual, isWildcard } from "../base/address.ts";
import { ownAddresses, receivesAt } from "../platform/local-hosts.ts";
import { lookupHostWithin } from "../platform/resolve-host.ts";

/**
 * Timeout for DNS lookups. Peer names often do not resolve yet at first start, and that must not
 * delay startup.
 */
const lookupMsMax = 1000;

export type Lookup = (host: string) => Promise<readonly string[]>;

export const lookupBriefly: Lookup = (host) => lookupHostWithin(host, lookupMsMax);

/** Returns the reason why `isOwnAddress` cannot recognize this machine's addresses, or null. */
export const explainUnknownAddresses = (listen: Address): string | null =>
  isWildcard(listen.host) && ownAddresses().length === 0
    ? "this machine's addresses cannot be listed; under systemd, add AF_NETLINK to RestrictAddressFamilies"
    : null;

/** Returns true if a socket that is bound to `listen` receives the datagrams sent to `address`. */
export async function isOwnAddress(
  listen: Address,
  address: Address,
  lookup: Lookup = lookupBriefly,
): Promise<boolean> {
  if (address.port !== listen.port) return false;
  if (addressesEqual(address, listen)) return true;
  const [bound, hosts] = await Promise.all([lookup(listen.host), lookup(address.host)]);
  return bound.some((own) => hosts.some((host) => receivesAt(own, host)));
}
