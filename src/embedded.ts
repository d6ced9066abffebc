/** `rusty-boat/embedded`: a node inside the application, in a worker thread (docs/embedded.md). */
import { loadBackupCode } from "#embedded-backup";
import type { NodeBackup } from "./embedded/backup/node-backup.ts";
import { toBoatError, withOptionNames } from "./embedded/errors.ts";
import { describeFailure } from "./embedded/failure.ts";
import { NodeThread, printProblems, throwIfAborted } from "./embedded/node-thread.ts";
import { type LogEntry, type OpenOptions, toSettings } from "./embedded/options.ts";
import { Boat, BoatError } from "./index.ts";
import type { EmbeddedNode } from "./library/embedded-node.ts";

export type { LogEntry, OpenOptions } from "./embedded/options.ts";

/**
 * Starts a node on a folder, and returns a client like that of `connect`. The node runs until the client is disposed of or closed. As
 * `connect`, it does not wait for the other nodes, except to join them or for `restoreIfEmpty`.
 *
 *     await using boat = await open({ data: "./state" });
 *     await boat.put("config/color", "blue");
 */
export async function open(options: OpenOptions): Promise<Boat> {
  const settings = toSettings(options, "open");
  const { thread, result } = await NodeThread.start({ call: "open", settings }, options);
  const openSocket = result.hasPort ? null : thread.network.openSocket;
  const node = { ...result, openSocket, failed: thread.failed, stop: () => thread.stop() };
  let backup: NodeBackup | null = null;
  const stop = (): Promise<void> => thread.stop(backup?.stop());
  try {
    backup = await startBackup(node, options);
    const backupStatus = backup?.status.bind(backup);
    return await Boat.openEmbedded({ ...node, stop, backupStatus }, options.timeoutMs);
  } catch (error) {
    await stop();
    throw error instanceof BoatError ? error : toBoatError(describeFailure(error), settings.data);
  }
}

async function startBackup(node: EmbeddedNode, options: OpenOptions): Promise<NodeBackup | null> {
  const { backup: location, backupKeepMs = null, restoreIfEmpty = false, signal } = options;
  if (location === undefined) return null;
  const { NodeBackup } = await loadBackupCode();
  // An exception of the application's function does not end the backup.
  const log = (entry: LogEntry): void =>
    queueMicrotask(() =>
      (options.log ?? printProblems)({ ...entry, message: withOptionNames(entry.message) }),
    );
  const settings = { location, keepMs: backupKeepMs, restoresIfEmpty: restoreIfEmpty, signal, log };
  const started = await NodeBackup.start(node, settings);
  if (started instanceof NodeBackup) return started;
  throwIfAborted(signal);
  throw toBoatError(started, options.data);
}

/**
 * Lets `open` use a folder that was copied or moved to another disk while its node was stopped. Call it once, and never for a
 * backup of a member of a cluster: that node would forget its votes. Returns false if the files are no copy.
 */
export async function acceptCopiedData(
  options: Pick<OpenOptions, "data" | "id">,
): Promise<boolean> {
  const call = "acceptCopiedData";
  Boat.checkFields(options, ["data", "id"], call, "the options");
  const settings = toSettings(options, call);
  const { thread, result } = await NodeThread.start({ call, settings }, {});
  await thread.stop();
  return result;
}
