/** The X25519 key exchange (RFC 7748), as provided by the runtime. */

import { createPrivateKey, createPublicKey, diffieHellman, type KeyObject } from "node:crypto";
import { asUint8Array, concat, toBinaryString } from "../../base/bytes.ts";

export const publicKeyBytes = 32;

/** A key pair that is used for one handshake and then discarded. */
export type EphemeralKey = {
  readonly publicKey: Uint8Array;
  /** Returns the shared secret, or null if the other side's public key is invalid. */
  readonly agree: (remotePublicKey: Uint8Array) => Uint8Array | null;
};

/** The DER encoding of an X25519 private key, up to the key's 32 bytes (RFC 8410). */
const privateKeyPrefix = [48, 46, 2, 1, 0, 48, 5, 6, 3, 43, 101, 110, 4, 34, 4, 32];

/** Returns the key pair for a private key of 32 bytes. */
export function ephemeralKeyOf(privateBytes: Uint8Array): EphemeralKey {
  const key = concat([Uint8Array.from(privateKeyPrefix), privateBytes]) as Buffer;
  const privateKey = createPrivateKey({ key, format: "der", type: "pkcs8" });
  const publicKey = createPublicKey(privateKey).export({ format: "der", type: "spki" });
  return wrapKeyPair({ privateKey, publicKey });
}

/** Wraps a key pair from the runtime. `publicKey` is DER-encoded, and so ends with the raw key. */
export const wrapKeyPair = (pair: {
  readonly privateKey: KeyObject;
  readonly publicKey: Uint8Array;
}): EphemeralKey => ({
  publicKey: asUint8Array(pair.publicKey).slice(-publicKeyBytes),
  agree(remotePublicKey) {
    // Node.js imports a JSON Web Key twice as fast as a DER-encoded key.
    const key = { kty: "OKP", crv: "X25519", x: toBase64Url(remotePublicKey) };
    try {
      const publicKey = createPublicKey({ key, format: "jwk" });
      const secret = diffieHellman({ privateKey: pair.privateKey, publicKey });
      // A point of low order gives all zeros. Most runtimes throw in that case, but not all.
      return secret.reduce((bits, byte) => bits | byte) === 0 ? null : secret;
    } catch {
      return null;
    }
  },
});

const toBase64Url = (bytes: Uint8Array): string =>
  btoa(toBinaryString(bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
