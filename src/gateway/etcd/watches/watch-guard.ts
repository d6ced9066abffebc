/**
 * Ends the watches whose callers may no longer read them. The change feed has the rights of the server, because all callers share
 * it. So the leader is asked for a permit when a watch begins, and again when the users or roles have changed. A watch sends
 * nothing on a permit that was not confirmed within the last second.
 */
import { addMs } from "../../../base/ids.ts";
import type { KeyInterval } from "../../../store/operations/rights.ts";
import { type AuthStatus, readStatus } from "../auth/user-requests.ts";
import { DeniedError } from "../errors.ts";
import type { EtcdStore } from "../store.ts";

export const permitTiming = {
  /** Between two questions to the leader, while there are watches. */
  checkMs: 300,
  validMs: 900,
  /** For this time after an answer that authentication is disabled, a resumed watch is created at once. Its changes wait for a question. */
  recentMs: 100,
} as const;

export type Permit = {
  /** Whether changes that have arrived may be sent now. Otherwise wait for `confirm`. */
  readonly isCurrent: boolean;
  /** Resolves when it was confirmed or has ended, or `isWanted` is false. */
  confirm(isWanted: () => boolean): Promise<void>;
  /** Keeps it confirmed until the result is disposed. */
  hold(onDenied: (error: DeniedError) => void): Disposable;
};

type Checked = {
  readonly store: EtcdStore;
  readonly range: KeyInterval;
  /** `UserTable.revision` when the caller had the right; null: authentication was disabled. */
  revision: number | null;
  /** When the last question that confirmed it was sent. */
  checkedAt: number;
};

const never = Number.NEGATIVE_INFINITY;

const revisionOf = ({ isEnabled, revision }: AuthStatus): number | null =>
  isEnabled ? revision : null;

export class WatchGuard {
  readonly #store: EtcdStore;
  readonly #held = new Map<Checked, (error: DeniedError) => void>();
  /** Resolved at the end of the next check. null: none is planned. */
  #nextCheck: Promise<void> | null = null;
  /** The check for permits that were never confirmed. Resolves with whether it has succeeded. */
  #urgentCheck: Promise<boolean> | null = null;
  #disabledUntil = never;
  #isClosed = false;

  /** `store`: with the rights of the server. */
  constructor(store: EtcdStore) {
    this.#store = store;
  }

  /** `store`: that of the caller. `isResumed`: Go's client resumes its watches one after the other, so they must not each wait for the leader. */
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
        // Not later than now, so that slow checks do not hold the changes back for ever.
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
    // Without a leader, the permits are not confirmed.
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
    // The answer says nothing about a permit that is given while it is on its way.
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
