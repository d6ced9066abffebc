/**
 * Replaces the module "node:crypto" in the browser: the functions that the client uses. The ciphers of Web Crypto cannot take their
 * place, because they are asynchronous and the channels are not.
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

/** `update` takes the whole plaintext. A second call would use the nonce again. */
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

/** `update` takes the whole ciphertext. As in Node.js, a wrong tag is reported by `final`. */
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
