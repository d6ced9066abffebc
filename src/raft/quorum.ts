/**
 * Quorum calculations. A joint configuration requires a majority of both voter groups (dissertation
 * 4.3). In any other configuration, `outgoing` is empty, and an empty group never affects the
 * result.
 */
import { assert } from "../base/assert.ts";
import type { LogIndex, NodeId } from "../base/ids.ts";
import { logIndex, minIndex } from "../base/ids.ts";
import type { Configuration } from "./types.ts";

/** Returns the size of a majority of `count` voters, such as 3 out of 4 or 3 out of 5. */
export const majority = (count: number): number => Math.floor(count / 2) + 1;

export type VoteResult = "won" | "lost" | "pending";

/**
 * Determines the outcome of an election so far. `voteOf` returns whether a server granted its vote,
 * or null if it has not responded.
 */
export function tallyVotes(
  configuration: Configuration,
  voteOf: (id: NodeId) => boolean | null,
): VoteResult {
  const first = tallyGroupVotes(configuration.voters, voteOf);
  const second = tallyGroupVotes(configuration.outgoing, voteOf);
  if (first === "lost" || second === "lost") return "lost";
  return first === "won" && second === "won" ? "won" : "pending";
}

function tallyGroupVotes(
  group: readonly NodeId[],
  voteOf: (id: NodeId) => boolean | null,
): VoteResult {
  if (group.length === 0) return "won";
  let granted = 0;
  let rejected = 0;
  for (const id of group) {
    const vote = voteOf(id);
    if (vote === true) granted += 1;
    else if (vote === false) rejected += 1;
  }
  const needed = majority(group.length);
  if (granted >= needed) return "won";
  return group.length - rejected < needed ? "lost" : "pending";
}

/** The quorum value of an empty group, which never limits the result. */
const unbounded = Number.POSITIVE_INFINITY;

/**
 * Returns the highest value that a quorum has reached. Used for log indexes, heartbeat rounds and
 * timestamps.
 */
export function quorumValue(
  configuration: Configuration,
  valueFor: (id: NodeId) => number,
): number {
  const first = majorityValue(configuration.voters, valueFor);
  const second = majorityValue(configuration.outgoing, valueFor);
  return Math.min(first, second);
}

function majorityValue(group: readonly NodeId[], valueFor: (id: NodeId) => number): number {
  if (group.length === 0) return unbounded;
  // This runs several times per batch of inputs, so it uses an insertion sort (descending) into a
  // reused array.
  let count = 0;
  for (const id of group) {
    const value = valueFor(id);
    let at = count++;
    for (; at > 0 && sortedScratch[at - 1]! < value; at--)
      sortedScratch[at] = sortedScratch[at - 1]!;
    sortedScratch[at] = value;
  }
  return sortedScratch[majority(group.length) - 1]!;
}

const sortedScratch: number[] = [];

/**
 * Returns the highest log index that a quorum has on disk, capped at `last` (paper Fig. 2, last
 * rule for leaders).
 */
export function quorumMatchIndex(
  configuration: Configuration,
  matchIndexOf: (id: NodeId) => LogIndex,
  last: LogIndex,
): LogIndex {
  assert(configuration.voters.length > 0, "the configuration has a voter");
  const index = quorumValue(configuration, matchIndexOf);
  return minIndex(logIndex(Math.min(index, last)), last);
}
