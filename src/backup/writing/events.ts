/** The events that a running backup reports, and their log messages. */
import { unreachable } from "../../base/assert.ts";
import { formatBytes } from "../../base/byte-size.ts";
import type { OperatorError } from "../../base/error.ts";
import type { Revision } from "../../base/ids.ts";
import { type Encryption, formatEncryption, shortenPublicKey } from "../encryption/recipients.ts";

export type Work = "start" | "changes" | "store" | "list" | "full" | "remove" | "access";

export type BackupEvent =
  | (Encryption & {
      readonly kind: "full";
      readonly path: string;
      readonly revision: Revision;
      readonly keys: number;
      readonly bytes: number;
    })
  | (Encryption & { readonly kind: "following"; readonly from: Revision })
  /**
   * The changes in this range were compacted before they could be read, so these revisions cannot
   * be restored.
   */
  | { readonly kind: "gap"; readonly from: Revision; readonly to: Revision }
  /**
   * Backup files are missing or corrupt. `restorable` is the last revision that can still be
   * restored, or 0 if there is none.
   */
  | { readonly kind: "lost"; readonly location: string; readonly restorable: Revision }
  /** The backup target also contains files from other stores, which are listed in `others`. */
  | { readonly kind: "beside"; readonly store: string; readonly others: readonly string[] }
  /** The backup's credentials do not allow it to read the users and named keys. */
  | { readonly kind: "access-unreadable" }
  /**
   * The backup is now encrypted, or has different recipients than before. `unencryptedFiles` counts
   * the earlier files that remain readable without a key.
   */
  | {
      readonly kind: "new-recipients";
      readonly recipients: readonly string[];
      readonly unencryptedFiles: number;
    }
  /** Another process has added a full copy that is not encrypted for this backup's recipients. */
  | { readonly kind: "foreign-copy"; readonly path: string }
  /** A cluster that is not being backed up responds at a node's address. */
  | { readonly kind: "other-cluster"; readonly cluster: string; readonly address: string }
  | { readonly kind: "removed"; readonly files: number }
  /**
   * A task failed and will be retried. Consecutive failures with the same error code are reported
   * only once. `needsRestart` is set if retries are futile, because the cluster has been replaced.
   */
  | {
      readonly kind: "failed";
      readonly work: Work;
      readonly error: OperatorError;
      readonly needsRestart?: boolean;
    }
  | { readonly kind: "recovered"; readonly work: Work };

const recoveries: Record<Work, string> = {
  start: "the backup has started",
  changes: "the cluster is responding again",
  store: "changes are being stored again",
  list: "the target is responding again",
  full: "full copies are working again",
  remove: "old files are being removed again",
  access: "users and named keys are being saved again",
};

export const isWarning = (event: BackupEvent): boolean =>
  event.kind === "new-recipients"
    ? event.unencryptedFiles > 0
    : ["access-unreadable", "foreign-copy", "other-cluster", "gap", "lost", "failed"].includes(
        event.kind,
      );

const counted = (count: number, noun: string): string =>
  `${count} ${noun}${count === 1 ? "" : "s"}`;

const namedStoresMax = 10;

function formatStores(stores: readonly string[]): string {
  const earlier = stores.length - namedStoresMax;
  const rest = earlier > 0 ? ` and ${counted(earlier, "earlier store")}` : "";
  return `${stores.slice(-namedStoresMax).join(", ")}${rest}`;
}

export function formatEvent(event: BackupEvent): string {
  switch (event.kind) {
    case "full":
      return `full copy of revision ${event.revision}: ${counted(event.keys, "key")}, ${formatBytes(event.bytes)}, ${formatEncryption(event)}, in ${event.path}`;
    case "following":
      return `following the changes from revision ${event.from}; the backup is ${formatEncryption(event)}`;
    case "gap":
      return `the changes from revision ${event.from} were compacted before they were read; taking a new full copy`;
    case "lost":
      return `backup files are missing or damaged, so nothing ${event.restorable > 0 ? `after revision ${event.restorable} ` : ""}can be restored; taking a new full copy in ${event.location}`;
    case "beside":
      return `this is store ${event.store}; the target also contains files from store ${formatStores(event.others)}`;
    case "access-unreadable":
      return "etcd users and named keys are not being saved, because that requires an operator key; if the cluster has any, a restore will lose them";
    case "new-recipients": {
      const change = `taking a new full copy that is encrypted for ${event.recipients.map(shortenPublicKey).join(", ")}`;
      if (event.unencryptedFiles === 0) return change;
      return `${change}; the target still has ${counted(event.unencryptedFiles, "unencrypted file")}, which you can delete afterwards or leave to --keep`;
    }
    case "foreign-copy":
      return `another process has written ${event.path} for other keys, so this backup will add a copy for its own; give every backup the same keys`;
    case "other-cluster":
      return `cluster ${event.cluster} at ${event.address} is not being backed up; if it replaces the previous cluster, as after \`cluster recover\`, restart the backup with the new cluster's addresses or folder`;
    case "removed":
      return `removed ${counted(event.files, "file")} that --keep no longer needs`;
    case "failed":
      if (event.needsRestart)
        return `${event.error.message}; another cluster responds, and is not backed up until you restart the backup`;
      return `${event.error.message}; the backup ${event.work === "start" ? "waits" : "continues"}`;
    case "recovered":
      return recoveries[event.work];
    default:
      return unreachable(event);
  }
}
