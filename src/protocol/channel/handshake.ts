/**
 * The first round trip of a handshake, and the fields that its later messages share. The handshake
 * then continues with noise-handshake.ts.
 *
 * Each message starts with the magic and version from datagram.ts and a u8 code, followed by the
 * fields below. A bare number is a length in bytes.
 *
 *    f0 hello      u8 role, 16 nonce, u32 IDs of up to two keys (0 if unused), u8 features,
 *                  32 ticket or zeros, zero padding up to 68 bytes
 *    f5 challenge  16 nonce, 16 cookie, u48 cluster, u16 node, u48 incarnation,
 *                  16 MAC over all preceding bytes
 *    f3 accepted   an ordinary datagram on the channel, with an empty body
 *    f4 unknown    u48 channel ID
 *
 * Bit 1 of the features announces the ticket of a named key (named-keys.ts). The role is then
 * "reader". Bit 0 is always set (`streamsBit`). The other bits are sent as zeros, and ignored.
 */

import { bytesEqual, emptyBytes, encodeUtf8, toBinaryString } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  readU16,
  readU32,
  readU48,
  writeU16,
  writeU32,
  writeU48,
} from "../../base/little-endian.ts";
import type { KeyInfo } from "../../machine/access.ts";
import { datagramMagic, datagramVersion, type Endpoint } from "../datagram.ts";
import {
  acceptedSecretsMax,
  computeMac,
  isSameMac,
  macBytes,
  type Role,
  type RoleKey,
  roles,
} from "../encryption.ts";
import { idInTicket, isKeyName, namedKeyLimits, ticketBytes, ticketOf } from "../named-keys.ts";
import { cookieBytes } from "./cookies.ts";

export const codes = {
  hello: 0xf0,
  accepted: 0xf3,
  unknown: 0xf4,
  challenge: 0xf5,
  initiate: 0xf9,
  respond: 0xfa,
  confirm: 0xfb,
  confirmNamed: 0xfc,
  exchangeRequest: 0xfd,
  exchangeResponse: 0xfe,
} as const;

export const namedKeyBit = 2;

/**
 * Without this bit, a follower before 0.12.0 votes for this node but accepts none of its entries. One
 * new node could then stop a cluster whose majority is that old.
 */
export const streamsBit = 1;

/** The role that a handshake names if the initiator uses a named key. */
export const roleOfNamedKeys: Role = "reader";

export const nonceBytes = 16;
export const endpointBytes = 14;
/** Offset of a handshake message's first field, after the magic, version and code. */
export const handshakeAt = 4;
const keyIdsAt = handshakeAt + 1 + nonceBytes;
const helloFeaturesAt = keyIdsAt + 4 * acceptedSecretsMax;
const helloTicketAt = helloFeaturesAt + 1;
const challengeCookieAt = handshakeAt + nonceBytes;
const challengeEndpointAt = challengeCookieAt + cookieBytes;

export const challengeBytes = challengeEndpointAt + endpointBytes + macBytes;
/**
 * Size of a hello message. A hello is longer than the challenge sent in reply, so an attacker
 * cannot amplify traffic by sending hellos from a spoofed address.
 */
export const helloBytes = challengeBytes + 2;
export const unknownBytes = handshakeAt + 6;

export function handshakeMessage(code: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  writeU16(bytes, 0, datagramMagic);
  bytes[2] = datagramVersion;
  bytes[3] = code;
  return bytes;
}

/** Fills the last bytes of a message with a MAC over all preceding bytes. */
export function addMac(key: RoleKey, bytes: Uint8Array): Uint8Array {
  bytes.set(computeMac(key.bytes, bytes.subarray(0, -macBytes)), bytes.length - macBytes);
  return bytes;
}

export const hasValidMac = (key: RoleKey, bytes: Uint8Array): boolean =>
  isSameMac(computeMac(key.bytes, bytes.subarray(0, -macBytes)), bytes.subarray(-macBytes));

/** The key that an initiator claims to hold: a role key, or the named key for `ticket`. */
export type Credential = {
  /** Undefined if the message names a role that does not exist. */
  readonly role: Role | undefined;
  readonly ticket: Uint8Array | null;
};

export function encodeHello(hello: {
  readonly role: Role;
  readonly nonce: Uint8Array;
  readonly keys: readonly RoleKey[];
}): Uint8Array {
  const bytes = handshakeMessage(codes.hello, helloBytes);
  bytes[handshakeAt] = roles.indexOf(hello.role);
  bytes.set(hello.nonce, handshakeAt + 1);
  const keys = hello.keys.slice(0, acceptedSecretsMax);
  for (const [at, { id }] of keys.entries()) writeU32(bytes, keyIdsAt + 4 * at, id);
  bytes[helloFeaturesAt] = streamsBit;
  const keyInfo = keys[0]?.keyInfo;
  if (keyInfo !== undefined) {
    bytes[helloFeaturesAt]! |= namedKeyBit;
    bytes.set(ticketOf(keyInfo), helloTicketAt);
  }
  return bytes;
}

export type Hello = Credential & {
  readonly nonce: Uint8Array;
  readonly keyIds: readonly number[];
};

export function decodeHello(bytes: Uint8Array): Hello {
  const features = bytes[helloFeaturesAt]!;
  const hasTicket = (features & namedKeyBit) !== 0;
  return {
    role: roles[bytes[handshakeAt]!],
    ticket: hasTicket ? bytes.subarray(helloTicketAt, helloTicketAt + ticketBytes) : null,
    nonce: bytes.subarray(handshakeAt + 1, keyIdsAt),
    keyIds: [readU32(bytes, keyIdsAt), readU32(bytes, keyIdsAt + 4)],
  };
}

export type Challenge = {
  readonly nonce: Uint8Array;
  readonly cookie: Uint8Array;
  readonly responder: Endpoint;
};

export function encodeChallenge(key: RoleKey, challenge: Challenge): Uint8Array {
  const bytes = handshakeMessage(codes.challenge, challengeBytes);
  bytes.set(challenge.nonce, handshakeAt);
  bytes.set(challenge.cookie, challengeCookieAt);
  writeEndpoint(bytes, challengeEndpointAt, challenge.responder);
  return addMac(key, bytes);
}

/** Reads the fields of a challenge. The caller must check its MAC with `hasValidMac`. */
export const decodeChallenge = (bytes: Uint8Array): Challenge => ({
  nonce: bytes.subarray(handshakeAt, challengeCookieAt),
  cookie: bytes.subarray(challengeCookieAt, challengeEndpointAt),
  responder: {
    cluster: readU48(bytes, challengeEndpointAt),
    node: readU16(bytes, challengeEndpointAt + 6) as NodeId | 0,
    incarnation: readU48(bytes, challengeEndpointAt + 8),
  },
});

export function encodeUnknown(channelId: number): Uint8Array {
  const bytes = handshakeMessage(codes.unknown, unknownBytes);
  writeU48(bytes, handshakeAt, channelId);
  return bytes;
}

export function writeEndpoint(bytes: Uint8Array, at: number, endpoint: Endpoint): void {
  writeU48(bytes, at, endpoint.cluster);
  writeU16(bytes, at + 6, endpoint.node);
  writeU48(bytes, at + 8, endpoint.incarnation);
}

/** What an initiator says about itself in the message that opens a channel. */
export type Introduction = {
  readonly node: NodeId | 0;
  readonly incarnation: number;
  readonly keyInfo: KeyInfo | null;
};

const keyInfoNameAt = 3;
const keyInfoChildAt = keyInfoNameAt + namedKeyLimits.nameBytesMax;
export const keyInfoBytes = keyInfoChildAt + namedKeyLimits.childBytesMax;

/**
 * Encodes the description of a named key: u8 name length, u16 child length, 64 name, 768 child. The
 * name and the child are padded with zeros.
 */
export function encodeKeyInfo({ name, child }: KeyInfo): Uint8Array {
  const bytes = new Uint8Array(keyInfoBytes);
  bytes[0] = name.length;
  writeU16(bytes, 1, child?.length ?? 0);
  bytes.set(encodeUtf8(name), keyInfoNameAt);
  bytes.set(child ?? emptyBytes, keyInfoChildAt);
  return bytes;
}

/** Returns null if the description is malformed or does not match the ticket. */
export function decodeKeyInfo(bytes: Uint8Array, ticket: Uint8Array): KeyInfo | null {
  const name = toBinaryString(bytes, keyInfoNameAt, keyInfoNameAt + bytes[0]!);
  const childBytes = readU16(bytes, 1);
  const child = childBytes === 0 ? null : bytes.slice(keyInfoChildAt, keyInfoChildAt + childBytes);
  const keyInfo = { id: idInTicket(ticket), name, child };
  return isKeyName(name) && bytesEqual(ticketOf(keyInfo), ticket) ? keyInfo : null;
}
