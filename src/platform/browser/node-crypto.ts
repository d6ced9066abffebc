/**
 * Browser replacements for the `node:crypto` functions that the client uses. Web Crypto is not an
 * option, because its ciphers are asynchronous and our encrypted channels are synchronous.
 */
import { gcm } from "@noble/ciphers/aes.js";
import { hkdf } from "@noble/hashes/hkdf.js";
import { hmac } from "@noble/hashes/hmac.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { assert } from "../../base/assert.ts";
import { concat, emptyBytes, encodeUtf8 } from "../../base/bytes.ts";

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

export const hkdfSync = (
  _: "sha256",
  ...[key, salt, info, length]: readonly [Uint8Array, Uint8Array, Uint8Array, number]
): Uint8Array => hkdf(sha256, key, salt, info, length);

export const createSecretKey = (key: Uint8Array): Uint8Array => key;

/**
 * Creates a cipher for a single message. Pass the whole plaintext to one `update` call, because a
 * second call would reuse the nonce.
 */
export function createCipheriv(_: "aes-256-gcm", key: Uint8Array, nonce: Uint8Array) {
  let tag = emptyBytes;
  return {
    update: (plaintext: Uint8Array): Uint8Array => {
      assert(tag.length === 0, "a cipher encrypts one message");
      const sealed = gcm(key, nonce).encrypt(plaintext);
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
  return {
    setAuthTag: (received: Uint8Array) => {
      tag = received;
    },
    update: (ciphertext: Uint8Array): Uint8Array => {
      try {
        plaintext = gcm(key, nonce).decrypt(concat([ciphertext, tag]));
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
