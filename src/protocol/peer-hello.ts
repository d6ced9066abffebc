/** Recognizes the datagram with which one node opens a channel to another (channel/handshake.ts). */
import { readU16 } from "../base/little-endian.ts";
import { codes, handshakeAt } from "./channel/handshake.ts";
import { datagramMagic } from "./datagram.ts";
import { roles } from "./encryption.ts";

/**
 * Returns true if the datagram is a hello from a node rather than from a client. A hello is not
 * authenticated, so the result is only a hint.
 */
export const isPeerHello = (bytes: Uint8Array): boolean =>
  bytes[3] === codes.hello &&
  bytes[handshakeAt] === roles.indexOf("peer") &&
  readU16(bytes, 0) === datagramMagic;
