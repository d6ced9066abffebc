/**
 * The handshake messages that open a channel (see secure-channels.ts). Each starts with the magic
 * and version from datagram.ts and a u8 code, followed by the fields below. A bare number is a
 * length in bytes.
 *
 *    f0 hello      u8 role, 16 nonce, u32 IDs of up to two keys (0 if unused), u8 features,
 *                  32 ticket or zeros, zero padding up to 68 bytes
 *    f1 challenge  16 nonce, 16 cookie, u48 cluster, u16 node, u48 incarnation,
 *                  16 MAC over all preceding bytes
 *    f5            Like f1. Used if the hello announced streams and the responder supports them.
 *    f2 open       u48 channel ID, u32 features, u8 role, 16 nonce, 16 cookie, u16 node,
 *                  u48 incarnation, 16 tag of an empty body
 *    f8            Like f2, for a named key. The tag is preceded by a 32-byte ticket and an
 *                  encrypted body: u8 name length, u16 child length, 64 name, 768 child.
 *                  The name and the child are padded with zeros.
 *    f3 accepted   an ordinary datagram on the channel, with an empty body
 *    f4 unknown    u48 channel ID
 *
 * The feature bits are:
 *
 * - Bit 0 announces support for streams. A release without streams sends 0 and ignores the field.
 *   The challenge's MAC covers its code and the open's tag covers its features, so both processes
 *   agree on whether streams are used.
 * - Bit 1, in a hello, announces the ticket of a named key (named-keys.ts). The role is then
 *   "reader", so that a release without named keys still answers and the client can report that
 *   they are unsupported.
 * - Bit 2, in a client's open, announces that the client can decode key timestamps
 *   (`PeerFeatures.knowsTimes`).
 */

import { type Address, formatAddress } from "../base/address.ts";
import { bytesEqual, emptyBytes, encodeUtf8, toBinaryString } from "../base/bytes.ts";
import type { NodeId } from "../base/ids.ts";
import { readU16, readU32, readU48, writeU16, writeU48 } from "../base/little-endian.ts";
import type { KeyInfo } from "../machine/access.ts";
import {
  datagramLimits,
  datagramMagic,
  datagramVersion,
  type Endpoint,
  nonceIn,
  writeHeader,
} from "./datagram.ts";
import {
  acceptedSecretsMax,
  type ChannelKeys,
  computeMac,
  decrypt,
  deriveChannelKeys,
  encrypt,
  macBytes,
  type Role,
  type RoleKey,
  roles,
} from "./encryption.ts";
import { idInTicket, isKeyName, namedKeyLimits, ticketBytes, ticketOf } from "./named-keys.ts";
import type { PeerFeatures } from "./peer-features.ts";

const { headerBytes, tagBytes } = datagramLimits;
export const nonceBytes = 16;
/** Offset of a handshake message's first field, after the magic, version and code. */
export const handshakeAt = 4;
export const keyIdsAt = handshakeAt + 1 + nonceBytes;
export const helloFeaturesAt = keyIdsAt + 4 * acceptedSecretsMax;
export const helloTicketAt = helloFeaturesAt + 1;
export const codes = {
  hello: 0xf0,
  challenge: 0xf1,
  open: 0xf2,
  accepted: 0xf3,
  unknown: 0xf4,
  challengeWithStream: 0xf5,
  openNamed: 0xf8,
} as const;
/** The feature bit in `hello` and `open` that announces support for streams. */
export const streamFeature = 1;
export const namedKeyFeature = 2;
const timesFeature = 4;

export const identityBytes = 14;
export const challengeBytes = handshakeAt + nonceBytes + macBytes + identityBytes + macBytes;
/**
 * Size of a hello message. A hello is longer than the challenge sent in reply, so an attacker
 * cannot amplify traffic by sending hellos from a spoofed address.
 */
export const helloBytes = challengeBytes + 2;
export const openBytes = headerBytes + 1 + nonceBytes + macBytes + 8 + tagBytes;
/** End offset of the fields that are common to both forms of `open`. */
const openFieldsEnd = openBytes - tagBytes;
const keyInfoNameAt = 3;
const keyInfoChildAt = keyInfoNameAt + namedKeyLimits.nameBytesMax;
const keyInfoBytes = keyInfoChildAt + namedKeyLimits.childBytesMax;
export const openNamedBytes = openBytes + ticketBytes + keyInfoBytes;
export const unknownBytes = handshakeAt + 6;

/**
 * Returns the fixed length of the handshake message with this code, or undefined if the code
 * belongs to an ordinary datagram on a channel.
 */
export const handshakeBytesOf = (code: number): number | undefined => lengthsByCode.get(code);

const lengthsByCode: ReadonlyMap<number, number> = new Map([
  [codes.hello, helloBytes],
  [codes.challenge, challengeBytes],
  [codes.challengeWithStream, challengeBytes],
  [codes.open, openBytes],
  [codes.openNamed, openNamedBytes],
  [codes.unknown, unknownBytes],
]);

export function handshakeMessage(code: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  writeU16(bytes, 0, datagramMagic);
  bytes[2] = datagramVersion;
  bytes[3] = code;
  return bytes;
}

export const cookieFor = (key: Uint8Array, from: Address, nonce: Uint8Array): Uint8Array =>
  computeMac(key, nonce, encodeUtf8(formatAddress(from)));

export function writeEndpoint(bytes: Uint8Array, at: number, endpoint: Endpoint): void {
  writeU48(bytes, at, endpoint.cluster);
  writeU16(bytes, at + 6, endpoint.node);
  writeU48(bytes, at + 8, endpoint.incarnation);
}

export const readEndpoint = (bytes: Uint8Array, at: number): Endpoint => ({
  cluster: readU48(bytes, at),
  node: readU16(bytes, at + 6) as NodeId | 0,
  incarnation: readU48(bytes, at + 8),
});

/** Derives the keys for a channel between `initiator` and `responder`. */
export function deriveKeys(
  roleKey: RoleKey,
  { nonce, cookie }: Pick<OpenProof, "nonce" | "cookie">,
  { initiator, responder }: { readonly initiator: Endpoint; readonly responder: Endpoint },
): ChannelKeys {
  const transcript = new Uint8Array(nonceBytes + macBytes + 2 * identityBytes);
  transcript.set(nonce);
  transcript.set(cookie, nonceBytes);
  writeEndpoint(transcript, nonceBytes + macBytes, responder);
  writeEndpoint(transcript, nonceBytes + macBytes + identityBytes, {
    ...initiator,
    cluster: responder.cluster,
  });
  return deriveChannelKeys(roleKey.bytes, transcript);
}

/**
 * The fields of an `open` message that repeat values from the earlier `hello` and `challenge`
 * messages.
 */
export type OpenProof = {
  readonly role: Role;
  readonly nonce: Uint8Array;
  readonly cookie: Uint8Array;
  readonly hasStream: boolean;
  readonly knowsTimes?: boolean;
};

/**
 * Returns the features that the initiator announced in its `open` message. Call this function only
 * for channels that have a stream.
 */
export const featuresOf = ({
  knowsTimes = false,
}: Pick<OpenProof, "knowsTimes">): PeerFeatures => ({
  isFirstRelease: false,
  knowsTimes,
});

export function encodeOpen(
  { id, toResponder }: ChannelKeys,
  { role, nonce, cookie, hasStream, knowsTimes = false }: OpenProof,
  { node, incarnation }: Endpoint,
  keyInfo?: KeyInfo,
): Uint8Array {
  const bytes = new Uint8Array(keyInfo === undefined ? openBytes : openNamedBytes);
  const code = keyInfo === undefined ? codes.open : codes.openNamed;
  writeHeader(bytes, code, id, (hasStream ? streamFeature : 0) | (knowsTimes ? timesFeature : 0));
  bytes[headerBytes] = roles.indexOf(role);
  bytes.set(nonce, headerBytes + 1);
  bytes.set(cookie, headerBytes + 1 + nonceBytes);
  writeU16(bytes, openBytes - tagBytes - 8, node);
  writeU48(bytes, openBytes - tagBytes - 6, incarnation);
  const body = keyInfo === undefined ? emptyBytes : encodeKeyInfo(keyInfo);
  const { ciphertext, tag } = encrypt(toResponder, nonceIn(bytes), body);
  if (keyInfo !== undefined) bytes.set(ticketOf(keyInfo), openFieldsEnd);
  bytes.set(ciphertext, bytes.length - tagBytes - body.length);
  bytes.set(tag, bytes.length - tagBytes);
  return bytes;
}

function encodeKeyInfo({ name, child }: KeyInfo): Uint8Array {
  const bytes = new Uint8Array(keyInfoBytes);
  bytes[0] = name.length;
  writeU16(bytes, 1, child?.length ?? 0);
  bytes.set(encodeUtf8(name), keyInfoNameAt);
  bytes.set(child ?? emptyBytes, keyInfoChildAt);
  return bytes;
}

/** Returns the named-key ticket in an `open` message, or null if the message uses a role key. */
export const ticketInOpen = (bytes: Uint8Array): Uint8Array | null =>
  bytes[3] === codes.openNamed ? bytes.subarray(openFieldsEnd, openFieldsEnd + ticketBytes) : null;

/**
 * Authenticates an `open` message. Returns null if the sender does not have the given channel keys.
 * With a named key, the channel keys are derived from the ticket in the message. In that case, this
 * function also returns null if the message's `KeyInfo` does not match the ticket.
 */
export function verifyOpen(
  { id, toResponder }: ChannelKeys,
  bytes: Uint8Array,
): { readonly keyInfo: KeyInfo | null } | null {
  if (id !== readU48(bytes, 4)) return null;
  const ticket = ticketInOpen(bytes);
  const tagAt = bytes.length - tagBytes;
  const ciphertext = bytes.subarray(openFieldsEnd + (ticket?.length ?? 0), tagAt);
  const body = decrypt(toResponder, nonceIn(bytes), { ciphertext, tag: bytes.subarray(tagAt) });
  if (body === null || ticket === null) return body && { keyInfo: null };
  const name = toBinaryString(body, keyInfoNameAt, keyInfoNameAt + body[0]!);
  const childBytes = readU16(body, 1);
  const child = childBytes === 0 ? null : body.slice(keyInfoChildAt, keyInfoChildAt + childBytes);
  const keyInfo = { id: idInTicket(ticket), name, child };
  return isKeyName(name) && bytesEqual(ticketOf(keyInfo), ticket) ? { keyInfo } : null;
}

export function decodeOpen(bytes: Uint8Array, cluster: number) {
  const nonceAt = headerBytes + 1;
  const cookieAt = nonceAt + nonceBytes;
  const node = readU16(bytes, openBytes - tagBytes - 8) as NodeId | 0;
  const incarnation = readU48(bytes, openBytes - tagBytes - 6);
  return {
    proof: {
      role: roles[bytes[headerBytes]!],
      nonce: bytes.subarray(nonceAt, cookieAt),
      cookie: bytes.subarray(cookieAt, cookieAt + macBytes),
      hasStream: (readU32(bytes, 10) & streamFeature) !== 0,
      knowsTimes: (readU32(bytes, 10) & timesFeature) !== 0,
    },
    initiator: { cluster, node, incarnation } satisfies Endpoint,
  };
}
