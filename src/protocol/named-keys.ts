/**
 * Derives named keys and their child keys. MAC is HMAC-SHA-256, with a distinct label for each use.
 *
 *    id         MAC(seed, label), 16 bytes. The key's creator picks a random seed and then
 *               discards it.
 *    named key  MAC(peer key, label, id). Only nodes can compute it. They give it to an operator
 *               who presents the seed.
 *    digest     MAC(label, rights and expiry of a child key), 16 bytes.
 *    child key  MAC(named key, label, digest). The holder of the named key can compute it without
 *               contacting the cluster.
 *
 * The ID and the digest are public, and neither reveals the seed. The log contains the ID. A
 * handshake contains the ID and the digest, which together are called the key's *ticket*. A node
 * derives the key from the ticket, so a handshake needs no replicated state. Rights are checked
 * afterwards (replica/access-gate.ts).
 */
import { concat, encodeUtf8, fromHex } from "../base/bytes.ts";
import type { IssuedKey, KeyInfo } from "../machine/access.ts";
import { computeMac, deriveSubkey, macBytes, type RoleKey, toRoleKey } from "./encryption.ts";

export const namedKeyLimits = {
  nameBytesMax: 64,
  /**
   * Maximum size of a child key's encoded rights. The rights are sent in a handshake message, and
   * that message must fit in the smallest datagram.
   */
  childBytesMax: 768,
} as const;

export const seedBytes = 32;
export const ticketBytes = 2 * macBytes;

export const keyNameRule = `a name must have 1 to ${namedKeyLimits.nameBytesMax} letters, digits, ".", "_" or "-", and start with a letter or digit`;

export const isKeyName = (name: string): boolean =>
  name.length <= namedKeyLimits.nameBytesMax && /^[a-z0-9][\w.-]*$/i.test(name);

export const isChildSize = (child: Uint8Array): boolean =>
  child.length <= namedKeyLimits.childBytesMax;

export const isKeyId = (id: string): boolean => /^[0-9a-f]{32}$/.test(id);

const labels = {
  id: encodeUtf8("rusty-boat named key id, version 1"),
  key: encodeUtf8("rusty-boat named key, version 1"),
  digest: encodeUtf8("rusty-boat child digest, version 1"),
  child: encodeUtf8("rusty-boat child key, version 1"),
} as const;

export function issueKey(peerKey: RoleKey, seed: Uint8Array): IssuedKey {
  const id = computeMac(seed, labels.id).toHex();
  return { id, bytes: deriveNamedKey(peerKey, id), secret: peerKey.id };
}

export const deriveNamedKey = (peerKey: RoleKey, id: string): Uint8Array =>
  deriveSubkey(peerKey.bytes, labels.key, fromHex(id)!);

export const childDigest = (child: Uint8Array): Uint8Array => computeMac(labels.digest, child);

export const deriveChildKey = (namedKey: Uint8Array, child: Uint8Array): Uint8Array =>
  deriveSubkey(namedKey, labels.child, childDigest(child));

/**
 * Returns the ticket that identifies a key in a handshake. For a child key, the ticket is the key's
 * ID followed by the child digest. For any other named key, zeros take the place of the digest.
 */
export const ticketOf = ({ id, child }: KeyInfo): Uint8Array =>
  concat([fromHex(id)!, child === null ? new Uint8Array(macBytes) : childDigest(child)]);

export const idInTicket = (ticket: Uint8Array): string => ticket.subarray(0, macBytes).toHex();

/** Derives the named key or child key that the sender of this ticket must hold. */
export function keyOfTicket(peerKey: RoleKey, ticket: Uint8Array): RoleKey {
  const namedKey = deriveNamedKey(peerKey, idInTicket(ticket));
  const digest = ticket.subarray(macBytes);
  const isChild = digest.some((byte) => byte !== 0);
  return toRoleKey(isChild ? deriveSubkey(namedKey, labels.child, digest) : namedKey);
}
