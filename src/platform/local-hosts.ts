/** The addresses that stand for this machine. A machine can lack IPv4, or IPv6. */
import { networkInterfaces } from "node:os";
import { isLoopback, isWildcard } from "../base/address.ts";

/** Empty if the system does not tell, as in some sandboxes. */
function ownAddresses(): readonly string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((all = []) =>
      all.map(({ address }) => address),
    );
  } catch {
    return [];
  }
}

/** What `localhost` means. */
export const loopbackHost = (own = ownAddresses()): string =>
  own.includes("::1") && !own.includes("127.0.0.1") ? "::1" : "127.0.0.1";

/** The host to bind a socket to. `::` means both families, so it is `0.0.0.0` on a machine without IPv6. */
export function hostToBind(host: string, own?: readonly string[]): string {
  if (host === "localhost") return loopbackHost(own);
  if (host !== "::") return host;
  const addresses = own ?? ownAddresses();
  return addresses.length === 0 || addresses.some((one) => one.includes(":")) ? host : "0.0.0.0";
}

/** Whether a socket on this host has the family of a numeric address. That of a name is unknown. */
export function canSendTo(listenHost: string, address: string): boolean {
  const isNumeric = /^[\d.]+$|:/.test(listenHost);
  return !isNumeric || listenHost === "::" || listenHost.includes(":") === address.includes(":");
}

/** Where a process of this machine reaches a socket that listens on this host. */
export function hostToReach(host: string, own?: readonly string[]): string {
  if (!isWildcard(host)) return host;
  return host === "::" ? loopbackHost(own) : "127.0.0.1";
}

/** Whether a socket that is bound to `boundHost` receives what is sent to `host`. Both are numeric. */
export function receivesAt(boundHost: string, host: string, own?: readonly string[]): boolean {
  if (!isWildcard(boundHost)) return boundHost === host;
  return canSendTo(boundHost, host) && (isLoopback(host) || (own ?? ownAddresses()).includes(host));
}
