/**
 * Entry point of `rusty-boat/embedded`, which runs a node inside the application, in a worker
 * thread (docs/guides/embedding.md).
 */

import { loadBackupCode } from "#embedded-backup";
import { assert } from "./base/assert.ts";
import type { BackupSettings, NodeBackup } from "./embedded/backup/node-backup.ts";
import { DirectClients } from "./embedded/direct-route.ts";
import { toBoatError, withOptionNames } from "./embedded/errors.ts";
import { describeFailure } from "./embedded/failure.ts";
import type { Access, Task } from "./embedded/messages.ts";
import {
  NodeThread,
  printProblems,
  type RunningNode,
  throwIfAborted,
} from "./embedded/node-thread.ts";
import {
  type LogEntry,
  type OpenOptions,
  resolveLocation,
  type Settings,
  toSettings,
} from "./embedded/options.ts";
import { type ClientWays, SharedNode } from "./embedded/sharing/shared-node.ts";
import { ClientNetwork } from "./embedded/thread-network.ts";
import { Boat, BoatError } from "./index.ts";
import { checkFields } from "./internal.ts";
import type { EmbeddedNode } from "./library/embedded-node.ts";
import { isExportedPipe } from "./platform/input-file.ts";
import { systemClock } from "./platform/system.ts";

export type { LogEntry, OpenOptions } from "./embedded/options.ts";

/**
 * Starts an embedded node on a data folder and returns a client with the same API as `connect`. The
 * node runs until the client is closed or disposed. Like `connect`, `open` normally does not wait
 * for other nodes. It does wait for them when the node joins a cluster or repairs its journal, or
 * when `restoreIfEmpty` is set. To wait until a new cluster answers, call
 * `boat.health({ check: "serving", timeoutMs: Infinity })`.
 *
 *     await using boat = await open({ data: "./state" });
 *     await boat.put("config/color", "blue");
 */
export async function open(options: OpenOptions): Promise<Boat> {
  const settings = toSettings(options, "open");
  const backupSettings =
    options.backup === undefined
      ? null
      : await prepareBackup(options.backup, settings.data, options);
  const network = new ClientNetwork();
  const direct = new DirectClients();
  const { running, access, makesBackup } = await startOrRestart(
    { settings, backupSettings },
    options,
    { network, direct },
  );
  const ways = {
    openDirectRoute: direct.open,
    ...(!access.hasPort && { openSocket: network.openSocket }),
  };
  const failed = running.failed.then((cause) => reportFailure(cause, options));
  const warn = (message: string): void =>
    queueMicrotask(() => (options.log ?? printProblems)({ level: "warn", message }));
  const node = {
    ...access,
    secretFile: readableSecretFile(access, settings),
    folder: settings.data,
    ways,
    failed,
    warn,
    makesBackup,
    stop: () => running.stop(),
  };
  let backup: NodeBackup | null = null;
  const stop = (): Promise<void> => running.stop(backup?.stop());
  try {
    backup = backupSettings && (await startBackup(node, backupSettings, options));
    running.admitOpeners();
    const backupStatus = backup?.status.bind(backup);
    const abandonBackup = backup?.abandon.bind(backup);
    const embedded = { ...node, stop, backupStatus, abandonBackup };
    return await Boat.openEmbedded(embedded, options.timeoutMs, options.cacheMemoryBytes);
  } catch (error) {
    await stop();
    throw error instanceof BoatError ? error : toBoatError(describeFailure(error), settings.data);
  }
}

type StartedNode = {
  readonly running: RunningNode;
  readonly access: Access;
  readonly makesBackup: () => boolean;
};

/**
 * A node whose log was deleted starts only if `restoreIfEmpty` has a backup. The target is asked only
 * after the node has refused, so that an ordinary start does not depend on it.
 */
async function startOrRestart(
  {
    settings,
    backupSettings,
  }: { readonly settings: Settings; readonly backupSettings: BackupSettings | null },
  options: OpenOptions,
  clients: ClientWays,
): Promise<StartedNode> {
  const awaitsRestore = options.restoreIfEmpty === true;
  const backup = describeBackup(backupSettings);
  const task = { call: "open", settings, backup, awaitsRestore } as const;
  try {
    return await startNode(task, options, clients);
  } catch (error) {
    const isDamaged = error instanceof BoatError && error.code === "log-damaged";
    if (!isDamaged || backupSettings?.restoresIfEmpty !== true) throw error;
    const { hasBackup } = await loadBackupCode();
    if (!(await hasBackup(backupSettings))) throw error;
    return startNode({ ...task, hasBackup: true }, options, clients);
  }
}

async function startNode(
  task: Task & { readonly call: "open" },
  options: OpenOptions,
  clients: ClientWays,
): Promise<StartedNode> {
  if (options.shared === true) {
    const running = new SharedNode(task, options, clients);
    return { running, access: await running.start(), makesBackup: running.makesBackup };
  }
  const { thread, result } = await NodeThread.start(task, options, clients.direct);
  assert(result.kind === "serving", "without `shared`, a folder that is held is an error");
  return { running: thread, access: result.access, makesBackup: () => true };
}

/**
 * Identifies a backup among the processes that share a folder. Of the processes with the same
 * backup, only one runs it. An encrypted backup counts as a different one, so that it is never left
 * to a process that has no key.
 */
function describeBackup(settings: BackupSettings | null): string | null {
  return settings && `${settings.location}${settings.key === undefined ? "" : " (encrypted)"}`;
}

/**
 * Returns the path of a secret file that this process can read. Normally the result is the file
 * that the node uses. However, the process that runs a shared node may have read the secret from a
 * pipe. Other processes cannot open that pipe, so they use their own `secretFile` option.
 */
const readableSecretFile = ({ secretFile }: Access, own: Settings): string | null =>
  secretFile !== null && isExportedPipe(secretFile) ? (own.secretFile ?? secretFile) : secretFile;

/**
 * Logs a node failure and calls `onFailure`. Returns the error that all subsequent client calls
 * fail with.
 */
function reportFailure(
  cause: BoatError,
  { log = printProblems, onFailure }: OpenOptions,
): BoatError {
  const message = `the embedded node has failed: ${cause.message}`;
  const error = new BoatError(message, { code: "node-failed", applied: "no", cause });
  // Defer the calls to `log` and `onFailure` until the client has closed. As a side effect, an
  // error thrown by either callback reaches the application as an uncaught exception.
  systemClock.defer(() => {
    log({ level: "error", message });
    onFailure?.(error);
  });
  return error;
}

/** Runs before the node starts, so that unusable settings leave the data folder untouched. */
async function prepareBackup(
  location: string,
  folder: string,
  options: OpenOptions,
): Promise<BackupSettings> {
  const { backupKeepMs = null, restoreIfEmpty = false, signal } = options;
  // The application's log function runs in a microtask, so an exception it throws does not stop the
  // backup.
  const log = (entry: LogEntry): void =>
    queueMicrotask(() =>
      (options.log ?? printProblems)({ ...entry, message: withOptionNames(entry.message) }),
    );
  const settings = {
    folder,
    location: resolveLocation(location),
    keepMs: backupKeepMs,
    intervalMs: options.backupIntervalMs,
    timeoutMs: options.timeoutMs,
    memoryBytes: options.memoryBytes,
    restoresIfEmpty: restoreIfEmpty,
    signal,
    log,
  };
  const { checkLocation, loadKey } = await loadBackupCode();
  const found = await loadKey(options, settings);
  if ("kind" in found) throw toBoatError(found, options.data);
  const { key } = found;
  if (key === undefined && options.backupRecipients?.length)
    throw new BoatError("open: `backupRecipients` needs `backupKeyFile` or `backupKey`", {
      code: "invalid-argument",
      applied: "no",
    });
  const failure = await checkLocation(settings.location, log);
  if (failure !== null) throw toBoatError(failure, options.data);
  return { ...settings, key };
}

async function startBackup(
  node: EmbeddedNode,
  settings: BackupSettings,
  options: OpenOptions,
): Promise<NodeBackup> {
  const { NodeBackup } = await loadBackupCode();
  const started = await NodeBackup.start(node, settings);
  if (started instanceof NodeBackup) return started;
  throwIfAborted(options.signal);
  throw toBoatError(started, options.data);
}

/**
 * Allows `open` to use a data folder that was copied or moved to another disk while its node was
 * stopped. Call this function once after the move. Returns false if the folder is not a copy.
 *
 * Never call this function after restoring a cluster member's data folder from a backup. The
 * restored folder lacks the node's most recent votes, so the node could vote twice in the same
 * election.
 */
export async function acceptCopiedData(
  options: Pick<OpenOptions, "data" | "id">,
): Promise<boolean> {
  const call = "acceptCopiedData";
  checkFields(options, ["data", "id"], call, "the options");
  const settings = toSettings(options, call);
  const { thread, result } = await NodeThread.start({ call, settings }, {});
  await thread.stop();
  return result;
}
