/**
 * Makes sure that every key for which a backup is encrypted (a recipient) can restore the latest
 * state. If the backup would drop a recipient of the target's files, it stops. After any other change
 * of keys, the policy asks for a full copy.
 */
import type { Revision } from "../../base/ids.ts";
import type { BackupFile, Catalog } from "../catalog.ts";
import { MissingRecipientError } from "../encryption/errors.ts";
import {
  countOtherRecipients,
  hasOtherRecipients,
  hasUnknownRecipient,
} from "../encryption/key-check.ts";
import type { BackupTarget } from "../target.ts";
import type { BackupEvent } from "./events.ts";

type BackupView = {
  /** Returns the files of the store that is being backed up. */
  readonly catalog: () => Catalog;
  /** Returns the store's files of users and named keys. */
  readonly access: () => readonly BackupFile[];
  /** Returns the files of the other stores on the target. */
  readonly others: () => readonly Catalog[];
  /** Returns the files of all stores, including the old full copies. */
  readonly stores: () => readonly Catalog[];
  readonly fullIntervalMs: number;
  readonly report: (event: BackupEvent) => void;
};

/** Like `countOtherRecipients`, but throws if the target's key lacks one of the file's recipients. */
export async function checkRecipientCount(
  target: BackupTarget,
  file: BackupFile,
): Promise<number | null> {
  const saved = await countOtherRecipients(target, file);
  const given = target.encryption.recipientCount;
  if (saved !== null && (saved > given || (await hasUnknownRecipient(target, file))))
    throw new MissingRecipientError(target.pathOf(file.name), { saved, given });
  return saved;
}

export class RecipientPolicy {
  readonly #backup: BackupView;
  /**
   * True if restoring the latest state needs a file that is not encrypted for the current
   * recipients. Until the next full copy, a new key or recovery key could then restore nothing.
   */
  #hasOldRecipients = false;
  /** The newest full copy as of the last check of its recipients. */
  #checkedCopy: BackupFile | undefined;
  /**
   * Set if another process has added a full copy for other recipients. A copy of revision `to` or
   * later must follow, at the wall-clock time `dueAtMs`.
   */
  #foreignCopy: { readonly to: Revision; readonly dueAtMs: number } | null = null;

  constructor(backup: BackupView) {
    this.#backup = backup;
    this.#checkedCopy = backup.catalog().fulls.at(-1);
  }

  /** Throws if a key that opens the newest copy or access file would not open this backup's files. */
  async checkCount(target: BackupTarget): Promise<void> {
    // A store that has just been restored has no files yet, so it is compared with its parent.
    const ofOthers = this.#backup
      .others()
      .flatMap(({ fulls }) => fulls)
      .sort((a, b) => a.timeMs - b.timeMs);
    for (const file of [this.#checkedCopy ?? ofOthers.at(-1), this.#backup.access().at(-1)])
      if (file !== undefined) await checkRecipientCount(target, file);
  }

  /**
   * Schedules a full copy if another process has added one for other recipients. Otherwise the
   * retention period would eventually remove the last copy that our recovery key can read.
   *
   * The new copy is due at once only if the other one has fewer recipients. Two running backups
   * with different keys therefore cannot keep each other busy.
   */
  async checkNewestCopy(target: BackupTarget): Promise<void> {
    const before = this.#checkedCopy;
    const newest = this.#backup.catalog().fulls.at(-1);
    if (newest === undefined || newest.name === before?.name) return;
    const count = await checkRecipientCount(target, newest);
    this.#checkedCopy = newest;
    if (count === null) return;
    const isFewer = count < target.encryption.recipientCount;
    const dueAtMs = isFewer ? 0 : (before?.timeMs ?? 0) + this.#backup.fullIntervalMs;
    this.#foreignCopy = {
      to: newest.to,
      dueAtMs: Math.min(dueAtMs, this.#foreignCopy?.dueAtMs ?? dueAtMs),
    };
    this.#backup.report({ kind: "foreign-copy", path: target.pathOf(newest.name) });
  }

  /**
   * Checks the recipients of the first and the last file that a restore needs. `StoreBackup.verify`
   * also checks the files in between.
   */
  async checkNeededFiles(target: BackupTarget, needed: readonly BackupFile[]): Promise<void> {
    for (const file of new Set([...needed.slice(0, 1), ...needed.slice(-1)]))
      if (await hasOtherRecipients(target, file)) return this.onOldRecipients(target);
  }

  onOldRecipients({ key }: BackupTarget): void {
    if (key === undefined || this.#hasOldRecipients) return;
    this.#hasOldRecipients = true;
    let unencryptedFiles = 0;
    for (const { files, omitted } of this.#backup.stores())
      unencryptedFiles +=
        omitted.unencryptedFiles + files.filter((file) => !file.isEncrypted).length;
    this.#backup.report({ kind: "new-recipients", recipients: key.recipients, unencryptedFiles });
  }

  get hasOldRecipients(): boolean {
    return this.#hasOldRecipients;
  }

  isFullDue(unixMs: number): boolean {
    return this.#hasOldRecipients || unixMs >= (this.#foreignCopy?.dueAtMs ?? Infinity);
  }

  /** Called once this backup's own full copy is in the catalog. */
  onFullWritten(name: string, revision: Revision): void {
    const newest = this.#backup.catalog().fulls.at(-1);
    if (newest?.name === name) this.#checkedCopy = newest;
    this.#hasOldRecipients = false;
    if (this.#foreignCopy !== null && revision >= this.#foreignCopy.to) this.#foreignCopy = null;
  }
}
