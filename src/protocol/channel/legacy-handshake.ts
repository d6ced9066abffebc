/**
 * The handshake of releases that do not support Noise. After the challenge (handshake.ts), the
 * initiator derives the channel's keys and sends `open`, followed at once by its datagrams.
 *
 *    f2 open  u48 channel ID, u32 features, u8 role, 16 nonce, 16 cookie, u16 node,
 *             u48 incarnation, 16 tag of an empty body
 *    f8       Like f2, for a named key. The tag is preceded by a 32-byte ticket and the encrypted
 *             description of the key.
 *
 * The challenge's MAC covers its code and the open's tag covers its features, so both processes
 * agree on whether streams are used.
 *
 * The keys depend only on the role key and on values that are visible on the network. Anyone who
 * records a channel and later obtains the role key can therefore decrypt the recording.
 */

import { emptyBytes, encodeUtf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { readU16, readU32, readU48, writeU16, writeU48 } from "../../base/little-endian.ts";
import { datagramLimits, type Endpoint, legacyNonceIn, writeHeader } from "../datagram.ts";
import {
  type CipherKey,
  decrypt,
  deriveBytes,
  encrypt,
  type Role,
  type RoleKey,
  roles,
  takeCipherKey,
} from "../encryption.ts";
import { ticketBytes, ticketOf } from "../named-keys.ts";
import { cookieBytes } from "./cookies.ts";
import {
  type Challenge,
  type Credential,
  codes,
  decodeFeatures,
  decodeKeyInfo,
  encodeFeatures,
  encodeKeyInfo,
  endpointBytes,
  type Introduction,
  keyInfoBytes,
  nonceBytes,
  writeEndpoint,
} from "./handshake.ts";

const { headerBytes, tagBytes } = datagramLimits;
const nonceAt = headerBytes + 1;
const cookieAt = nonceAt + nonceBytes;
const nodeAt = cookieAt + cookieBytes;
/** End offset of the fields that are common to both forms of `open`. */
const fieldsEnd = nodeAt + 8;
export const openBytes = fieldsEnd + tagBytes;
export const openNamedBytes = openBytes + ticketBytes + keyInfoBytes;

export type LegacyKeys = {
  /** The channel ID, which appears in the header of each datagram on the channel. */
  readonly id: number;
  readonly toResponder: CipherKey;
  readonly toInitiator: CipherKey;
};

/**
 * Derives a channel's ID and keys with HKDF-SHA-256. Changing the nonce, the cookie or either
 * identity produces different keys.
 */
export function deriveLegacyKeys(
  key: RoleKey,
  { nonce, cookie, responder }: Omit<Challenge, "hasStream">,
  { node, incarnation }: Pick<Endpoint, "node" | "incarnation">,
): LegacyKeys {
  const endpointsAt = nonceBytes + cookieBytes;
  const salt = new Uint8Array(endpointsAt + 2 * endpointBytes);
  salt.set(nonce);
  salt.set(cookie, nonceBytes);
  writeEndpoint(salt, endpointsAt, responder);
  writeEndpoint(salt, endpointsAt + endpointBytes, {
    cluster: responder.cluster,
    node,
    incarnation,
  });
  const label = encodeUtf8("rusty-boat channel, version 1");
  const bytes = deriveBytes({ input: key.bytes, salt, label }, 70);
  return {
    id: readU48(bytes, 64),
    toResponder: takeCipherKey(bytes.subarray(0, 32)),
    toInitiator: takeCipherKey(bytes.subarray(32, 64)),
  };
}

export function encodeOpen(
  { id, toResponder }: LegacyKeys,
  { role, nonce, cookie }: Pick<Challenge, "nonce" | "cookie"> & { readonly role: Role },
  introduction: Introduction,
): Uint8Array {
  const { keyInfo } = introduction;
  const bytes = new Uint8Array(keyInfo === null ? openBytes : openNamedBytes);
  const code = keyInfo === null ? codes.open : codes.openNamed;
  writeHeader(bytes, code, id, encodeFeatures(introduction));
  bytes[headerBytes] = roles.indexOf(role);
  bytes.set(nonce, nonceAt);
  bytes.set(cookie, cookieAt);
  writeU16(bytes, nodeAt, introduction.node);
  writeU48(bytes, nodeAt + 2, introduction.incarnation);
  const body = keyInfo === null ? emptyBytes : encodeKeyInfo(keyInfo);
  const { ciphertext, tag } = encrypt(toResponder, legacyNonceIn(bytes), body);
  if (keyInfo !== null) bytes.set(ticketOf(keyInfo), fieldsEnd);
  bytes.set(ciphertext, bytes.length - tagBytes - body.length);
  bytes.set(tag, bytes.length - tagBytes);
  return bytes;
}

/** Reads the fields of an `open` message that are needed to authenticate the message. */
export const decodeOpen = (
  bytes: Uint8Array,
): Credential & Pick<Challenge, "nonce" | "cookie"> & Pick<Endpoint, "node" | "incarnation"> => ({
  role: roles[bytes[headerBytes]!],
  ticket: bytes[3] === codes.openNamed ? bytes.subarray(fieldsEnd, fieldsEnd + ticketBytes) : null,
  nonce: bytes.subarray(nonceAt, cookieAt),
  cookie: bytes.subarray(cookieAt, nodeAt),
  node: readU16(bytes, nodeAt) as NodeId | 0,
  incarnation: readU48(bytes, nodeAt + 2),
});

/**
 * Authenticates an `open` message. Returns null if the sender does not have the given channel keys.
 * With a named key, the channel keys are derived from the ticket in the message. In that case, this
 * function also returns null if the message's `KeyInfo` does not match the ticket.
 */
export function verifyOpen(
  { id, toResponder }: LegacyKeys,
  bytes: Uint8Array,
): Introduction | null {
  if (id !== readU48(bytes, 4)) return null;
  const { ticket, node, incarnation } = decodeOpen(bytes);
  const ciphertext = bytes.subarray(fieldsEnd + (ticket?.length ?? 0), -tagBytes);
  const sealed = { ciphertext, tag: bytes.subarray(-tagBytes) };
  const body = decrypt(toResponder, legacyNonceIn(bytes), sealed);
  if (body === null) return null;
  const keyInfo = ticket === null ? null : decodeKeyInfo(body, ticket);
  if (ticket !== null && keyInfo === null) return null;
  return { node, incarnation, keyInfo, ...decodeFeatures(readU32(bytes, 10)) };
}
