/**
 * The part of a node's status that every client reads once a second. replica/describe.ts writes the
 * status and client/status/node-status.ts reads it, both using the type and functions in this file.
 *
 *    (node 1 (addresses (1 "10.0.0.1:7101") …) (release "0.4.0") (supported-level 4) (level 4)
 *      … (slows-writes lag 2))
 */
import { isNodeId, type NodeId } from "../base/ids.ts";
import {
  getField,
  getIntegerField,
  getTextField,
  headSymbol,
  list,
  type Sexp,
  symbol,
  tagged,
} from "../base/sexpr.ts";
import { firstLevel } from "../machine/feature-level.ts";
import type { Slowdown } from "../machine/slowdown.ts";

export type ShortStatus = {
  readonly id: NodeId;
  /** The member addresses that the node knows, by node ID. */
  readonly addresses: ReadonlyMap<NodeId, string>;
  /** The members from which the node has not received anything for a while, if there are any. */
  readonly unheard?: readonly number[];
  /** The release that the node is running. Null for a simulated node. */
  readonly release: string | null;
  /** The highest feature level that the node's release supports. */
  readonly supportedLevel: number;
  /** The cluster's feature level, as of the last entry that the node has applied. */
  readonly level: number;
  /**
   * Set by a leader that supports the next level, but would refuse its commands. Other nodes may not
   * have applied the cluster's level yet, and a new cluster may still be choosing it.
   */
  readonly isLevelSettled?: boolean;
  /** Why writes are being throttled. Null unless the node is a leader that is throttling them. */
  readonly slowdown: Slowdown | null;
  /**
   * The size of the undelivered replies that the node holds for all its clients before it drops some.
   * The full status omits it, and so do releases up to 0.10.0.
   */
  readonly replyBytesMax?: number;
  /**
   * Set if the node is still starting up and replaying its log. Only `parseShortStatus` sets this.
   */
  readonly isReplaying?: true;
};

/** The role that a node reports while it loads its snapshot and replays its log. */
export const replayingRole = "replaying";

/**
 * Formats the fields of the short status as s-expressions. The result is split into groups, so that
 * the full status can insert its other fields between the groups.
 */
export function formatShortStatus(
  status: ShortStatus,
): Record<
  "addresses" | "software" | "level" | "settled" | "slowdown" | "replies",
  readonly Sexp[]
> {
  const {
    addresses,
    release,
    supportedLevel,
    level,
    slowdown,
    replyBytesMax,
    unheard = [],
  } = status;
  return {
    addresses: [
      tagged("addresses", ...[...addresses].map(([id, address]) => list(id, address))),
      ...(unheard.length === 0 ? [] : [tagged("unheard", ...unheard)]),
    ],
    software: [
      ...(release === null ? [] : [tagged("release", release)]),
      tagged("supported-level", supportedLevel),
    ],
    level: [tagged("level", level)],
    settled: status.isLevelSettled === true ? [tagged("level-is-settled")] : [],
    slowdown:
      slowdown === null ? [] : [tagged("slows-writes", symbol(slowdown.cause), slowdown.node)],
    replies: replyBytesMax === undefined ? [] : [tagged("reply-bytes", replyBytesMax)],
  };
}

/** The only release whose status contains neither a release number nor a feature level. */
const releaseWithoutLevels = "0.1.0";

/**
 * Parses a short or full status. Returns null if the value is not a status, or if a feature level
 * is malformed.
 */
export function parseShortStatus(value: Sexp): ShortStatus | null {
  if (value.kind !== "list" || headSymbol(value) !== "node") return null;
  const id = value.items[1];
  if (id?.kind !== "integer" || !isNodeId(id.value)) return null;
  const supportedLevel = parseLevel(value, "supported-level");
  const level = parseLevel(value, "level");
  if (supportedLevel === null || level === null) return null;
  const hasLevels = getField(value, "supported-level") !== null;
  const unheard = (getField(value, "unheard") ?? []).flatMap((item) =>
    item.kind === "integer" ? item.value : [],
  );
  const replyBytesMax = getIntegerField(value, "reply-bytes");
  return {
    id: id.value,
    ...(unheard.length > 0 && { unheard }),
    addresses: parseAddresses(value),
    release: hasLevels ? getTextField(value, "release") : releaseWithoutLevels,
    supportedLevel,
    level,
    ...(getField(value, "level-is-settled") !== null && { isLevelSettled: true }),
    slowdown: parseSlowdown(value),
    ...(replyBytesMax !== null && { replyBytesMax }),
    ...(getTextField(value, "role") === replayingRole && { isReplaying: true }),
  };
}

/**
 * Parses a feature level field, or returns null if the field is malformed. A missing field is read
 * as the first level. Release 0.1.0 reports neither `level` nor `supported-level`, and a node that
 * is repairing its journal omits `level`.
 */
function parseLevel(status: Sexp, name: "level" | "supported-level"): number | null {
  if (getField(status, name) === null) return firstLevel;
  const level = getIntegerField(status, name);
  return level !== null && level >= firstLevel ? level : null;
}

function parseAddresses(status: Sexp): ReadonlyMap<NodeId, string> {
  const addresses = new Map<NodeId, string>();
  for (const member of getField(status, "addresses") ?? []) {
    const [id, address] = member.kind === "list" ? member.items : [];
    if (id?.kind === "integer" && isNodeId(id.value) && address?.kind === "string")
      addresses.set(id.value, address.text);
  }
  return addresses;
}

function parseSlowdown(status: Sexp): Slowdown | null {
  const [cause, node] = getField(status, "slows-writes") ?? [];
  if (cause?.kind !== "symbol" || node?.kind !== "integer") return null;
  const { name } = cause;
  return name === "snapshot" || name === "lag" ? { cause: name, node: node.value } : null;
}
