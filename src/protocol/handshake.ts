/**
 * The messages that open a channel (secure-channels.ts). Magic and version as in datagram.ts, then u8 code, and these
 * fields (a bare number counts bytes):
 *    f0 hello      u8 role, 16 nonce, u32 ids of up to two keys (0: none), u8 features, zeros up to 68 bytes
 *    f1 challenge  16 nonce, 16 cookie, u48 cluster, u16 node, u48 incarnation, 16 MAC over all bytes before it
 *    f5            the same, if the hello has announced streams and the responder has them too
 *    f2 open       u48 channel id, u32 features, u8 role, 16 nonce, 16 cookie, u16 node, u48 incarnation, 16 tag of an empty body
 *    f3 accepted   a datagram of the channel with an empty body
 *    f4 unknown    u48 channel id
 *
 * Bit 0 of the features announces streams. A release without them sends 0 and ignores the field. The MAC covers the code of
 * the challenge, and the tag covers the features of the open, so both processes agree on them.
 */
import { type Address, formatAddress } from "../base/address.ts";
import { emptyBytes, encodeUtf8 } from "../base/bytes.ts";
import type { NodeId } from "../base/ids.ts";
import { readU16, readU32, readU48, writeU16, writeU48 } from "../base/little-endian.ts";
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
  deriveChannelKeys,
  encrypt,
  macBytes,
  type Role,
  type RoleKey,
  roles,
} from "./encryption.ts";

const { headerBytes, tagBytes } = datagramLimits;
export const nonceBytes = 16;
/** Offset of the first field of a handshake message, after magic, version and code. */
export const handshakeAt = 4;
export const keyIdsAt = handshakeAt + 1 + nonceBytes;
export const helloFeaturesAt = keyIdsAt + 4 * acceptedSecretsMax;
export const codes = {
  hello: 0xf0,
  challenge: 0xf1,
  open: 0xf2,
  accepted: 0xf3,
  unknown: 0xf4,
  challengeWithStream: 0xf5,
} as const;
/** A bit of the features in `hello` and `open`. */
export const streamFeature = 1;

export const identityBytes = 14;
export const challengeBytes = handshakeAt + nonceBytes + macBytes + identityBytes + macBytes;
/** A hello is longer than its answer, so that a forged source address cannot amplify traffic. */
export const helloBytes = challengeBytes + 2;
export const openBytes = headerBytes + 1 + nonceBytes + macBytes + 8 + tagBytes;
export const unknownBytes = handshakeAt + 6;

/** The length of the handshake message with this code; undefined for a datagram of a channel. */
export const handshakeBytesOf = (code: number): number | undefined => lengthsByCode.get(code);

const lengthsByCode: ReadonlyMap<number, number> = new Map([
  [codes.hello, helloBytes],
  [codes.challenge, challengeBytes],
  [codes.challengeWithStream, challengeBytes],
  [codes.open, openBytes],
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

/** The keys of a channel between these two processes. */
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

/** The fields of an `open` that repeat the hello and the challenge. */
export type OpenProof = {
  readonly role: Role;
  readonly nonce: Uint8Array;
  readonly cookie: Uint8Array;
  readonly hasStream: boolean;
};

export function encodeOpen(
  { id, toResponder }: ChannelKeys,
  { role, nonce, cookie, hasStream }: OpenProof,
  { node, incarnation }: Endpoint,
): Uint8Array {
  const bytes = new Uint8Array(openBytes);
  writeHeader(bytes, codes.open, id, hasStream ? streamFeature : 0);
  bytes[headerBytes] = roles.indexOf(role);
  bytes.set(nonce, headerBytes + 1);
  bytes.set(cookie, headerBytes + 1 + nonceBytes);
  writeU16(bytes, openBytes - tagBytes - 8, node);
  writeU48(bytes, openBytes - tagBytes - 6, incarnation);
  bytes.set(encrypt(toResponder, nonceIn(bytes), emptyBytes).tag, openBytes - tagBytes);
  return bytes;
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
    },
    initiator: { cluster, node, incarnation } satisfies Endpoint,
  };
}
