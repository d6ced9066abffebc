/**
 * `cluster backup`: writes a full copy of the keys to a folder or to S3. With `--follow`, it keeps
 * running and also stores every later change.
 */

import { Backup, type BackupOptions } from "../../../backup/backup.ts";
import { formatTime } from "../../../backup/backup-file.ts";
import {
  type BackupKey,
  emptyVariableError,
  findBackupKey,
  type KeySources,
} from "../../../backup/encryption/key-file.ts";
import { type Encryption, formatEncryption } from "../../../backup/encryption/recipients.ts";
import { isTargetLocation } from "../../../backup/location.ts";
import type { BackupSource } from "../../../backup/source.ts";
import { parseStoreWord } from "../../../backup/stores.ts";
import { BackupTarget, TargetError } from "../../../backup/target.ts";
import { type BackupEvent, formatEvent, isWarning } from "../../../backup/writing/events.ts";
import { backupLimits } from "../../../backup/writing/store-backup.ts";
import { type Address, formatAddress } from "../../../base/address.ts";
import { errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import { formatClusterId, type StoreId } from "../../../base/ids.ts";
import { NoClusterInFolderError } from "../../../connection/cluster-search.ts";
import { formatBackupMetrics, metricsContentType } from "../../../diagnostics/metrics.ts";
import { checkBackupFolder } from "../../../node/backup-folder.ts";
import { hostToBind } from "../../../platform/local-hosts.ts";
import { sleep } from "../../../platform/sleep.ts";
import {
  address,
  argument,
  durationIn,
  filePath,
  flag,
  option,
  repeated,
  text,
  type ValueType,
} from "../../args/flag-values.ts";
import { usageError } from "../../args/usage-errors.ts";
import { type CommandContext, type CommandInput, command } from "../../command.ts";
import { createProgress, formatShare } from "../../output/progress.ts";
import { Interrupted, type SignalName } from "../../signals.ts";
import { sourceOf } from "../client/backup-source.ts";
import {
  clientArgs,
  type OperationScope,
  throwIfInterrupted,
  withConnection,
} from "../client/context.ts";

const dayMs = 24 * 60 * 60 * 1000;

export const targetType: ValueType<BackupTarget> = {
  valueHint: "target",
  isPath: true,
  parse: (word) => (isTargetLocation(word) ? new BackupTarget(word) : null),
  expected: "a folder, or s3://BUCKET/PREFIX",
  example: "backups",
};

export const storeType: ValueType<StoreId> = {
  valueHint: "id",
  parse: parseStoreWord,
  expected: "a store id of twelve hex digits, or unnamed",
  example: "5f0c2a9e41d7",
};

/** The `--backup-key-file` flag of the commands that read a backup. */
export const decryptionKeyArg = option(
  "The key file, if the backup is encrypted (default: the key in RUSTY_BOAT_BACKUP_KEY)",
  filePath(),
);

/** How long `--follow` may keep running after a signal, to save the last changes. */
const lastWriteMs = 10_000;
/** The timeout for reads after a signal. It is short, because the nodes may be stopping too. */
const lastReadMsOf = (timeoutMs: number): number => Math.min(timeoutMs / 5, lastWriteMs / 2);

const backupArgs = {
  target: argument("A folder, or s3://BUCKET/PREFIX", targetType),
  follow: flag("Keep running, and store every change within about a second", { alias: "f" }),
  keep: option(
    "Remove files that are not needed to restore any time within this period (default: keep all)",
    durationIn({ min: 1000, max: 36_500 * dayMs, example: 7 * dayMs }),
  ),
  "backup-interval": option(
    "With --follow: how often changes are saved; a longer interval needs fewer S3 requests (default: 1s)",
    durationIn({ min: 1000, max: 60 * 60 * 1000, example: 60_000 }),
    { variableNeeds: "follow" },
  ),
  "backup-key-file": option(
    "Encrypt the backup with the key in this file, from `cluster backup-key` or `age-keygen` (default: the key in RUSTY_BOAT_BACKUP_KEY)",
    filePath(),
  ),
  "backup-recipient": option(
    "Also encrypt for these public keys, such as a recovery key",
    repeated(text("age1…,…")),
  ),
  metrics: option("With --follow: serve /metrics for Prometheus at this address", address),
  ...clientArgs,
} as const;

export const backupCommand = command({
  description:
    "Write a full copy of all keys to a folder or to S3, and optionally every later change.",
  args: backupArgs,
  examples: {
    "rusty-boat cluster backup backups": "one full copy",
    "rusty-boat cluster backup s3://company/boat --follow --keep 7d":
      "keep every point in the last week restorable",
    "rusty-boat cluster backup backups --backup-key-file backup.key": "an encrypted copy",
  },
  variableFlags: [
    "follow",
    "keep",
    "backup-interval",
    "backup-key-file",
    "backup-recipient",
    "metrics",
  ],
  async run(call) {
    const { context, args } = call;
    for (const name of ["metrics", "backup-interval"] as const)
      if (args[name] !== undefined && args.follow !== true) throw needsFollowError(`--${name}`);
    const warning = checkBackupFolder(args.target.location, "TARGET");
    if (warning !== null) await context.messages.printLine(`warning: ${warning}`);
    const target = await targetWithKey(call);
    const printEvent = createEventPrinter(context, target.encryption);
    for (let isFirst = true, isConnected = false; !isConnected; isFirst = false) {
      try {
        await withConnection(call, (scope) => {
          isConnected = true;
          return runBackup(scope, { ...args, target }, printEvent);
        });
      } catch (error) {
        // With `--follow`, the command keeps trying to connect to an unreachable cluster, because
        // the failure may be temporary. For example, a containerized node's host name resolves only
        // while the node is running.
        const isAway =
          error instanceof OperatorError && error.details.exitCode === exitCodes.unreachable;
        if (isConnected || args.follow !== true || !isAway) throw error;
        if (error instanceof NoClusterInFolderError) throw error;
        if (isFirst) await printEvent({ kind: "failed", work: "start", error });
        await sleep(backupLimits.retryMs);
      }
    }
  },
});

/**
 * Returns the key from `--backup-key-file` or the environment, and prints the warnings about it.
 * `target` is the location that the command will write to.
 */
export async function loadKey(
  { environment: variables, messages }: CommandContext,
  { file, recipients, target }: Pick<KeySources, "file" | "recipients"> & KeySources["places"],
): Promise<{ readonly key: BackupKey | undefined; readonly warnings: readonly string[] }> {
  // The parser treats an empty variable as unset, which would silently weaken the encryption.
  const empty = [
    ...(file === undefined ? ["RUSTY_BOAT_BACKUP_KEY_FILE"] : []),
    ...(recipients?.length === 0 ? ["RUSTY_BOAT_BACKUP_RECIPIENT"] : []),
  ].find((name) => variables[name] === "");
  if (empty !== undefined) throw emptyVariableError(empty);
  const places = target === undefined ? {} : { target };
  const { key, warnings } = await findBackupKey({ file, variables, recipients, places });
  for (const warning of warnings) await messages.printLine(`warning: ${warning}`);
  return { key, warnings };
}

async function targetWithKey({
  args,
  context,
}: Pick<CommandInput<typeof backupArgs>, "args"> & {
  readonly context: CommandContext;
}): Promise<BackupTarget> {
  const { target, "backup-key-file": file, "backup-recipient": lists = [] } = args;
  const recipients = lists.flatMap((list) => list.split(",").map((word) => word.trim()));
  const { key } = await loadKey(context, { file, recipients, target: target.location });
  if (key === undefined && recipients.length > 0) throw recipientWithoutKeyError();
  return target.with({ key, timeoutMs: args.timeout });
}

async function runBackup(
  scope: OperationScope,
  {
    target,
    follow = false,
    keep,
    metrics,
    "backup-interval": intervalMs,
  }: CommandInput<typeof backupArgs>["args"],
  printEvent: PrintEvent,
): Promise<void> {
  const { context, connection, changes } = scope;
  const progress = createProgress(context.messages);
  const ending = new AbortController();
  void connection.interrupted.then(() => {
    const end = (): void =>
      ending.abort(new Error("no response, and the backup was asked to stop"));
    setTimeout(end, follow && Number.isFinite(backup.status().lagMs) ? lastWriteMs : 0).unref();
  });
  let printed = Promise.resolve();
  // Ignore any error while printing, so that the backup continues even if its log cannot be
  // written.
  const report = (event: BackupEvent): void => {
    const needsRestart =
      event.kind === "failed" && !(event.error instanceof TargetError) && isClusterReplaced(scope);
    const shown = needsRestart ? { ...event, needsRestart } : event;
    printed = printed.then(() => printEvent(shown)).catch(() => undefined);
  };
  const source = sourceOf(scope);
  let isFirstStore = true;
  const onChanged = (): void =>
    changes.recordStep(`the changes so far to the files in ${target.location} remain`);
  const options = {
    target: target.with({ signal: ending.signal, onChanged }),
    keepMs: keep ?? null,
    report,
  };
  const backup = new Backup({
    ...options,
    source,
    intervalMs,
    onPresence(_, hasFiles) {
      if (follow && isFirstStore && !hasFiles)
        warnOfEmptyTarget(context, source, target).catch(() => undefined);
      isFirstStore = false;
    },
    onWritten: (bytes, total) => progress(() => `${formatShare(bytes, total)} written`),
  });
  const server = metrics === undefined ? null : serveMetrics(metrics, backup);
  let shown = 0;
  const warnOfOtherCluster = createClusterWarner(scope, report);
  const timer = setInterval(() => {
    const { revision, lagMs, error } = backup.status();
    if (follow && error !== null) warnOfOtherCluster();
    if (!follow || revision === shown || !Number.isFinite(lagMs)) return;
    progress(() => {
      shown = revision;
      return `stored up to revision ${revision}, lag ${(lagMs / 1000).toFixed(1)} s`;
    });
  }, 500);
  try {
    await (follow ? backup.follow() : backup.once());
  } catch (error) {
    if (!follow) throwIfInterrupted(connection);
    // A signal is the normal way to stop `--follow`, so it is not an error.
    if (!(error instanceof Interrupted)) throw error;
    await saveLastChanges(scope, backup, { ...options, signal: ending.signal });
  } finally {
    clearInterval(timer);
    await Promise.all([printed, server?.stop(true)]);
  }
}

/**
 * Saves the writes that were acknowledged between the last poll and the signal. Throws if there are
 * such writes and they cannot be saved. It is no error if the nodes have stopped too.
 */
async function saveLastChanges(
  { context, connection, timeoutMs, changes }: OperationScope,
  stopped: Backup,
  { signal, ...options }: Omit<BackupOptions, "source"> & { readonly signal: AbortSignal },
): Promise<void> {
  const { lagMs, revision, error } = stopped.status();
  if (!Number.isFinite(lagMs) || error !== null) return;
  const interruptedBy = (): SignalName | null =>
    signal.aborted ? connection.interruptedBy() : null;
  const source = sourceOf({
    context,
    changes,
    connection: { ...connection, interruptedBy },
    timeoutMs: lastReadMsOf(timeoutMs),
  });
  let isBehind = false;
  try {
    isBehind = (await source.currentRevision()) > revision;
    if (isBehind) await new Backup({ ...options, source }).catchUp(stopped);
  } catch (failure) {
    if (!(failure instanceof OperatorError || failure instanceof Interrupted)) throw failure;
    await context.messages.printLine(
      `warning: any writes after revision ${revision} may be missing from the backup until it runs again`,
    );
    if (isBehind) throw failure;
  }
}

/**
 * Warns if the nodes know of an earlier backup. The command keeps no state, so it cannot tell
 * whether that backup used the same target.
 */
async function warnOfEmptyTarget(
  { messages }: CommandContext,
  source: BackupSource,
  { location }: BackupTarget,
): Promise<void> {
  if ((await source.statuses()).every(({ backup }) => backup === null)) return;
  await messages.printLine(
    `warning: this cluster has been backed up before, but ${location} has no files of its store; unless the target or the store is new, check that the right volume is mounted or the right bucket is used`,
  );
}

/** Returns whether a node of another cluster responds at one of the addresses. */
const isClusterReplaced = ({ connection }: OperationScope): boolean =>
  (connection.nodes?.report() ?? []).some(
    ({ reachability }) => reachability.kind === "other-cluster",
  );

/**
 * Returns a function that warns once if another cluster responds at a node's address. The backup
 * does not switch by itself: a recovered or restored cluster may be only a drill, and its files
 * would then take the place of the real ones in a restore.
 */
function createClusterWarner(
  { context, connection }: OperationScope,
  report: (event: BackupEvent) => void,
): () => void {
  const reportedAt = new Map<string, number>();
  return () => {
    for (const { address, reachability } of connection.nodes?.report() ?? []) {
      if (reachability.kind !== "other-cluster") continue;
      const { cluster } = reachability;
      if ([...reportedAt.values()].includes(cluster)) continue;
      reportedAt.set(formatAddress(address), cluster);
      const event = {
        kind: "other-cluster",
        cluster: formatClusterId(cluster),
        address: formatAddress(address),
      } as const;
      // The warning goes to stderr in every format. Programs also get it among their events.
      context.messages.printLine(`warning: ${formatEvent(event)}`).catch(() => undefined);
      if (context.output.format !== "text") report(event);
    }
  };
}

type PrintEvent = (event: BackupEvent) => Promise<void>;

/** The first line of text, and every JSON object, says whether the backup is encrypted. */
function createEventPrinter({ output }: CommandContext, encryption: Encryption): PrintEvent {
  let hasPrinted = false;
  return async (event) => {
    const time = formatTime(Date.now());
    const { kind, ...fields } = event;
    const needsHeading = !hasPrinted && !("encrypted" in event);
    hasPrinted = true;
    const lines = [
      ...(needsHeading ? [`the backup is ${formatEncryption(encryption)}`] : []),
      `${isWarning(event) ? "warning: " : ""}${formatEvent(event)}`,
    ];
    await output.print({
      text: () => lines.map((line) => `${output.colors.dim(time)}  ${line}`).join("\n"),
      json: () => {
        const advice = kind === "other-cluster" && { message: formatEvent(event) };
        if (event.kind !== "failed")
          return { event: kind, time, ...fields, ...advice, ...encryption };
        const { code, message, reason } = event.error.details;
        return { event: kind, time, work: event.work, code, message, reason, ...encryption };
      },
    });
    await output.flush();
  };
}

function serveMetrics(listen: Address, backup: Backup): Bun.Server<undefined> {
  const headers = { "content-type": metricsContentType };
  try {
    return Bun.serve({
      hostname: hostToBind(listen.host),
      port: listen.port,
      routes: { "/metrics": () => new Response(formatBackupMetrics(backup.status()), { headers }) },
      fetch: () => new Response("only /metrics is served\n", { status: 404 }),
    });
  } catch (error) {
    throw new OperatorError({
      code: "port-in-use",
      message: `cannot serve metrics at ${formatAddress(listen)}`,
      reason: errorMessage(error),
      suggestions: ["pass another address with --metrics"],
      exitCode: exitCodes.environment,
    });
  }
}

const recipientWithoutKeyError = (): OperatorError =>
  usageError({
    code: "bad-value",
    message: "--backup-recipient needs --backup-key-file",
    reason: "the backup process reads its own files to verify them",
    suggestions: ["create a key file with `rusty-boat cluster backup-key FILE`, and pass it too"],
  });

const needsFollowError = (name: string): OperatorError =>
  usageError({
    code: "bad-value",
    message: `${name} needs --follow`,
    reason: "without it, the command exits after one full copy",
    suggestions: [`add --follow, or omit ${name}`],
  });
