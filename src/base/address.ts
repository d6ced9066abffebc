/** A UDP address. */
export type Address = {
  readonly host: string;
  readonly port: number;
  /**
   * Identifies the credential that a client authenticated with (protocol/secure-channels.ts). Only
   * servers set this field, and only in client addresses. A message sent to such an address can
   * reach only a client with the same credential. Another client cannot receive the message by
   * reusing or spoofing the port.
   */
  readonly holder?: string;
};

export const formatAddress = (address: Address): string =>
  address.host.includes(":")
    ? `[${address.host}]:${address.port}`
    : `${address.host}:${address.port}`;

/** Parses `host:port` or `[IPv6]:port`. Returns null if the text is invalid. */
export function parseAddress(text: string): Address | null {
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]]+)):(\d{1,5})$/.exec(text);
  if (match === null) return null;
  const host = match[1] ?? match[2] ?? "";
  const port = Number(match[3]);
  return port >= 1 && port <= 65535 ? { host, port } : null;
}

export const addressesEqual = (a: Address, b: Address): boolean =>
  a.port === b.port && a.host === b.host;

/** Returns whether the host is a loopback address (127.0.0.0/8, ::1 or localhost). */
export const isLoopback = (host: string): boolean =>
  host === "localhost" || host === "::1" || /^127(\.\d{1,3}){3}$/.test(host);

/** Returns whether the host is an IP address rather than a host name. */
export const isNumericHost = (host: string): boolean => /^[\d.]+$|:/.test(host);

/**
 * Returns whether the host is a wildcard address, which listens on all interfaces and cannot be
 * used as a destination.
 */
export const isWildcard = (host: string): boolean => host === "0.0.0.0" || host === "::";

/** Returns the IP addresses currently known for a host, without waiting for a DNS lookup. */
export type ResolveHost = (host: string) => readonly string[];
