/** A secret or a key as text: the role, a colon and 64 hex digits. Secret files, HTTP headers and `connect` use this form. */
import { fromHex, toHex } from "../base/bytes.ts";
import { acceptedSecretsMax, roles, type Secret } from "../protocol/encryption.ts";

export const formatSecret = (secret: Secret): string => `${secret.kind}:${toHex(secret.bytes)}`;

export function parseSecret(text: string): Secret | null {
  const [, name = "", digits = ""] = /^(\w+):([0-9a-f]{64})$/i.exec(text.trim()) ?? [];
  const kind = roles.find((role) => role === name.toLowerCase());
  const bytes = fromHex(digits);
  return kind === undefined || bytes === null ? null : { kind, bytes };
}

/** Parses the content of a secret file, one secret per line. Returns null if it is not valid. */
export function parseSecrets(text: string): readonly Secret[] | null {
  const lines = text.trim().split(/[\r\n]\s*/);
  const secrets = lines.map(parseSecret).filter((secret) => secret !== null);
  return secrets.length === lines.length && lines.length <= acceptedSecretsMax ? secrets : null;
}
