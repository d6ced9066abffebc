/**
 * Finds the followers that receive data more slowly than clients write it, and so cannot catch up.
 * The leader warns about them, and reports both rates in its status.
 */
import { addMs, distantPast, type Millis, type NodeId, noIndex } from "../../base/ids.ts";
import { formatSlowFollower, type SlowFollower } from "../../machine/slowdown.ts";
import { isResponsive } from "../../raft/replication.ts";
import { type Progress, type RaftState, reportEvent } from "../../raft/state.ts";
import type { Journal } from "../../storage/journal.ts";
import { seekPointBytes } from "../../storage/journal-index.ts";
import type { Counters } from "../counters.ts";
import type { SnapshotManager } from "../snapshots/manager.ts";
import type { SnapshotSender } from "../snapshots/sender.ts";

const timing = {
  sampleMs: 1000,
  /** Rates are averaged over at least this long, so that a burst of writes causes no warning. */
  windowMs: 10_000,
  warnMs: 60_000,
} as const;

/** The leader's running totals, or their growth between two samples. */
type Totals = {
  readonly ms: number;
  readonly journalBytes: number;
  /** The part of `journalBytes` that is also sent to the followers. */
  readonly entryBytes: number;
  readonly throttledWrites: number;
};

/** How much a follower still lacks of a snapshot, the journal or the in-memory log. */
type Remainder = { readonly of: SnapshotSender | "journal" | "memory"; readonly bytes: number };

type Window = { ms: number; receivedBytes: number; writtenBytes: number; wasThrottled: boolean };

type LaggingFollower = {
  /** Null if the follower is waiting for something other than data. */
  remainder: Remainder | null;
  window: Window;
  verdict: SlowFollower | null;
  warnAt: Millis;
};

type PaceMonitorOptions = {
  readonly state: RaftState;
  readonly journal: Journal;
  readonly snapshots: Pick<SnapshotManager, "senders" | "backlog">;
  readonly counters: Counters;
};

const emptyWindow = (): Window => ({
  ms: 0,
  receivedBytes: 0,
  writtenBytes: 0,
  wasThrottled: false,
});

export class PaceMonitor {
  readonly #options: PaceMonitorOptions;
  #lagging = new Map<NodeId, LaggingFollower>();
  #totals: Totals = { ms: 0, journalBytes: 0, entryBytes: 0, throttledWrites: 0 };
  /** The commit index at the previous sample. A follower that has not reached it is lagging. */
  #commitIndex = noIndex;

  constructor(options: PaceMonitorOptions) {
    this.#options = options;
  }

  get slowFollowers(): readonly SlowFollower[] {
    return [...this.#lagging.values()].flatMap(({ verdict }) => verdict ?? []);
  }

  /** Takes a sample if one is due. Called once per replica turn. */
  advance(): void {
    const { state } = this.#options;
    const { role, now } = state;
    if (now - this.#totals.ms < timing.sampleMs) return;
    const growth = this.#sampleTotals();
    const earlier = this.#lagging;
    this.#lagging = new Map();
    for (const [id, progress] of role.kind === "leader" ? role.followers : []) {
      if (progress.matchIndex >= this.#commitIndex || !isResponsive(state, id)) continue;
      const follower = earlier.get(id) ?? {
        remainder: null,
        window: emptyWindow(),
        verdict: null,
        warnAt: distantPast,
      };
      this.#lagging.set(id, follower);
      addSample(follower, this.#remainderOf(id, progress), growth);
      if (follower.window.ms >= timing.windowMs) this.#judge(id, follower);
    }
    this.#commitIndex = state.commitIndex;
  }

  #sampleTotals(): Totals {
    const { state, journal, counters } = this.#options;
    const before = this.#totals;
    const totals = {
      ms: state.now,
      journalBytes: journal.bytesWritten,
      entryBytes: journal.entryBytesRecorded,
      throttledWrites: counters.get("writes-slowed"),
    };
    this.#totals = totals;
    return {
      ms: totals.ms - before.ms,
      journalBytes: totals.journalBytes - before.journalBytes,
      entryBytes: totals.entryBytes - before.entryBytes,
      throttledWrites: totals.throttledWrites - before.throttledWrites,
    };
  }

  #remainderOf(id: NodeId, { mode, matchIndex }: Progress): Remainder | null {
    const { state, journal, snapshots } = this.#options;
    if (snapshots.backlog.isLoadingSnapshot(id)) return null;
    if (mode !== "snapshot") {
      if (matchIndex === noIndex) return null;
      return matchIndex < journal.index.baseIndex && matchIndex >= state.log.base.index
        ? { of: "memory", bytes: state.log.bytesAfter(matchIndex) }
        : { of: "journal", bytes: journal.index.bytesAfter(matchIndex) };
    }
    const sender = snapshots.senders.to(id);
    if (sender === null || sender.receivedBytes === sender.source.id.bytes) return null;
    return { of: sender, bytes: sender.source.id.bytes - sender.receivedBytes };
  }

  #judge(node: NodeId, follower: LaggingFollower): void {
    const { ms, receivedBytes, writtenBytes, wasThrottled } = follower.window;
    const isSlow = receivedBytes < writtenBytes;
    // A smaller deficit could be an error of the journal's index, so keep measuring.
    if (isSlow && writtenBytes - receivedBytes < seekPointBytes) return;
    follower.window = emptyWindow();
    const perSecond = (bytes: number): number => Math.max(0, Math.round((1000 * bytes) / ms));
    const rates = {
      receivedBytesPerSecond: perSecond(receivedBytes),
      writtenBytesPerSecond: perSecond(writtenBytes),
    };
    // Throttling hides how much the clients want to write, so an earlier verdict remains valid.
    if (!wasThrottled || follower.verdict === null)
      follower.verdict = isSlow ? { node, ...rates } : null;
    const { state } = this.#options;
    if (follower.verdict === null || state.now < follower.warnAt) return;
    follower.warnAt = addMs(state.now, timing.warnMs);
    const text = `n${state.settings.me}: ${formatSlowFollower(follower.verdict)}`;
    reportEvent(state, "follower-slow", text);
  }
}

function addSample(follower: LaggingFollower, remainder: Remainder | null, growth: Totals): void {
  const { window, remainder: before } = follower;
  follower.remainder = remainder;
  if (remainder === null || remainder.of !== before?.of) return;
  const gainedBytes = before.bytes - remainder.bytes;
  const entryShare =
    growth.entryBytes < growth.journalBytes ? growth.entryBytes / growth.journalBytes : 1;
  window.ms += growth.ms;
  window.writtenBytes += growth.entryBytes;
  window.receivedBytes +=
    remainder.of === "journal" ? entryShare * (growth.journalBytes + gainedBytes) : gainedBytes;
  if (remainder.of === "memory") window.receivedBytes += growth.entryBytes;
  window.wasThrottled ||= growth.throttledWrites > 0;
}
