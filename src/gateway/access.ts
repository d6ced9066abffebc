/**
 * Authentication and authorization for the HTTP server.
 *
 * Every request that reads data or changes anything must carry a key in a header (key-header.ts).
 * Unlike a cookie, the key is never sent automatically by a browser. A page on another site
 * therefore cannot use the gateway, even if the page can connect to it.
 */
import { createHmac } from "node:crypto";
import { isLoopback } from "../base/address.ts";
import { encodeUtf8 } from "../base/bytes.ts";
import { parseSecret } from "../platform/secret-text.ts";
import { isSameMac, keysOf, type Role, type RoleKeys } from "../protocol/encryption.ts";

/** The roles that an HTTP request can have. */
export type HttpRole = Exclude<Role, "peer">;

const httpRoles = ["operator", "client", "reader"] as const;

export type Access = {
  /** The cluster's keys, or null if only `token` is accepted. */
  readonly keys: RoleKeys | null;
  /**
   * A random token that grants operator permissions. It is included in the link that `cluster up`
   * prints. Null if that link has no token.
   */
  readonly token: string | null;
};

/** The response body of `GET /session`. */
export type PageSession = {
  readonly role: HttpRole | null;
  /** Whether the server can start and stop nodes. */
  readonly controlsProcesses: boolean;
  /** A read-only key to include in links to the web UI. Null if links have no key. */
  readonly linkKey: string | null;
  /** The folder that commands need as `--data`. Only operators are told this path. */
  readonly dataFolder?: string | undefined;
};

/**
 * Returns the role that an `Authorization` header grants, or null if the header contains no valid
 * key. The key is written in the same format as in a secret file, for example
 * `Bearer client:1234…`. The cluster secret is also accepted.
 */
export function roleOf(authorization: string | null, { keys, token }: Access): HttpRole | null {
  const given = /^Bearer +(\S+)$/i.exec(authorization ?? "")?.[1];
  if (given === undefined) return null;
  if (token !== null && isSameMac(encodeUtf8(given), encodeUtf8(token))) return "operator";
  if (token !== null && isSameMac(encodeUtf8(given), encodeUtf8(readerTokenOf(token))))
    return "reader";
  const secret = parseSecret(given);
  if (secret === null || keys === null) return null;
  const givenKeys = keysOf(secret);
  const has = (role: HttpRole): boolean =>
    givenKeys.of(role).some((one) => keys.of(role).some((key) => isSameMac(one.bytes, key.bytes)));
  return httpRoles.find(has) ?? null;
}

/** Derives the read-only token for links that are copied from the web UI. */
export const readerTokenOf = (token: string): string =>
  createHmac("sha256", token).update("reader").digest("base64url");

/** Returns whether `role` has at least the permissions of `needed`. */
export const includesRole = (role: HttpRole | null, needed: HttpRole): boolean =>
  role !== null && httpRoles.indexOf(role) <= httpRoles.indexOf(needed);

/** Returns the host name or IP address in a `Host` header, without the port. */
const hostNameOf = (host: string | null): string =>
  (host ?? "")
    .replace(/:\d*$/, "")
    .replace(/^\[(.*)\]$/, "$1")
    .replace(/\.$/, "")
    .toLowerCase();

/**
 * Returns whether the `Host` header names this server. This guards against DNS rebinding, in which
 * another site's name is made to resolve to this server's address.
 *
 * The check only applies if the server listens on loopback. On other addresses, the TLS certificate
 * prevents DNS rebinding. `names` lists additional host names that the operator allows, such as the
 * name of a reverse proxy.
 */
export function isOwnHost(
  host: string | null,
  isLocal: boolean,
  names: readonly string[] = [],
): boolean {
  return !isLocal || isLoopback(hostNameOf(host)) || isListed(host, names);
}

const isListed = (host: string | null, names: readonly string[]): boolean =>
  names.some((name) => hostNameOf(name) === hostNameOf(host));

const forwardingHeader =
  /^(via|(x-(original-)?)?forwarded(-.+)?|x-real-ip|(.+-)?(client|connecting)-ip)$/;

/**
 * Returns whether a request to a server on loopback has visibly come through a proxy. A proxy that
 * rewrites the `Host` header and adds no forwarding header cannot be recognized.
 */
export function isProxied(
  headers: Headers,
  { port, origins }: { readonly port: number; readonly origins: readonly string[] },
): boolean {
  const host = headers.get("host");
  if (host !== null && !isLoopback(hostNameOf(host))) return true;
  // A remote client can send `Host: localhost`, which nginx's `$host` passes on without a port. A
  // direct client omits the port only if it is the scheme's default.
  const lacksPort = host !== null && !/:\d+$/.test(host) && port !== 80 && port !== 443;
  if (lacksPort && origins.length > 0) return true;
  return [...headers.keys()].some((name) => forwardingHeader.test(name));
}

export const secretAdvice =
  "give the store a secret (`secretFile` in `open`, or `node --secret-file`) and restart the gateway; if everyone who can reach the gateway may read and change the store, run `cluster gateway --insecure` instead";

export type EtcdSite = {
  /** Whether the server listens on loopback. */
  readonly isLocal: boolean;
  readonly hasCertificate: boolean;
  /** The host names allowed by `--etcd-host`. */
  readonly names: readonly string[];
};

/**
 * Returns whether to accept a request to the etcd JSON API. That API requires no key, so cross-site
 * requests must be rejected.
 *
 * If the server listens on a network without TLS, a browser must use a host name that is listed in
 * `--etcd-host`. Other clients may use any host name. The server recognizes a browser by the
 * `Origin` header, which browsers send with every POST.
 */
export function isEtcdRequestPermitted(
  { host, origin }: { readonly host: string | null; readonly origin: string | null },
  { isLocal, hasCertificate, names }: EtcdSite,
): boolean {
  if (origin === null) return isOwnHost(host, isLocal, names);
  return isOriginOf(origin, host) && isOwnHost(host, isLocal || !hasCertificate, names);
}

const isOriginOf = (origin: string, host: string | null): boolean =>
  URL.canParse(origin) && new URL(origin).host === host;

/**
 * Returns true for same-origin requests and for requests from non-browser clients. A request
 * without an `Origin` header counts as a non-browser request, since browsers send that header with
 * every WebSocket request.
 *
 * If the request's origin is listed in `origins`, a `Host` header without a port is also accepted,
 * because a reverse proxy may have stripped the port.
 */
export function isOwnOrigin(headers: Headers, origins: readonly string[] = []): boolean {
  const origin = headers.get("origin");
  const host = headers.get("host");
  if (origin === null || isOriginOf(origin, host)) return true;
  return origins.includes(origin) && isListed(host, [new URL(origin).host]);
}

/** Response headers that stop nginx from buffering a streaming response. */
export const unbufferedHeaders = { "x-accel-buffering": "no" } as const;

/**
 * Returns whether a web page from another site may open the `/client` WebSocket. A site is allowed
 * if the operator has listed it, or if both the site and the server are on loopback.
 *
 * If the cluster has no secret, no site is allowed, because the nodes would accept the page's
 * requests without a key.
 */
export function isClientOrigin(
  origin: string | null,
  server: {
    readonly origins: readonly string[];
    readonly hasSecret: boolean;
    readonly isLocal: boolean;
  },
): boolean {
  if (!server.hasSecret || origin === null || !URL.canParse(origin)) return false;
  return (
    server.origins.includes(origin) || (server.isLocal && isOwnHost(new URL(origin).host, true))
  );
}
