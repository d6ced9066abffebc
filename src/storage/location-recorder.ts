/**
 * Keeps the location file (copy-detection.ts) close to the durable end of a running node's journal. If the disk later loses synced
 * writes, they can look like the zeros that extend the file, and only the location file shows that something is missing.
 *
 * No write of a client waits for this: the recorder has its own syncs, which run in the background. It has a timer only while
 * the location file is out of date, so it does not wake an idle node.
 *
 *   current ──▶ waiting ──▶ syncing-file ──▶ syncing-folder ──▶ current
 */
import { assert, unreachable } from "../base/assert.ts";
import type { Clock } from "../base/clock.ts";
import { addMs, distantPast, type Millis, type NodeId } from "../base/ids.ts";
import { beginLocationUpdate, type LocationUpdate, writeLocation } from "./copy-detection.ts";
import { type Disk, DiskError, type SyncCompleted } from "./disk.ts";
import type { Journal, JournalEnd } from "./journal.ts";

export const locationTiming = {
  /** The journal is idle if it has not grown for this time. It then also has its trailer. */
  idleMs: 200,
  /** Minimum time between two updates. Otherwise each of a slow series of writes would cause one. */
  intervalMsMin: 1000,
  /** A journal that keeps growing is recorded after this time. */
  delayMsMax: 3000,
} as const;

/** The journal numbers its operations from 1, so the two can share a disk. */
export const locationOperationId = 0;

type State =
  /** The location file has the end `#attempted`, unless that update has failed. */
  | { readonly kind: "current" }
  | { readonly kind: "waiting"; readonly cancelTimer: () => void }
  | { readonly kind: "syncing-file" | "syncing-folder"; readonly update: LocationUpdate };

type LocationRecorderOptions = {
  /** Its sync completions with `locationOperationId` must be passed to `onSynced`. */
  readonly disk: Disk;
  readonly clock: Pick<Clock, "now" | "scheduleAt">;
  readonly node: NodeId;
  /** Its current end must be in the location file already. */
  readonly journal: Pick<Journal, "end">;
  readonly warn: (message: string) => void;
};

export class LocationRecorder {
  readonly #options: LocationRecorderOptions;
  #state: State = { kind: "current" };
  /** The end in the latest update. `Journal.end` returns a new object after each sync. */
  #attempted: JournalEnd;
  #attemptedAt: Millis = distantPast;
  /** Whether the latest update has failed. The next one is tried when the journal grows, or when the node stops. */
  #hasFailed = false;
  #isStopped = false;

  constructor(options: LocationRecorderOptions) {
    this.#options = options;
    this.#attempted = options.journal.end;
  }

  get isSyncing(): boolean {
    return this.#state.kind === "syncing-file" || this.#state.kind === "syncing-folder";
  }

  /** Called after each turn of the replica. */
  onTurn(): void {
    const { journal, clock } = this.#options;
    if (this.#state.kind !== "current" || journal.end === this.#attempted || this.#isStopped)
      return;
    this.#wait(addMs(clock.now(), locationTiming.delayMsMax));
  }

  onSynced({ outcome }: SyncCompleted): void {
    const { disk } = this.#options;
    const state = this.#state;
    this.#attempt(() => {
      switch (state.kind) {
        case "current":
        case "waiting":
          // `recordNow` has replaced the update that this sync belongs to.
          return assert(this.#isStopped, "a sync of the location file is in progress");
        case "syncing-file":
          if (outcome.kind === "failed") throw outcome.error;
          disk.rename(state.update.temporary, state.update.name);
          this.#state = { ...state, kind: "syncing-folder" };
          return disk.startFolderSync(locationOperationId);
        case "syncing-folder":
          if (outcome.kind === "failed") throw outcome.error;
          for (const name of state.update.older) disk.remove(name);
          this.#state = { kind: "current" };
          this.#hasFailed = false;
          return;
        default:
          return unreachable(state);
      }
    });
    this.onTurn();
  }

  /** Starts no further update. One that is in progress continues. */
  stop(): void {
    this.#isStopped = true;
    if (this.#state.kind !== "waiting") return;
    this.#state.cancelTimer();
    this.#state = { kind: "current" };
  }

  /** Stops, and records the final end of the journal before it returns. */
  recordNow(): void {
    this.stop();
    const { disk, node, journal } = this.#options;
    if (journal.end === this.#attempted && !this.#hasFailed && !this.isSyncing) return;
    this.#state = { kind: "current" };
    this.#attempted = journal.end;
    this.#attempt(() => writeLocation(disk, node, journal.end));
  }

  /** Waits until the journal is idle, or until `deadline`. */
  #wait(deadline: Millis): void {
    const { clock, journal } = this.#options;
    const { end } = journal;
    const cancelTimer = clock.scheduleAt(addMs(clock.now(), locationTiming.idleMs), () => {
      const now = clock.now();
      const isIdle = journal.end === end && now >= this.#attemptedAt + locationTiming.intervalMsMin;
      if (isIdle || now >= deadline) this.#beginUpdate(now);
      else this.#wait(deadline);
    });
    this.#state = { kind: "waiting", cancelTimer };
  }

  #beginUpdate(now: Millis): void {
    const { disk, node, journal } = this.#options;
    this.#attempted = journal.end;
    this.#attemptedAt = now;
    this.#attempt(() => {
      const update = beginLocationUpdate(disk, node, journal.end);
      this.#state = { kind: "syncing-file", update };
      disk.startSync(update.temporary, locationOperationId);
    });
  }

  /** After a failure, the previous location file is still valid, so the node continues. */
  #attempt(step: () => void): void {
    try {
      step();
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      const { node, warn } = this.#options;
      if (!this.#hasFailed)
        warn(`n${node} cannot update the location file of its journal: ${error.message}`);
      this.#hasFailed = true;
      this.#state = { kind: "current" };
    }
  }
}
