/** Finds out whether a journal that cannot be opened belongs to a cluster of one node. The advice of its error depends on that. */

import { memberIds } from "../raft/membership.ts";
import { type SegmentFile, scanJournal } from "./scan.ts";

/**
 * Whether the latest readable configuration has only the owner of the files. Returns false if that is not known.
 * The scan continues after damaged ranges, because other nodes may have joined later.
 */
export function isOnlyMember(files: readonly SegmentFile[]): boolean {
  const options = { from: "any-segment", keep: "entries", policy: "salvage" } as const;
  // The header of the last file repeats the configuration of the earlier ones.
  const { first, state, problem } = scanJournal(files.slice(-1), options);
  if (first === null || state === null) return false;
  if (problem !== null && problem.kind !== "torn-write" && problem.kind !== "damaged") return false;
  return memberIds(state.configuration).join() === `${first.identity.node}`;
}
