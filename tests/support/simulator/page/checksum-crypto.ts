/**
 * Replaces "node:crypto" in the simulator's browser build, where a cipher written in JavaScript
 * would be too slow. The simulated network has no attackers, only corrupted and misdirected
 * datagrams, so checksums of the same size can stand in for the cipher and the hash functions.
 */

import { computeCrc32 } from "#crc32";
import { fromBinaryString } from "../../../../src/base/bytes.ts";
import { writeU32 } from "../../../../src/base/little-endian.ts";

const tagBytes = 16;

const checksumOf = (parts: readonly (Uint8Array | string)[]): number =>
  parts.reduce((sum: number, part) => computeCrc32(part, sum), 0);

/** Derives `length` bytes from a checksum of all `parts`. */
function expand(length: number, ...parts: readonly (Uint8Array | string)[]): Uint8Array {
  const bytes = new Uint8Array(length + 3);
  const sum = checksumOf(parts);
  for (let at = 0; at < length; at += 4) writeU32(bytes, at, Math.imul(sum ^ at, 0x9e3779b1));
  return bytes.subarray(0, length);
}

export function createHmac(_: "sha256", key: Uint8Array) {
  const parts: (Uint8Array | string)[] = [key];
  const hmac = {
    update: (part: Uint8Array | string) => {
      parts.push(part);
      return hmac;
    },
    digest: () => expand(32, ...parts),
  };
  return hmac;
}

export const createHash = (algorithm: "sha256") => createHmac(algorithm, new Uint8Array(0));

export const hkdfSync = (
  _: "sha256",
  ...[key, salt, info, length]: readonly [Uint8Array, Uint8Array, Uint8Array, number]
): Uint8Array => expand(length, key, salt, info);

export const createSecretKey = (key: Uint8Array): Uint8Array => key.slice();

// In place of X25519, a public key equals its private key, and the shared secret is their XOR.

export const createPrivateKey = ({ key }: { readonly key: Uint8Array }): Uint8Array =>
  key.slice(-32);

export function createPublicKey(from: Uint8Array | { readonly key: { readonly x: string } }) {
  const bytes =
    "key" in from
      ? fromBinaryString(atob(from.key.x.replaceAll("-", "+").replaceAll("_", "/")))
      : from;
  return { export: () => bytes };
}

export const diffieHellman = (keys: {
  readonly privateKey: Uint8Array;
  readonly publicKey: ReturnType<typeof createPublicKey>;
}): Uint8Array => keys.publicKey.export().map((byte, at) => byte ^ keys.privateKey[at]!);

export function createCipheriv(_: "aes-256-gcm", key: Uint8Array, nonce: Uint8Array) {
  let tag = new Uint8Array(0);
  return {
    update: (plaintext: Uint8Array) => {
      tag = expand(tagBytes, key, nonce, plaintext) as typeof tag;
      return plaintext.slice();
    },
    setAAD: () => {},
    final: () => {},
    getAuthTag: () => tag,
  };
}

export function createDecipheriv(_: "aes-256-gcm", key: Uint8Array, nonce: Uint8Array) {
  let [expected, tag]: [Uint8Array, Uint8Array] = [new Uint8Array(0), new Uint8Array(0)];
  return {
    setAAD: () => {},
    setAuthTag: (received: Uint8Array) => {
      expected = received;
    },
    update: (ciphertext: Uint8Array) => {
      tag = expand(tagBytes, key, nonce, ciphertext);
      return ciphertext.slice();
    },
    final: () => {
      if (!timingSafeEqual(tag, expected)) throw new Error("the datagram was changed");
    },
  };
}

export const timingSafeEqual = (one: Uint8Array, other: Uint8Array): boolean =>
  one.every((byte, at) => byte === other[at]);
