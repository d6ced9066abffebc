/**
 * `restoreIfEmpty`: returns when the store may be used. A store that has never had a key gets the last one of the target, and a
 * restore that has stopped is finished. The instance whose node leads does that, and the others wait for it.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { isClusterAway } from "../../backup/backup.ts";
import { formatTime } from "../../backup/backup-file.ts";
import { Destination } from "../../backup/destination.ts";
import { restoreBackup } from "../../backup/restore/restore.ts";
import { lastSuccessor, storeWord } from "../../backup/stores.ts";
import { type BackupTarget, TargetError } from "../../backup/target.ts";
import { OperatorError } from "../../base/error.ts";
import type { StoreId } from "../../base/ids.ts";
import { pluralize } from "../../base/plural.ts";
import { parseRestoreMark } from "../../client/restore-mark.ts";
import type { LogEntry } from "../options.ts";
import type { OwnNode } from "./own-node.ts";

const timing = {
  pollMs: 100,
  /** For one read of the store's state. */
  readMs: 1000,
  /** Interval at which a wait is reported, and the progress of a restore. */
  reportMs: 10_000,
  /** The leader may be an executable. So another instance restores if the store has not changed for this time. */
  takeOverMs: 15_000,
} as const;

const raceCodes = ["cluster-not-empty", "store-replaced", "outcome-unknown", "outcome-expired"];

type Context = {
  readonly node: OwnNode;
  readonly target: BackupTarget;
  readonly signal: AbortSignal;
  readonly log: (entry: LogEntry) => void;
};

type StoreState =
  | { readonly kind: "used" }
  | { readonly kind: "unknown"; readonly error: OperatorError }
  | { readonly kind: "empty" }
  /** `store`: the one that is being restored. */
  | { readonly kind: "marked"; readonly store: StoreId | undefined };

export async function restoreIfEmpty(context: Context): Promise<void> {
  const { node, target, signal, log } = context;
  let progress = { revision: 0, at: performance.now() };
  let reportedAt = performance.now();
  let saved: StoreId | undefined;
  for (; ; await sleep(timing.pollMs, null, { signal })) {
    const status = await node.status();
    const revision = status?.revision ?? 0;
    // An application that has its data needs neither the target nor a leader to start.
    if (revision > 1 && (status?.identity?.restoreMark ?? null) === null) return;
    const state = await readState(context);
    if (state.kind === "used") return;
    if (state.kind !== "marked" && saved === undefined) {
      const found = await findSaved(target).catch((error) => {
        if (state.kind === "empty") throw error;
        return undefined;
      });
      const message = `${target.location} has no backup of any keys, so nothing is restored`;
      if (found === null) return log({ level: "warn", message });
      saved = found;
    }
    const now = performance.now();
    if (revision !== progress.revision || state.kind === "unknown")
      progress = { revision, at: now };
    const isOwnTurn = node.isInCharge(status) || now > progress.at + timing.takeOverMs;
    if (state.kind !== "unknown" && isOwnTurn) {
      if (await restore(context, state.kind === "marked" ? state.store : saved)) return;
      saved = undefined;
    }
    if (now < reportedAt + timing.reportMs) continue;
    reportedAt = now;
    const reason =
      state.kind === "unknown" ? state.error.details.reason : "another instance restores the store";
    log({ level: "warn", message: `open waits because of \`restoreIfEmpty\`: ${reason}` });
  }
}

async function readState({ node, signal }: Context): Promise<StoreState> {
  const options = { ...node.access(signal), timeoutMs: timing.readMs };
  const { source } = new Destination("the read of the store", options);
  try {
    const readMark = async () => (await source.identity()).restoreMark;
    // A restore that begins in between raises the revision.
    const isUsed = (await readMark()) === null && (await source.currentRevision()) > 1;
    const mark = await readMark();
    if (mark !== null) return { kind: "marked", store: parseRestoreMark(mark)?.store };
    return { kind: isUsed ? "used" : "empty" };
  } catch (error) {
    if (error instanceof OperatorError && isClusterAway(error)) return { kind: "unknown", error };
    throw error;
  }
}

/** Returns null if the target has no keys. A folder does not exist before its first backup. */
async function findSaved(target: BackupTarget): Promise<StoreId | null> {
  const catalogs = await target.stores().catch((error) => {
    if (error instanceof TargetError && error.isMissing) return [];
    throw error;
  });
  return lastSuccessor(catalogs, target.location)?.owner.id ?? null;
}

/** Returns false if the cluster was away, or another instance was faster. */
async function restore(
  { node, target, signal, log }: Context,
  store: StoreId | undefined,
): Promise<boolean> {
  const source = `${store === undefined ? "the backup" : `store ${storeWord(store)}`} in ${target.location}`;
  log({ level: "info", message: `restoring ${source}` });
  let reportedAt = performance.now();
  try {
    const { revision, timeMs, counts } = await restoreBackup({
      ...node.access(signal),
      target: store === undefined ? target : target.with({ store }),
      onWarning: (message) => log({ level: "warn", message }),
      onProgress({ stage, bytes, totalBytes }) {
        if (performance.now() < reportedAt + timing.reportMs) return;
        reportedAt = performance.now();
        log({
          level: "info",
          message: `${stage} ${Math.floor((100 * bytes) / totalBytes)}% of the backup`,
        });
      },
    });
    const keys = pluralize(counts.added + counts.unchanged, "key");
    const message = `the store was empty, and is restored from ${source}: ${keys} of revision ${revision} (${formatTime(timeMs)})`;
    log({ level: "warn", message });
    return true;
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof OperatorError)) throw error;
    if (isClusterAway(error) || raceCodes.includes(error.details.code)) return false;
    throw error;
  }
}
