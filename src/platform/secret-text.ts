/**
 * The text form of a secret or key, as used in secret files, HTTP headers and `connect`. KEY is 64
 * hex digits.
 *
 *    ROLE:KEY     named:NAME:ID:KEY     child:NAME:ID:RIGHTS:KEY
 */
import { fromHex } from "../base/bytes.ts";
import { acceptedSecretsMax, roles, type Secret } from "../protocol/encryption.ts";
import { isChildSize, isKeyName } from "../protocol/named-keys.ts";

export const formatSecret = (secret: Secret): string =>
  `${holderOf(secret)}:${secret.bytes.toHex()}`;

function holderOf(secret: Secret): string {
  if (secret.kind !== "named") return secret.kind;
  const { name, id, child } = secret.keyInfo;
  return child === null ? `named:${name}:${id}` : `child:${name}:${id}:${child.toHex()}`;
}

export function parseSecret(text: string): Secret | null {
  const [, holder = "", digits = ""] = /^(\S+):([0-9a-f]{64})$/i.exec(text.trim()) ?? [];
  const kind = roles.find((role) => role === holder.toLowerCase());
  const bytes = fromHex(digits);
  if (bytes === null) return null;
  if (kind !== undefined) return { kind, bytes };
  const [, form, name = "", id = "", rights] =
    /^(named|child):([^:]+):([0-9a-f]{32})(?::([0-9a-f]+))?$/.exec(holder) ?? [];
  const child = rights === undefined ? null : fromHex(rights);
  const isValid = form === "named" ? rights === undefined : child !== null && isChildSize(child);
  return isValid && isKeyName(name) ? { kind: "named", bytes, keyInfo: { id, name, child } } : null;
}

/**
 * Parses the text of a secret file, which has one secret per line. Returns null if the text is
 * invalid.
 */
export function parseSecrets(text: string): readonly Secret[] | null {
  const lines = text.trim().split(/[\r\n]\s*/);
  const secrets = lines.map(parseSecret).filter((secret) => secret !== null);
  // If the file contains a named key, every line must be a key with the same name, ID and child
  // rights, because a handshake can identify only one named key.
  const isMixed =
    secrets.some(({ kind }) => kind === "named") && new Set(secrets.map(holderOf)).size > 1;
  const isValid = secrets.length === lines.length && lines.length <= acceptedSecretsMax;
  return isValid && !isMixed ? secrets : null;
}
