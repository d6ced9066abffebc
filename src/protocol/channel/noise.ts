/**
 * Noise_NNpsk0_25519_AESGCM_SHA256, as specified in revision 34 of the Noise Protocol Framework.
 * Section numbers refer to that specification. noise-handshake.ts puts the messages into datagrams.
 *
 *    -> psk, e
 *    <- e, ee
 *
 * The pre-shared key authenticates both sides. The ephemeral keys provide forward secrecy for
 * everything after the first message.
 */

import { concat, emptyBytes, encodeUtf8 } from "../../base/bytes.ts";
import {
  type CipherKey,
  cipherNonceBytes,
  cipherTagBytes,
  computeHash,
  decrypt,
  deriveBytes,
  encrypt,
  takeCipherKey,
} from "../encryption.ts";
import { type EphemeralKey, publicKeyBytes } from "./x25519.ts";

export const noiseProtocolName = "Noise_NNpsk0_25519_AESGCM_SHA256";

/** The number of bytes that a handshake message adds to its payload. */
export const noiseOverheadBytes = publicKeyBytes + cipherTagBytes;

/** The values that both sides must agree on before the handshake. */
export type NoiseSecrets = { readonly prologue: Uint8Array; readonly psk: Uint8Array };

/** The result of a completed handshake. */
export type NoiseSession = {
  readonly toResponder: CipherKey;
  readonly toInitiator: CipherKey;
  readonly handshakeHash: Uint8Array;
};

export type NoiseInitiator = {
  readonly message: Uint8Array;
  /**
   * Reads the second message. Returns null if it is not authentic, in which case the function can
   * be called again with another message.
   */
  readonly finish: (
    message: Uint8Array,
  ) => { readonly payload: Uint8Array; readonly session: NoiseSession } | null;
};

export type NoiseResponder = {
  readonly payload: Uint8Array;
  /** Writes the second message. Returns null if the initiator's public key is invalid. */
  readonly finish: (
    ephemeral: EphemeralKey,
    payload: Uint8Array,
  ) => { readonly message: Uint8Array; readonly session: NoiseSession } | null;
};

/** Starts a handshake by writing its first message. */
export function initiateNoise(
  secrets: NoiseSecrets,
  ephemeral: EphemeralKey,
  payload: Uint8Array,
): NoiseInitiator {
  const first = SymmetricState.start(secrets);
  first.mixEphemeral(ephemeral.publicKey);
  return {
    message: concat([ephemeral.publicKey, first.encryptAndHash(payload)]),
    finish(message) {
      if (message.length < noiseOverheadBytes) return null;
      const remote = message.subarray(0, publicKeyBytes);
      const state = first.copy();
      state.mixEphemeral(remote);
      if (!state.mixSharedSecret(ephemeral.agree(remote))) return null;
      const payload = state.decryptAndHash(message.subarray(publicKeyBytes));
      return payload === null ? null : { payload, session: state.split() };
    },
  };
}

/**
 * Reads the first message of a handshake. Returns null if its sender does not have the same
 * secrets. This step is cheap, because it needs no key exchange.
 */
export function respondToNoise(secrets: NoiseSecrets, message: Uint8Array): NoiseResponder | null {
  if (message.length < noiseOverheadBytes) return null;
  const remote = message.slice(0, publicKeyBytes);
  const state = SymmetricState.start(secrets);
  state.mixEphemeral(remote);
  const received = state.decryptAndHash(message.subarray(publicKeyBytes));
  if (received === null) return null;
  return {
    payload: received,
    finish(ephemeral, payload) {
      state.mixEphemeral(ephemeral.publicKey);
      if (!state.mixSharedSecret(ephemeral.agree(remote))) return null;
      const message = concat([ephemeral.publicKey, state.encryptAndHash(payload)]);
      return { message, session: state.split() };
    },
  };
}

const keyBytes = 32;

/** The largest Noise nonce, 2^64 - 1, which is reserved for `rekey`. */
const lastNonce = new Uint8Array(cipherNonceBytes).fill(0xff, 4);
const firstNonce = new Uint8Array(cipherNonceBytes);

/** Derives the key that follows `key`. The old key cannot be computed from the new one (4.2). */
export const rekey = (key: CipherKey): CipherKey =>
  takeCipherKey(encrypt(key, lastNonce, new Uint8Array(keyBytes)).ciphertext);

/**
 * The state that both sides compute during a handshake (5.2). In this pattern, each cipher key
 * encrypts at most one payload, so the nonce is always 0.
 */
class SymmetricState {
  #chainingKey: Uint8Array;
  #hash: Uint8Array;
  #cipherKey: Uint8Array = emptyBytes;

  private constructor(chainingKey: Uint8Array, hash: Uint8Array) {
    this.#chainingKey = chainingKey;
    this.#hash = hash;
  }

  /** Returns the state after the prologue and the `psk` token. */
  static start({ prologue, psk }: NoiseSecrets): SymmetricState {
    // The protocol name is exactly as long as a hash, so it is neither padded nor hashed.
    const name = encodeUtf8(noiseProtocolName);
    // The third output, a cipher key, is not needed, because the `e` token replaces that key.
    const [chainingKey, hashInput] = deriveTwoKeys(name, psk);
    return new SymmetricState(chainingKey, computeHash(computeHash(name, prologue), hashInput));
  }

  copy(): SymmetricState {
    return new SymmetricState(this.#chainingKey.slice(), this.#hash);
  }

  /** Processes an `e` token. With a pre-shared key, the token also updates the keys (9.2). */
  mixEphemeral(publicKey: Uint8Array): void {
    this.#hash = computeHash(this.#hash, publicKey);
    this.#mixKey(publicKey);
  }

  /** Processes an `ee` token and erases `secret`. Returns false if the key exchange has failed. */
  mixSharedSecret(secret: Uint8Array | null): boolean {
    if (secret === null) return false;
    this.#mixKey(secret);
    secret.fill(0);
    return true;
  }

  #mixKey(input: Uint8Array): void {
    [this.#chainingKey, this.#cipherKey] = deriveTwoKeys(this.#chainingKey, input);
  }

  encryptAndHash(payload: Uint8Array): Uint8Array {
    const key = takeCipherKey(this.#cipherKey);
    const { ciphertext, tag } = encrypt(key, firstNonce, payload, this.#hash);
    const sealed = concat([ciphertext, tag]);
    this.#hash = computeHash(this.#hash, sealed);
    return sealed;
  }

  decryptAndHash(sealed: Uint8Array): Uint8Array | null {
    const tagAt = sealed.length - cipherTagBytes;
    const parts = { ciphertext: sealed.subarray(0, tagAt), tag: sealed.subarray(tagAt) };
    const payload = decrypt(takeCipherKey(this.#cipherKey), firstNonce, parts, this.#hash);
    this.#hash = computeHash(this.#hash, sealed);
    return payload;
  }

  /** Derives the two transport keys, and erases the chaining key that they are derived from. */
  split(): NoiseSession {
    const [toResponder, toInitiator] = deriveTwoKeys(this.#chainingKey, emptyBytes);
    this.#chainingKey.fill(0);
    return {
      toResponder: takeCipherKey(toResponder),
      toInitiator: takeCipherKey(toInitiator),
      handshakeHash: this.#hash,
    };
  }
}

/** The specification's HKDF function with two outputs (4.3). */
function deriveTwoKeys(chainingKey: Uint8Array, input: Uint8Array): [Uint8Array, Uint8Array] {
  const bytes = deriveBytes({ input, salt: chainingKey, label: emptyBytes }, 2 * keyBytes);
  return [bytes.subarray(0, keyBytes), bytes.subarray(keyBytes)];
}
