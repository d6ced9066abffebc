/**
 * Keys and ciphers for the encrypted channels (secure-channels.ts).
 *
 * All keys are derived from the cluster secret:
 *
 *    secret        32 random bytes, known only to nodes and operators
 *    role key      HMAC-SHA-256(secret, role label). It proves the holder's role, and can be
 *                  handed out without revealing the secret.
 *    named key     A key for one application, with rights that the cluster stores (named-keys.ts).
 *    channel keys  The result of a handshake that a role key or a named key authenticates
 *                  (channel/noise-handshake.ts). There is one key for each direction.
 */

import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createHmac,
  createSecretKey,
  hkdfSync,
  type KeyObject,
  timingSafeEqual,
} from "node:crypto";
import { assert } from "../base/assert.ts";
import { asUint8Array, encodeUtf8 } from "../base/bytes.ts";
import { readU32 } from "../base/little-endian.ts";
import type { KeyInfo } from "../machine/access.ts";

/**
 * The roles that a key can grant. An operator can do everything that a client can, and a client
 * everything that a reader can.
 */
export const roles = ["peer", "operator", "client", "reader"] as const;

/**
 * A role determines what the holder of a key may do:
 *
 * - `peer` takes part in consensus.
 * - `operator` changes the membership and transfers leadership.
 * - `client` reads and writes keys.
 * - `reader` reads and watches keys.
 */
export type Role = (typeof roles)[number];

/** The cluster secret (kind "peer"), or a key derived from it. */
export type Secret = { readonly kind: Role; readonly bytes: Uint8Array } | NamedSecret;

export const keyKinds: readonly Secret["kind"][] = [...roles, "named"];

export type NamedSecret = {
  readonly kind: "named";
  readonly bytes: Uint8Array;
  readonly keyInfo: KeyInfo;
};

export type RoleKey = {
  readonly bytes: Uint8Array;
  /** Identifies the key in a handshake without revealing it. */
  readonly id: number;
  /** Present only for named keys. */
  readonly keyInfo?: KeyInfo;
};

/**
 * Maximum number of secrets that a process accepts at once: the old and the new one during a
 * rotation.
 */
export const acceptedSecretsMax = 2;

/**
 * The keys that a process holds. A node has keys for all roles, and a client only for its own role.
 */
export type RoleKeys = {
  /**
   * Returns the keys for a role, with the preferred key first. The result can change while the
   * process runs.
   */
  readonly of: (role: Secret["kind"]) => readonly RoleKey[];
};

export const macBytes = 16;
export const cipherTagBytes = 16;
export const cipherNonceBytes = 12;

export function deriveRoleKey(secret: Uint8Array, role: Role): Uint8Array {
  assert(secret.length > 0, "the secret is not empty");
  return deriveSubkey(secret, encodeUtf8(`rusty-boat ${role} key, version 1`));
}

/**
 * Derives a key with HMAC-SHA-256. For domain separation, the first element of `parts` must be a
 * label that identifies the derived key's purpose. No other use of `key` may have an input that
 * starts with the same label.
 */
export function deriveSubkey(key: Uint8Array, ...parts: readonly Uint8Array[]): Uint8Array {
  const hmac = createHmac("sha256", key);
  for (const part of parts) hmac.update(part);
  return asUint8Array(hmac.digest());
}

/** Returns all keys that can be derived from the given secrets. */
export function keysOf(...secrets: readonly Secret[]): RoleKeys {
  const keysByRole = new Map(
    keyKinds.map((role) => [role, secrets.flatMap((secret) => keysForRole(secret, role))]),
  );
  return { of: (role) => keysByRole.get(role) ?? [] };
}

function keysForRole(secret: Secret, role: Secret["kind"]): readonly RoleKey[] {
  const { kind, bytes } = secret;
  if (role === "named")
    return kind === "named" ? [{ ...toRoleKey(bytes), keyInfo: secret.keyInfo }] : [];
  if (kind !== "peer" && kind !== role) return [];
  return [toRoleKey(kind === "peer" ? deriveRoleKey(bytes, role) : bytes)];
}

export const toRoleKey = (bytes: Uint8Array): RoleKey => ({
  bytes,
  id: readU32(computeMac(bytes, encodeUtf8("id")), 0),
});

export const formatKeyId = ({ id }: Pick<RoleKey, "id">): string =>
  id.toString(16).padStart(8, "0");

/**
 * The keys for clusters that have no secret. Anyone can compute these keys, so the nodes of such a
 * cluster listen only on loopback.
 */
export const wellKnownKeys: RoleKeys = keysOf({
  kind: "peer",
  bytes: encodeUtf8("rusty-boat without a secret"),
});

/** Returns the HMAC-SHA-256 of the parts, truncated to 16 bytes. */
export function computeMac(key: Uint8Array, ...parts: readonly Uint8Array[]): Uint8Array {
  return deriveSubkey(key, ...parts).subarray(0, macBytes);
}

/** Returns the SHA-256 hash of two concatenated byte arrays. */
export const computeHash = (first: Uint8Array, second: Uint8Array): Uint8Array =>
  asUint8Array(createHash("sha256").update(first).update(second).digest());

/** Derives `length` bytes with HKDF-SHA-256 (RFC 5869). */
export const deriveBytes = (
  { input, salt, label }: Readonly<Record<"input" | "salt" | "label", Uint8Array>>,
  length: number,
): Uint8Array => new Uint8Array(hkdfSync("sha256", input, salt, label, length));

/** Compares two MACs in constant time. */
export const isSameMac = (one: Uint8Array, other: Uint8Array): boolean =>
  one.length === other.length && timingSafeEqual(one, other);

/**
 * A cipher key. It is stored as a KeyObject, which makes creating a cipher faster than raw bytes
 * would.
 */
export type CipherKey = KeyObject;

/** Turns 32 bytes into a cipher key, and erases the bytes so that the key is the only copy. */
export function takeCipherKey(bytes: Uint8Array): CipherKey {
  const key = createSecretKey(bytes);
  bytes.fill(0);
  return key;
}

export type Sealed = { readonly ciphertext: Uint8Array; readonly tag: Uint8Array };

/**
 * Encrypts with AES-256-GCM and returns the ciphertext and authentication tag. Never use a nonce
 * twice with the same key.
 */
export function encrypt(
  key: CipherKey,
  nonce: Uint8Array,
  plaintext: Uint8Array,
  associatedData?: Uint8Array,
): Sealed {
  const cipher = createCipheriv("aes-256-gcm", key, nonce);
  if (associatedData !== undefined) cipher.setAAD(associatedData);
  const ciphertext = cipher.update(plaintext);
  cipher.final();
  return { ciphertext, tag: cipher.getAuthTag() };
}

const decipherOptions = { authTagLength: cipherTagBytes } as const;

/**
 * Decrypts and authenticates a message. Returns null if the key or nonce is wrong, or if any byte
 * was modified.
 */
export function decrypt(
  key: CipherKey,
  nonce: Uint8Array,
  { ciphertext, tag }: Sealed,
  associatedData?: Uint8Array,
): Uint8Array | null {
  const decipher = createDecipheriv("aes-256-gcm", key, nonce, decipherOptions);
  decipher.setAuthTag(tag);
  if (associatedData !== undefined) decipher.setAAD(associatedData);
  const plaintext = decipher.update(ciphertext);
  try {
    decipher.final();
  } catch {
    return null;
  }
  return asUint8Array(plaintext);
}
