/**
 * A *marker read* fetches the values for the equal reads that a write has passed (marker.ts). It goes
 * through the log right before their marker, so a compaction cannot take the values away. The store
 * does not cache its reply, so a retry can see later writes. Its revision then exceeds the marker's.
 */
import { must } from "../../base/assert.ts";
import type { Revision } from "../../base/ids.ts";
import { listAllKeys, type Operation, type Reply } from "../../operations/command.ts";
import { type Call, createCall, isInCore } from "../call.ts";
import { createLink } from "../link.ts";
import type { RequestResult } from "../request.ts";
import { keysOf } from "./marker.ts";

export type MarkerRead = {
  readonly call: Call;
  /** The passed reads that it answers. */
  readonly reads: readonly Call[];
  /** The space that it has reserved (reply-budget.ts). */
  readonly replyBytes: number;
};

/** The reads of one marker leave at once, even if the window is full. */
export const markerReadsMax = 256;

/** Returns the sets of reads that can share a marker read. */
export function groupEqualReads(reads: readonly Call[]): readonly (readonly Call[])[] {
  const groups = new Map<string, Call[]>();
  for (const read of reads) {
    const name = JSON.stringify([read.operation.kind, keysOf(read)]);
    const group = groups.get(name);
    if (group === undefined) groups.set(name, [read]);
    else group.push(read);
  }
  return [...groups.values()];
}

export function createMarkerRead(
  marker: Call,
  reads: readonly Call[],
  replyBytes: number,
): MarkerRead {
  const operation = withRevision(reads[0]!.operation);
  const call = createCall(operation, marker.deadline, { consistency: "logged" });
  call.link = createLink("read");
  call.link.after = must(marker.link, "a marker has a link").after;
  call.writeLane = marker.writeLane;
  call.line = marker.line;
  call.extendDeadline = marker.extendDeadline;
  return { call, reads, replyBytes };
}

/** A `get` becomes a `list`, because its own reply does not report the store's revision. */
function withRevision(operation: Operation): Operation {
  if (operation.kind !== "get") return operation;
  const { key } = operation;
  return { ...listAllKeys, from: key, to: `${key}\0`, limit: 1, includeValues: true };
}

/** Call it once the marker has its result. If the leader has refused the read, it comes too late. */
export const mayStillAnswer = ({ call }: MarkerRead): boolean => isInCore(call) && !call.wasBusy;

export type Passing = {
  readonly markerRead: MarkerRead;
  readonly marker: Call;
  readonly revision: Revision;
};

/**
 * Returns the result for a passed read, or null unless the marker read has run before the marker, in
 * its store.
 */
export function resultFor(read: Call, passing: Passing): RequestResult | null {
  const { result, store } = passing.markerRead.call;
  if (result?.kind !== "committed" || store !== passing.marker.store) return null;
  const { reply } = result;
  // The values are too large for one reply, so the transaction itself would have been refused.
  if (reply.kind === "txn-refused") return result;
  if (reply.kind !== "listed" && reply.kind !== "transacted") return null;
  if (reply.revision > passing.revision) return null;
  if (read.pin !== undefined) {
    read.pin.store ??= store ?? undefined;
    if (read.pin.store?.isReplaced === true) return null;
  }
  if (reply.kind === "listed") return { ...result, reply: withOwnValue(replyOfGet(reply)) };
  return { ...result, reply: { ...reply, replies: reply.replies.map(withOwnValue) } };
}

function replyOfGet({ items: [item] }: Extract<Reply, { kind: "listed" }>): Reply {
  if (item === undefined) return { kind: "absent" };
  const { key: _, value, ...metadata } = item;
  return { kind: "found", ...metadata, value: must(value, "the read includes the value") };
}

/** The value is copied, because a caller may modify it. */
const withOwnValue = <Kind extends Reply>(reply: Kind): Kind =>
  reply.kind === "found" ? { ...reply, value: new Uint8Array(reply.value) } : reply;
