/**
 * Keeps the location file (copy-detection.ts) up to date with the durable end of a running node's
 * journal. If the disk later loses synced writes, the lost range can look just like the journal's
 * zero padding. Only the location file then shows that data is missing.
 *
 * The recorder runs its own syncs in the background, so client writes never wait for it. A timer is
 * set only while the location file is out of date, so an idle node is never woken up. The recorder
 * cycles through these states:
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
  /**
   * The journal counts as idle once it has not grown for this long. The delay matches the time
   * after which a trailer (an empty batch) is appended to an idle journal.
   */
  idleMs: 200,
  /**
   * Minimum time between updates. Without it, a slow trickle of writes would trigger an update
   * after every write.
   */
  intervalMsMin: 1000,
  /** Maximum time to postpone an update while the journal keeps growing. */
  delayMsMax: 3000,
} as const;

/**
 * The operation ID of the recorder's syncs. The journal numbers its own operations from 1, so the
 * IDs do not collide when the recorder and the journal share a `Disk`.
 */
export const locationOperationId = 0;

type State =
  /**
   * No update is pending. The location file holds the journal end stored in `#attempted`, unless
   * the last update failed.
   */
  | { readonly kind: "current" }
  | { readonly kind: "waiting"; readonly cancelTimer: () => void }
  | { readonly kind: "syncing-file" | "syncing-folder"; readonly update: LocationUpdate };

type LocationRecorderOptions = {
  /**
   * The disk to write to. The caller must forward sync completions that carry `locationOperationId`
   * to `onSynced`.
   */
  readonly disk: Disk;
  readonly clock: Pick<Clock, "now" | "scheduleAt">;
  readonly node: NodeId;
  /**
   * The journal to track. The location file must already record the journal's current end position.
   */
  readonly journal: Pick<Journal, "end">;
  /** Returns true while no update may begin. */
  readonly isPaused?: () => boolean;
  readonly warn: (message: string) => void;
};

export class LocationRecorder {
  readonly #options: LocationRecorderOptions;
  #state: State = { kind: "current" };
  /**
   * The journal end that the latest update wrote, or tried to write, to the location file. The
   * journal creates a new `Journal.end` object after each sync, so a comparison with `===` is
   * enough to detect a change.
   */
  #attempted: JournalEnd;
  #attemptedAt: Millis = distantPast;
  /** Whether the latest update failed. It is retried when the journal grows or the node stops. */
  #hasFailed = false;
  #isStopped = false;

  constructor(options: LocationRecorderOptions) {
    this.#options = options;
    this.#attempted = options.journal.end;
  }

  get isSyncing(): boolean {
    return this.#state.kind === "syncing-file" || this.#state.kind === "syncing-folder";
  }

  /**
   * Schedules an update of the location file if the journal has grown. Call this each time the
   * replica has handled a batch of inputs.
   */
  onTurn(): void {
    const { journal, clock } = this.#options;
    if (this.#state.kind !== "current" || journal.end === this.#attempted || this.#isStopped)
      return;
    this.#wait(addMs(clock.now(), locationTiming.delayMsMax));
  }

  /** Schedules an update even if the journal has not grown, because the location file is lost. */
  rewrite(): void {
    if (this.#state.kind === "current" && !this.#isStopped) this.#wait(distantPast);
  }

  onSynced({ outcome }: SyncCompleted): void {
    const { disk } = this.#options;
    const state = this.#state;
    this.#attempt(() => {
      switch (state.kind) {
        case "current":
        case "waiting":
          // No sync should complete in this state. The only exception is when `recordNow` has
          // superseded an update whose sync was still in progress.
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

  /** Stops scheduling updates. An update that is already in progress continues. */
  stop(): void {
    this.#isStopped = true;
    if (this.#state.kind !== "waiting") return;
    this.#state.cancelTimer();
    this.#state = { kind: "current" };
  }

  /**
   * Stops the recorder and synchronously writes the journal's end position to the location file one
   * last time.
   */
  recordNow(): void {
    this.stop();
    const { disk, node, journal, isPaused } = this.#options;
    if (isPaused?.()) return;
    if (journal.end === this.#attempted && !this.#hasFailed && !this.isSyncing) return;
    this.#state = { kind: "current" };
    this.#attempted = journal.end;
    this.#attempt(() => writeLocation(disk, node, journal.end));
  }

  /** Begins an update once the journal is idle, or at `deadline` at the latest. */
  #wait(deadline: Millis): void {
    const { clock, journal, isPaused } = this.#options;
    const { end } = journal;
    const cancelTimer = clock.scheduleAt(addMs(clock.now(), locationTiming.idleMs), () => {
      const now = clock.now();
      const isIdle = journal.end === end && now >= this.#attemptedAt + locationTiming.intervalMsMin;
      if ((isIdle || now >= deadline) && !isPaused?.()) this.#beginUpdate(now);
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

  /**
   * Runs one step of an update. A disk error only causes a warning, because the previous location
   * file is still valid.
   */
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
