/**
 * Remembers which stores have passed the `restoreIfEmpty` check. That check verifies that a store
 * contains the data from a backup target. Once the store has passed, the application can start even
 * while the backup target is down. A second kind of record shows that a target has held a store.
 *
 * Each record is an empty file whose name identifies the store and the backup target. Any process
 * that opens the data folder can therefore add a record without holding the folder's locks.
 */
import { createHash } from "node:crypto";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { storeWord } from "../../backup/stores.ts";
import type { StoreId } from "../../base/ids.ts";
import { inheritOwner } from "../../platform/file-owner.ts";

/** Precedes `.checked`, so that earlier releases also delete the record with the rest of the data. */
const savedSuffix = "_saved";

export class CheckedStores {
  readonly #folder: string;
  readonly #target: string;

  constructor({ folder, location }: { readonly folder: string; readonly location: string }) {
    this.#folder = folder;
    const hash = createHash("sha256").update(location.replace(/\/+$/, ""));
    this.#target = hash.digest("hex").slice(0, 12);
  }

  has(store: StoreId): boolean {
    return existsSync(this.#pathOf(store));
  }

  add(store: StoreId): void {
    addRecord(this.#pathOf(store));
  }

  wasSaved(store: StoreId): boolean {
    return existsSync(this.#pathOf(store, savedSuffix));
  }

  addSaved(store: StoreId): void {
    addRecord(this.#pathOf(store, savedSuffix));
  }

  #pathOf(store: StoreId, suffix = ""): string {
    return join(this.#folder, `backup.${storeWord(store)}-${this.#target}${suffix}.checked`);
  }
}

function addRecord(path: string): void {
  try {
    writeFileSync(path, "", { mode: 0o600, flag: "wx" });
    inheritOwner(path);
  } catch {
    // The file already exists or cannot be written. A missing record is harmless: it only means
    // that the backup target must be reachable at the next start.
  }
}
