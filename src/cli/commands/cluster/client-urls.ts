/**
 * Parses `--etcd-advertise` and computes its default. The flag sets the client URLs that etcd's
 * `member list` reports for a server.
 */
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
 * Returns the URLs that a node's etcd server advertises if `--etcd-advertise` is not set.
 *
 * If the server listens on a wildcard address such as `0.0.0.0`, the URL uses `nodeHost` instead.
 * If `nodeHost` is itself a loopback or wildcard address, the URL keeps the wildcard. The server
 * then fills in a host separately for each client (see gateway/etcd/members.ts).
 *
 * `certificate` is in PEM format, or null if TLS is off.
 */
export function defaultClientUrls(options: {
  readonly listen: Address;
  readonly nodeHost: string;
  readonly certificate: string | null;
}): readonly string[] {
  const { listen, nodeHost, certificate } = options;
  const isNodeLocal = isLoopback(nodeHost) || isWildcard(nodeHost);
  const host = isWildcard(listen.host) && !isNodeLocal ? nodeHost : listen.host;
  const address = {
    ...listen,
    host: certificate === null ? host : pickCertifiedHost(host, certificate),
  };
  const urls = [`${certificate === null ? "http" : "https"}://${formatAddress(address)}`];
  return areClientUrls(urls) ? urls : [];
}

/**
 * Returns a host name for this machine that matches the certificate, because TLS clients reject any
 * other name. Falls back to `host` if no name matches.
 */
function pickCertifiedHost(host: string, pem: string): string {
  if (isWildcard(host)) return host;
  const names = isLoopback(host) ? [host, "localhost"] : [host, hostname()];
  try {
    const certificate = new X509Certificate(pem);
    const isNamed = (name: string): boolean =>
      (isIP(name) === 0 ? certificate.checkHost(name) : certificate.checkIP(name)) !== undefined;
    return names.find(isNamed) ?? host;
  } catch {
    // The certificate cannot be parsed. The server reports that error when it loads the file.
    return host;
  }
}
