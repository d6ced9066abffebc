/**
 * Derives each node's periods as leader from a recording, along with the duration of each election
 * phase.
 */
import { lastAt, type Recording, type ReportEvent, type StateEvent } from "./recording.ts";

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
  const byTerm = new Map<number, Leadership & { readonly isOwn: boolean }>();
  for (const { id, states } of recording.tracks.values()) {
    for (const [position, { leader, term, at }] of states.entries()) {
      if (leader === null) continue;
      const isOwn = leader === id;
      const to = states[position + 1]?.at ?? Infinity;
      const other = byTerm.get(term);
      if (other?.isOwn === true && !isOwn) continue;
      const known = other?.isOwn === isOwn ? other : { from: at, to };
      const times = { from: Math.min(at, known.from), to: Math.max(to, known.to ?? to) };
      byTerm.set(term, { node: leader, term, isOwn, ...times });
    }
  }
  const sorted = [...byTerm.values()].sort((a, b) => a.term - b.term);
  return sorted.map((one, position) => {
    const { node, term, from } = one;
    const end = Math.max(from, endOf(recording, one, sorted[position + 1]));
    return { node, term, from, to: Number.isFinite(end) ? end : null };
  });
}

/**
 * Returns when a leader stopped working. A paused or isolated leader records that too late, because
 * it leads in its own eyes until it hears of its successor.
 */
function endOf(
  recording: Recording,
  { node, to }: Leadership,
  next: Leadership | undefined,
): number {
  const end = Math.min(to ?? Infinity, next?.from ?? Infinity);
  const outage = outagesOf(recording, node).find(({ from, to }) => from <= end && end <= to);
  if (outage !== undefined) return outage.from;
  if (next === undefined || end < next.from) return end;
  const campaign = campaignOf(recording, next);
  return campaign?.silentMs == null ? end : campaign.at - campaign.silentMs;
}

type Span = { readonly from: number; readonly to: number };

/** Returns the periods in which a node did not respond. The last one can end at infinity. */
function outagesOf(recording: Recording, node: number): readonly Span[] {
  const changes = (recording.tracks.get(node)?.availability ?? []).filter(
    ({ error }, at, all) => (error === null) !== ((all[at - 1]?.error ?? null) === null),
  );
  return changes.flatMap(({ at, error }, position) =>
    error === null ? [] : [{ from: at, to: changes[position + 1]?.at ?? Infinity }],
  );
}

/** Splits a leadership at the outages that were too short to cause an election. */
export function workingSpans(recording: Recording, leadership: Leadership): readonly Leadership[] {
  const outages = outagesOf(recording, leadership.node).filter(
    ({ from, to }) => from > leadership.from && to < (leadership.to ?? Infinity),
  );
  return [leadership.from, ...outages.map(({ to }) => to)].map((from, position) => ({
    ...leadership,
    from,
    to: outages[position]?.from ?? leadership.to,
  }));
}

const campaignOf = (recording: Recording, { node, from }: Leadership): ReportEvent | undefined =>
  recording.tracks
    .get(node)
    ?.reports.findLast(({ code, at }) => code.endsWith("campaign-started") && at <= from);

/**
 * Returns the votes that the winner counted, from its report "… elected by n2, n3". Other nodes can
 * vote for it later, as a paused node does when it resumes.
 */
function votersOf(recording: Recording, { node, from }: Leadership): readonly number[] {
  const report = recording.tracks
    .get(node)!
    .reports.findLast(({ code, at }) => code === "leader-elected" && at <= from);
  const names = report?.text.split("elected by")[1] ?? "";
  return (names.match(/\d+/g) ?? []).map(Number).sort((a, b) => a - b);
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
  /** The nodes whose votes elected the winner. Empty if they were not recorded. */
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
  const votedAt =
    before.find(({ role, term }) => role === "candidate" && term === winner.term)?.at ??
    winner.from;
  const follower = before.findLast(({ role }) => role === "follower");
  const preVoteAt =
    before.find(({ role, at }) => role === "pre-candidate" && at >= (follower?.at ?? 0))?.at ??
    votedAt;
  const campaign = campaignOf(recording, winner);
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
  return {
    winner,
    previous,
    isTransfer: campaign?.code === "transfer-campaign-started",
    voters: votersOf(recording, winner),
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
