/**
 * Determines whether a journal that cannot be opened belongs to a single-node cluster. The advice
 * in the error message depends on that.
 */

import { memberIds } from "../raft/membership.ts";
import { type SegmentFile, scanJournal } from "./scan.ts";

/**
 * Returns true if the node that owns the files is the only member in the latest readable
 * configuration. Returns false if that cannot be determined. The scan continues past damaged
 * ranges, because other nodes may have joined later.
 */
export function isOnlyMember(files: readonly SegmentFile[]): boolean {
  const options = { from: "any-segment", keep: "entries", policy: "salvage" } as const;
  // Scanning the last segment is enough, because its header repeats the configuration from the
  // earlier ones.
  const { first, state, problem } = scanJournal(files.slice(-1), options);
  if (first === null || state === null) return false;
  if (problem !== null && problem.kind !== "torn-write" && problem.kind !== "damaged") return false;
  return memberIds(state.configuration).join() === `${first.identity.node}`;
}
