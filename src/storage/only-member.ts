/**
 * Determines whether a journal that cannot be opened belongs to a single-node cluster, so that the
 * error message can give suitable advice.
 */

import { memberIds } from "../raft/membership.ts";
import { type SegmentFile, scanJournal } from "./scan.ts";

/**
 * Returns true if the latest readable configuration lists the journal's own node as the only
 * member. Returns false if the membership cannot be determined. The scan continues past damaged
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
