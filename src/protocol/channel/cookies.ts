/**
 * Issues and verifies the cookies in challenges. A cookie is a MAC of the initiator's address and
 * nonce. It lets the responder stay stateless until the initiator returns the cookie, which proves
 * that its address is not spoofed.
 *
 * Every cookie ends with a fixed marker, which announces the Noise handshake. The marker must stay,
 * because an initiator of the previous release rejects a challenge without it.
 */

import { type Address, formatAddress } from "../../base/address.ts";
import { bytesEqual, encodeUtf8 } from "../../base/bytes.ts";
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import { computeMac, isSameMac, macBytes } from "../encryption.ts";
import { channelLimits } from "./limits.ts";

export const cookieBytes = macBytes;

/** The chance that an older responder's cookie happens to end with this marker is 2^-48. */
const noiseMarker = encodeUtf8("Noise1");
const markerAt = cookieBytes - noiseMarker.length;

export const announcesNoise = (cookie: Uint8Array): boolean =>
  bytesEqual(cookie.subarray(markerAt), noiseMarker);

export class Cookies {
  readonly #newKey: () => Uint8Array;
  #keys: readonly [current: Uint8Array, previous: Uint8Array] | null = null;
  #keysAt: Millis = distantPast;

  constructor(newKey: () => Uint8Array) {
    this.#newKey = newKey;
  }

  issue(now: Millis, from: Address, nonce: Uint8Array): Uint8Array {
    return this.#compute(this.#currentKeys(now)[0], from, nonce);
  }

  isValid(
    now: Millis,
    from: Address,
    { nonce, cookie }: { readonly nonce: Uint8Array; readonly cookie: Uint8Array },
  ): boolean {
    return this.#currentKeys(now).some((key) => isSameMac(this.#compute(key, from, nonce), cookie));
  }

  invalidateAll(): void {
    this.#keysAt = distantPast;
  }

  #compute(key: Uint8Array, from: Address, nonce: Uint8Array): Uint8Array {
    const cookie = computeMac(key, nonce, encodeUtf8(formatAddress(from)));
    cookie.set(noiseMarker, markerAt);
    return cookie;
  }

  #currentKeys(now: Millis): readonly [current: Uint8Array, previous: Uint8Array] {
    const ageMs = now - this.#keysAt;
    if (this.#keys === null || ageMs >= 2 * channelLimits.cookieMs) {
      const previous = this.#newKey();
      this.#keys = [this.#newKey(), previous];
      this.#keysAt = now;
    } else if (ageMs >= channelLimits.cookieMs) {
      this.#keys = [this.#newKey(), this.#keys[0]];
      // Measure the new cookie key's age from when the rotation was due. If we measured it from
      // now, a late rotation would extend the previous key's lifetime. `ChannelTable.makeRoom`
      // relies on cookies expiring on time.
      this.#keysAt = addMs(this.#keysAt, channelLimits.cookieMs);
    }
    return this.#keys;
  }
}
