/**
 * Records which stores have been verified to contain a backup target's data, so that the
 * application can still start while that target is down.
 *
 * Each record is the name of an empty file, so any process that opens the folder can add one
 * without holding the folder's locks.
 */
import { createHash } from "node:crypto";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { storeWord } from "../../backup/stores.ts";
import type { StoreId } from "../../base/ids.ts";
import { inheritOwner } from "../../platform/file-owner.ts";

/** Releases that support this feature level or higher write these records. */
const firstRecordedLevel = 4;
/**
 * A marker file that stands in for the records that an earlier release never wrote. It is removed
 * when the first real record is added.
 */
const earlierReleaseName = "backup.earlier.checked";

/**
 * Adds the marker file if the folder was last used by a release that wrote no records. Such an
 * application could start while its backup target was down, and must still be able to after an
 * upgrade.
 */
export function noteEarlierRelease(folder: string, level: number): void {
  if (level < firstRecordedLevel) addRecord(join(folder, earlierReleaseName));
}

export class CheckedStores {
  readonly #folder: string;
  readonly #target: string;

  constructor({ folder, location }: { readonly folder: string; readonly location: string }) {
    this.#folder = folder;
    const hash = createHash("sha256").update(location.replace(/\/+$/, ""));
    this.#target = hash.digest("hex").slice(0, 12);
  }

  has(store: StoreId): boolean {
    return existsSync(this.#pathOf(store)) || existsSync(join(this.#folder, earlierReleaseName));
  }

  add(store: StoreId): void {
    addRecord(this.#pathOf(store));
    if (!existsSync(this.#pathOf(store))) return;
    try {
      rmSync(join(this.#folder, earlierReleaseName), { force: true });
    } catch {
      // Ignore the error, because the next start tries again.
    }
  }

  #pathOf(store: StoreId): string {
    return join(this.#folder, `backup.${storeWord(store)}-${this.#target}.checked`);
  }
}

function addRecord(path: string): void {
  try {
    writeFileSync(path, "", { mode: 0o600, flag: "wx" });
    inheritOwner(path);
  } catch {
    // The file already exists or cannot be written. If it is missing, the next start just needs the
    // target to be reachable.
  }
}
