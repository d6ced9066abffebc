/**
 * The datagrams that carry the Noise handshake (noise.ts). They follow the challenge
 * (handshake.ts).
 *
 *    f9 initiate  u8 role, u8 features, 16 nonce, 16 cookie, 32 ticket or zeros,
 *                 48 first Noise message with an empty payload
 *    fa respond   u48 channel ID, 49 second Noise message with the payload u8 features,
 *                 16 MAC over all preceding bytes
 *    fb confirm   an ordinary datagram on the channel: u8 features, u16 node, u48 incarnation
 *    fc           Like fb, followed by the description of a named key.
 *
 * - The pre-shared key is HMAC-SHA-256(role key or named key, "rusty-boat noise key, version 1").
 * - The prologue consists of the responder's identity, as in the challenge, and all bytes of
 *   `initiate` that precede the Noise message.
 * - The channel ID is the first 6 bytes of the cookie, so a cookie can open only one channel.
 * - The first Noise message has no forward secrecy, so its payload is empty. The initiator
 *   introduces itself in `confirm` instead.
 * - `respond` is shorter than `initiate`. Its MAC lets the initiator reject a forged message
 *   without computing a key exchange.
 *
 * An open channel repeats the handshake in two ordinary datagrams (re-exchange.ts):
 *
 *    fd exchange-request   48 first Noise message with an empty payload
 *    fe exchange-response  48 second Noise message with an empty payload
 *
 * The pre-shared key is the same. The prologue is "rusty-boat key re-exchange", followed by the u48
 * channel ID. The next channel ID is the first 6 bytes of the handshake hash.
 */

import { concat, emptyBytes, encodeUtf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { readU16, readU48, writeU16, writeU48 } from "../../base/little-endian.ts";
import { datagramLimits, type Endpoint } from "../datagram.ts";
import { deriveSubkey, macBytes, type Role, type RoleKey, roles } from "../encryption.ts";
import { ticketBytes, ticketOf } from "../named-keys.ts";
import { cookieBytes } from "./cookies.ts";
import {
  addMac,
  type Challenge,
  type Credential,
  codes,
  decodeKeyInfo,
  encodeKeyInfo,
  endpointBytes,
  handshakeAt,
  handshakeMessage,
  hasValidMac,
  type Introduction,
  keyInfoBytes,
  namedKeyBit,
  nonceBytes,
  streamsBit,
  writeEndpoint,
} from "./handshake.ts";
import {
  initiateNoise,
  type NoiseSecrets,
  type NoiseSession,
  noiseOverheadBytes,
  respondToNoise,
} from "./noise.ts";
import type { EphemeralKey } from "./x25519.ts";

const nonceAt = handshakeAt + 2;
const cookieAt = nonceAt + nonceBytes;
const ticketAt = cookieAt + cookieBytes;
const firstMessageAt = ticketAt + ticketBytes;
const secondMessageAt = handshakeAt + 6;
const keyInfoAt = 9;

export const initiateBytes = firstMessageAt + noiseOverheadBytes;
export const respondBytes = secondMessageAt + noiseOverheadBytes + 1 + macBytes;
export const confirmBytes = datagramLimits.headerBytes + keyInfoAt + datagramLimits.tagBytes;
export const confirmNamedBytes = confirmBytes + keyInfoBytes;

export const channelIdOf = (cookie: Uint8Array): number => readU48(cookie, 0);

function secretsOf(key: RoleKey, responder: Endpoint, initiate: Uint8Array): NoiseSecrets {
  const prologue = new Uint8Array(endpointBytes + firstMessageAt);
  writeEndpoint(prologue, 0, responder);
  prologue.set(initiate.subarray(0, firstMessageAt), endpointBytes);
  return { prologue, psk: preSharedKeyOf(key) };
}

export function reExchangeSecretsOf(key: RoleKey, channelId: number): NoiseSecrets {
  const id = new Uint8Array(6);
  writeU48(id, 0, channelId);
  const prologue = concat([encodeUtf8("rusty-boat key re-exchange"), id]);
  return { prologue, psk: preSharedKeyOf(key) };
}

const preSharedKeyOf = (key: RoleKey): Uint8Array =>
  deriveSubkey(key.bytes, encodeUtf8("rusty-boat noise key, version 1"));

export type Initiation = {
  /** The `initiate` message. */
  readonly bytes: Uint8Array;
  /** Reads a `respond` message. Returns null if the message is not authentic. */
  readonly finish: (respond: Uint8Array) => NoiseSession | null;
};

/** Answers a challenge with an `initiate` message. */
export function writeInitiate(
  { nonce, cookie, responder }: Challenge,
  { role, key }: { readonly role: Role; readonly key: RoleKey },
  ephemeral: EphemeralKey,
): Initiation {
  const bytes = handshakeMessage(codes.initiate, initiateBytes);
  bytes[handshakeAt] = roles.indexOf(role);
  bytes.set(nonce, nonceAt);
  bytes.set(cookie, cookieAt);
  if (key.keyInfo !== undefined) {
    bytes[handshakeAt + 1] = namedKeyBit;
    bytes.set(ticketOf(key.keyInfo), ticketAt);
  }
  const noise = initiateNoise(secretsOf(key, responder, bytes), ephemeral, emptyBytes);
  bytes.set(noise.message, firstMessageAt);
  return {
    bytes,
    finish(respond) {
      if (!hasValidMac(key, respond)) return null;
      return noise.finish(respond.subarray(secondMessageAt, -macBytes))?.session ?? null;
    },
  };
}

/** Reads the fields of an `initiate` message that are needed to authenticate the message. */
export function decodeInitiate(
  bytes: Uint8Array,
): Credential & Pick<Challenge, "nonce" | "cookie"> {
  const hasTicket = (bytes[handshakeAt + 1]! & namedKeyBit) !== 0;
  return {
    role: roles[bytes[handshakeAt]!],
    ticket: hasTicket ? bytes.slice(ticketAt, firstMessageAt) : null,
    nonce: bytes.subarray(nonceAt, cookieAt),
    cookie: bytes.subarray(cookieAt, ticketAt),
  };
}

/**
 * Answers an `initiate` message with a `respond` message. Returns null if the initiator does not
 * hold `key`. An ephemeral key is generated only if it does.
 */
export function writeRespond(
  initiate: Uint8Array,
  responder: { readonly me: Endpoint; readonly key: RoleKey },
  newEphemeralKey: () => EphemeralKey,
): { readonly bytes: Uint8Array; readonly session: NoiseSession } | null {
  const { me, key } = responder;
  const noise = respondToNoise(secretsOf(key, me, initiate), initiate.subarray(firstMessageAt));
  if (noise === null) return null;
  const finished = noise.finish(newEphemeralKey(), Uint8Array.of(streamsBit));
  if (finished === null) return null;
  const bytes = handshakeMessage(codes.respond, respondBytes);
  writeU48(bytes, handshakeAt, channelIdOf(initiate.subarray(cookieAt)));
  bytes.set(finished.message, secondMessageAt);
  return { bytes: addMac(key, bytes), session: finished.session };
}

/** Returns the code and the unencrypted body of a `confirm` message. */
export function encodeConfirm(introduction: Introduction): {
  readonly code: number;
  readonly body: Uint8Array;
} {
  const body = new Uint8Array(keyInfoAt);
  body[0] = streamsBit;
  writeU16(body, 1, introduction.node);
  writeU48(body, 3, introduction.incarnation);
  const { keyInfo } = introduction;
  return keyInfo === null
    ? { code: codes.confirm, body }
    : { code: codes.confirmNamed, body: concat([body, encodeKeyInfo(keyInfo)]) };
}

/**
 * Reads the decrypted body of a `confirm` message. Returns null if the body does not describe the
 * key that was used for the handshake. `ticket` is null for a role key.
 */
export function decodeConfirm(body: Uint8Array, ticket: Uint8Array | null): Introduction | null {
  if (body.length !== keyInfoAt + (ticket === null ? 0 : keyInfoBytes)) return null;
  const keyInfo = ticket === null ? null : decodeKeyInfo(body.subarray(keyInfoAt), ticket);
  if (ticket !== null && keyInfo === null) return null;
  const node = readU16(body, 1) as NodeId | 0;
  return { node, incarnation: readU48(body, 3), keyInfo };
}
