/**
 * Renames the saved keys under the caches' prefix, for a restore or an import into a store that has
 * caches. Such keys come from an earlier release, in which they were ordinary data. Under their own
 * names, the store could evict them, and no backup would save them again.
 */
import { exitCodes, OperatorError } from "../base/error.ts";
import { pluralize } from "../base/plural.ts";
import { cachesPrefix, isCacheKey } from "../operations/cache-keys.ts";

/**
 * Differs from the caches' prefix only in its last character. A renamed key therefore keeps its
 * length, and still starts with every shorter prefix that a restore can select.
 */
const renamedPrefix = "~boat-cache_";

export const renamedKey = (key: string): string =>
  isCacheKey(key) ? renamedPrefix + key.slice(cachesPrefix.length) : key;

/** Collects what the input has under the two prefixes. */
export class ReservedKeys {
  #count = 0;
  #hasRenamedPrefix = false;

  get count(): number {
    return this.#count;
  }

  note(key: string): void {
    if (isCacheKey(key)) this.#count += 1;
    this.#hasRenamedPrefix ||= key.startsWith(renamedPrefix);
  }

  /** Throws if a renamed key could replace another key of the input. */
  checkNames(): void {
    if (!this.#hasRenamedPrefix) return;
    throw new OperatorError({
      code: "reserved-keys",
      message: `cannot rename the saved keys under ${cachesPrefix}, which is reserved for caches`,
      reason: `there are also saved keys under their new prefix, ${renamedPrefix}`,
      suggestions: [
        "restore one prefix at a time with --prefix, or import one part of the input at a time, and move the keys away in between",
      ],
      exitCode: exitCodes.negative,
      effect: "nothing was written",
    });
  }

  get warning(): string {
    return `${cachesPrefix} is reserved for caches, so ${renamedPrefix} replaces that prefix in ${pluralize(this.#count, "key")}`;
  }
}
