/**
 * Runs a backup, either as a single full copy or, with `follow`, as a continuous backup of every
 * change.
 *
 * Each step of writing/store-backup.ts runs in its own loop, so that a slow step does not hold up
 * the others. If the cluster's store is replaced, the loops restart with the new store.
 */
import type { Clock } from "../base/clock.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { addMs, nextRevision, noRevision, type Revision } from "../base/ids.ts";
import { errorTable } from "../client/failure.ts";
import { systemClock } from "../platform/system.ts";
import { BackupKeyError } from "./encryption/errors.ts";
import type { Encryption } from "./encryption/recipients.ts";
import { TruncatedFileError } from "./spool.ts";
import { type BackupTarget, TargetError } from "./target.ts";
import type { BackupEvent, Work } from "./writing/events.ts";
import { NewStoreError, OlderStoreError, OtherStoreError } from "./writing/ownership.ts";
import {
  type BackupContext,
  type BackupLimits,
  backupLimits,
  RestoreMarkError,
  StoreBackup,
  StoreChangedError,
} from "./writing/store-backup.ts";

export type { BackupEvent } from "./writing/events.ts";

export type BackupStatus = Encryption & {
  /**
   * Age of the most recent state that can be restored from the target. Infinity while nothing is
   * restorable.
   */
  readonly lagMs: number;
  /** The most recent revision that can be restored. */
  readonly revision: Revision;
  /** The interval at which changes are saved, if one was chosen. */
  readonly intervalMs?: number;
  readonly lastFullMs: number;
  readonly fullCopies: number;
  readonly gaps: number;
  readonly failures: number;
  /**
   * The current error of the task that has been failing the longest, or null if no task is failing.
   */
  readonly error: OperatorError | null;
};

export type BackupOptions = Pick<
  BackupContext,
  "source" | "keepMs" | "report" | "onWritten" | "onPresence"
> & {
  readonly target: BackupTarget;
  /** Saves changes, and checks a bucket, only this often. Large changes are saved sooner. */
  readonly intervalMs?: number | undefined;
  readonly limits?: Partial<BackupLimits>;
  /**
   * `clock` provides monotonic time and `unixMs` provides wall-clock time. Both default to the
   * system's clocks.
   */
  readonly clock?: Clock;
  readonly unixMs?: () => number;
};

/**
 * The maximum fraction of time to spend on listing the target's files. `failedCopyShare` is the
 * corresponding limit for failed attempts to write a full copy.
 */
const listingShare = 1 / 100;
const failedCopyShare = 1 / 4;
/**
 * The maximum fraction of time spent reading users and named keys. The backup process normally
 * reads them each time it polls for changes, but reads them less often if the reads are slow.
 */
const accessShare = 1 / 10;

export class Backup {
  readonly #context: BackupContext;
  readonly #target: BackupTarget;
  readonly #intervalMs: number;
  #current: StoreBackup | null = null;
  /** Monotonic time at which the target is due to be listed again. */
  #listingDueAt = Number.POSITIVE_INFINITY;
  readonly #counts = { fullCopies: 0, gaps: 0, failures: 0 };
  readonly #errors = new Map<Work, OperatorError>();
  #isEnding = false;

  constructor(options: BackupOptions) {
    const { target, clock = systemClock, unixMs = () => Date.now(), ...others } = options;
    const report = (event: BackupEvent): void => {
      if (event.kind === "full") this.#counts.fullCopies += 1;
      if (event.kind === "gap") this.#counts.gaps += 1;
      options.report(event);
    };
    const limits = { ...backupLimits, ...options.limits };
    this.#context = { ...others, clock, unixMs, report, limits };
    this.#target = target;
    this.#intervalMs = options.intervalMs ?? 0;
  }

  status(): BackupStatus {
    const { clock, unixMs } = this.#context;
    const restorable = this.#current?.restorable() ?? null;
    const ageMs = restorable === null ? Number.POSITIVE_INFINITY : unixMs() - restorable.timeMs;
    const [error = null] = this.#errors.values();
    // A long listing is not overdue while its pages keep arriving.
    const dueAt = Math.max(this.#listingDueAt, this.#current?.pageListedAt ?? -Infinity);
    return {
      lagMs: Math.max(0, ageMs, clock.now() - dueAt),
      ...(this.#intervalMs > 0 && { intervalMs: this.#intervalMs }),
      revision: restorable?.revision ?? noRevision,
      lastFullMs: this.#current?.catalog.fulls.at(-1)?.timeMs ?? 0,
      ...this.#counts,
      ...this.#target.encryption,
      error,
    };
  }

  /** Writes a single full copy, saves the users and named keys, and removes obsolete files. */
  async once(): Promise<void> {
    const { source, unixMs } = this.#context;
    const target = this.#target;
    const backup = await this.#open(target);
    await target.removeUnfinished(backup.id);
    await this.#freeSpace(backup);
    const startedAtMs = unixMs();
    // Save users and named keys first, so that the target never holds data without its access
    // rules.
    await backup.saveAccess(target);
    await source.reportStored(await backup.writeFull(target), startedAtMs);
    await backup.saveAccess(target);
    await backup.removeObsolete(target);
  }

  /**
   * Backs up all writes that the target does not have yet, then returns. `earlier` is a backup to
   * the same target that has just stopped.
   */
  async catchUp(earlier?: Backup): Promise<void> {
    using backup = await this.#open(this.#target, earlier ? earlier.#current : null);
    const target = this.#target;
    const current = await this.#context.source.currentRevision();
    await backup.saveAccess(target);
    do {
      await backup.fetch(target);
      await backup.store(target);
    } while (backup.fetched < current);
    if (backup.isCovered && !backup.hasOldRecipients) return;
    await this.#freeSpace(backup);
    await backup.writeFull(target);
  }

  /**
   * Removes obsolete files to free space. Ignores a `TargetError`, because a target that forbids
   * deletes may still accept a new full copy.
   */
  async #freeSpace(backup: StoreBackup): Promise<void> {
    await backup.removeObsolete(this.#target).catch((error) => {
      if (!(error instanceof TargetError)) throw error;
    });
  }

  async #open(target: BackupTarget, earlier?: StoreBackup | null): Promise<StoreBackup> {
    this.#current = await StoreBackup.open(this.#context, target, earlier);
    return this.#current;
  }

  /**
   * Backs up changes continuously until the source is aborted. Then writes the changes that were
   * already fetched, and throws the abort error.
   */
  async follow(): Promise<void> {
    for (let hasFollowed = false; ; hasFollowed = true) {
      using backup = await this.#start(hasFollowed);
      const from = nextRevision(backup.fetched);
      this.#context.report({ kind: "following", from, ...this.#target.encryption });
      const end = await this.#runLoops(backup);
      // Another process has begun to encrypt the backup, or has added a recipient, so write no
      // more files with the old settings.
      if (end instanceof BackupKeyError) throw end;
      const isReplaced = end instanceof StoreChangedError || end instanceof OtherStoreError;
      // If the store was replaced, the changes that the backup has fetched but not yet saved can
      // never be fetched again. Keep trying to write them to the backup target.
      while (isReplaced && backup.queuedBytes > 0 && !this.#isAborted()) {
        if (!(await this.#attempt("store", (target) => backup.store(target))))
          await this.#sleep(this.#context.limits.retryMs);
      }
      await backup.store(this.#target);
      if (!(end instanceof StoreChangedError)) throw end;
      this.#current = null;
      this.#errors.clear();
    }
  }

  #isAborted(): boolean {
    try {
      this.#context.source.throwIfAborted();
      return false;
    } catch {
      return true;
    }
  }

  /**
   * Opens the backup, waiting until the cluster and the target are available.
   *
   * `hasFollowed` is true if the cluster's store was replaced while the backup was running, which
   * usually means that the old data was lost. If `hasFollowed` is true, this method also waits
   * until the backed-up data has been restored into the cluster.
   */
  async #start(hasFollowed: boolean): Promise<StoreBackup> {
    const { limits } = this.#context;
    const open = async (target: BackupTarget): Promise<void> => {
      const { id } = await this.#open(target).catch((error) => {
        const isNew = error instanceof OtherStoreError && !(error instanceof OlderStoreError);
        throw hasFollowed && isNew ? new NewStoreError(target) : error;
      });
      await target.removeUnfinished(id);
    };
    while (!(await this.#attempt("start", open))) await this.#sleep(limits.retryMs);
    return this.#current!;
  }

  /** Runs the backup loops concurrently until one of them throws, and returns that error. */
  async #runLoops(backup: StoreBackup): Promise<unknown> {
    const { source, clock, unixMs, limits } = this.#context;
    let storedAt = Number.NEGATIVE_INFINITY;
    let reportedAt = Number.NEGATIVE_INFINITY;
    let writtenAt = Number.NEGATIVE_INFINITY;
    const write = async (target: BackupTarget, startedAt: number): Promise<void> => {
      const hasChanges = backup.queuedBytes > 0;
      await backup.store(target).catch((error) => {
        // The target folder may have been deleted, so list the target again right away.
        this.#listingDueAt = Math.min(this.#listingDueAt, clock.now());
        throw error;
      });
      if (hasChanges) writtenAt = startedAt;
    };
    // Even with a long interval, this step runs every `storeMs` to report the lag to the nodes.
    const store = async (target: BackupTarget): Promise<void> => {
      const startedAt = clock.now();
      const pauseMs = Math.max(this.#intervalMs, backup.hasQueuedChanges ? 0 : limits.emptyStoreMs);
      const isDue = startedAt + limits.storeMs / 2 >= writtenAt + pauseMs;
      if (isDue || backup.queuedBytes >= limits.fileBytes) await write(target, startedAt);
      storedAt = startedAt;
      const { lagMs, revision } = this.status();
      if (!Number.isFinite(lagMs) || startedAt < reportedAt + limits.reportMs) return;
      reportedAt = startedAt;
      // The report is not awaited, because an unresponsive node must not delay the next file.
      void source.reportStored(revision, unixMs() - lagMs).catch(() => undefined);
    };
    let accessDueAt = Number.NEGATIVE_INFINITY;
    let hasTriedAccess = false;
    const saveAccess = async (target: BackupTarget): Promise<void> => {
      const startedAt = clock.now();
      await backup.saveAccess(target).finally(() => {
        hasTriedAccess = true;
      });
      accessDueAt =
        startedAt + Math.min(limits.checkMsMax, (clock.now() - startedAt) / accessShare);
    };
    let isRemovalDue = true;
    let hasFreedSpace = false;
    const list = async (target: BackupTarget): Promise<void> => {
      const startedAt = clock.now();
      await backup.list(target);
      const sharedMs = this.#errors.has("list") ? 0 : (clock.now() - startedAt) / listingShare;
      // A large target needs two checks to look up both its data and its access file.
      const pauseMs = backup.isTargetLarge ? limits.checkMsMax / 2 : sharedMs;
      // The interval saves paid requests, but checking a folder is free.
      const intervalMs = target.location.startsWith("s3://") ? this.#intervalMs : 0;
      this.#listingDueAt =
        clock.now() + Math.max(limits.checkMs, intervalMs, Math.min(limits.checkMsMax, pauseMs));
      isRemovalDue = true;
    };
    const remove = (target: BackupTarget): Promise<void> =>
      backup.removeObsolete(target, { backsOff: true }).finally(() => {
        isRemovalDue = false;
        hasFreedSpace = true;
      });
    // First verify the existing files, then remove obsolete files to free space, and only then
    // write a full copy.
    const unverified = new Set(backup.neededFiles().map(({ name }) => name));
    const full = async (target: BackupTarget): Promise<void> => {
      if (unverified.size > 0) {
        if (backup.isCovered) await backup.verify(target, unverified);
        return unverified.clear();
      }
      if (backup.isFullDue) await backup.writeFull(target);
      isRemovalDue = true;
    };
    this.#isEnding = false;
    this.#listingDueAt = clock.now() + limits.checkMs;
    const ends: unknown[] = [];
    const loops = [
      this.#repeat(
        "changes",
        () => true,
        (target) => backup.fetch(target),
      ),
      this.#repeat(
        "store",
        () => clock.now() >= storedAt + limits.storeMs || backup.queuedBytes >= limits.fileBytes,
        store,
      ),
      this.#repeat("access", () => clock.now() >= accessDueAt, saveAccess),
      this.#repeat("list", () => clock.now() >= this.#listingDueAt, list),
      this.#repeat("remove", () => isRemovalDue && unverified.size === 0, remove),
      this.#repeat(
        "full",
        () => unverified.size > 0 || (hasFreedSpace && hasTriedAccess && backup.isFullDue),
        full,
      ),
    ];
    await Promise.all(loops.map((loop) => loop.catch((error) => ends.push(error))));
    return ends[0];
  }

  async #repeat(
    work: Work,
    isDue: () => boolean,
    step: (target: BackupTarget) => Promise<void>,
  ): Promise<void> {
    const { source, clock, limits } = this.#context;
    try {
      for (let retryAt = Number.NEGATIVE_INFINITY; !this.#isEnding;) {
        const startedAt = clock.now();
        source.throwIfAborted();
        const isWanted = startedAt >= retryAt && (this.#errors.has(work) || isDue());
        if (isWanted && !(await this.#attempt(work, step))) {
          const copyMs = work === "full" ? (clock.now() - startedAt) / failedCopyShare : 0;
          retryAt = startedAt + Math.max(limits.retryMs, Math.min(copyMs, limits.checkMsMax));
        }
        await this.#sleep(startedAt + limits.pollMs - clock.now());
      }
    } finally {
      this.#isEnding = true;
    }
  }

  /**
   * Runs a step once. Returns true on success and false on a retryable failure. Other errors are
   * thrown.
   */
  async #attempt(work: Work, step: (target: BackupTarget) => Promise<void>): Promise<boolean> {
    const { source, report } = this.#context;
    const onFailure = (error: OperatorError): void => {
      this.#counts.failures += 1;
      if (this.#errors.get(work)?.details.code !== error.details.code)
        report({ kind: "failed", work, error });
      this.#errors.set(work, error);
    };
    let retries = 0;
    // With S3, it is normal for a request to need one retry now and then, so the first retry is not
    // reported as a failure.
    const onRetry = (error: OperatorError): void => void (++retries > 1 && onFailure(error));
    try {
      source.throwIfAborted();
      await step(this.#target.with({ onRetry }));
    } catch (error) {
      source.throwIfAborted();
      if (!(error instanceof OperatorError) || !isRetryable(error, work)) throw error;
      onFailure(error);
      return false;
    }
    if (this.#errors.delete(work)) report({ kind: "recovered", work });
    return true;
  }

  #sleep(ms: number): Promise<void> {
    const { clock } = this.#context;
    return new Promise((resolve) => clock.scheduleAt(addMs(clock.now(), Math.max(0, ms)), resolve));
  }
}

const unavailableCodes: readonly string[] = (
  ["no-leader", "no-quorum", "split", "no-answer", "busy"] as const
).map((kind) => errorTable[kind].commandLine);

export const isClusterUnavailable = ({ details }: OperatorError): boolean =>
  details.exitCode === exitCodes.unreachable || unavailableCodes.includes(details.code);

/**
 * Returns whether the error may be temporary, in which case the failed task should be retried.
 *
 * During startup, the backup waits for an unresponsive cluster or target, and for a pending
 * restore. Wrong settings or missing permissions are not retried during startup, so that the
 * operator sees the error right away.
 */
function isRetryable(error: OperatorError, work: Work): boolean {
  if (error instanceof OtherStoreError || error instanceof StoreChangedError) return false;
  if (error instanceof BackupKeyError || error instanceof TruncatedFileError) return false;
  if (work !== "start" || error instanceof RestoreMarkError || error instanceof NewStoreError)
    return true;
  if (error instanceof TargetError) return !error.isRefused;
  return isClusterUnavailable(error);
}
