/**
 * Helpers for addresses that refer to this machine. They also work on IPv4-only and IPv6-only
 * machines.
 */
import { networkInterfaces } from "node:os";
import { isLoopback, isNumericHost, isWildcard } from "../base/address.ts";

/**
 * Returns this machine's IP addresses, or an empty array if they cannot be listed, as in some
 * sandboxes.
 */
export function ownAddresses(): readonly string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((all = []) =>
      all.map(({ address }) => address),
    );
  } catch {
    return [];
  }
}

/**
 * Returns the address that `localhost` stands for: `127.0.0.1`, or `::1` if the machine has only
 * IPv6 loopback.
 */
export const loopbackHost = (own = ownAddresses()): string =>
  own.includes("::1") && !own.includes("127.0.0.1") ? "::1" : "127.0.0.1";

/** Returns true for a numeric loopback address of an IP version that this machine lacks. */
export function isMissingLoopback(host: string): boolean {
  if (!isLoopback(host)) return false;
  const own = ownAddresses();
  return own.length > 0 && !own.includes(host.includes(":") ? "::1" : "127.0.0.1");
}

/**
 * Returns the address to bind a socket to for `host`. `::` means both IPv4 and IPv6, so it becomes
 * `0.0.0.0` on a machine without IPv6.
 */
export function hostToBind(host: string, own?: readonly string[]): string {
  if (host === "localhost") return loopbackHost(own);
  if (host !== "::") return host;
  const addresses = own ?? ownAddresses();
  return addresses.length === 0 || addresses.some((one) => one.includes(":")) ? host : "0.0.0.0";
}

/**
 * Returns true if a socket bound to `listenHost` supports the address family of the numeric
 * `address`. Also returns true if `listenHost` is a host name, whose family is unknown.
 */
export function canSendTo(listenHost: string, address: string): boolean {
  if (!isNumericHost(listenHost)) return true;
  return listenHost === "::" || listenHost.includes(":") === address.includes(":");
}

/** Returns the address at which a local process can reach a socket that listens on `host`. */
export function hostToReach(host: string, own?: readonly string[]): string {
  if (!isWildcard(host)) return host;
  return host === "::" ? loopbackHost(own) : "127.0.0.1";
}

/**
 * Returns true if a socket bound to `boundHost` receives datagrams sent to `host`. Both must be
 * numeric addresses.
 */
export function receivesAt(boundHost: string, host: string, own?: readonly string[]): boolean {
  if (!isWildcard(boundHost)) return boundHost === host;
  return canSendTo(boundHost, host) && (isLoopback(host) || (own ?? ownAddresses()).includes(host));
}
