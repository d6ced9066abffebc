/**
 * Finds a leader whose commits are slow. Such a leader may still serve every call, so this is only
 * advice, and does not change the state of the diagnosis.
 */

import type { Durations, NodeActivity } from "../protocol/activity.ts";
import { type FeedMessage, statusOf } from "./reports/cluster-activity.ts";

const limits = {
  commitMsMin: 250,
  /**
   * The leader is the cause if each follower's round trip to it takes at least `roundTripMsMin`, and
   * `slownessMin` times as long as a round trip between two followers.
   */
  roundTripMsMin: 100,
  slownessMin: 5,
} as const;

export type SlowLeader = {
  readonly node: number;
  /** The recent duration of a commit. If there was no write, it is estimated from the round trips. */
  readonly commitMs: number;
  /** A voter with faster links, or null if nothing shows that the leader itself is the cause. */
  readonly fasterNode: number | null;
};

/** Compares the nodes' latest messages with an `earlier` poll. */
export function findSlowLeader(
  messages: readonly FeedMessage[],
  earlier: readonly FeedMessage[],
): SlowLeader | null {
  const leader = messages
    .flatMap((message) => statusOf(message) ?? [])
    .filter(({ role }) => role === "leader")
    .sort((a, b) => b.term - a.term)[0];
  if (leader === undefined) return null;
  const { id: node, members } = leader;
  const activityIn = (poll: readonly FeedMessage[], id: number): NodeActivity | null =>
    poll.find((message) => message.node === id)?.activity ?? null;
  // A leader that pauses delays only some probes, so the worse poll counts.
  const roundTripMs = (from: number, to: number): number | null => {
    const links = [earlier, messages].flatMap((poll) => activityIn(poll, from)?.links ?? []);
    const samples = links.flatMap((link) => (link.from === to ? (link.roundTripMs ?? []) : []));
    return samples.length === 0 ? null : Math.max(...samples);
  };
  const followers = members.voters.filter((id) => id !== node);
  const toLeader = followers.flatMap((id) => roundTripMs(id, node) ?? []);
  const toLeaderMs = toLeader.length === 0 ? 0 : Math.min(...toLeader);
  const isFaster = (id: number): boolean =>
    followers.some((to) => limits.slownessMin * (roundTripMs(id, to) ?? Infinity) <= toLeaderMs);
  const fasterNode = toLeaderMs < limits.roundTripMsMin ? null : (followers.find(isFaster) ?? null);
  const commitsIn = (poll: readonly FeedMessage[]) => activityIn(poll, node)?.durations.commit;
  const before = commitsIn(earlier);
  const measuredMs = before === undefined ? 0 : (meanMs(commitsIn(messages), before) ?? 0);
  const commitMs = Math.round(Math.max(measuredMs, toLeaderMs));
  return fasterNode !== null || commitMs >= limits.commitMsMin
    ? { node, commitMs, fasterNode }
    : null;
}

export function formatSlowLeader({ node, commitMs, fasterNode }: SlowLeader): string {
  const problem = `node ${node} needs about ${commitMs} ms to commit a write`;
  return fasterNode === null
    ? `${problem}; check the load, and the nodes' disks and links`
    : `${problem}, because it or its link is slow; run \`rusty-boat cluster transfer ${fasterNode}\``;
}

/** Returns the mean of the durations recorded since `before`, or null if there are none. */
export function meanMs(now: Durations | undefined, before: Durations | undefined): number | null {
  const sum = (counts: readonly number[] = []) => counts.reduce((total, count) => total + count, 0);
  const count = sum(now?.counts) - sum(before?.counts);
  return now === undefined || count <= 0 ? null : (now.sumMs - (before?.sumMs ?? 0)) / count;
}
