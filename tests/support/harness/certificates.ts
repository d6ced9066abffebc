/** Creates self-signed certificates for 127.0.0.1 and a host name. */
import { join } from "node:path";

export type CertificatePaths = { readonly certificate: string; readonly key: string };

/**
 * Writes a certificate and its private key to `folder`. `name` is used for the file names and as
 * the certificate's common name.
 */
export function createCertificate(
  folder: string,
  name: string,
  { host = "boat.example", days = 1 }: { host?: string; days?: number } = {},
): CertificatePaths {
  const [certificate, key] = [join(folder, `${name}.pem`), join(folder, `${name}.key`)];
  const { success, stderr } = Bun.spawnSync([
    ...[
      "openssl",
      "req",
      "-x509",
      "-newkey",
      "ec",
      "-pkeyopt",
      "ec_paramgen_curve:P-256",
      "-nodes",
    ],
    ...["-days", String(days), "-subj", `/CN=${name}`],
    ...["-addext", `subjectAltName=IP:127.0.0.1,DNS:${host}`],
    ...["-keyout", key, "-out", certificate],
  ]);
  if (!success) throw new Error(`openssl has failed: ${stderr}`);
  return { certificate, key };
}
