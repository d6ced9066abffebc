/**
 * Keys and ciphers of the channel layer (secure-channels.ts).
 *
 * KEY HIERARCHY. All keys are derived from the secret of the cluster:
 *    secret       32 random bytes that only nodes and operators have
 *    role key     HMAC-SHA-256(secret, label of the role): proves what its holder may do, and can be given out alone
 *    named key    for one program, with the rights that the cluster has recorded for it (named-keys.ts)
 *    channel keys HKDF-SHA-256(role key or named key) over the nonces and identities of both processes: one key per direction
 */

import {
  createCipheriv,
  createDecipheriv,
  createHmac,
  createSecretKey,
  hkdfSync,
  type KeyObject,
  timingSafeEqual,
} from "node:crypto";
import { assert } from "../base/assert.ts";
import { encodeUtf8 } from "../base/bytes.ts";
import { readU32, readU48 } from "../base/little-endian.ts";
import type { KeyInfo } from "../machine/access.ts";
import { asUint8Array } from "./messagepack.ts";

/** What the holder of a key may do. An operator may do all that a client may do, and a client all that a reader may do. */
export const roles = ["peer", "operator", "client", "reader"] as const;

/**
 *    peer      takes part in consensus
 *    operator  changes members and transfers leadership
 *    client    reads and writes keys
 *    reader    reads and watches keys
 */
export type Role = (typeof roles)[number];

/** The secret of a cluster ("peer"), or a key that was derived from it. */
export type Secret = { readonly kind: Role; readonly bytes: Uint8Array } | NamedSecret;

export type NamedSecret = {
  readonly kind: "named";
  readonly bytes: Uint8Array;
  readonly keyInfo: KeyInfo;
};

export type RoleKey = {
  readonly bytes: Uint8Array;
  /** Names the key in a handshake without revealing it. */
  readonly id: number;
  /** Only of a named key. */
  readonly keyInfo?: KeyInfo;
};

/** While the secret of a cluster is replaced, its processes accept the new one and the old one. */
export const acceptedSecretsMax = 2;

/** Nodes have keys of all roles, clients only of their role. */
export type RoleKeys = {
  /** The first key is preferred. The keys can change while the process runs. */
  readonly of: (role: Secret["kind"]) => readonly RoleKey[];
};

export const macBytes = 16;
export const cipherTagBytes = 16;
export const cipherNonceBytes = 12;

export function deriveRoleKey(secret: Uint8Array, role: Role): Uint8Array {
  assert(secret.length > 0, "the secret is not empty");
  return deriveSubkey(secret, encodeUtf8(`rusty-boat ${role} key, version 1`));
}

/** HMAC-SHA-256. The first part is a label that no other use of the key begins with. */
export function deriveSubkey(key: Uint8Array, ...parts: readonly Uint8Array[]): Uint8Array {
  const hmac = createHmac("sha256", key);
  for (const part of parts) hmac.update(part);
  return asUint8Array(hmac.digest());
}

/** All keys that the holder of the secrets has. */
export function keysOf(...secrets: readonly Secret[]): RoleKeys {
  const keysByRole = new Map(
    [...roles, "named" as const].map((role) => [
      role,
      secrets.flatMap((secret) => keysForRole(secret, role)),
    ]),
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

/** For clusters without a secret. Everybody can compute these keys, so such nodes listen on loopback only. */
export const wellKnownKeys: RoleKeys = keysOf({
  kind: "peer",
  bytes: encodeUtf8("rusty-boat without a secret"),
});

/** The first 16 bytes of HMAC-SHA-256. */
export function computeMac(key: Uint8Array, ...parts: readonly Uint8Array[]): Uint8Array {
  return deriveSubkey(key, ...parts).subarray(0, macBytes);
}

/** Compares in constant time. */
export const isSameMac = (one: Uint8Array, other: Uint8Array): boolean =>
  one.length === other.length && timingSafeEqual(one, other);

/** A cipher starts faster with a KeyObject than with bytes. */
export type CipherKey = KeyObject;

export type ChannelKeys = {
  /** Identifies the channel in the header of its datagrams. */
  readonly id: number;
  readonly toResponder: CipherKey;
  readonly toInitiator: CipherKey;
};

/** `transcript`: the nonces and identities of both processes. Every difference gives other keys. */
export function deriveChannelKeys(roleKey: Uint8Array, transcript: Uint8Array): ChannelKeys {
  const label = encodeUtf8("rusty-boat channel, version 1");
  const bytes = new Uint8Array(hkdfSync("sha256", roleKey, transcript, label, 70));
  return {
    id: readU48(bytes, 64),
    toResponder: createSecretKey(bytes.subarray(0, 32)),
    toInitiator: createSecretKey(bytes.subarray(32, 64)),
  };
}

/** Returns ciphertext and tag. A nonce must not be used twice with the same key. */
export function encrypt(
  key: CipherKey,
  nonce: Uint8Array,
  plaintext: Uint8Array,
): { readonly ciphertext: Uint8Array; readonly tag: Uint8Array } {
  const cipher = createCipheriv("aes-256-gcm", key, nonce);
  const ciphertext = cipher.update(plaintext);
  cipher.final();
  return { ciphertext, tag: cipher.getAuthTag() };
}

const decipherOptions = { authTagLength: cipherTagBytes } as const;

/** Returns null if the key, the nonce or any byte is not the one of the sender. */
export function decrypt(
  key: CipherKey,
  nonce: Uint8Array,
  { ciphertext, tag }: { readonly ciphertext: Uint8Array; readonly tag: Uint8Array },
): Uint8Array | null {
  const decipher = createDecipheriv("aes-256-gcm", key, nonce, decipherOptions);
  decipher.setAuthTag(tag);
  const plaintext = decipher.update(ciphertext);
  try {
    decipher.final();
  } catch {
    return null;
  }
  return asUint8Array(plaintext);
}
