/**
 * Administration: membership changes, leadership transfer and upgrades. A request states the desired result, so it can be retried
 * until that result is reached. It also names the configuration or term that it expects (`expectedVersion`), so a late
 * duplicate has no effect.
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

/** Without an incarnation, a server could not be distinguished from the same server with a wiped disk. */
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
       * Log index of the configuration that is to be changed. If null, a "version-conflict" response supplies the index.
       */
      expectedVersion: nullable(index),
    },
  ],
  transfer: [
    1,
    {
      /** null: the most up-to-date voter. */
      target: nullable(node),
      /** Term of the leader that is to be replaced. If null, a "version-conflict" response supplies the term. */
      expectedVersion: nullable(term),
    },
  ],
  /** Raises the feature level of the cluster to at least this one. */
  upgrade: [2, { level }],
});
export type AdminCommand = ValueOf<typeof adminCommand>;

export const adminRequestSchema = struct({ id: uint, command: adminCommand });
export type AdminRequest = ValueOf<typeof adminRequestSchema>;

/** Returns the id of an admin request whose command this release cannot decode, or null if the body has no id. */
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
  /** Only for "upgrade": a member has not said yet which levels it supports. */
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
  /** A member, or a node that asks to become one, does not support the feature level. */
  "release-too-old": 9,
  /** The node cannot decode the command. */
  "unknown-request": 10,
});
export type AdminPendingReason = ValueOf<typeof pendingReason>;
export type AdminRefusalReason = ValueOf<typeof adminRefusalReason>;

const adminOutcome = union({
  /** The requested state is reached and committed. */
  done: [0, {}],
  /** Not done yet; the client retries. */
  pending: [1, { reason: pendingReason }],
  "not-leader": [2, { leader: nullable(node), address: nullable(addressText) }],
  /** A retry does not help. */
  refused: [3, { reason: adminRefusalReason }],
  /** `expectedVersion` is null or outdated. The fields are the current values. */
  "version-conflict": [4, { configurationIndex: index, term }],
});
export type AdminOutcome = ValueOf<typeof adminOutcome>;

export const adminResponseSchema = struct({ id: uint, outcome: adminOutcome });
export type AdminResponse = ValueOf<typeof adminResponseSchema>;
