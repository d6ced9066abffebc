/**
 * Messages for cluster administration: membership changes, leadership transfers and upgrades. A
 * request states the desired result, so a client can retry it until that result is reached. A
 * membership change or a transfer also names the configuration or term that it applies to
 * (`expectedVersion`). This keeps a delayed duplicate from having any effect.
 */

import { type Address, formatAddress, parseAddress } from "../base/address.ts";
import type { ConfigurationChange } from "../raft/configuration-change.ts";
import type { MemberInfo } from "../raft/types.ts";
import { isEncodableHost } from "./entry.ts";
import { unpacker } from "./messagepack.ts";
import {
  addressText,
  array,
  index,
  level,
  node,
  nullable,
  oneOf,
  positive,
  type Schema,
  struct,
  term,
  text,
  uint,
  union,
  type ValueOf,
} from "./schema.ts";

const address = text.convert<Address>(formatAddress, (encoded) => {
  const parsed = parseAddress(encoded);
  return parsed !== null && isEncodableHost(parsed.host) ? parsed : undefined;
});

/**
 * A member with a known address and incarnation. The incarnation identifies the server's data
 * folder, so that a server whose disk was wiped is not mistaken for the original member.
 */
const member: Schema<MemberInfo> = struct({
  id: node,
  address: nullable(address),
  incarnation: nullable(positive),
}).where((info) => info.address !== null && info.incarnation !== null);

const encodedChange = union({
  add: [0, { member, replaces: nullable(node) }],
  promote: [1, { id: node }],
  remove: [2, { id: node }],
  move: [3, { member }],
});
const change = encodedChange.convert<ConfigurationChange>(
  (requested) => (requested.kind === "add" ? { replaces: null, ...requested } : requested),
  (decoded) => {
    if (decoded.kind !== "add") return decoded;
    const { replaces, ...added } = decoded;
    return replaces === null ? added : { ...added, replaces };
  },
);

const adminCommand = union({
  change: [
    0,
    {
      changes: array(change, 64).where(({ length }) => length > 0),
      /**
       * Log index of the configuration to change. A client that does not know the index passes
       * null. The leader then answers with a "version-conflict" that contains the current index.
       */
      expectedVersion: nullable(index),
    },
  ],
  transfer: [
    1,
    {
      /** The node that should become leader, or null for the most up-to-date voter. */
      target: nullable(node),
      /**
       * Term of the leader to replace. A client that does not know the term passes null. The leader
       * then answers with a "version-conflict" that contains the current term.
       */
      expectedVersion: nullable(term),
    },
  ],
  /** Raises the cluster's feature level to at least `level`. */
  upgrade: [2, { level }],
});
export type AdminCommand = ValueOf<typeof adminCommand>;

export const adminRequestSchema = struct({ id: uint, command: adminCommand });
export type AdminRequest = ValueOf<typeof adminRequestSchema>;

/**
 * Extracts just the ID from an admin request, so that the node can send a rejection even if it
 * cannot decode the command. Returns null if the body has no ID.
 */
export const decodeAdminRequestId = (body: Uint8Array): number | null =>
  unpacker.begin(body) === null ? null : unpacker.uint48();

const pendingReason = oneOf({
  started: 0,
  "transferring-leadership": 1,
  "change-in-progress": 2,
  "no-commit-in-term": 3,
  "not-caught-up": 4,
  "would-lose-quorum": 5,
  /** The member has not responded at its new address yet. */
  "address-not-confirmed": 6,
  /** A member has not yet reported which feature levels it supports. Used only for "upgrade". */
  "level-not-confirmed": 7,
});
const adminRefusalReason = oneOf({
  "unknown-member": 0,
  "other-incarnation": 1,
  "address-taken": 2,
  "last-voter": 3,
  "too-many-members": 4,
  "not-a-voter": 5,
  "no-successor": 6,
  "local-address": 7,
  "not-permitted": 8,
  /** A member, or a node that is trying to join, does not support the required feature level. */
  "release-too-old": 9,
  /** The node cannot decode the command. */
  "unknown-request": 10,
  /** The leader would create a second cluster after losing its disk, so it gets no other member. */
  "bootstrap-enabled": 11,
});
export type AdminPendingReason = ValueOf<typeof pendingReason>;
export type AdminRefusalReason = ValueOf<typeof adminRefusalReason>;

const adminOutcome = union({
  /** The requested state has been reached and committed. */
  done: [0, {}],
  /** The request is not complete yet, and the client should retry. */
  pending: [1, { reason: pendingReason }],
  "not-leader": [2, { leader: nullable(node), address: nullable(addressText) }],
  /** The request was rejected, and retrying will not help. */
  refused: [3, { reason: adminRefusalReason }],
  /**
   * `expectedVersion` was null or out of date. `configurationIndex` and `term` give the current
   * version.
   */
  "version-conflict": [4, { configurationIndex: index, term }],
});
export type AdminOutcome = ValueOf<typeof adminOutcome>;

export const adminResponseSchema = struct({ id: uint, outcome: adminOutcome });
export type AdminResponse = ValueOf<typeof adminResponseSchema>;
