/** Reads the store's keys as they were at an earlier time. */

import { noRevision, type Revision, revision } from "../../base/ids.ts";
import { statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import type { ReplyOf } from "../../operations/results.ts";
import { listPage, type Read } from "./reader.ts";
import type { Recording } from "./recording.ts";

/**
 * Returns the highest store revision that any node had reported as of `time`, along with the time
 * of that report. Returns null if no report describes that time.
 */
export function revisionAt(
  recording: Recording,
  time: number,
): { readonly revision: Revision; readonly at: number } | null {
  const reports = recording.nodes.flatMap((track) => {
    const message = track.messageAt(time);
    const reported = (message && statusOf(message))?.revision ?? null;
    return reported === null ? [] : [{ revision: revision(reported), at: message!.at }];
  });
  return reports.sort((a, b) => b.revision - a.revision || b.at - a.at)[0] ?? null;
}

type KeysPage = Pick<ReplyOf<"listed">, "items" | "revision" | "continueAfter">;

export async function readKeysAt(
  read: Read,
  at: Revision | "present" | "not-recorded",
  range: { readonly prefix: string; readonly limit: number },
): Promise<KeysPage | null> {
  if (at === "not-recorded") return null;
  // A store is empty at revision 0, but a read at revision 0 would return the current keys.
  if (at === noRevision) return { items: [], revision: at, continueAfter: null };
  const wanted = at === "present" ? noRevision : at;
  return listPage(read, { ...range, includeValues: true, revision: wanted });
}
