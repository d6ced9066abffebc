/** Decides when a server takes a snapshot, and why. manager.ts then takes it. */
import {
  distantPast,
  entryCount,
  type LogIndex,
  type Millis,
  noDeadline,
  noIndex,
} from "../../base/ids.ts";
import { type StoredSnapshotId, snapshotExtensionAt } from "../../storage/file-names.ts";
import type { Journal } from "../../storage/journal.ts";
import type { Applier } from "../applier.ts";
import { CostPolicy } from "./cost-policy.ts";
import { ShrinkDetector } from "./shrink-detector.ts";
import type { SnapshotSettings } from "./snapshot-file.ts";

type RequestReason =
  /** A follower, a backup or a repair needs entries that are no longer in memory. */
  | "request"
  /** The server is stopping, and a cheap snapshot would speed up its next start. */
  | "shutdown"
  /** The state has become much smaller than the last snapshot (shrink-detector.ts). */
  | "shrinking";

export type SnapshotReason =
  | RequestReason
  /** Replaying the log would cost more than writing a snapshot (cost-policy.ts). */
  | "cost"
  /** The active snapshot's file has the extension of a lower feature level (file-names.ts). */
  | "extension"
  /** The log has grown by `everyEntries` entries, or by `everyBytes` bytes. */
  | "entries"
  | "bytes";

type SnapshotPolicyOptions = {
  readonly settings: Pick<SnapshotSettings, "everyEntries" | "everyBytes" | "costRule">;
  readonly applier: Pick<Applier, "applied" | "level" | "machine">;
  readonly journal: Pick<Journal, "bytesWritten">;
  /** Size of the snapshot found at startup, and of the log entries that follow it. */
  readonly snapshotBytes: number;
  readonly bytesAfterSnapshot: number;
  /**
   * Returns true if the disk has space for another snapshot. If it does not, the server skips
   * snapshots whose only purpose is a faster restart.
   */
  readonly hasDiskRoom: () => boolean;
};

export class SnapshotPolicy {
  readonly #options: SnapshotPolicyOptions;
  readonly #cost: CostPolicy | null;
  readonly #shrinkDetector: ShrinkDetector;
  /**
   * The value of `journal.bytesWritten` when the most recent snapshot was started. It is negative
   * if that snapshot was taken before this process started.
   */
  #journalBytesAtSnapshot: number;
  /** Log index that the next snapshot must cover, and the reason for the latest such request. */
  #requestedIndex: LogIndex = noIndex;
  #requestReason: RequestReason = "request";

  constructor(options: SnapshotPolicyOptions) {
    const { settings, journal, snapshotBytes } = options;
    this.#options = options;
    this.#journalBytesAtSnapshot = journal.bytesWritten - options.bytesAfterSnapshot;
    this.#cost = settings.costRule && new CostPolicy(settings.costRule);
    const lostBytesMin = settings.everyBytes / 2;
    this.#shrinkDetector = new ShrinkDetector({ snapshotBytes, lostBytesMin });
  }

  /** Returns why a snapshot is due after the `active` one, or null if none is due. */
  reason(active: StoredSnapshotId | undefined): SnapshotReason | null {
    const { settings, applier, journal } = this.#options;
    const last = active?.last.index ?? noIndex;
    const entries = entryCount(last, applier.applied);
    if (entries <= 0) return null;
    if (this.#requestedIndex > last) return this.#requestReason;
    const { costs } = applier.machine;
    const cost = this.#cost;
    const isDue = costs !== undefined && cost?.postponedUntil === noDeadline && cost.isDue(costs);
    if (isDue && this.#options.hasDiskRoom()) return "cost";
    const isOutdated =
      active?.extension === "snap" && snapshotExtensionAt(applier.level) !== "snap";
    if (isOutdated && this.#options.hasDiskRoom()) return "extension";
    const bytes = journal.bytesWritten - this.#journalBytesAtSnapshot;
    // Do not rewrite a large store after only a few changes (dissertation 5.1.2).
    const activeBytes = active?.bytes ?? 0;
    if (activeBytes > settings.everyBytes && bytes < activeBytes) return null;
    if (entries >= settings.everyEntries) return "entries";
    return bytes >= settings.everyBytes ? "bytes" : null;
  }

  /** Requests a snapshot that covers `index`. Does nothing if that entry is not applied yet. */
  request(index: LogIndex, reason: RequestReason): void {
    if (index <= this.#requestedIndex || index > this.#options.applier.applied) return;
    this.#requestedIndex = index;
    this.#requestReason = reason;
  }

  /** Whether a requested snapshot would be newer than the `active` one. */
  hasRequest(active: StoredSnapshotId | undefined): boolean {
    return this.#requestedIndex > (active?.last.index ?? noIndex);
  }

  /** Whether a snapshot is cheap enough for a shutdown to wait for it. */
  get isAffordableAtStop(): boolean {
    const { costs } = this.#options.applier.machine;
    if (costs === undefined || this.#cost?.isCheapAtStop(costs) !== true) return false;
    return this.#options.hasDiskRoom();
  }

  /** Whether the next startup would have too much to replay without another snapshot. */
  get isDueAtStop(): boolean {
    const { costs } = this.#options.applier.machine;
    return costs !== undefined && this.#cost?.isDueAtStop(costs) === true;
  }

  onBurst(now: Millis, waitingWrites: number = Number.POSITIVE_INFINITY): void {
    const { applied, machine } = this.#options.applier;
    const { costs } = machine;
    if (costs !== undefined) this.#cost?.postpone(now, costs, { applied, waitingWrites });
  }

  /**
   * Reports the time and the state's size. Requests a snapshot and returns true if the state has
   * shrunk enough. Must be called again at `deadline`.
   */
  observeSize(now: Millis, stateBytes: number): boolean {
    if (this.#cost !== null && now >= this.#cost.postponedUntil) this.#cost.resume();
    this.#shrinkDetector.observe(now, stateBytes);
    if (now < this.#shrinkDetector.dueAt) return false;
    this.#shrinkDetector.reset(stateBytes);
    this.request(this.#options.applier.applied, "shrinking");
    return true;
  }

  get deadline(): Millis {
    return Math.min(this.#shrinkDetector.dueAt, this.#cost?.postponedUntil ?? noDeadline) as Millis;
  }

  /** The growth of the journal since the most recent snapshot was started. */
  get bytesSinceSnapshot(): number {
    return this.#options.journal.bytesWritten - this.#journalBytesAtSnapshot;
  }

  /** The fraction of the snapshot in progress that the cost rule wants to be written by now. */
  get dueShare(): number {
    const { costs } = this.#options.applier.machine;
    return (costs && this.#cost?.dueShare(costs)) ?? 0;
  }

  /** Until when the snapshot in progress should give way to a burst, unless it is urgent. */
  get pausedUntil(): Millis {
    return this.#cost?.pausedUntil ?? distantPast;
  }

  onStarted(stateBytes: number): void {
    const { journal, applier } = this.#options;
    this.#journalBytesAtSnapshot = journal.bytesWritten;
    this.#shrinkDetector.reset(stateBytes);
    const { costs } = applier.machine;
    if (costs !== undefined) this.#cost?.onSnapshotStarted(costs);
  }

  /** Called after a received snapshot has replaced the state machine. */
  onInstalled(): void {
    this.#shrinkDetector.reset(0);
    this.#cost?.onSnapshotInstalled();
  }
}
