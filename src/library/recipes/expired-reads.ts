/**
 * Keeps a transaction from seeing a key whose TTL had passed before the call. Its first read waits
 * for the deletion of such keys, but only of those in its own range (store/leases/overdue.ts). The
 * later reads have the revision of the first one, which can still contain others.
 */
import type { CallOptions } from "../calls.ts";
import type { Entry } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Range } from "../range.ts";

/** A read at the revision of the first one, and its result. */
type LaterRead = {
  readonly calls: KeyCalls;
  readonly range: Range;
  readonly limit: number;
  readonly entries: readonly Entry[];
};

type Run = { readonly hasEnded: boolean };

/** @internal One for all runs of a call. */
export class ExpiredReads {
  /**
   * The ranges that were read at the present, with the run that did. A later run has a revision
   * without the keys that had expired by then. So keys that expire all the time cannot starve it.
   */
  readonly #checkedIn = new Map<string, Run>();

  /** Returns a key that may have expired before the call, or null. */
  async find(run: Run, read: LaterRead, options: () => CallOptions): Promise<string | null> {
    const { calls, range, limit } = read;
    const expiring = read.entries.filter(({ expiresAt }) => expiresAt !== undefined);
    if (expiring.length === 0) return null;
    const name = JSON.stringify(range);
    if ((this.#checkedIn.get(name) ?? run) !== run) return null;
    const listed = await calls.list(range, { ...options(), limit, keysOnly: true });
    // If this run has ended, the next run may have chosen its revision already.
    if (!run.hasEnded) this.#checkedIn.set(name, run);
    const present = new Map(listed.map((item) => [item.key, item]));
    const expired = expiring.find(({ key, revision, expiresAt }) => {
      const now = present.get(key);
      if (now === undefined) return true;
      // A key that was written again within its TTL has not expired.
      return now.revision !== revision && (now.changedAt ?? Infinity) >= expiresAt!;
    });
    return expired?.key ?? null;
  }
}
