/**
 * Prevents a transaction from seeing keys whose TTL expired before `transact` was called.
 *
 * The store delays a transaction's first read until the expired keys in the requested range have
 * been deleted (store/leases/overdue.ts). However, later reads use the same revision as the first
 * read. Without the checks in this file, those reads could still see expired keys in other ranges.
 */
import type { CallOptions } from "../calls.ts";
import type { Entry } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Range } from "../range.ts";

/**
 * One of a transaction's later reads, and the entries that it returned. Later reads use the same
 * revision as the first read.
 */
type LaterRead = {
  readonly calls: KeyCalls;
  readonly range: Range;
  readonly limit: number;
  readonly entries: readonly Entry[];
};

type Run = { readonly hasEnded: boolean };

/**
 * @internal Detects expired keys in a transaction's reads. All attempts of one `transact` call
 * share an instance.
 */
export class ExpiredReads {
  /**
   * Maps each range that has been checked for expired keys to the transaction attempt that ran the
   * check. A later attempt reads at a newer revision, where the expired keys are already deleted.
   * Such an attempt therefore does not check the range again. If every attempt repeated the check,
   * constantly expiring keys could keep the transaction retrying forever.
   */
  readonly #checkedIn = new Map<string, Run>();
  /** A reading of the store's time from after the call began. A key that expires later is not checked. */
  #time: Promise<number> | undefined;

  /**
   * Returns a key from `read` that may have expired before the transaction began, or null if there
   * is no such key.
   */
  async find(run: Run, read: LaterRead, options: () => CallOptions): Promise<string | null> {
    const { calls, range, limit } = read;
    if (read.entries.every(({ expiresAt }) => expiresAt === undefined)) return null;
    this.#time ??= this.#readTime(calls, options());
    const time = await this.#time;
    const expiring = read.entries.filter(({ expiresAt = Infinity }) => expiresAt <= time);
    if (expiring.length === 0) return null;
    const name = JSON.stringify(range);
    if ((this.#checkedIn.get(name) ?? run) !== run) return null;
    const listed = await calls.list(range, { ...options(), limit, keysOnly: true });
    // Mark the range as checked only if this attempt is still running. If this attempt has ended,
    // the next attempt may already be reading at a revision that predates our check. The next
    // attempt must then check the range again.
    if (!run.hasEnded) this.#checkedIn.set(name, run);
    const present = new Map(listed.map((item) => [item.key, item]));
    const expired = expiring.find(({ key, revision, expiresAt }) => {
      const now = present.get(key);
      if (now === undefined) return true;
      // A key does not count as expired if it was overwritten before its TTL ran out.
      return now.revision !== revision && (now.changedAt ?? Infinity) >= expiresAt!;
    });
    return expired?.key ?? null;
  }

  #readTime(calls: KeyCalls, options: CallOptions): Promise<number> {
    return calls.readTime(options).then(
      ({ unixMs }) => unixMs,
      (error: unknown) => {
        this.#time = undefined;
        throw error;
      },
    );
  }
}
