/**
 * Who may use the HTTP server, and for what. Every request that reads keys or changes anything needs a key in its `Authorization`
 * header. Browsers send cookies and addresses by themselves, but never this header. So a page of another site cannot use the
 * gateway, even if it can reach it.
 */
import { createHmac } from "node:crypto";
import { isLoopback } from "../base/address.ts";
import { encodeUtf8 } from "../base/bytes.ts";
import { parseSecret } from "../platform/secret-text.ts";
import { isSameMac, keysOf, type Role, type RoleKeys } from "../protocol/encryption.ts";

/** What a request may do: `Role` without "peer". */
export type HttpRole = Exclude<Role, "peer">;

const httpRoles = ["operator", "client", "reader"] as const;

export type Access = {
  readonly keys: RoleKeys;
  /** A random text with the permissions of an operator, for the link that `cluster up` prints. null: the link has no key. */
  readonly token: string | null;
};

/** The answer to `GET /session`. */
export type PageSession = {
  readonly role: HttpRole | null;
  /** Whether the server can start and stop nodes. */
  readonly controlsProcesses: boolean;
  /** For links to the page, permits reading. null: a link has no key. */
  readonly linkKey: string | null;
};

/**
 * Returns the role of the sender; null if the header has no valid key. A key is the text of a secret file:
 * `Bearer client:1234…`. The secret of the cluster is valid too.
 */
export function roleOf(authorization: string | null, { keys, token }: Access): HttpRole | null {
  const given = /^Bearer +(\S+)$/i.exec(authorization ?? "")?.[1];
  if (given === undefined) return null;
  if (token !== null && isSameMac(encodeUtf8(given), encodeUtf8(token))) return "operator";
  if (token !== null && isSameMac(encodeUtf8(given), encodeUtf8(readerTokenOf(token))))
    return "reader";
  const secret = parseSecret(given);
  if (secret === null) return null;
  const givenKeys = keysOf(secret);
  const has = (role: HttpRole): boolean =>
    givenKeys.of(role).some((one) => keys.of(role).some((key) => isSameMac(one.bytes, key.bytes)));
  return httpRoles.find(has) ?? null;
}

/** For the links that the page copies. Such a link permits only reads. */
export const readerTokenOf = (token: string): string =>
  createHmac("sha256", token).update("reader").digest("base64url");

/** Whether the holder of one role may do what another role may do. */
export const includesRole = (role: HttpRole | null, needed: HttpRole): boolean =>
  role !== null && httpRoles.indexOf(role) <= httpRoles.indexOf(needed);

/** The name or address in a `Host` header, without its port. */
const hostNameOf = (host: string | null): string =>
  (host ?? "")
    .replace(/:\d*$/, "")
    .replace(/^\[(.*)\]$/, "$1")
    .replace(/\.$/, "")
    .toLowerCase();

/**
 * Whether the request was sent to this server by name or address, not to another site whose name leads here (DNS rebinding).
 * Outside loopback, the certificate ensures that. `names`: those that the operator has listed, such as that of a reverse proxy.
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

export type EtcdSite = {
  /** Whether the server listens on loopback. */
  readonly isLocal: boolean;
  readonly hasCertificate: boolean;
  /** `--etcd-host`. */
  readonly names: readonly string[];
};

/**
 * etcd's JSON API asks for no key, so no page of another site may use it. On a network without a certificate, programs may use any
 * name of the server. Browsers, which name their site in every POST, may use only a listed one.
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
 * Whether the request comes from a page of this server, or not from a page. Browsers name the site of every WebSocket. `origins`:
 * the listed sites. The proxy of one of them may pass on its name without the port.
 */
export function isOwnOrigin(headers: Headers, origins: readonly string[] = []): boolean {
  const origin = headers.get("origin");
  const host = headers.get("host");
  if (origin === null || isOriginOf(origin, host)) return true;
  return origins.includes(origin) && isListed(host, [new URL(origin).host]);
}

/** Without it, nginx collects the lines of a response that has no end. */
export const unbufferedHeaders = { "x-accel-buffering": "no" } as const;

/**
 * Whether a page of another site may open the WebSocket for clients: if the operator has named the site, or if both the site and
 * the server are on loopback. Without a secret no page may, because the nodes would accept its requests without a key.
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
