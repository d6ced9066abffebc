/** The options and the result of a restore, and what all of its stages share. */
import type { CommandOptions } from "../../base/command-line.ts";
import type { Revision } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { StoreIdentity } from "../../operations/identity.ts";
import type { Destination, DestinationOptions } from "../destination.ts";
import type { Difference } from "../difference.ts";
import type { KeyExamples } from "../key-copy.ts";
import type { Loaded, Selection } from "../load.ts";
import type { RestorePoint } from "../restore-point.ts";
import type { BackupTarget } from "../target.ts";
import type { AccessSummary } from "./access.ts";

export type RestoreProgress = {
  readonly stage: "read" | "compared" | "restored";
  readonly bytes: number;
  readonly totalBytes: number;
};

export type RestoreOptions = DestinationOptions & {
  /** The backup to read, narrowed to the files of one store. */
  readonly target: BackupTarget;
  /** The point to restore to. Defaults to the latest. `text` is the value as the user typed it. */
  readonly moment?: RestorePoint & { readonly text?: string | undefined };
  /**
   * The CLI flags that selected the store and the restore point. When an error message suggests a
   * command, these flags are added to it.
   */
  readonly choiceFlags?: CommandOptions;
  /** Restore only the keys with this prefix, which must match some key. Defaults to all keys. */
  readonly prefix?: string | undefined;
  /** Restore only this key. It must be in the backup. */
  readonly key?: string | undefined;
  /**
   * Called before a restore with a `prefix` changes or deletes existing keys. It throws to refuse.
   * If it is set, the restore skips the keys that clients write or delete after it was compared.
   */
  readonly confirm?: ((affected: AffectedKeys) => Promise<void>) | undefined;
  /** Leave out the saved jobs of queues that exist in the store, instead of failing. */
  readonly skipsExistingQueues?: boolean | undefined;
  /** Write the keys even if etcd's authentication or the access rules do not come back with them. */
  readonly withoutAuth?: boolean | undefined;
  /** Use unencrypted files even though the target has a key. */
  readonly acceptsUnencrypted?: boolean | undefined;
  /** Restore all keys even if the store is not empty or another restore is unfinished. */
  readonly overwrites?: boolean | undefined;
  /** If set, nothing is written, and each difference is passed to this callback instead. */
  readonly dryRun?: ((difference: Difference) => unknown) | undefined;
  readonly batchKeysMax?: number | undefined;
  /** Set by `restoreIfEmpty`. Any other restore counts as an operator's (operations/lineage.ts). */
  readonly isAutomatic?: true;
  /** The source of randomness for generating the new store ID. */
  readonly random?: Random;
  readonly onProgress?: (progress: RestoreProgress) => void;
  /** Called with each warning as soon as it occurs. */
  readonly onWarning?: (warning: string) => unknown;
};

export type AffectedKeys = Readonly<Record<"changed" | "deleted", KeyExamples>>;

export type Restored = {
  readonly revision: Revision;
  /** The backed-up store reached `revision` at or before this wall-clock time. */
  readonly timeMs: number;
  readonly counts: Readonly<Record<Difference["kind"], number>>;
  /** The keys that were skipped because they changed after `confirm` was called. */
  readonly skipped: KeyExamples;
  readonly access: AccessSummary | null;
  readonly encryption: Loaded["encryption"];
  readonly warnings: readonly string[];
};

export type RestoreContext = {
  readonly options: RestoreOptions;
  readonly destination: Destination;
  readonly warnings: Warnings;
};

export type StoreState = {
  readonly identity: StoreIdentity;
  readonly revision: Revision;
  /** Whether the store has any keys under the prefix being restored, apart from caches. */
  readonly hasKeys: boolean;
};

/** What the first stage has read. The later stages do not change it. */
export type Inputs = RestoreContext & {
  readonly loaded: Loaded;
  /** The keys to restore, under the names that they have in the store. */
  readonly selection: Selection;
  readonly store: StoreState;
};

export const isWhole = ({ selection }: Inputs): boolean => selection.prefix === "";

/** Collects warnings, and reports each one once, as soon as it occurs. */
export class Warnings {
  readonly all: string[] = [];
  readonly #onWarning: RestoreOptions["onWarning"];

  constructor(onWarning: RestoreOptions["onWarning"]) {
    this.#onWarning = onWarning;
  }

  async add(...warnings: readonly string[]): Promise<void> {
    for (const warning of warnings) {
      if (this.all.includes(warning)) continue;
      this.all.push(warning);
      await this.#onWarning?.(warning);
    }
  }
}
