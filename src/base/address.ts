/** A UDP address. */
export type Address = {
  readonly host: string;
  readonly port: number;
  /**
   * On a server, the address of a client also names its key (protocol/secure-channels.ts). What is sent to it reaches no holder of
   * another key, although that one may use the same port later, or forge it.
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

/** Whether the host is this machine (127.0.0.0/8, ::1, localhost). */
export const isLoopback = (host: string): boolean =>
  host === "localhost" || host === "::1" || /^127(\.\d{1,3}){3}$/.test(host);

/** Whether a socket that listens on this host receives from all networks. Such a host cannot be a destination. */
export const isWildcard = (host: string): boolean => host === "0.0.0.0" || host === "::";

/** Returns the numeric addresses of a host as far as they are known now, without waiting. */
export type ResolveHost = (host: string) => readonly string[];
