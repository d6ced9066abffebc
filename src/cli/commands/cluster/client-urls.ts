/** `--etcd-advertise`: the URLs that `member list` of etcd's API names for a server, and their default. */
import { X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import { hostname } from "node:os";
import {
  type Address,
  formatAddress,
  isLoopback,
  isWildcard,
  parseAddress,
} from "../../../base/address.ts";
import { areClientUrls, clientUrlLimits } from "../../../protocol/client-urls.ts";
import type { ValueType } from "../../args/flag-values.ts";

function isReachable(url: string): boolean {
  const address = parseAddress(url.replace(/^https?:\/\//, ""));
  return address !== null && !isWildcard(address.host);
}

export const clientUrlsType: ValueType<readonly string[]> = {
  valueHint: "url,…",
  parse: (list) => {
    const urls = [...new Set(list.split(",").map((url) => url.trim().replace(/\/$/, "")))];
    return areClientUrls(urls) && urls.every(isReachable) ? urls : null;
  },
  expected:
    "http://HOST:PORT or https://HOST:PORT with a host that clients can reach, or several separated by commas: " +
    `at most ${clientUrlLimits.urlsMax} URLs and ${clientUrlLimits.bytesMax} characters`,
  example: "https://db-1.example:2379",
};

/**
 * The URL of a node's server without the flag. A wildcard gets the host of the node. If the node has only a local one, the
 * wildcard stays, and is replaced for each client (gateway/etcd/members.ts). `certificate` is in PEM format; null: no TLS.
 */
export function defaultClientUrls(options: {
  readonly listen: Address;
  readonly nodeHost: string;
  readonly certificate: string | null;
}): readonly string[] {
  const { listen, nodeHost, certificate } = options;
  const isNodeLocal = isLoopback(nodeHost) || isWildcard(nodeHost);
  const host = isWildcard(listen.host) && !isNodeLocal ? nodeHost : listen.host;
  const address = { ...listen, host: certificate === null ? host : certified(host, certificate) };
  const urls = [`${certificate === null ? "http" : "https"}://${formatAddress(address)}`];
  return areClientUrls(urls) ? urls : [];
}

/** A client refuses a host that the certificate does not name, so another name of the machine is better. */
function certified(host: string, pem: string): string {
  if (isWildcard(host)) return host;
  const names = isLoopback(host) ? [host, "localhost"] : [host, hostname()];
  try {
    const certificate = new X509Certificate(pem);
    const isNamed = (name: string): boolean =>
      (isIP(name) === 0 ? certificate.checkHost(name) : certificate.checkIP(name)) !== undefined;
    return names.find(isNamed) ?? host;
  } catch {
    // The server reports a file that is no certificate.
    return host;
  }
}
