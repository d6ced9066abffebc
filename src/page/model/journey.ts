/**
 * Computes the timeline of one log entry: when each node received it, synced it to disk, and
 * learned that it was committed.
 */
import {
  countUntil,
  type EntryVersion,
  lastAt,
  type ProgressEvent,
  type Recording,
} from "./recording.ts";
import type { ClientWrite } from "./source.ts";

export type NodeSteps = {
  readonly node: number;
  readonly isLeader: boolean;
  readonly received: number | null;
  readonly durable: number | null;
  readonly committed: number | null;
  readonly applied: number | null;
};

export type Journey = {
  readonly index: number;
  readonly term: number | null;
  readonly operation: string | null;
  readonly key: string | null;
  /** An entry from an earlier term that some node had at the same index. */
  readonly conflicting: EntryVersion | null;
  readonly write: ClientWrite | null;
  readonly start: number;
  readonly end: number;
  readonly nodes: readonly NodeSteps[];
  /**
   * False if the nodes were too busy to record every step for this entry (see `progressLimits` in
   * replica/activity-recorder.ts).
   */
  readonly isExact: boolean;
  /** The nodes that had the entry on disk when the leader committed it. */
  readonly quorum: readonly number[];
};

type Step = "last" | "durable" | "commit" | "applied";

/**
 * Returns the timeline of the entry at `index`, ignoring events after time `at`. Returns null if no
 * node recorded the entry.
 */
export function journeyOf(
  recording: Recording,
  index: number,
  { at, writes }: { readonly at: number; readonly writes: readonly ClientWrite[] },
): Journey | null {
  // Nodes can have different entries at one index. The timeline is that of the newest term's entry.
  const [entry] = recording.nodes
    .flatMap((track) => track.entryAt(index, at) ?? [])
    .sort((a, b) => b.term - a.term);
  const isOlder = ({ term }: EntryVersion): boolean => term < (entry?.term ?? 0);
  const commits = recording.nodes.flatMap(({ id, progress }) => {
    const event = progress.find(({ commit }) => commit >= index);
    return event === undefined || event.at > at ? [] : [{ id, followers: event.followers }];
  });
  const commit = commits.find(({ followers }) => followers.length > 0);
  const recorded = recording.nodes.map((track): NodeSteps => {
    const { id, progress, entries, states } = track;
    const own = track.entryAt(index, at);
    const removedAt = Math.max(
      Number.NEGATIVE_INFINITY,
      ...(entries.get(index) ?? []).flatMap(({ removedAt }) =>
        removedAt !== null && removedAt <= at ? [removedAt] : [],
      ),
    );
    const reached = (step: Step): number | null => {
      if (own !== undefined && isOlder(own)) return null;
      return firstReaching(progress, step, { index, after: removedAt, until: at })?.at ?? null;
    };
    const received = reached("last");
    // Until the entry is committed, its leader is the node that appended it.
    const hasAppended = received !== null && lastAt(states, received)?.role === "leader";
    return {
      node: id,
      isLeader: recording.nodes.length === 1 || (commit ? commit.id === id : hasAppended),
      received,
      durable: reached("durable"),
      committed: reached("commit"),
      applied: reached("applied"),
    };
  });
  const confirmed = (commit?.followers ?? []).filter(({ acknowledged }) => acknowledged >= index);
  const { nodes, quorum } = inCausalOrder(
    recorded,
    confirmed.map(({ node }) => node),
  );
  const times = nodes.flatMap(({ received, durable, applied }) =>
    [received, durable, applied].filter((time) => time !== null),
  );
  if (times.length === 0) return null;
  const sent = writes.find((one) => one.index === index) ?? null;
  const write =
    sent !== null && (sent.answeredAt ?? at) > at ? { ...sent, answeredAt: null } : sent;
  const leader = nodes.find(({ isLeader }) => isLeader);
  const committedAt = leader?.committed ?? null;
  return {
    index,
    nodes,
    write,
    conflicting:
      recording.nodes.flatMap(({ entries }) => entries.get(index) ?? []).find(isOlder) ?? null,
    key: entry?.key ?? null,
    term:
      entry?.term ?? recording.nodes.map((track) => track.termAt(index, at)).find(Boolean) ?? null,
    operation: entry?.operation ?? null,
    isExact: nodes.length === 1 || committedAt === null || leader?.received !== committedAt,
    start: Math.min(write?.sentAt ?? Number.POSITIVE_INFINITY, ...times),
    end: Math.max(write?.answeredAt ?? 0, ...times),
    quorum,
  };
}

/**
 * Corrects follower timestamps for clock skew. Node clocks can only be aligned to within a few
 * milliseconds. The remaining error could make an effect appear before its cause, so follower
 * timestamps are clamped to bounds taken from the leader's own clock.
 *
 * `confirmed` lists the followers whose acknowledgments the leader counted toward the commit.
 */
export function inCausalOrder(
  recorded: readonly NodeSteps[],
  confirmed: readonly number[],
): Pick<Journey, "nodes" | "quorum"> {
  const leader = recorded.find(({ isLeader }) => isLeader);
  if (leader?.committed == null) return { nodes: recorded, quorum: [] };
  const sentAt = leader.received ?? Number.NEGATIVE_INFINITY;
  const committedAt = leader.committed;
  const within = (time: number | null, min: number, max = Number.POSITIVE_INFINITY) =>
    time === null ? null : Math.min(Math.max(time, min), max);
  const nodes = recorded.map((steps): NodeSteps => {
    if (steps === leader) return steps;
    const latest = confirmed.includes(steps.node) ? committedAt : undefined;
    return {
      ...steps,
      received: within(steps.received, sentAt, latest),
      durable: within(steps.durable, sentAt, latest),
      committed: within(steps.committed, committedAt),
      applied: within(steps.applied, committedAt),
    };
  });
  const quorum = nodes.filter(({ node, durable }) =>
    durable === null ? confirmed.includes(node) : durable <= committedAt,
  );
  return { nodes, quorum: quorum.map(({ node }) => node) };
}

/**
 * Returns the first event that shows the node's `step` at or past `index`. Only events between
 * the times `after` and `until` count. The search runs backward, because users mostly look at recent
 * log entries.
 */
function firstReaching(
  progress: readonly ProgressEvent[],
  step: Step,
  {
    index,
    after,
    until,
  }: { readonly index: number; readonly after: number; readonly until: number },
): ProgressEvent | null {
  const count = countUntil(progress, until);
  let first = count;
  while (first > 0 && progress[first - 1]!.at > after && progress[first - 1]![step] >= index)
    first -= 1;
  // If the oldest recorded event has already reached `index`, the step may have happened before the
  // recording began, so its time is unknown.
  return first === 0 || first === count ? null : progress[first]!;
}
