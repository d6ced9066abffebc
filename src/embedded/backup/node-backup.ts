/**
 * Runs the backup of an embedded node on the application's thread. In a cluster, one instance
 * backs up changes continuously (backup-duty.ts). In addition, every instance saves the latest
 * writes during shutdown.
 *
 * The npm package puts this module in a separate bundle, which has its own copies of the error
 * classes. The module therefore reports errors as plain data.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { Backup, isClusterUnavailable } from "../../backup/backup.ts";
import { Destination, type DestinationOptions } from "../../backup/destination.ts";
import { MissingRecipientError } from "../../backup/encryption/errors.ts";
import { type BackupKey, badKeyError, findBackupKey } from "../../backup/encryption/key-file.ts";
import { encryptionFor, formatEncryption } from "../../backup/encryption/recipients.ts";
import { checkS3Settings } from "../../backup/s3/check-settings.ts";
import { BackupTarget, storageAt, TargetError } from "../../backup/target.ts";
import { type BackupEvent, formatEvent, isWarning } from "../../backup/writing/events.ts";
import { OlderStoreError, OtherStoreError } from "../../backup/writing/ownership.ts";
import { type BackupLimits, backupLimits } from "../../backup/writing/store-backup.ts";
import { withDataFlag } from "../../base/data-flag.ts";
import { errorMessage, OperatorError } from "../../base/error.ts";
import { noRevision, noStore, type StoreId } from "../../base/ids.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import type { EmbeddedNode } from "../../library/embedded-node.ts";
import { callOnAbort } from "../../library/host/host.ts";
import type { BackupStatus } from "../../library/status.ts";
import { checkBackupFolder } from "../../node/backup-folder.ts";
import { applicationGarbage } from "../../platform/application-garbage.ts";
import { memoryLimitBytes } from "../../platform/resources.ts";
import { describeFailure } from "../failure.ts";
import type { Failure } from "../messages.ts";
import type { LogEntry, OpenOptions } from "../options.ts";
import { BackupDuty } from "./backup-duty.ts";
import { CheckedStores } from "./checked-stores.ts";
import { OwnNode } from "./own-node.ts";
import { listRestorable, restoreIfEmpty } from "./restore-if-empty.ts";

const timing = {
  /** Interval between checks of whether this instance should run the backup. */
  pollMs: 500,
  /** The delay before a failed backup restarts. */
  restartMs: 10_000,
  /**
   * If the backup falls further behind than this, the instances that do not run it log a warning.
   * The `backupIntervalMs` option is added to this limit.
   */
  lagWarningMs: 60_000,
  /**
   * Timeouts for the final backup at shutdown. `lastReadMs` limits the wait for a leader to
   * respond, and `lastWriteMs` limits the retries of requests to the backup target.
   */
  lastReadMs: 1500,
  lastWriteMs: 10_000,
  /** The timeout for asking the node which writes an abandoned final backup has not saved. */
  lastStatusMs: 200,
} as const;

/**
 * An upload to S3 is held in memory several times, so an embedded node uses small files of changes
 * and the smallest parts that S3 accepts. The 10,000 parts of one file then hold 48 GiB, so these
 * sizes are only used if the store must be smaller than that.
 */
const smallUploads = {
  memoryBytesMax: 32 * 2 ** 30,
  fileBytes: 2 << 20,
  partBytes: 5 << 20,
} as const;

export type BackupSettings = {
  readonly folder: string;
  readonly location: string;
  readonly keepMs: number | null;
  readonly intervalMs?: number | undefined;
  readonly timeoutMs?: number | undefined;
  /** The `memoryBytes` option, if it is set. */
  readonly memoryBytes?: number | undefined;
  readonly key?: BackupKey | undefined;
  readonly restoresIfEmpty: boolean;
  readonly signal: AbortSignal | undefined;
  readonly log: (entry: LogEntry) => void;
};

const encryptionOptions = ["backupKeyFile", "backupKey", "backupRecipients"] as const;

/** Finds the key in the options of `open` or in the environment, and logs what it means for the backup. */
export async function loadKey(
  options: OpenOptions,
  { folder, location, log }: Pick<BackupSettings, "folder" | "location" | "log">,
): Promise<Pick<BackupSettings, "key"> | Failure> {
  const warn = (warning: string): void => log({ level: "warn", message: `backup: ${warning}` });
  const { backupKeyFile: file, backupKey: text, backupRecipients: recipients } = options;
  const variables = process.env;
  try {
    const places = { target: location, data: folder };
    const { key, warnings } = await findBackupKey({ file, text, variables, recipients, places });
    if (key === undefined) checkNoKeyIsMeant(options, variables);
    const encryption = formatEncryption(encryptionFor(key?.recipients.length));
    log({ level: "info", message: `backup: ${location} is ${encryption}` });
    for (const warning of warnings) warn(warning);
    if (file === undefined && variables["RUSTY_BOAT_BACKUP_KEY_FILE"] !== undefined)
      warn("`open` ignores RUSTY_BOAT_BACKUP_KEY_FILE; pass the path as `backupKeyFile`");
    return { key };
  } catch (error) {
    return describeFailure(error);
  }
}

/**
 * Returns a failure if a backup to this location can never work. The target is not contacted. A folder
 * is not examined either, because its volume can be mounted or repaired later.
 */
export async function checkLocation(
  location: string,
  log?: BackupSettings["log"],
): Promise<Failure | null> {
  try {
    const warning = checkBackupFolder(location, "`backup`");
    if (warning !== null) log?.({ level: "warn", message: `backup: ${warning}` });
  } catch (error) {
    return describeFailure(error);
  }
  try {
    if (location.startsWith("s3://")) await checkS3Settings(location, process.env);
    return null;
  } catch (error) {
    return describeFailure(new TargetError("back up to", location, error));
  }
}

/** Returns true if the target can be read, and has a backup that `restoreIfEmpty` would restore. */
export async function hasBackup(settings: BackupSettings): Promise<boolean> {
  const { location, key, timeoutMs, signal, log } = settings;
  try {
    const target = new BackupTarget(location, storageAt(location), { key, timeoutMs, signal });
    return (await listRestorable(target)).some(({ fulls }) => fulls.length > 0);
  } catch (error) {
    if (!(error instanceof TargetError && error.isMissing))
      log({ level: "warn", message: `backup: cannot read ${location}: ${errorMessage(error)}` });
    return false;
  }
}

/** Throws if the options or the environment ask for encryption, although they provide no key. */
function checkNoKeyIsMeant(options: OpenOptions, variables: NodeJS.ProcessEnv): void {
  const message = "the backup would not be encrypted";
  if (variables["RUSTY_BOAT_BACKUP_KEY_FILE"] !== undefined)
    throw badKeyError(
      message,
      "RUSTY_BOAT_BACKUP_KEY_FILE is set, but `open` does not read that variable",
      "pass the path as `backupKeyFile`, or unset the variable",
    );
  // Such an option usually comes from an environment variable that is not set.
  const unset = encryptionOptions.find((name) => name in options && options[name] === undefined);
  if (unset !== undefined)
    throw badKeyError(
      message,
      `\`${unset}\` is undefined`,
      "give the option a value, or omit it for an unencrypted backup",
    );
}

type Run = { readonly backup: Backup; readonly stop: () => Promise<void> };

/**
 * Decides when to warn that the backup is lagging. Used by instances that do not run the backup
 * themselves.
 *
 * Relying only on the backup age in the node's status would cause false alarms. After a restart,
 * the node first reports no age at all, and then the age of the last backup file, which may be old.
 * The lag is therefore measured from the last time that the backup was known to be up to date, or
 * from this instance's start time if that is later.
 */
export class LagAlarm {
  readonly #lagMsMax: number;
  #coveredUntil: number;
  #isLate = false;

  constructor(startedAt: number, intervalMs = 0) {
    this.#lagMsMax = timing.lagWarningMs + intervalMs;
    this.#coveredUntil = startedAt;
  }

  /**
   * Returns true if the backup has just crossed the lag threshold. `ageMs` is the backup age that
   * the node reports, if any.
   */
  update(now: number, ageMs: number = Number.POSITIVE_INFINITY): boolean {
    const wasLate = this.#isLate;
    this.#coveredUntil = Math.max(this.#coveredUntil, now - ageMs);
    this.#isLate = now - this.#coveredUntil > this.#lagMsMax;
    return this.#isLate && !wasLate;
  }
}

export class NodeBackup {
  readonly #node: OwnNode;
  readonly #settings: BackupSettings;
  readonly #target: BackupTarget;
  readonly #limits: Partial<BackupLimits>;
  readonly #checked: CheckedStores;
  readonly #stopping = new AbortController();
  readonly #abandoning = new AbortController();
  /** The most recently created backup, which may have ended. */
  #latest: Backup | null = null;
  /** The highest revision that the backups before `#latest` are known to have saved. */
  #savedEarlier: number = noRevision;
  #checkedStore = noStore;
  #hasNodeFailed = false;
  #hasReportedEmptyTarget = false;
  #supervised = Promise.resolve();
  #stopped: Promise<void> | null = null;
  #run: Run | null = null;
  /**
   * The most recent backup failure, with its error message and the time at which it occurred. Null
   * if there is no failure to report.
   */
  #ended: { readonly message: string; readonly at: number } | null = null;

  private constructor(node: OwnNode, settings: BackupSettings) {
    this.#node = node;
    this.#settings = settings;
    const { location, key, memoryBytes, timeoutMs } = settings;
    const { memoryBytesMax, fileBytes, partBytes } = smallUploads;
    const isSmall =
      location.startsWith("s3://") && (memoryBytes ?? memoryLimitBytes()) <= memoryBytesMax;
    this.#limits = isSmall ? { fileBytes } : {};
    const storage = storageAt(location, isSmall ? { partBytes } : {});
    this.#target = new BackupTarget(location, storage, { key, timeoutMs });
    this.#checked = new CheckedStores(settings);
  }

  static async start(node: EmbeddedNode, settings: BackupSettings): Promise<NodeBackup | Failure> {
    let backup: NodeBackup | null = null;
    const abort = (): void => (backup === null ? undefined : backup.#stopping.abort());
    try {
      applicationGarbage.start();
      const started = new NodeBackup(await OwnNode.connect(node), settings);
      backup = started;
      void node.failed.then((failure) => {
        started.#hasNodeFailed = true;
        started.#stopping.abort(failure);
      });
      settings.signal?.throwIfAborted();
      settings.signal?.addEventListener("abort", abort);
      if (settings.restoresIfEmpty) await started.#restore(node);
      started.#supervised = started.#supervise();
      return started;
    } catch (error) {
      if (backup === null) return describeFailure(error);
      backup.#node.client.close();
      return describeFailure(backup.#stopping.signal.reason ?? error);
    } finally {
      settings.signal?.removeEventListener("abort", abort);
    }
  }

  async #restore({ cluster, hasPeers }: EmbeddedNode): Promise<void> {
    const { signal } = this.#stopping;
    const { folder, log } = this.#settings;
    const target = this.#target.with({ signal });
    const checked = this.#checked;
    await restoreIfEmpty({
      node: this.#node,
      cluster,
      hasPeers,
      folder,
      checked,
      target,
      signal,
      log: (entry) => log({ ...entry, message: withDataFlag(entry.message, folder) }),
    });
    this.#noteChecked(await this.#node.status());
  }

  /**
   * Records that the current store has passed the `restoreIfEmpty` check. Does nothing if the store
   * has no ID yet. A new cluster's store is only assigned an ID after `open` has returned.
   */
  #noteChecked(status: NodeStatus | null): void {
    const id = status?.identity?.id ?? noStore;
    if (id === noStore) return;
    this.#checkedStore = id;
    this.#checked.add(id);
  }

  /**
   * Returns the backup's status. An instance that does not run the backup returns the last status
   * that was reported to its node.
   */
  async status(timeoutMs?: number): Promise<BackupStatus> {
    const own = this.#run?.backup.status();
    const error = own?.error?.message ?? this.#ended?.message ?? null;
    const { intervalMs } = this.#settings;
    const settings = {
      ...this.#target.encryption,
      ...(intervalMs !== undefined && { intervalMs }),
    };
    if (own !== undefined) return { lagMs: own.lagMs, revision: own.revision, error, ...settings };
    const reported = (await this.#node.status(timeoutMs))?.backup;
    return {
      lagMs: reported?.ageMs ?? Number.POSITIVE_INFINITY,
      revision: reported?.revision ?? 0,
      error,
      ...settings,
    };
  }

  async #supervise(): Promise<void> {
    const { signal } = this.#stopping;
    const alarm = new LagAlarm(performance.now(), this.#settings.intervalMs);
    const duty = new BackupDuty(this.#node);
    while (!signal.aborted) {
      const status = await this.#node.status();
      if (this.#settings.restoresIfEmpty && this.#checkedStore === noStore)
        this.#noteChecked(status);
      const hasBecomeLate =
        status !== null && alarm.update(performance.now(), status.backup?.ageMs);
      if (status !== null && duty.update(status)) {
        const isPaused =
          this.#ended !== null && performance.now() < this.#ended.at + timing.restartMs;
        if (!isPaused && !signal.aborted) this.#run ??= this.#follow();
      } else if (status !== null) {
        await this.#run?.stop();
        this.#ended = null;
        if (hasBecomeLate)
          this.#log(
            "warn",
            "it is more than a minute behind; check that the cluster has a leader, and see the logs of the other instances, one of which runs the backup",
          );
      }
      await sleep(timing.pollMs, null, { signal }).catch(() => null);
    }
    await this.#run?.stop();
  }

  #follow(): Run {
    const reading = new AbortController();
    const writing = new AbortController();
    const backup = this.#create(
      this.#node.access(reading.signal),
      this.#target.with({ signal: writing.signal }),
    );
    const ended = backup.follow().catch((error) => {
      this.#run = null;
      if (reading.signal.aborted) return;
      const message = errorMessage(error);
      if (message !== this.#ended?.message)
        this.#log("error", `it is not running: ${withAdvice(error)}`);
      this.#ended = { message, at: performance.now() };
    });
    const stop = async (): Promise<void> => {
      reading.abort();
      this.#node.client.timeOutAll();
      // Writes to the backup target are normally aborted immediately, since the unsaved changes can
      // be read from the node again later. If the node has failed, that is not possible, so give
      // the writes time to finish. After a long interval, the node may also have compacted them.
      const mayBeGone =
        this.#hasNodeFailed || (this.#settings.intervalMs ?? 0) > backupLimits.storeMs;
      const timer = setTimeout(() => writing.abort(), mayBeGone ? timing.lastWriteMs : 0);
      await this.#unlessAbandoned(ended, writing);
      clearTimeout(timer);
    };
    return { backup, stop };
  }

  #create(access: DestinationOptions, target: BackupTarget): Backup {
    const report = (event: BackupEvent): void => {
      if (event.kind === "following") this.#ended = null;
      this.#log(isWarning(event) ? "warn" : "info", formatEvent(event));
    };
    const { source } = new Destination("the read of the store", access);
    const { keepMs, intervalMs } = this.#settings;
    this.#savedEarlier = this.#savedRevision();
    this.#latest = new Backup({
      source,
      target,
      keepMs,
      intervalMs,
      report,
      onPresence: (store, hasFiles) => this.#notePresence(store, hasFiles),
      limits: this.#limits,
    });
    return this.#latest;
  }

  /** Warns if the target has lost this store's files while no backup was running. */
  #notePresence(store: StoreId, hasFiles: boolean): void {
    if (hasFiles) this.#checked.addSaved(store);
    else if (this.#checked.wasSaved(store) && !this.#hasReportedEmptyTarget) {
      this.#hasReportedEmptyTarget = true;
      this.#log(
        "warn",
        `${this.#target.location} held a backup of this store, but its files are gone; a new backup starts there, so check that the right volume is mounted or the right bucket is used`,
      );
    }
  }

  #savedRevision(): number {
    return Math.max(this.#savedEarlier, this.#latest?.status().revision ?? noRevision);
  }

  /** Stops the backup after saving the latest writes. Never rejects. */
  stop(): Promise<void> {
    this.#stopped ??= (async () => {
      const running = this.#run?.backup;
      this.#stopping.abort();
      await this.#supervised;
      const { signal: abandoned } = this.#abandoning;
      if (!this.#hasNodeFailed && !abandoned.aborted) {
        const writing = new AbortController();
        await this.#unlessAbandoned(this.#catchUp(writing, running), writing).catch((error) =>
          this.#log("error", `it may be missing the latest writes: ${withAdvice(error)}`),
        );
      }
      if (abandoned.aborted) await this.#reportUnsaved();
      this.#node.client.close();
    })();
    return this.#stopped;
  }

  /** Makes a `stop` that is in progress give up on the latest writes, and report them. */
  abandon(): void {
    this.#abandoning.abort();
  }

  /**
   * Waits for `work`. If the backup is abandoned first, aborts `writing` and returns at once,
   * because some calls cannot be aborted, such as a write to an unresponsive network file system.
   */
  async #unlessAbandoned(work: Promise<void>, writing: AbortController): Promise<void> {
    const abandoned = Promise.withResolvers<void>();
    const stopListening = callOnAbort([this.#abandoning.signal], () => {
      abandoned.resolve();
      writing.abort();
    });
    await Promise.race([abandoned.promise, work]).finally(stopListening);
  }

  async #reportUnsaved(): Promise<void> {
    const status = this.#hasNodeFailed ? null : await this.#node.status(timing.lastStatusMs);
    const saved = Math.max(this.#savedRevision(), status?.backup?.revision ?? noRevision);
    const current = status?.revision ?? null;
    const cause = "the final backup did not finish within the `timeoutMs` of `dispose`";
    if (current !== null && saved >= current)
      return this.#log(
        "warn",
        `${cause}, but all writes up to revision ${saved} were saved earlier`,
      );
    const known = saved === noRevision ? "no revision is" : `only revisions up to ${saved} are`;
    const store = current === null ? "" : `, and the store is at revision ${current}`;
    this.#log(
      "error",
      `it may be missing the latest writes: ${cause}; ${known} known to be saved${store}`,
    );
  }

  async #catchUp(writing: AbortController, earlier: Backup | undefined): Promise<void> {
    const endAt = performance.now() + timing.lastWriteMs;
    const onRetry = ({ details }: OperatorError): void => {
      if (performance.now() > endAt) writing.abort(new Error(details.reason));
    };
    const target = this.#target.with({ signal: writing.signal, onRetry });
    try {
      const access = { ...this.#node.access(writing.signal), timeoutMs: timing.lastReadMs };
      await this.#create(access, target).catchUp(earlier);
    } catch (error) {
      if (!(error instanceof OperatorError) || !isClusterUnavailable(error)) throw error;
      // The other instances have stopped, so there is no leader. Fall back to a stale read, which
      // still returns only committed writes. An `OlderStoreError` means that the backup is ahead of
      // this node and already contains all of the node's writes, so ignore that error.
      await this.#create(this.#node.access(writing.signal, "stale"), target)
        .catchUp(earlier)
        .catch((failure) => {
          if (!(failure instanceof OlderStoreError)) throw failure;
        });
    }
  }

  #log(level: LogEntry["level"], message: string): void {
    this.#settings.log({ level, message: `backup: ${message}` });
  }
}

function withAdvice(error: unknown): string {
  if (error instanceof OtherStoreError)
    return `${error.message}; use another target, or open an empty folder with \`restoreIfEmpty\``;
  if (error instanceof MissingRecipientError)
    return `${error.message}; pass the same \`backupRecipients\` everywhere, or use another target to remove or replace a recipient`;
  return errorMessage(error);
}
