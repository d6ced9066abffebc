/**
 * Keeps a bounded in-memory history of this server's activity: changes of role, term, vote and
 * leader, log progress, events reported to the operator, and latencies. Clients fetch this history
 * with activity requests (protocol/activity.ts).
 *
 * After each replica turn, the recorder compares the Raft state with what it last recorded, so
 * handlers never need to report changes themselves.
 */

import { distantPast, indexBefore, type LogIndex, type Millis, noIndex } from "../base/ids.ts";
import { isActivityCode, type NodeEvent } from "../base/node-event.ts";
import {
  type ActivityEvent,
  type ActivityRequest,
  activityLimits,
  type NodeActivity,
  type RecentEntry,
} from "../protocol/activity.ts";
import { estimatedEntryBytes } from "../raft/log.ts";
import { knownLeader, type Progress, type RaftState } from "../raft/state.ts";
import type { Entry } from "../raft/types.ts";
import { type Counters, DurationCounter, noDurations } from "./counters.ts";
import type { MachineDefinition } from "./machine-definition.ts";

type StateEvent = Extract<ActivityEvent, { kind: "state" }>;
type ProgressEvent = Extract<ActivityEvent, { kind: "progress" }>;

export const progressLimits = {
  /** Capacity of the token bucket that rate-limits progress events. It refills at `perSecond`. */
  burstMax: 200,
  perSecond: 20,
  /**
   * A progress event is always recorded when a log index reaches a multiple of this value,
   * regardless of the rate limit. All servers therefore record the same sample of entries.
   */
  sampledIndexes: 1024,
  /**
   * A client's activity request triggers a new progress event only if the previous one is at least
   * this old.
   */
  presentMsMin: 50,
} as const;

/**
 * Number of events to keep. Progress events have their own buffer because they are so frequent that
 * they would push out all other events.
 */
const keptEvents = { progress: 8192, others: 1024 } as const;

/**
 * Ring buffer of the most recent events of one category. Each event is stored with a sequence
 * number, and all categories share one sequence.
 */
class RecentEvents {
  readonly #capacity: number;
  readonly #events: { readonly number: number; readonly event: ActivityEvent }[] = [];
  /** Array index of the oldest event. It stays 0 until the buffer is full. */
  #oldest = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  add(number: number, event: ActivityEvent): void {
    if (this.#events.length < this.#capacity) {
      this.#events.push({ number, event });
      return;
    }
    this.#events[this.#oldest] = { number, event };
    this.#oldest = (this.#oldest + 1) % this.#capacity;
  }

  /** Returns up to `countMax` events whose sequence number is greater than `number`. */
  after(number: number, countMax: number) {
    const { length } = this.#events;
    const at = (position: number) => this.#events[(this.#oldest + position) % length]!;
    let from = 0;
    let to = length;
    while (from < to) {
      const middle = (from + to) >> 1;
      if (at(middle).number > number) to = middle;
      else from = middle + 1;
    }
    return Array.from({ length: Math.min(countMax, length - from) }, (_, offset) =>
      at(from + offset),
    );
  }
}

export class ActivityRecorder {
  readonly #progress = new RecentEvents(keptEvents.progress);
  readonly #others = new RecentEvents(keptEvents.others);
  readonly startedAt: Millis;
  /** Sequence number of the most recent event. */
  #last = 0;
  #state: StateEvent | null = null;
  #recorded: ProgressEvent | null = null;
  /** Tokens left in the bucket that rate-limits progress events, as of `#budgetAt`. */
  #budget: number = progressLimits.burstMax;
  #budgetAt: Millis = distantPast;
  #lastIndex = noIndex;
  /** The write whose commit latency is currently being measured. `at` is when it was appended. */
  #measuredWrite: { readonly index: LogIndex; readonly term: number; readonly at: Millis } | null =
    null;
  readonly sync = new DurationCounter();
  readonly commit = new DurationCounter();
  readonly #counters: Counters;

  constructor(now: Millis, counters: Counters) {
    this.startedAt = now;
    this.#counters = counters;
  }

  /**
   * Called at the end of each replica turn. Records any state changes and the `events` that were
   * reported during the turn.
   */
  onTurn(at: Millis, state: RaftState, applied: LogIndex, events: readonly NodeEvent[]): void {
    for (const { code, text, entries = null, silentMs = null } of events)
      if (isActivityCode(code))
        this.#addOther({ kind: "report", at, code, text, entries, silentMs });
    this.#recordState(at, state);
    this.#recordProgress(at, state, applied);
    this.#measureCommit(at, state, applied);
    this.#lastIndex = state.log.lastIndex;
  }

  #addOther(event: ActivityEvent): void {
    this.#last += 1;
    this.#others.add(this.#last, event);
  }

  #recordState(at: Millis, state: RaftState): void {
    const { role, term, votedFor } = state;
    const leader = knownLeader(state);
    const votes = role.kind === "candidate" || role.kind === "pre-candidate" ? role.votes : null;
    const known = this.#state;
    if (
      known !== null &&
      known.role === role.kind &&
      known.term === term &&
      known.votedFor === votedFor &&
      known.leader === leader &&
      known.votes.length === (votes?.size ?? 0)
    )
      return;
    if (leader !== null && leader !== known?.leader) this.#counters.add("leader-changes");
    const answers = [...(votes ?? [])].map(([node, granted]) => ({ node, granted }));
    this.#state = { kind: "state", at, role: role.kind, term, votedFor, leader, votes: answers };
    this.#addOther(this.#state);
  }

  #recordProgress(at: Millis, state: RaftState, applied: LogIndex): void {
    const change = compareProgress(this.#recorded, state, applied);
    if (change === "none" || (change === "unsampled" && !this.#hasBudget(at))) return;
    this.#addProgress(at, state, applied);
  }

  /**
   * Records any progress that has gone unrecorded because progress events are rate-limited. Called
   * before a client reads the events, so that the newest event reflects the current state.
   */
  recordCurrentProgress(at: Millis, state: RaftState, applied: LogIndex): void {
    const known = this.#recorded;
    if (known !== null && at - known.at < progressLimits.presentMsMin) return;
    if (compareProgress(known, state, applied) !== "none") this.#addProgress(at, state, applied);
  }

  #addProgress(at: Millis, { log, durableIndex, commitIndex, role }: RaftState, applied: LogIndex) {
    const followers = role.kind === "leader" ? [...role.followers] : [];
    this.#recorded = {
      kind: "progress",
      at,
      last: log.lastIndex,
      durable: durableIndex,
      commit: commitIndex,
      applied,
      followers: followers.map(([node, progress]) => {
        return { node, sent: sentIndex(progress), acknowledged: progress.matchIndex };
      }),
    };
    this.#last += 1;
    this.#progress.add(this.#last, this.#recorded);
  }

  #hasBudget(at: Millis): boolean {
    const { burstMax, perSecond } = progressLimits;
    const added = ((at - this.#budgetAt) / 1000) * perSecond;
    this.#budget = Math.min(burstMax, this.#budget + added);
    this.#budgetAt = at;
    if (this.#budget < 1) return false;
    this.#budget -= 1;
    return true;
  }

  /** Samples commit latency on the leader by timing one write at a time. */
  #measureCommit(at: Millis, { role, log, term }: RaftState, applied: LogIndex): void {
    const write = this.#measuredWrite;
    if (write !== null && write.term === term && role.kind === "leader") {
      if (applied < write.index) return;
      this.commit.add(at - write.at);
    }
    const index = log.lastIndex;
    const hasNewEntry = index > this.#lastIndex && index > applied;
    this.#measuredWrite = role.kind === "leader" && hasNewEntry ? { index, term, at } : null;
  }

  /**
   * Returns a batch of the events that follow sequence number `after`. `next` is the value to pass
   * as `after` for the following batch.
   */
  eventsAfter(after: number): {
    readonly events: readonly ActivityEvent[];
    readonly next: number;
  } {
    const { eventsMax } = activityLimits;
    const found = [
      ...this.#others.after(after, eventsMax),
      ...this.#progress.after(after, eventsMax),
    ]
      .sort((a, b) => a.number - b.number)
      .slice(0, eventsMax);
    return { events: found.map(({ event }) => event), next: found.at(-1)?.number ?? after };
  }
}

/**
 * Compares the current log positions with `known`, the last recorded progress event. Returns:
 *
 * - "none" if nothing has changed.
 * - "sampled" if a new event must be recorded, typically because an index has crossed a multiple of
 *   `sampledIndexes`.
 * - "unsampled" if a new event should be recorded only when the rate limit allows it.
 */
function compareProgress(
  known: ProgressEvent | null,
  { log, durableIndex, commitIndex, role }: RaftState,
  applied: LogIndex,
): "none" | "unsampled" | "sampled" {
  const followers = role.kind === "leader" ? role.followers : null;
  if (known === null || known.followers.length !== (followers?.size ?? 0)) return "sampled";
  const { last, durable, commit } = known;
  let isChanged =
    last !== log.lastIndex ||
    durable !== durableIndex ||
    commit !== commitIndex ||
    known.applied !== applied;
  let isSampled =
    isChanged &&
    (isSampledBetween(last, log.lastIndex) ||
      isSampledBetween(durable, durableIndex) ||
      isSampledBetween(commit, commitIndex) ||
      isSampledBetween(known.applied, applied));
  for (const { node, sent, acknowledged } of known.followers) {
    const progress = followers?.get(node);
    if (progress === undefined) return "sampled";
    const newSent = sentIndex(progress);
    if (newSent === sent && progress.matchIndex === acknowledged) continue;
    isChanged = true;
    isSampled ||=
      isSampledBetween(sent, newSent) || isSampledBetween(acknowledged, progress.matchIndex);
  }
  if (isSampled) return "sampled";
  return isChanged ? "unsampled" : "none";
}

const isSampledBetween = (from: LogIndex, to: LogIndex): boolean =>
  Math.floor(from / progressLimits.sampledIndexes) !==
  Math.floor(to / progressLimits.sampledIndexes);

function sentIndex({ inflight, matchIndex }: Progress): LogIndex {
  return inflight[inflight.length - 1]?.lastIndex ?? matchIndex;
}

/**
 * Returns summaries of the newest log entries after index `after`, oldest first. Their total size
 * is limited, because decoding large entries is slow.
 */
export function recentEntries(
  { log }: RaftState,
  definition: MachineDefinition,
  after: LogIndex,
): readonly RecentEntry[] {
  const { entriesMax, entryBytesMax } = activityLimits;
  const entries: RecentEntry[] = [];
  const from = Math.max(after, log.base.index, log.lastIndex - entriesMax);
  let bytes = 0;
  for (let at = log.lastIndex; at > from && bytes < entryBytesMax; at = indexBefore(at)) {
    const entry = log.entryAt(at);
    bytes += estimatedEntryBytes(entry);
    entries.push(summarizeEntry(definition, entry));
  }
  return entries.reverse();
}

function summarizeEntry(definition: MachineDefinition, entry: Entry): RecentEntry {
  const { index, term, kind } = entry;
  if (kind !== "command" || definition.summarize === undefined)
    return { index, term, operation: kind, key: null };
  return {
    index,
    term,
    ...(definition.summarize(entry.body) ?? { operation: "unknown", key: null }),
  };
}

/**
 * Builds the activity response for a server that is not running Raft yet, because it is still
 * repairing its journal or replaying its log.
 */
export const activityWithoutRaft = (
  { id, after }: ActivityRequest,
  server: Pick<NodeActivity, "startedAt" | "now" | "status">,
): NodeActivity => ({
  id,
  ...server,
  events: [],
  next: after,
  links: [],
  entries: [],
  durations: { sync: noDurations, commit: noDurations },
});
