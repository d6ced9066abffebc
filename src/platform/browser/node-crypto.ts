/**
 * Browser replacements for the `node:crypto` functions that the client uses. Web Crypto is not an
 * option, because its ciphers are asynchronous and our encrypted channels are synchronous.
 */
import { gcm } from "@noble/ciphers/aes.js";
import { x25519 } from "@noble/curves/ed25519.js";
import { hkdf } from "@noble/hashes/hkdf.js";
import { hmac } from "@noble/hashes/hmac.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { assert } from "../../base/assert.ts";
import { concat, emptyBytes, encodeUtf8, fromBinaryString } from "../../base/bytes.ts";

export { equalBytes as timingSafeEqual } from "@noble/ciphers/utils.js";
export { randomBytes } from "@noble/hashes/utils.js";

export function createHmac(_: "sha256", key: Uint8Array) {
  const state = hmac.create(sha256, key);
  const mac = {
    update: (part: Uint8Array | string) => {
      state.update(typeof part === "string" ? encodeUtf8(part) : part);
      return mac;
    },
    digest: () => state.digest(),
  };
  return mac;
}

export const createHash = (_: "sha256") => sha256.create();

export const hkdfSync = (
  _: "sha256",
  ...[key, salt, info, length]: readonly [Uint8Array, Uint8Array, Uint8Array, number]
): Uint8Array => hkdf(sha256, key, salt, info, length);

export const createSecretKey = (key: Uint8Array): Uint8Array => Uint8Array.from(key);

// An X25519 key object is represented by the key's 32 bytes. A DER-encoded key ends with these
// bytes, and the callers ignore the rest, so the raw key also stands in for its DER encoding.

export function generateKeyPairSync(_: "x25519") {
  const { secretKey, publicKey } = x25519.keygen();
  return { privateKey: secretKey, publicKey };
}

export const createPrivateKey = ({ key }: { readonly key: Uint8Array }): Uint8Array =>
  key.slice(-32);

/** Creates a public key from a private key, or from a JSON Web Key. */
export function createPublicKey(from: Uint8Array | { readonly key: { readonly x: string } }) {
  const bytes =
    "key" in from
      ? fromBinaryString(atob(from.key.x.replaceAll("-", "+").replaceAll("_", "/")))
      : x25519.getPublicKey(from);
  return { export: () => bytes };
}

export const diffieHellman = (keys: {
  readonly privateKey: Uint8Array;
  readonly publicKey: ReturnType<typeof createPublicKey>;
}): Uint8Array => x25519.getSharedSecret(keys.privateKey, keys.publicKey.export());

/**
 * Creates a cipher for a single message. Pass the whole plaintext to one `update` call, because a
 * second call would reuse the nonce.
 */
export function createCipheriv(_: "aes-256-gcm", key: Uint8Array, nonce: Uint8Array) {
  let tag = emptyBytes;
  let associatedData = emptyBytes;
  return {
    setAAD: (data: Uint8Array) => {
      associatedData = data;
    },
    update: (plaintext: Uint8Array): Uint8Array => {
      assert(tag.length === 0, "a cipher encrypts one message");
      const sealed = gcm(key, nonce, associatedData).encrypt(plaintext);
      tag = sealed.subarray(plaintext.length);
      return sealed.subarray(0, plaintext.length);
    },
    final: () => {},
    getAuthTag: () => tag,
  };
}

/**
 * Creates a decipher for a single message. Pass the whole ciphertext to one `update` call. As in
 * Node.js, `final` throws if the authentication tag is wrong.
 */
export function createDecipheriv(_: "aes-256-gcm", key: Uint8Array, nonce: Uint8Array) {
  let tag = emptyBytes;
  let plaintext: Uint8Array | null = null;
  let associatedData = emptyBytes;
  return {
    setAAD: (data: Uint8Array) => {
      associatedData = data;
    },
    setAuthTag: (received: Uint8Array) => {
      tag = received;
    },
    update: (ciphertext: Uint8Array): Uint8Array => {
      try {
        plaintext = gcm(key, nonce, associatedData).decrypt(concat([ciphertext, tag]));
      } catch {
        plaintext = null;
      }
      return plaintext ?? emptyBytes;
    },
    final: () => {
      if (plaintext === null) throw new Error("the datagram was changed");
    },
  };
}
