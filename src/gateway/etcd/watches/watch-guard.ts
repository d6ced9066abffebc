/**
 * Cancels watches whose caller has lost permission to read the watched keys.
 *
 * All callers share the change feed, so the feed runs with the gateway's own permissions. Each
 * watch therefore needs a permit, which records that the leader has confirmed the caller's read
 * permission. The gateway obtains the permit when the watch starts and rechecks the permit whenever
 * users or roles change. A watch sends changes only if its permit was confirmed within the last
 * second.
 */
import { addMs } from "../../../base/ids.ts";
import type { KeyInterval } from "../../../operations/rights.ts";
import { type AuthStatus, readStatus } from "../auth/user-requests.ts";
import { DeniedError } from "../errors.ts";
import type { EtcdStore } from "../store.ts";

export const permitTiming = {
  /** Interval between checks with the leader while any permits are held. */
  checkMs: 300,
  validMs: 900,
  /**
   * How long to cache the leader's answer that authentication is disabled. During this time, the
   * gateway creates resumed watches without asking the leader again. However, such a watch sends no
   * changes until the next permission check.
   */
  recentMs: 100,
} as const;

export type Permit = {
  /**
   * Whether the permit is fresh enough to send changes now. If it is not, wait for `confirm` first.
   */
  readonly isCurrent: boolean;
  /** Resolves when the permit has been confirmed or revoked, or when `isWanted` returns false. */
  confirm(isWanted: () => boolean): Promise<void>;
  /**
   * Rechecks the permit periodically until the returned handle is disposed. Calls `onDenied` if the
   * caller loses permission.
   */
  hold(onDenied: (error: DeniedError) => void): Disposable;
};

type Checked = {
  readonly store: EtcdStore;
  readonly range: KeyInterval;
  /**
   * The `UserTable.revision` at which the caller was found to have permission, or null if
   * authentication was disabled.
   */
  revision: number | null;
  /** The time at which the last successful check was sent. */
  checkedAt: number;
};

const never = Number.NEGATIVE_INFINITY;

const revisionOf = ({ isEnabled, revision }: AuthStatus): number | null =>
  isEnabled ? revision : null;

export class WatchGuard {
  readonly #store: EtcdStore;
  readonly #held = new Map<Checked, (error: DeniedError) => void>();
  /** Resolves when the next periodic check has finished. Null if no check is scheduled. */
  #nextCheck: Promise<void> | null = null;
  /**
   * A permission check that was started immediately because a permit had never been confirmed.
   * Resolves with true if the check succeeds.
   */
  #urgentCheck: Promise<boolean> | null = null;
  #disabledUntil = never;
  #isClosed = false;

  /** `store` must act with the gateway's own permissions. */
  constructor(store: EtcdStore) {
    this.#store = store;
  }

  /**
   * Checks whether the etcd caller that `store` acts for may read `range`. Returns a permit if so,
   * and an error otherwise.
   *
   * The check is skipped if `isResumed` is true and the leader has recently reported that
   * authentication is disabled. The Go client resumes its watches one at a time, so asking the
   * leader for each watch would be slow.
   */
  async admit(
    store: EtcdStore,
    range: KeyInterval,
    isResumed = false,
  ): Promise<Permit | DeniedError> {
    const checkedAt = this.#now;
    if (isResumed && checkedAt < this.#disabledUntil)
      return this.#toPermit({ store, range, revision: null, checkedAt: never });
    const status = await statusOrDenial(store, [range]);
    if (status instanceof DeniedError) return status;
    if (!status.mayRead[0]) return new DeniedError("permissionDenied");
    if (!status.isEnabled) this.#disabledUntil = this.#now + permitTiming.recentMs;
    return this.#toPermit({ store, range, revision: revisionOf(status), checkedAt });
  }

  close(): void {
    this.#isClosed = true;
    this.#held.clear();
  }

  get #now(): number {
    return this.#store.nodes.now;
  }

  #toPermit(checked: Checked): Permit {
    const oldestValid = (): number => this.#now - permitTiming.validMs;
    return {
      get isCurrent() {
        return checked.checkedAt >= oldestValid();
      },
      confirm: async (isWanted) => {
        // A permission check counts as recent if it happened at or after `needed`. Compute this
        // cutoff once, outside the loop. If it advanced with the clock, slow checks might never be
        // recent enough, and the watch's changes would be held back forever.
        const needed = oldestValid();
        while (checked.checkedAt < needed && this.#held.has(checked) && isWanted())
          if (checked.checkedAt > never || !(await this.#checkNow())) await this.#nextCheck;
      },
      hold: (onDenied) => {
        this.#held.set(checked, onDenied);
        this.#nextCheck ??= this.#checkLater();
        return { [Symbol.dispose]: () => void this.#held.delete(checked) };
      },
    };
  }

  async #checkLater(): Promise<void> {
    const { clock } = this.#store.nodes;
    await new Promise<void>((resolve) =>
      clock.scheduleAt(addMs(clock.now(), permitTiming.checkMs), resolve),
    );
    // The check fails if there is no leader. Ignore the error, which only means that the watches'
    // permissions remain unconfirmed.
    if (this.#held.size > 0 && !this.#isClosed) await this.#check().catch(() => undefined);
    this.#nextCheck = this.#held.size > 0 ? this.#checkLater() : null;
  }

  #checkNow(): Promise<boolean> {
    const end = (hasSucceeded: boolean) => (): boolean => {
      this.#urgentCheck = null;
      return hasSucceeded;
    };
    this.#urgentCheck ??= this.#check().then(end(true), end(false));
    return this.#urgentCheck;
  }

  async #check(): Promise<void> {
    const askedAt = this.#now;
    // Copy the list of permits before requesting the status. The response says nothing about
    // permits that are granted while the request is in flight.
    const asked = [...this.#held.keys()];
    const revision = revisionOf(await readStatus(this.#store));
    const outdated: Checked[] = [];
    for (const checked of asked) {
      if (revision !== null && checked.revision !== revision) outdated.push(checked);
      else checked.checkedAt = Math.max(checked.checkedAt, askedAt);
    }
    const byCaller = Map.groupBy(outdated, ({ store }) => store);
    await Promise.all(byCaller.entries().map(([store, all]) => this.#recheck(store, all)));
  }

  async #recheck(store: EtcdStore, all: readonly Checked[]): Promise<void> {
    const checkedAt = this.#now;
    const ranges = all.map(({ range }) => range);
    const status = await statusOrDenial(store, ranges);
    for (const [at, checked] of all.entries()) {
      if (status instanceof DeniedError) this.#end(checked, status);
      else if (!status.mayRead[at]) this.#end(checked, new DeniedError("permissionDenied"));
      else Object.assign(checked, { revision: revisionOf(status), checkedAt });
    }
  }

  #end(checked: Checked, error: DeniedError): void {
    this.#held.get(checked)?.(error);
    this.#held.delete(checked);
  }
}

const statusOrDenial = (
  store: EtcdStore,
  ranges: readonly KeyInterval[],
): Promise<AuthStatus | DeniedError> =>
  readStatus(store, ranges).catch((error) => {
    if (error instanceof DeniedError) return error;
    throw error;
  });
