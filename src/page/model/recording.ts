/**
 * Stores everything that the web UI knows about a cluster: the events of all nodes in time order.
 * Each view is computed from the recording and a timestamp, so the same code displays both the
 * present and the past.
 */
import type { FeedMessage } from "../../diagnostics/reports/cluster-activity.ts";
import type { Faults } from "../../gateway/control-action.ts";
import type { ActivityEvent, RecentEntry } from "../../protocol/activity.ts";

export type StateEvent = Extract<ActivityEvent, { kind: "state" }>;
export type ProgressEvent = Extract<ActivityEvent, { kind: "progress" }>;
export type ReportEvent = Extract<ActivityEvent, { kind: "report" }>;

type Timed = { readonly at: number };

/**
 * A change in a node's reachability at time `at`. `error` is the reason why the node stopped
 * responding, or null if it started responding.
 */
export type Availability = Timed & { readonly error: string | null };

/**
 * An entry in a node's log. `removedAt` is the time when it was truncated, or null if it was not.
 */
export type EntryVersion = Omit<RecentEntry, "index"> & { removedAt: number | null };

const limits = {
  /**
   * Maximum number of events of one kind per node. When this is exceeded, the older half is
   * dropped.
   */
  eventsMax: 60_000,
  entriesMax: 20_000,
  /**
   * Minimum interval between stored messages. A message that changes the node's role, term, leader
   * or reachability is always stored.
   */
  messageMs: 250,
  messagesMax: 4000,
  /** How long a message describes a node. Nodes are polled much more often than this. */
  messageAgeMsMax: 10_000,
} as const;

export class NodeTrack {
  readonly id: number;
  readonly states: StateEvent[] = [];
  readonly progress: ProgressEvent[] = [];
  readonly reports: ReportEvent[] = [];
  /** The node's reachability as the observer saw it. */
  readonly #observed: Availability[] = [];
  /** When the node's process was paused, stopped or running, if that is known. */
  #halts: readonly Availability[] = [];
  #availability: readonly Availability[] | null = null;
  /** Each removal of the log's entries from index `from` on. */
  readonly #truncations: (Timed & { readonly from: number })[] = [];
  /**
   * A sampled subset of the node's messages, stripped of events and log entries. Each message is a
   * snapshot of the node's status, links and latencies.
   */
  readonly messages: FeedMessage[] = [];
  /** The entries that have occupied each log index, oldest first. */
  readonly entries = new Map<number, EntryVersion[]>();
  /**
   * The known index range of each term in the node's current log. All entries from `from` through
   * `to` belong to `term`.
   */
  readonly #terms: { readonly term: number; readonly from: number; to: number }[] = [];

  constructor(id: number) {
    this.id = id;
  }

  add(message: FeedMessage): void {
    const { at, activity } = message;
    // Strip the duration from errors such as "silent for 1000 ms", so that a growing duration does
    // not count as a change.
    const error = message.error?.replace(/ for .*/, "") ?? null;
    const isChanged = this.#observed.at(-1)?.error !== error;
    if (isChanged) {
      this.#observed.push({ at, error });
      this.#availability = null;
    }
    for (const event of activity?.events ?? []) this.#addEvent(event);
    for (const { index, ...entry } of activity?.entries ?? []) this.#addEntry(index, entry);
    const hasNewState = activity?.events.some(({ kind }) => kind === "state") ?? false;
    const lastAt = this.messages.at(-1)?.at ?? Number.NEGATIVE_INFINITY;
    if (!isChanged && !hasNewState && at - lastAt < limits.messageMs) return;
    const kept = activity === null ? null : { ...activity, events: [], entries: [] };
    this.messages.push({ ...message, error, activity: kept });
    if (this.messages.length > limits.messagesMax) this.messages.splice(0, limits.messagesMax / 2);
    const { states, progress, reports } = this;
    for (const events of [
      states,
      progress,
      reports,
      this.#observed,
      this.#terms,
      this.#truncations,
    ])
      if (events.length > limits.eventsMax) events.splice(0, events.length / 2);
  }

  setFaults(faults: readonly Faults[]): void {
    const halts = faults.map(({ at, halted }) => ({
      at,
      error: halted.find(({ node }) => node === this.id)?.state ?? null,
    }));
    this.#halts = halts.filter(({ error }, at) => error !== (halts[at - 1]?.error ?? null));
    this.#availability = null;
  }

  get availability(): readonly Availability[] {
    this.#availability ??= mergeAvailability(this.#observed, this.#halts);
    return this.#availability;
  }

  /** Returns the message that describes the node at time `at`, unless it is too old for that. */
  messageAt(at: number): FeedMessage | undefined {
    const message = lastAt(this.messages, at);
    return message !== undefined && at - message.at <= limits.messageAgeMsMax ? message : undefined;
  }

  /** True if the node's role, term, vote or leader changed between `message` and time `at`. */
  hasChangedSince(message: FeedMessage, at: number): boolean {
    // The newest message is exempt, because clock skew can put an event after its own message.
    if (message === this.messages.at(-1)) return false;
    return (lastAt(this.states, at)?.at ?? message.at) > message.at;
  }

  /** True if the node's messages have ended before `at`, as they do when the node is removed. */
  hasEnded(at: number): boolean {
    return at - (this.messages.at(-1)?.at ?? at) > limits.messageAgeMsMax;
  }

  #addEvent(event: ActivityEvent): void {
    if (event.kind === "state") this.states.push(event);
    else if (event.kind === "report") {
      this.reports.push(event);
      if (event.entries !== null) this.#removeEntries(event.entries.from, event.at);
    } else {
      const last = this.progress.at(-1)?.last ?? 0;
      if (event.last < last) this.#removeEntries(event.last + 1, event.at);
      this.progress.push(event);
    }
  }

  /** Returns the entry that the node had at `index` at time `at`, if it was recorded. */
  entryAt(index: number, at: number): EntryVersion | undefined {
    if ((lastAt(this.progress, at)?.last ?? 0) < index) return undefined;
    const removedAt = this.#nextRemoval(index, at);
    return this.entries.get(index)?.find((version) => version.removedAt === removedAt);
  }

  /** Returns the term of the entry that the node had at `index` at time `at`, or null if unknown. */
  termAt(index: number, at: number): number | null {
    const entry = this.entryAt(index, at);
    if (entry !== undefined) return entry.term;
    if (this.#nextRemoval(index, at) !== null) return null;
    return this.#terms.findLast(({ from, to }) => from <= index && index <= to)?.term ?? null;
  }

  #nextRemoval(index: number, time: number): number | null {
    return this.#truncations.find(({ at, from }) => at > time && from <= index)?.at ?? null;
  }

  #removeEntries(from: number, at: number): void {
    this.#truncations.push({ at, from });
    while ((this.#terms.at(-1)?.from ?? 0) >= from) this.#terms.pop();
    const last = this.#terms.at(-1);
    if (last !== undefined) last.to = Math.min(last.to, from - 1);
    for (let index = from; ; index++) {
      const version = this.entries.get(index)?.at(-1);
      if (version === undefined) return;
      version.removedAt ??= at;
    }
  }

  #addEntry(index: number, entry: Omit<RecentEntry, "index">): void {
    const { term } = entry;
    const last = this.#terms.at(-1);
    if (last === undefined || last.term < term) this.#terms.push({ term, from: index, to: index });
    else if (last.term === term) last.to = Math.max(last.to, index);
    const versions = this.entries.get(index);
    if (versions === undefined) this.entries.set(index, [{ ...entry, removedAt: null }]);
    else if (versions.at(-1)?.removedAt !== null) versions.push({ ...entry, removedAt: null });
    if (this.entries.size <= limits.entriesMax) return;
    for (const old of this.entries.keys()) {
      this.entries.delete(old);
      if (this.entries.size <= limits.entriesMax / 2) return;
    }
  }
}

/**
 * Combines what the observer saw with the known halts of a process. A halt explains the node's
 * silence, and lasts until the node responds again.
 */
function mergeAvailability(
  observed: readonly Availability[],
  halts: readonly Availability[],
): readonly Availability[] {
  const merged: Availability[] = [];
  for (const { at } of [...observed, ...halts].sort((a, b) => a.at - b.at)) {
    const seen = lastAt(observed, at);
    const halt = lastAt(halts, at);
    const error = halt?.error ?? seen?.error ?? null;
    const isAfterHalt = halt?.error === null && halt.at > (seen?.at ?? halt.at);
    if (error !== null && isAfterHalt) continue;
    if (error !== merged.at(-1)?.error) merged.push({ at, error });
  }
  return merged;
}

/** Returns the last event at or before `time`. `events` must be sorted by time. */
export function lastAt<Event extends Timed>(
  events: readonly Event[],
  time: number,
): Event | undefined {
  return events[countUntil(events, time) - 1];
}

/** Returns the number of events at or before `time`. */
export const countUntil = (events: readonly Timed[], time: number): number =>
  countWhile(events, ({ at }) => at <= time);

const countBefore = (events: readonly Timed[], time: number): number =>
  countWhile(events, ({ at }) => at < time);

/**
 * Uses binary search to count the events at the start of the list that satisfy `isEarly`. All
 * matching events must come before all non-matching events.
 */
function countWhile(events: readonly Timed[], isEarly: (event: Timed) => boolean): number {
  let from = 0;
  let to = events.length;
  while (from < to) {
    const middle = (from + to) >> 1;
    if (isEarly(events[middle]!)) from = middle + 1;
    else to = middle;
  }
  return from;
}

export class Recording {
  /** Each node's recorded history, by node ID. */
  readonly tracks = new Map<number, NodeTrack>();
  start = Number.POSITIVE_INFINITY;
  end = Number.NEGATIVE_INFINITY;
  #faults: readonly Faults[] = [];

  /** The faults that a local cluster or a simulation has reported, oldest first. */
  get faults(): readonly Faults[] {
    return this.#faults;
  }

  set faults(faults: readonly Faults[]) {
    this.#faults = faults;
    for (const track of this.tracks.values()) track.setFaults(faults);
  }

  cutLinksAt(at: number): ReadonlySet<string> {
    return new Set(lastAt(this.#faults, at)?.cutLinks);
  }

  add(message: FeedMessage): void {
    const { at, node, activity } = message;
    if (node === null) return;
    this.start = Math.min(this.start, activity?.events[0]?.at ?? at);
    this.end = Math.max(this.end, at);
    const known = this.tracks.get(node);
    if (known !== undefined) return known.add(message);
    const track = new NodeTrack(node);
    this.tracks.set(node, track);
    track.setFaults(this.#faults);
    track.add(message);
  }

  /**
   * Returns the index of the newest recorded log entry that changed `key`, or null if no such entry
   * was recorded. With `committedAt`, only the entries that were committed at that time count.
   */
  lastWriteOf(key: string, committedAt?: number): number | null {
    let newest: number | null = null;
    for (const { entries, progress } of this.tracks.values()) {
      const indexMax =
        committedAt === undefined ? Infinity : (lastAt(progress, committedAt)?.commit ?? 0);
      for (const [index, versions] of entries)
        if (versions.at(-1)!.key === key && index > (newest ?? 0) && index <= indexMax)
          newest = index;
    }
    return newest;
  }

  /**
   * Returns the time of the closest event on any node after `time`, or before `time` if `direction`
   * is -1.
   */
  nextEvent(time: number, direction: 1 | -1): number | null {
    let next: number | null = null;
    for (const { states, progress, reports, availability } of this.tracks.values()) {
      for (const events of [states, progress, reports, availability]) {
        const position = direction === 1 ? countUntil(events, time) : countBefore(events, time) - 1;
        const at = events[position]?.at;
        if (at !== undefined && (next === null || (at - next) * direction < 0)) next = at;
      }
    }
    return next;
  }

  get nodes(): readonly NodeTrack[] {
    return [...this.tracks.values()].sort((a, b) => a.id - b.id);
  }
}

/** Returns each node's latest message as of `time`. */
export const messagesAt = (recording: Recording, time: number): readonly FeedMessage[] =>
  recording.nodes.flatMap(({ messages }) => lastAt(messages, time) ?? []);
