/**
 * Issues and verifies the cookies in challenges. A cookie is a MAC of the initiator's address and
 * nonce. It lets the responder stay stateless until the initiator returns the cookie, which proves
 * that its address is not spoofed.
 *
 * A cookie also protects against downgrades, like the marker in a TLS 1.3 server's random value
 * (RFC 8446, section 4.1.3). A responder that supports Noise ends every cookie with a fixed marker,
 * whatever the hello contains. Older initiators treat the cookie as opaque. Newer initiators use
 * the legacy handshake only if the marker is missing. The challenge's MAC covers both the cookie
 * and the initiator's fresh nonce. An attacker without the key can therefore neither remove the
 * marker nor substitute a challenge from the time before an upgrade. Neither side has to remember
 * anything about the other, so a node can be rolled back.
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
  readonly #supportsNoise: boolean;
  #keys: readonly [current: Uint8Array, previous: Uint8Array] | null = null;
  #keysAt: Millis = distantPast;

  constructor(options: { readonly newKey: () => Uint8Array; readonly supportsNoise: boolean }) {
    this.#newKey = options.newKey;
    this.#supportsNoise = options.supportsNoise;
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
    if (this.#supportsNoise) cookie.set(noiseMarker, markerAt);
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
