/**
 * Replaces the files that a running node has lost (needed-files.ts), usually with a new snapshot. The
 * node keeps serving in the meantime.
 *
 *   complete ──▶ waiting ──▶ replacing ──▶ complete
 *
 * A half-finished `rm -rf` also looks like a loss, and would fail if new files appeared. So each new
 * loss starts with a wait.
 */
import { join } from "node:path";
import { unreachable } from "../base/assert.ts";
import type { Clock } from "../base/clock.ts";
import { addMs, type LogIndex, type Millis, type NodeId } from "../base/ids.ts";
import { type Disk, DiskError } from "../storage/disk.ts";
import type { Loss } from "./needed-files.ts";

export const lossTiming = {
  /** How long no further file must disappear before the node responds to a loss. */
  settleMs: 1000,
  pollMs: 100,
  /** How long a graceful stop waits for a replacement, before it rescues the store instead. */
  stopMsMax: 4000,
};

type State =
  | { readonly kind: "complete" | "replacing" }
  | { readonly kind: "waiting"; readonly until: Millis };

type FileReplacerOptions = {
  readonly node: NodeId;
  readonly disk: Pick<Disk, "folder" | "remove" | "syncFolder">;
  readonly clock: Pick<Clock, "now" | "scheduleAt">;
  /** Must cause another call of `update`, even if the node is asleep. */
  readonly wake: () => void;
  readonly requestSnapshot: (index: LogIndex) => void;
  readonly rewriteLocation: () => void;
  readonly warn: (message: string) => void;
};

export class FileReplacer {
  readonly #options: FileReplacerOptions;
  #state: State = { kind: "complete" };
  /** The files that have been lost since the folder was last complete. */
  readonly #lostNames = new Set<string>();
  #cancelTimer: (() => void) | null = null;

  constructor(options: FileReplacerOptions) {
    this.#options = options;
  }

  get state(): State["kind"] {
    return this.#state.kind;
  }

  /** Takes the next step, given the current losses. Pass null if they are unknown. */
  update(losses: readonly Loss[] | null): void {
    const { clock, wake } = this.#options;
    this.cancelTimer();
    if (losses?.length === 0) return this.#onComplete();
    this.#cancelTimer = clock.scheduleAt(addMs(clock.now(), lossTiming.pollMs), wake);
    if (losses === null) return;
    if (losses.some(({ name }) => !this.#lostNames.has(name)))
      this.#state = { kind: "waiting", until: addMs(clock.now(), lossTiming.settleMs) };
    for (const { name } of losses) this.#lostNames.add(name);
    if (this.#state.kind === "waiting") {
      if (clock.now() < this.#state.until) return;
      this.#state = { kind: "replacing" };
      this.#warnOf(losses[0]!);
    }
    for (const loss of losses) this.#replace(loss);
  }

  cancelTimer(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
  }

  #warnOf({ name, cause }: Loss): void {
    const { node, disk, warn } = this.#options;
    warn(
      `n${node} needs ${join(disk.folder, name)} for its next start, but the file was ${cause}, so the node is repairing its folder; exclude the folder from log rotation and cleanup jobs`,
    );
  }

  #onComplete(): void {
    const { node, disk, warn } = this.#options;
    if (this.#state.kind !== "complete")
      warn(`n${node} had lost files in ${disk.folder}, but can start from that folder again`);
    this.#state = { kind: "complete" };
    this.#lostNames.clear();
  }

  #replace(loss: Loss): void {
    switch (loss.kind) {
      case "segment":
      case "snapshot":
        return this.#options.requestSnapshot(loss.replacedAt);
      case "gap":
        return this.#remove(loss.obsolete);
      case "location":
        return this.#options.rewriteLocation();
      default:
        return unreachable(loss);
    }
  }

  #remove(names: readonly string[]): void {
    const { disk } = this.#options;
    try {
      for (const name of names) disk.remove(name);
      disk.syncFolder();
    } catch (error) {
      // The next update tries again.
      if (!(error instanceof DiskError)) throw error;
    }
  }
}
