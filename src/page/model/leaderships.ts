/**
 * Derives each node's periods as leader from a recording, along with the duration of each election
 * phase.
 */
import { lastAt, type Recording, type StateEvent } from "./recording.ts";

export type Leadership = {
  readonly node: number;
  readonly term: number;
  readonly from: number;
  /** The time when the node stopped being leader, or null if it is still the leader. */
  readonly to: number | null;
};

/**
 * Returns all periods of leadership, ordered by term. A node loses its event history when it
 * restarts, so the followers' events are also used to identify past leaders.
 */
export function leaderships(recording: Recording): readonly Leadership[] {
  const byTerm = new Map<number, Leadership>();
  for (const { id, states, availability } of recording.tracks.values()) {
    for (const [position, { leader, term, at }] of states.entries()) {
      if (leader === null) continue;
      const silence = availability.find((one) => one.at >= at && one.error !== null);
      const end = Math.min(states[position + 1]?.at ?? Infinity, silence?.at ?? Infinity);
      const to = Number.isFinite(end) ? end : null;
      const known = byTerm.get(term);
      const own = leader === id || known === undefined ? { to } : {};
      const from = Math.min(at, known?.from ?? at);
      byTerm.set(term, { node: leader, term, to: null, ...known, ...own, from });
    }
  }
  return [...byTerm.values()].sort((a, b) => a.term - b.term);
}

/**
 * One phase of the interval between the old leader's last message and the new leader's first
 * committed entry.
 */
export type ElectionPart = {
  readonly name: "silence" | "failed" | "pre-vote" | "votes" | "commit";
  readonly ms: number;
};

export type Election = {
  readonly winner: Leadership;
  readonly previous: Leadership | null;
  /** True if the previous leader transferred leadership to the winner. */
  readonly isTransfer: boolean;
  /** The nodes that voted for the winner. */
  readonly voters: readonly number[];
  readonly parts: readonly ElectionPart[];
  readonly startedAt: number;
  readonly totalMs: number;
  /**
   * The candidates that lost an election after the previous leader's term and before this leader
   * was elected.
   */
  readonly losers: readonly { readonly node: number; readonly term: number }[];
};

/**
 * Breaks down the election that `winner` won. Returns null if the winner has since restarted and
 * lost its record of the election.
 */
export function explainElection(
  recording: Recording,
  winner: Leadership,
  previous: Leadership | null,
): Election | null {
  const track = recording.tracks.get(winner.node);
  const isElected = ({ role, term }: StateEvent) => role === "leader" && term === winner.term;
  if (!track?.states.some(isElected)) return null;
  const before = track.states.filter(({ at }) => at <= winner.from);
  const candidate = before.findLast(({ role }) => role === "candidate");
  const votedAt =
    before.find(({ role, term }) => role === "candidate" && term === winner.term)?.at ??
    winner.from;
  const follower = before.findLast(({ role }) => role === "follower");
  const preVoteAt =
    before.find(({ role, at }) => role === "pre-candidate" && at >= (follower?.at ?? 0))?.at ??
    votedAt;
  const campaign = track.reports.findLast(
    ({ code, at }) => code.endsWith("campaign-started") && at <= winner.from,
  );
  const silentMs = campaign?.silentMs ?? null;
  const quietSince =
    silentMs === null ? Math.min(previous?.to ?? recording.start, preVoteAt) : votedAt - silentMs;
  const startedAt = Math.min(quietSince, previous?.to ?? quietSince, preVoteAt);
  const losers = losersBetween(recording, startedAt, winner);
  const firstAttemptAt = Math.min(preVoteAt, ...losers.map(({ at }) => at));
  const committedAt = firstCommitAt(recording, winner) ?? winner.from;
  const parts: ElectionPart[] = [
    { name: "silence", ms: firstAttemptAt - startedAt },
    { name: "failed", ms: preVoteAt - firstAttemptAt },
    { name: "pre-vote", ms: votedAt - preVoteAt },
    { name: "votes", ms: winner.from - votedAt },
    { name: "commit", ms: committedAt - winner.from },
  ];
  const voters = new Set([winner.node]);
  for (const { id, states } of recording.tracks.values()) {
    const state = states.findLast(({ term }) => term === winner.term);
    if (state?.votedFor === winner.node) voters.add(id);
  }
  for (const { node, granted } of candidate?.votes ?? []) if (granted) voters.add(node);
  return {
    winner,
    previous,
    isTransfer: campaign?.code === "transfer-campaign-started",
    voters: [...voters].sort((a, b) => a - b),
    losers,
    startedAt,
    parts: parts.filter(({ ms }) => ms > 0),
    totalMs: committedAt - startedAt,
  };
}

function losersBetween(recording: Recording, from: number, winner: Leadership) {
  const losers: { readonly node: number; readonly term: number; readonly at: number }[] = [];
  for (const { id, states } of recording.tracks.values()) {
    for (const { role, term, at } of states) {
      const isAttempt = role === "candidate" && at >= from && at < winner.from;
      if (!isAttempt || term >= winner.term) continue;
      if (!losers.some((loser) => loser.node === id && loser.term === term))
        losers.push({ node: id, term, at });
    }
  }
  return losers;
}

/**
 * Returns the time when the leader committed its first entry, which is when clients start getting
 * responses again.
 */
function firstCommitAt(recording: Recording, { node, from, to }: Leadership): number | null {
  const progress = recording.tracks.get(node)!.progress;
  const first = lastAt(progress, from)?.last ?? 0;
  const found = progress.find(
    ({ at, commit }) => at >= from && at <= (to ?? Infinity) && commit >= Math.max(1, first),
  );
  return found?.at ?? null;
}
