/**
 * A *marker* lets a write pass the `get` calls on its keys that are still waiting for earlier writes.
 * If the write waited for them instead, alternating reads and writes would take two round trips each.
 *
 * The marker is a write that changes nothing, and goes into the log right before the passing write.
 * Its reply names the store's revision at that point, even after a retry. The `get` calls usually
 * receive their values from reads that travel with the marker (marker-read.ts). If such a read is
 * lost or refused, they read at the marker's revision.
 */
import { must } from "../../base/assert.ts";
import { addMs, type Millis, noRevision, type Revision } from "../../base/ids.ts";
import type { Operation } from "../../store/operations/command.ts";
import { type Call, createCall, isUnsent } from "../call.ts";
import { closeLink, createLink, type Link } from "../link.ts";
import type { Rejection, RequestResult } from "../request.ts";
import { backlogLimits } from "./backlog.ts";

/** It deletes an empty range, which needs no permission and works even in a full store. */
const markerOperation: Operation = {
  kind: "delete-range",
  prefix: "",
  from: "\0",
  to: "\0",
};

/** Creates the marker for a write. Whatever had to follow the `get` calls now follows the marker. */
export function createMarker(write: Link, gets: readonly Call[], now: Millis): Call {
  const link = createLink("write");
  link.state = "abandoned";
  link.isMarker = true;
  link.isLarge = write.isLarge;
  link.after = write.after.filter(({ kind }) => kind === "write");
  for (const get of gets) {
    const own = must(get.link, "a following call has a link");
    get.stopFollowing?.();
    get.link = null;
    closeLink(own);
    own.after = [link];
  }
  const { defaultTimeoutMs } = backlogLimits;
  const marker = createCall(markerOperation, addMs(now, defaultTimeoutMs));
  marker.link = link;
  marker.lane = link.isLarge ? "large" : "small";
  marker.line = marker.lane;
  marker.extendDeadline = (later) => addMs(later, gets.some(isUnsent) ? defaultTimeoutMs : 0);
  return marker;
}

/** Returns the revision at which the `get` calls must read, or the reason why they cannot. */
export function readMarker(result: RequestResult): Revision | Rejection {
  if (result.kind === "committed" && result.reply.kind === "range-deleted")
    return result.reply.revision;
  // If the client may not write at all, no write can have passed, and the current value is right.
  const reason = result.kind === "rejected" ? result.reason.kind : null;
  if (reason === "refused" || reason === "denied") return noRevision;
  const isReplaced = result.kind === "unknown" && result.reason === "store-replaced";
  return { kind: isReplaced ? "store-replaced" : "overwritten" };
}

/** Returns true if a `get` has been passed, and the store no longer has the marker's revision. */
export const isOverwritten = ({ role, operation }: Call, result: RequestResult): boolean =>
  role === "keyed-read" &&
  operation.kind === "get" &&
  result.kind === "committed" &&
  result.reply.kind === "revision-unavailable";

export const overwritten: RequestResult = {
  kind: "rejected",
  reason: { kind: "overwritten" },
  requestId: null,
  nodes: [],
};
