/**
 * Notices when another program deletes, moves, replaces or truncates a running node's files, and
 * decides what the node does about it. The operating system still accepts writes to the open files,
 * but the node could not read them after a restart.
 *
 *   complete ◀──▶ settling ◀──▶ replacing ──▶ complete      while the node serves
 *
 *   serving ──▶ rescued                    a needed segment is truncated (rescue.ts)
 *   serving ──▶ journal-gone ──▶ closing   the active segment is gone, so the node must stop
 *   serving ──▶ closing                    the node has stopped for another reason
 *   closing ──▶ rescued                    a needed file is still lost
 *   closing ──▶ closed                     no file is lost, all are, or the store cannot be trusted
 *
 * A half-finished `rm -rf` also looks like a loss, and would fail if new files appeared. So in
 * `settling` and `closing`, the node writes nothing until files have stopped disappearing.
 *
 * A complete folder needs no timer. The keeper checks it before the replica's turns, and a file
 * system watcher reports changes while the replica is asleep.
 */
import { join } from "node:path";
import { assert, unreachable } from "../base/assert.ts";
import type { Clock } from "../base/clock.ts";
import { OperatorError } from "../base/error.ts";
import { addMs, distantPast, type Millis } from "../base/ids.ts";
import type { FileDisk } from "../platform/disk.ts";
import { sleep } from "../platform/sleep.ts";
import type { ReplicaInput } from "../replica/inputs-and-effects.ts";
import { DiskError } from "../storage/disk.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import { folderLostError } from "./folder-lost.ts";
import type { Logger } from "./logger.ts";
import { type Loss, type LostFile, NeededFiles, type RunningNode } from "./needed-files.ts";
import { rescueStore } from "./rescue.ts";
import { watchFolder } from "./watch-folder.ts";

/**
 * Minimum time between checks that the journal file is still in place. Each check costs a system
 * call.
 */
const checkMs = {
  /**
   * The interval to use while the replica is only processing datagrams and has not completed any
   * disk operation.
   */
  idle: 1000,
  /**
   * The minimum interval between checks if other voters also store the data. The longer `idle`
   * interval takes precedence when it applies. Noticing lost files late is harmless here, because
   * to the cluster it just looks as if they were lost slightly later. For a sole voter, only the
   * `idle` interval applies.
   */
  replicated: 20,
} as const;

export const lossTiming = {
  /** How long no further file must disappear before the node responds to a loss. */
  settleMs: 1000,
  pollMs: 100,
  /** How long a graceful stop waits for a replacement, before it rescues the store instead. */
  stopMsMax: 4000,
};

/** The failures after which the store in memory can still be trusted. */
const fileErrorCodes: readonly string[] = ["folder-lost", "disk-failed", "disk-full"];

/** A wait for files to stop disappearing. */
type Wait = {
  readonly until: Millis;
  /** The files that have been lost since the folder was last complete. */
  readonly lostNames: ReadonlySet<string>;
  /** The wait starts again if the node has fewer files than this. */
  readonly fileCount: number;
};

type State =
  | { readonly kind: "complete" | "journal-gone" | "closing" | "closed" }
  | { readonly kind: "settling" | "replacing"; readonly wait: Wait }
  | { readonly kind: "rescued"; readonly error: OperatorError };

const waysToStop = ["journal-gone", "rescued", "closing"] as const;

const nextStates: Readonly<Record<State["kind"], readonly State["kind"][]>> = {
  complete: ["settling", ...waysToStop],
  settling: ["settling", "replacing", "complete", ...waysToStop],
  replacing: ["settling", "complete", ...waysToStop],
  "journal-gone": ["closing"],
  closing: ["rescued", "closed"],
  rescued: [],
  closed: [],
};

const isServing = ({ kind }: State): boolean =>
  kind === "complete" || kind === "settling" || kind === "replacing";

type KeptNode = RunningNode & {
  readonly disk: FileDisk;
  readonly log: Logger;
  readonly push: (input: ReplicaInput) => void;
};

type KeeperOptions = {
  readonly clock: Pick<Clock, "now" | "scheduleAt">;
  readonly rewriteLocation: () => void;
};

export class FolderKeeper {
  readonly #node: KeptNode;
  readonly #options: KeeperOptions;
  readonly #activeName: string;
  readonly #files: NeededFiles;
  readonly #wake = (): void => this.#node.push({ kind: "tick" });
  #state: State = { kind: "complete" };
  #activeCheckedAt: Millis = distantPast;
  #othersCheckedAt: Millis = distantPast;
  #stopWatching: (() => void) | null = null;
  #cancelPoll: (() => void) | null = null;

  /** The journal must already be open. */
  constructor(node: KeptNode, options: KeeperOptions) {
    this.#node = node;
    this.#options = options;
    this.#activeName = activeSegmentName(node.journal.identity.node);
    this.#files = new NeededFiles(node);
    // The first check records which file is the active segment.
    node.disk.check(this.#activeName);
  }

  /** True if the folder may be in the middle of being deleted, so no file should be added to it. */
  get mayBeDeleted(): boolean {
    return this.#state.kind === "settling" || this.#isActiveGone;
  }

  get #isActiveGone(): boolean {
    return this.#node.disk.check(this.#activeName) === "gone";
  }

  /** Throws an `OperatorError` if the replica must not have another turn. */
  readonly beforeTurn = (now: Millis, inputs: readonly Pick<ReplicaInput, "kind">[]): void => {
    const { disk, replica } = this.#node;
    // A tick asks for a check, for example from the watcher. There may not be another turn soon.
    const isRequested = inputs.some(({ kind }) => kind === "tick");
    const elapsedMs = now - this.#activeCheckedAt;
    const isReplicated = replica.state.membership.current.voters.length > 1;
    if (elapsedMs < checkMs.replicated && !isRequested && isReplicated) return;
    // Check less often while the only inputs are datagrams. The node cannot acknowledge a write
    // until a sync completes. A completed sync is not a datagram, so this shortcut never skips the
    // check before an acknowledgment.
    if (elapsedMs < checkMs.idle && inputs.every(({ kind }) => kind === "datagram")) return;
    this.#activeCheckedAt = now;
    const active = disk.check(this.#activeName);
    if (active === "truncated") throw this.#rescue({ name: this.#activeName, cause: active });
    if (active === "gone") {
      this.#enter({ kind: "journal-gone" });
      throw folderLostError(disk.folder);
    }
    if (now - this.#othersCheckedAt < checkMs.idle && !isRequested) return;
    this.#othersCheckedAt = now;
    this.#checkOtherFiles();
  };

  /** Watches the folder while the replica is asleep, so that a change wakes the replica. */
  afterTurn(): void {
    const { disk, replica } = this.#node;
    if (replica.isAsleep === (this.#stopWatching !== null)) return;
    this.#stopWatching?.();
    this.#stopWatching = replica.isAsleep ? watchFolder(disk.folder, this.#wake) : null;
    // The watcher does not report what has happened since the last check.
    if (replica.isAsleep) this.#checkOtherFiles();
  }

  /** Gives the node time to replace lost files before a graceful stop. Rejects if `failed` does. */
  async prepareStop(failed: Promise<never>): Promise<void> {
    const { clock } = this.#options;
    const deadline = clock.now() + lossTiming.stopMsMax;
    while (this.#files.findLosses()?.[0] !== undefined && clock.now() < deadline) {
      this.#wake();
      await Promise.race([sleep(lossTiming.pollMs), failed]);
    }
  }

  /**
   * Call this after the replica's last turn, with its error if it has failed. If the store has had to
   * be rescued, this method throws the error that says so.
   */
  async finish(failure: unknown): Promise<void> {
    if (this.#state.kind === "rescued") throw this.#state.error;
    this.#enter({ kind: "closing" });
    const isFileError =
      failure instanceof OperatorError && fileErrorCodes.includes(failure.details.code);
    const lost = failure === null || isFileError ? await this.#awaitSettledLoss() : null;
    if (lost !== null) throw this.#rescue(lost);
    this.#enter({ kind: "closed" });
  }

  /** Makes every change of state. Once the node stops serving, nothing wakes it anymore. */
  #enter(next: State): void {
    this.#assertCanEnter(next.kind);
    this.#state = next;
    if (isServing(next)) return;
    this.#stopWatching?.();
    this.#stopWatching = null;
    this.#cancelPoll?.();
  }

  #assertCanEnter(next: State["kind"]): void {
    const { kind } = this.#state;
    assert(nextStates[kind].includes(next), `the folder's state can go from ${kind} to ${next}`);
  }

  #checkOtherFiles(): void {
    assert(isServing(this.#state), "only a serving node takes turns");
    const { clock } = this.#options;
    const losses = this.#files.findLosses();
    const truncated = losses?.find(
      ({ kind, cause }) => kind === "segment" && cause === "truncated",
    );
    if (truncated !== undefined) throw this.#rescue(truncated);
    this.#cancelPoll?.();
    this.#cancelPoll = null;
    if (losses?.length === 0) return this.#onComplete();
    this.#cancelPoll = clock.scheduleAt(addMs(clock.now(), lossTiming.pollMs), this.#wake);
    if (losses !== null) this.#onLosses(losses);
  }

  #onComplete(): void {
    if (this.#state.kind === "complete") return;
    const { disk, journal, log } = this.#node;
    this.#enter({ kind: "complete" });
    log.warn(
      `n${journal.identity.node} had lost files in ${disk.folder}, but can start from that folder again`,
    );
  }

  #onLosses(losses: readonly Loss[]): void {
    const state = this.#state;
    const earlier = "wait" in state ? state.wait : null;
    const wait = this.#renewWait(earlier, losses, this.#files.count());
    if (wait !== earlier) this.#enter({ kind: "settling", wait });
    if (this.#state.kind === "settling") {
      if (this.#options.clock.now() < wait.until) return;
      // The node now deletes obsolete files itself, so a falling count must not start another wait.
      this.#enter({ kind: "replacing", wait: { ...wait, fileCount: 0 } });
      this.#warnOf(losses[0]!);
    }
    for (const loss of losses) this.#replace(loss);
  }

  /** Returns a new wait if a further file has disappeared, and otherwise the same one. */
  #renewWait(wait: Wait | null, losses: readonly LostFile[], fileCount: number): Wait {
    const names = losses.map(({ name }) => name);
    const hasSameLosses = names.every((name) => wait?.lostNames.has(name));
    if (wait !== null && hasSameLosses && fileCount >= wait.fileCount) return wait;
    return {
      until: addMs(this.#options.clock.now(), lossTiming.settleMs),
      lostNames: new Set([...(wait?.lostNames ?? []), ...names]),
      fileCount,
    };
  }

  /** Waits until files stop disappearing. Returns null if none are lost, or if all of them are. */
  async #awaitSettledLoss(): Promise<LostFile | null> {
    for (let wait: Wait | null = null; ; await sleep(lossTiming.pollMs)) {
      const lost: LostFile | undefined = this.#isActiveGone
        ? { name: this.#activeName, cause: "deleted" }
        : this.#files.findLosses()?.[0];
      const fileCount = this.#files.count();
      if (lost === undefined || fileCount === 0) return null;
      wait = this.#renewWait(wait, [lost], fileCount);
      if (this.#options.clock.now() >= wait.until) return lost;
    }
  }

  #warnOf({ name, cause }: Loss): void {
    const { disk, journal, log } = this.#node;
    log.warn(
      `n${journal.identity.node} needs ${join(disk.folder, name)} for its next start, but the file was ${cause}, so the node is repairing its folder; exclude the folder from log rotation and cleanup jobs`,
    );
  }

  #replace(loss: Loss): void {
    assert(this.#state.kind === "replacing", "files have stopped disappearing");
    switch (loss.kind) {
      case "segment":
      case "snapshot":
        return this.#node.push({ kind: "snapshot-needed", index: loss.replacedAt });
      case "gap":
        return this.#remove(loss.obsolete);
      case "location":
        return this.#options.rewriteLocation();
      default:
        return unreachable(loss);
    }
  }

  #remove(names: readonly string[]): void {
    const { disk } = this.#node;
    try {
      for (const name of names) disk.remove(name);
      disk.syncFolder();
    } catch (error) {
      // The next check tries again.
      if (!(error instanceof DiskError)) throw error;
    }
  }

  #rescue(lost: LostFile): OperatorError {
    this.#assertCanEnter("rescued");
    const error = rescueStore(this.#node, lost);
    this.#enter({ kind: "rescued", error });
    return error;
  }
}
