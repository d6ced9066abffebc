/**
 * Reads and validates a gateway's TLS certificate and key files, and reloads them when they change.
 */

import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { decodeTextFile } from "../base/text-file.ts";
import { readInputFile } from "../platform/input-file.ts";

export type CertificateFiles = {
  /** The prefix of the CLI flags that name these files, as in `--http-cert`. */
  readonly flag: "http" | "etcd";
  readonly certificate: string | undefined;
  readonly key: string | undefined;
  readonly clientCa?: string | undefined;
};

/**
 * TLS certificate and key in PEM format. `clientCa` holds the CAs that sign client certificates, or
 * null if clients do not need a certificate.
 */
export type Certificates = {
  readonly certificate: string;
  readonly key: string;
  readonly clientCa: string | null;
};

/**
 * Reads and validates the certificate files. Returns null if no files are configured. Throws an
 * OperatorError if they are unusable.
 */
export function readCertificates(files: CertificateFiles): Certificates | null {
  if ((files.certificate ?? files.key ?? files.clientCa) === undefined) return null;
  const certificates = readFiles(files);
  check(certificates, files);
  return certificates;
}

const readFiles = ({ flag, certificate, key, clientCa }: CertificateFiles): Certificates => ({
  certificate: readPem(`--${flag}-cert`, certificate),
  key: readPem(`--${flag}-key`, key),
  clientCa: clientCa === undefined ? null : readPem(`--${flag}-ca`, clientCa),
});

function readPem(name: string, path: string | undefined): string {
  try {
    if (path === undefined) throw new Error("the flag is missing");
    return decodeTextFile(readInputFile(path));
  } catch (error) {
    throw new OperatorError({
      code: "certificate-unreadable",
      message: `cannot read the file given in ${name}`,
      reason: errorMessage(error),
      suggestions: [`pass a file in PEM format: ${name} FILE`],
      exitCode: exitCodes.environment,
    });
  }
}

function check({ certificate, key, clientCa }: Certificates, files: CertificateFiles): void {
  const { flag } = files;
  const [own] = parseCertificates(certificate, { name: `--${flag}-cert`, path: files.certificate });
  if (clientCa !== null)
    parseCertificates(clientCa, { name: `--${flag}-ca`, path: files.clientCa });
  if (own!.checkPrivateKey(parseKey(key, { name: `--${flag}-key`, path: files.key })))
    return checkUsable({ certificate, key }, files);
  throw new OperatorError({
    code: "certificate-invalid",
    message: `the key in --${flag}-key does not match the certificate in --${flag}-cert`,
    reason: `the first certificate in ${files.certificate} was issued for a different key than ${files.key}`,
    suggestions: [
      `pass the key that the certificate was requested with: --${flag}-key FILE`,
      "if the file contains a chain, put the server's certificate first",
    ],
    exitCode: exitCodes.usage,
  });
}

/**
 * Throws if the TLS library rejects the certificate or key. Parsing the files is not a sufficient
 * check, because the TLS library supports fewer key types than the parser.
 */
function checkUsable(
  { certificate, key }: Pick<Certificates, "certificate" | "key">,
  files: CertificateFiles,
): void {
  try {
    createSecureContext({ cert: certificate, key });
  } catch (error) {
    const file = { name: `--${files.flag}-cert`, path: files.certificate };
    throw invalidFileError(
      file,
      `cannot be used for TLS: ${errorMessage(error)}`,
      "use an RSA, P-256 or Ed25519 key",
    );
  }
}

type NamedFile = { readonly name: string; readonly path: string | undefined };

const invalidFileError = ({ name, path }: NamedFile, problem: string, suggestion: string) =>
  new OperatorError({
    code: "certificate-invalid",
    message: `cannot use the file given in ${name}`,
    reason: `${path} ${problem}`,
    suggestions: [suggestion],
    exitCode: exitCodes.usage,
  });

/** Parses all certificates in a PEM file. Throws if there are none or if any is corrupt. */
function parseCertificates(pem: string, file: NamedFile): readonly X509Certificate[] {
  const advice = `pass a file with "-----BEGIN CERTIFICATE-----": ${file.name} FILE`;
  const blocks = pem.match(/-----BEGIN [\w ]*CERTIFICATE-----[^-]*(-----END [\w ]+-----)?/g);
  if (blocks === null)
    throw invalidFileError(file, "contains no certificate in PEM format", advice);
  return blocks.map((block, at) => {
    try {
      return new X509Certificate(block);
    } catch {
      throw invalidFileError(file, `is damaged in certificate ${at + 1}`, advice);
    }
  });
}

function parseKey(pem: string, file: NamedFile): KeyObject {
  if (/BEGIN ENCRYPTED|Proc-Type: 4,ENCRYPTED/.test(pem)) {
    const advice = `remove the passphrase: openssl pkey -in ${file.path} -out FILE`;
    throw invalidFileError(file, "is encrypted", advice);
  }
  try {
    return createPrivateKey(pem);
  } catch {
    const advice = `pass a file with "-----BEGIN PRIVATE KEY-----": ${file.name} FILE`;
    throw invalidFileError(file, "contains no valid private key in PEM format", advice);
  }
}

type Validity = { readonly from: Date; readonly to: Date };

function validityOf({ certificate }: Certificates): Validity {
  const [own] = parseCertificates(certificate, { name: "", path: "" });
  return { from: new Date(own!.validFrom), to: new Date(own!.validTo) };
}

function describeValidity({ from, to }: Validity, flag: string): string | null {
  const subject = `the certificate in --${flag}-cert`;
  if (Date.now() > to.getTime()) return `${subject} expired at ${to.toISOString()}`;
  return Date.now() < from.getTime()
    ? `${subject} is not valid before ${from.toISOString()}`
    : null;
}

/**
 * Throws if the certificate has expired or is not valid yet. A server does not run this check at
 * startup. Instead, the server starts with the invalid certificate and waits for the certificate
 * files to be replaced.
 */
export function checkValidity(certificates: Certificates, { flag }: CertificateFiles): void {
  const message = describeValidity(validityOf(certificates), flag);
  if (message === null) return;
  throw new OperatorError({
    code: "certificate-expired",
    message,
    reason: "clients will reject it",
    suggestions: ["renew the certificate", "check the clock of this machine"],
    exitCode: exitCodes.usage,
  });
}

type FollowerEvents = {
  /** Installs new certificates in the server. Throws if the server cannot use them. */
  readonly use: (certificates: Certificates) => void;
  readonly log: (text: string) => void;
};

/**
 * Reloads the certificate files when they change. Tools replace these files in many ways: in place,
 * by renaming, or by switching a symlink to another folder. This class therefore detects a change
 * by comparing the file contents. If the new files are unusable, the server keeps its current
 * certificate.
 */
export class CertificateFollower {
  readonly #files: CertificateFiles;
  readonly #events: FollowerEvents;
  #current: Certificates;
  #validity: Validity;
  #lastRefusal = { text: "", count: 0 };

  constructor(files: CertificateFiles, current: Certificates, events: FollowerEvents) {
    this.#files = files;
    this.#current = current;
    this.#validity = validityOf(current);
    this.#events = events;
  }

  /**
   * A message saying that the current certificate has expired or is not valid yet. Null if the
   * certificate is within its validity period.
   */
  get problem(): string | null {
    return describeValidity(this.#validity, this.#files.flag);
  }

  refresh(): void {
    try {
      this.#useChangedFiles();
      this.#lastRefusal = { text: "", count: 0 };
    } catch (error) {
      const { message, reason } =
        error instanceof OperatorError
          ? error.details
          : { message: "cannot use the new files", reason: errorMessage(error) };
      const text = `${message}: ${reason}`;
      const count = text === this.#lastRefusal.text ? this.#lastRefusal.count + 1 : 1;
      this.#lastRefusal = { text, count };
      // Warn only on the second failure in a row. The key file and the certificate file are
      // replaced one after the other, so they may briefly not match.
      if (count === 2)
        this.#events.log(`warning: --${this.#files.flag} keeps its previous certificate: ${text}`);
    }
  }

  #useChangedFiles(): void {
    const next = readFiles(this.#files);
    if (Bun.deepEquals(next, this.#current)) return;
    check(next, this.#files);
    if (this.problem === null) checkValidity(next, this.#files);
    this.#events.use(next);
    this.#current = next;
    this.#validity = validityOf(next);
    const until = this.#validity.to.toISOString();
    this.#events.log(`--${this.#files.flag} is using new certificate files, valid until ${until}`);
  }
}
