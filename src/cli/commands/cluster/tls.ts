/** Flags and TLS certificates for the HTTP server and the etcd API server. */
import { type Address, formatAddress, isLoopback } from "../../../base/address.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import {
  type CertificateFiles,
  type Certificates,
  checkValidity,
  readCertificates,
} from "../../../gateway/certificates.ts";
import type { GatewayConfig } from "../../../node/config.ts";
import {
  address,
  durationIn,
  filePath,
  flag,
  option,
  type ValueType,
} from "../../args/flag-values.ts";
import type { ArgValues, CommandContext } from "../../command.ts";
import { clientUrlsType } from "./client-urls.ts";

const isOrigin = (site: string): boolean => URL.canParse(site) && new URL(site).origin === site;

const origins: ValueType<readonly string[]> = {
  valueHint: "url,…",
  parse: (list) => (list.split(",").every(isOrigin) ? list.split(",") : null),
  expected: "origins (scheme and host), without a path or a trailing slash",
  example: "https://app.example",
};

const hostNames: ValueType<readonly string[]> = {
  valueHint: "name,…",
  parse: (list) => {
    const names = list.split(",").map((name) => name.trim());
    return names.every((name) => /^([\w.-]+|\[[\da-f:.]+\])(:\d+)?$/i.test(name)) ? names : null;
  },
  expected: "host names, without a scheme or a path",
  example: "etcd.example",
};

const urlPath: ValueType<string> = {
  valueHint: "path",
  parse: (path) => (/^(\/[\w~-][\w.~-]*)+\/?$/.test(path) ? path.replace(/\/$/, "") : null),
  expected: "a path that begins with a slash",
  example: "/boat",
};

export const tlsArgs = {
  "http-cert": option("PEM file containing the certificate for --http", filePath()),
  "http-key": option("File containing the certificate's private key", filePath()),
  "http-origin": option(
    "Other origins whose pages may connect with the library, and the origin of a reverse proxy",
    origins,
  ),
  "http-path": option(
    "Also serve everything under this path, for a reverse proxy that does not strip it",
    urlPath,
  ),
} as const;

export const etcdArgs = {
  etcd: option("Serve the etcd API on this address (TCP)", address),
  "etcd-advertise": option(
    "URLs at which etcd clients reach the server, reported by `member list`. Default for a node: its --etcd address, with its host in place of 0.0.0.0",
    clientUrlsType,
  ),
  "etcd-progress-interval": option(
    "Idle time after which an etcd watch that requested progress notifications receives one. Default: 10m",
    durationIn({ min: 100, max: 24 * 60 * 60 * 1000 }),
  ),
  "etcd-cert": option("PEM file containing the certificate for --etcd", filePath()),
  "etcd-key": option("File containing the certificate's private key", filePath()),
  "etcd-ca": option(
    "File containing the CA that signs etcd client certificates. --etcd needs this or --etcd-insecure",
    filePath(),
  ),
  "etcd-insecure": flag(
    "Serve --etcd without client certificates: until etcd's authentication is enabled, every client that reaches the port can read and change all keys",
  ),
  "etcd-host": option(
    "Additional host names for the JSON API on --etcd, such as the name of a reverse proxy",
    hostNames,
  ),
} as const;

type TlsFlags = ArgValues<typeof tlsArgs>;
type EtcdFlags = ArgValues<typeof etcdArgs>;

export function httpConfig(
  args: TlsFlags & { readonly http: Address | undefined },
): GatewayConfig | null {
  if (args.http === undefined) return null;
  const flags = {
    http: formatAddress(args.http),
    "http-cert": args["http-cert"],
    "http-key": args["http-key"],
    "http-origin": args["http-origin"]?.join(","),
    "http-path": args["http-path"],
  };
  return { listen: args.http, flags };
}

export function etcdConfig(args: EtcdFlags): GatewayConfig | null {
  if (args.etcd === undefined) return null;
  const progressMs = args["etcd-progress-interval"];
  const flags = {
    etcd: formatAddress(args.etcd),
    "etcd-advertise": args["etcd-advertise"]?.join(","),
    "etcd-progress-interval": progressMs === undefined ? undefined : `${progressMs}ms`,
    "etcd-cert": args["etcd-cert"],
    "etcd-key": args["etcd-key"],
    "etcd-ca": args["etcd-ca"],
    "etcd-insecure": args["etcd-insecure"] || undefined,
    "etcd-host": args["etcd-host"]?.join(","),
  };
  return { listen: args.etcd, flags };
}

export const httpFiles = (args: TlsFlags): CertificateFiles => ({
  flag: "http",
  certificate: args["http-cert"],
  key: args["http-key"],
});

export const etcdFiles = (args: EtcdFlags): CertificateFiles => ({
  flag: "etcd",
  certificate: args["etcd-cert"],
  key: args["etcd-key"],
  clientCa: args["etcd-ca"],
});

export const readHttpCertificate = (args: TlsFlags): Certificates | null =>
  readCertificates(httpFiles(args));

/** Returns whether other machines can use the etcd API without a client certificate. */
const isEtcdOpen = ({ etcd: listen, "etcd-ca": clientCa }: EtcdFlags): boolean =>
  listen !== undefined && !isLoopback(listen.host) && clientCa === undefined;

/**
 * Throws if the etcd API would let in clients that the store otherwise keeps out, unless the user has
 * agreed with `--etcd-insecure`. A store is protected by a secret, or by an application's data folder.
 */
export function checkEtcdAccess(args: EtcdFlags, store: { readonly isProtected: boolean }): void {
  if (args.etcd === undefined || args["etcd-ca"] !== undefined || args["etcd-insecure"] === true)
    return;
  const isLocal = isLoopback(args.etcd.host);
  if (isLocal && !store.isProtected) return;
  const callers = isLocal ? "every process on this machine" : "every machine that reaches the port";
  throw new OperatorError({
    code: "certificate-missing",
    message: "the etcd API needs client certificates or --etcd-insecure",
    reason: `${callers} could read and change all keys, without any credential`,
    suggestions: [
      "--etcd-cert FILE --etcd-key FILE --etcd-ca FILE",
      `if you trust ${callers}, or etcd's authentication is enabled: --etcd-insecure`,
    ],
    exitCode: exitCodes.usage,
  });
}

export const readEtcdCertificates = (args: EtcdFlags): Certificates | null =>
  readCertificates(etcdFiles(args));

export async function warnIfEtcdIsOpen(
  { messages }: CommandContext,
  args: EtcdFlags,
): Promise<void> {
  if (args.etcd === undefined || !isEtcdOpen(args)) return;
  const traffic = args["etcd-cert"] === undefined ? ", and the traffic is not encrypted" : "";
  await messages.printLine(
    `warning: with --etcd-insecure, every client that reaches ${formatAddress(args.etcd)} can read and change all keys${traffic}`,
  );
}

/**
 * Reads the TLS certificates of the HTTP server and the etcd server, and throws if a certificate
 * has expired. Used by `--check`.
 */
export function checkCertificateDates(args: TlsFlags & EtcdFlags): void {
  for (const files of [httpFiles(args), etcdFiles(args)]) {
    const certificates = readCertificates(files);
    if (certificates !== null) checkValidity(certificates, files);
  }
}
