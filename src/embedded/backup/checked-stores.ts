/**
 * Remembers which store has had the data of a target, for a start at which the target is down. Each
 * record is the name of an empty file, so each opener of the folder can add one without a claim.
 */
import { createHash } from "node:crypto";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { storeWord } from "../../backup/stores.ts";
import type { StoreId } from "../../base/ids.ts";
import { inheritOwner } from "../../platform/file-owner.ts";

/** The releases that support this feature level write the records. */
const firstRecordedLevel = 4;
/** Stands for the records that an earlier release has not written, until the first one is added. */
const earlierReleaseName = "backup.earlier.checked";

/** An application of an earlier release starts while its target is down, and still does after the update. */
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
      // The next start tries again.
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
    // The file exists, or cannot be written. Without it, the next start needs the target.
  }
}
