/**
 * A *marker* lets a write pass the reads of its keys that are still waiting for earlier writes. If
 * the write waited for them instead, alternating reads and writes would take two round trips each.
 *
 * The marker is a write that changes nothing, and goes into the log right before the passing write.
 * Its reply names the store's revision at that point, even after a retry. The passed reads usually
 * receive their values from reads that travel with the marker (marker-read.ts). If such a read is
 * lost or refused, they read at the marker's revision (revision-read.ts).
 */
import { must } from "../../base/assert.ts";
import { addMs, type Millis, noRevision, type Revision } from "../../base/ids.ts";
import type { GetOperation, Operation } from "../../operations/command.ts";
import { type Call, createCall, isUnsent, type Link } from "../call.ts";
import { createLink, findLinks, replaceLink } from "../link.ts";
import type { Rejection, RequestResult } from "../request.ts";
import { backlogLimits } from "./backlog.ts";

/** It deletes an empty range, which needs no permission and works even in a full store. */
const markerOperation: Operation = {
  kind: "delete-range",
  prefix: "",
  from: "\0",
  to: "\0",
};

/**
 * Returns true for a `get`, and for a transaction of only `get` steps without conditions. Other
 * reads could not be repeated at the marker's revision.
 */
export function isPassable({ role, operation }: Call): boolean {
  if (role !== "keyed-read") return false;
  if (operation.kind !== "txn") return operation.kind === "get";
  const { compare, success } = operation;
  const isUnconditional = compare.kind === "and" && compare.operands.length === 0;
  return isUnconditional && success.every(({ kind }) => kind === "get");
}

/** Returns the keys of a passable read, in the order of its steps. */
export function keysOf({ operation }: Call): readonly string[] {
  const steps = operation.kind === "txn" ? operation.success : [operation];
  return steps.map((step) => (step as GetOperation).key);
}

const linkOf = ({ link }: Call): Link => must(link, "a following read has a link");

/** Returns the links that a read must follow, and that its marker must therefore follow. */
export const writesBefore = (read: Call): readonly Link[] =>
  findLinks(linkOf(read).after, ({ kind, state }) => kind !== "read" && state !== "closed");

/** Creates the marker for these reads. Whatever had to follow them now follows the marker. */
export function createMarker(reads: readonly Call[], now: Millis): Call {
  const link = createLink("write");
  link.state = "abandoned";
  link.isMarker = true;
  link.isLarge = reads.some((read) => linkOf(read).isLarge);
  link.after = [...new Set(reads.flatMap(writesBefore))];
  for (const read of reads) {
    read.stopFollowing?.();
    replaceLink(linkOf(read), link);
    read.link = null;
  }
  const { defaultTimeoutMs } = backlogLimits;
  const marker = createCall(markerOperation, addMs(now, defaultTimeoutMs));
  marker.link = link;
  marker.writeLane = link.isLarge ? "large" : "small";
  marker.line = marker.writeLane;
  marker.extendDeadline = (later) => addMs(later, reads.some(isUnsent) ? defaultTimeoutMs : 0);
  return marker;
}

/** Returns the revision that the passed reads must see, or the reason why they cannot. */
export function readMarker(result: RequestResult): Revision | Rejection {
  if (result.kind === "committed" && result.reply.kind === "range-deleted")
    return result.reply.revision;
  // If the client may not write at all, no write can have passed, and the current value is right.
  const reason = result.kind === "rejected" ? result.reason.kind : null;
  if (reason === "refused" || reason === "denied") return noRevision;
  const isReplaced = result.kind === "unknown" && result.reason === "store-replaced";
  return { kind: isReplaced ? "store-replaced" : "overwritten" };
}
