/** Flags and certificates of the HTTP server and of the server for etcd clients. */
import { readFileSync } from "node:fs";
import { type Address, formatAddress, isLoopback } from "../../../base/address.ts";
import { errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import { decodeTextFile } from "../../../base/text-file.ts";
import type { GatewayConfig } from "../../../node/config.ts";
import { address, option, text, type ValueType } from "../../args/flag-values.ts";
import type { ArgValues } from "../../command.ts";
import { clientUrlsType } from "./client-urls.ts";

const isOrigin = (site: string): boolean => URL.canParse(site) && new URL(site).origin === site;

const origins: ValueType<readonly string[]> = {
  valueHint: "url,…",
  parse: (list) => (list.split(",").every(isOrigin) ? list.split(",") : null),
  expected: "sites with scheme and host, without a path or a final slash",
  example: "https://app.example",
};

export const tlsArgs = {
  "http-cert": option("File with the certificate for --http, in PEM format", text("file")),
  "http-key": option("File with the private key of the certificate", text("file")),
  "http-origin": option("Other sites whose pages may connect with the library", origins),
} as const;

export const etcdArgs = {
  etcd: option("Serve etcd's API on this address (TCP)", address),
  "etcd-advertise": option(
    "URLs at which etcd clients reach the server, for `member list`. Default: the address of --etcd; for 0.0.0.0, with the host of the node",
    clientUrlsType,
  ),
  "etcd-cert": option("File with the certificate for --etcd, in PEM format", text("file")),
  "etcd-key": option("File with the private key of the certificate", text("file")),
  "etcd-ca": option(
    "File with the authority that signs the certificates of etcd clients; outside this machine, they need one",
    text("file"),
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
  };
  return { listen: args.http, flags };
}

export function etcdConfig(args: EtcdFlags): GatewayConfig | null {
  if (args.etcd === undefined) return null;
  const flags = {
    etcd: formatAddress(args.etcd),
    "etcd-advertise": args["etcd-advertise"]?.join(","),
    "etcd-cert": args["etcd-cert"],
    "etcd-key": args["etcd-key"],
    "etcd-ca": args["etcd-ca"],
  };
  return { listen: args.etcd, flags };
}

type Certificate = { readonly certificate: string; readonly key: string };

export const readHttpCertificate = (args: TlsFlags): Certificate | null =>
  readCertificate("http", args["http-cert"], args["http-key"]);

/** Outside this machine, clients need certificates. */
export function readEtcdCertificates(
  args: EtcdFlags,
): (Certificate & { readonly clientCa: string | null }) | null {
  const { etcd: listen, "etcd-ca": caFile } = args;
  const certificate = readCertificate("etcd", args["etcd-cert"], args["etcd-key"]);
  const clientCa = caFile === undefined ? null : readPem("--etcd-ca", caFile);
  if (
    listen !== undefined &&
    !isLoopback(listen.host) &&
    (certificate === null || clientCa === null)
  )
    throw new OperatorError({
      code: "certificate-missing",
      message: "etcd's API is not served to other machines without certificates",
      reason: "every client that reaches the port could read and change all keys",
      suggestions: [
        "--etcd-cert FILE --etcd-key FILE --etcd-ca FILE",
        "use a loopback address: --etcd 127.0.0.1:2379",
      ],
      exitCode: exitCodes.usage,
    });
  if (certificate === null && clientCa !== null) readPem("--etcd-cert", undefined);
  return certificate === null ? null : { ...certificate, clientCa };
}

/** Returns null if both files are missing. `flag`: how the names of their flags begin. */
function readCertificate(
  flag: "http" | "etcd",
  certificateFile: string | undefined,
  keyFile: string | undefined,
): Certificate | null {
  if (certificateFile === undefined && keyFile === undefined) return null;
  return {
    certificate: readPem(`--${flag}-cert`, certificateFile),
    key: readPem(`--${flag}-key`, keyFile),
  };
}

function readPem(name: string, path: string | undefined): string {
  try {
    if (path === undefined) throw new Error("the flag is missing");
    return decodeTextFile(readFileSync(path));
  } catch (error) {
    throw new OperatorError({
      code: "certificate-unreadable",
      message: `cannot read the file of ${name}`,
      reason: errorMessage(error),
      suggestions: [`pass a file in PEM format: ${name} FILE`],
      exitCode: exitCodes.usage,
    });
  }
}
