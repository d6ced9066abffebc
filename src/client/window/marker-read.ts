/**
 * A *marker read* fetches one key for the `get` calls that a write has passed (marker.ts). It goes
 * through the log right before their marker, so a compaction cannot take the value away. The store
 * does not cache its reply, so a retry can see later writes. Its revision then exceeds the marker's.
 */
import { must } from "../../base/assert.ts";
import type { Revision } from "../../base/ids.ts";
import { listAllKeys } from "../../store/operations/command.ts";
import { type Call, createCall, isInCore } from "../call.ts";
import { createLink } from "../link.ts";
import type { RequestResult } from "../request.ts";

export type MarkerRead = {
  readonly key: string;
  readonly call: Call;
  readonly gets: readonly Call[];
};

/** The reads of one marker leave at once, even if the window is full. */
const readsMax = 16;

const keyOf = ({ operation }: Call): string => ("key" in operation ? operation.key : "");

/** Returns false if there are no calls to pass, or if the write must wait for so many keys. */
export const mayBePassed = (gets: readonly Call[]): boolean =>
  gets.length > 0 && new Set(gets.map(keyOf)).size <= readsMax;

export function createMarkerReads(marker: Call, gets: readonly Call[]): readonly MarkerRead[] {
  return [...new Set(gets.map(keyOf))].map((key) => ({
    key,
    call: createRead(marker, key),
    gets: gets.filter((get) => keyOf(get) === key),
  }));
}

/** The read is a `list`, because a `get` does not report the store's revision. */
function createRead(marker: Call, key: string): Call {
  const operation = { ...listAllKeys, from: key, to: `${key}\0`, limit: 1, includeValues: true };
  const call = createCall(operation, marker.deadline, { consistency: "logged" });
  call.link = createLink("read");
  call.link.after = must(marker.link, "a marker has a link").after;
  call.lane = marker.lane;
  call.line = marker.line;
  call.extendDeadline = marker.extendDeadline;
  return call;
}

/** Call it once the marker has its result. If the leader has refused the read, it comes too late. */
export const mayStillAnswer = ({ call }: MarkerRead): boolean => isInCore(call) && !call.wasBusy;

type Passing = { readonly read: MarkerRead; readonly marker: Call; readonly revision: Revision };

/** Returns the result for a `get`, or null unless the read has run before the marker, in its store. */
export function resultFor(get: Call, { read, marker, revision }: Passing): RequestResult | null {
  const { result, store } = read.call;
  if (result?.kind !== "committed" || result.reply.kind !== "listed") return null;
  if (result.reply.revision > revision || store !== marker.store) return null;
  if (get.pin !== undefined) {
    get.pin.store ??= store ?? undefined;
    if (get.pin.store?.isReplaced === true) return null;
  }
  const [item] = result.reply.items;
  if (item === undefined) return { ...result, reply: { kind: "absent" } };
  const { key: _, value, ...metadata } = item;
  // The value is copied, because a caller may modify it.
  const copy = new Uint8Array(must(value, "the read includes the value"));
  return { ...result, reply: { kind: "found", ...metadata, value: copy } };
}
