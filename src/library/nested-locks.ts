/**
 * Warns about a `lock` call that is made inside the callback of the same lock. Locks are not
 * reentrant, so such a call waits forever if the callback awaits it.
 *
 * The async context distinguishes such a call from concurrent callers that merely share a client.
 * Browsers have no async context. There, only a call made before the callback's first `await` is
 * noticed.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import type { Clock } from "../base/clock.ts";
import { formatLockName } from "../client/locks/lock-queue.ts";
import type { LockName } from "../operations/lock-keys.ts";
import { callAfter } from "./host/host.ts";
import { warnOnce } from "./warnings.ts";

/**
 * How long a nested call waits before the warning. A callback may start a call without awaiting it,
 * and that call succeeds once the callback has returned.
 */
const warningMs = 1000;

/** One run of a callback under a lock. */
type Run = LockName & { readonly owner: NestedLocks };

/** The runs that enclose the current code. Some of them may have ended. */
const context = new AsyncLocalStorage<readonly Run[]>();
const trackedRuns = new Set<Run>();

const enclosingRuns = (): readonly Run[] =>
  context.getStore()?.filter((run) => trackedRuns.has(run)) ?? [];

const isSameLock = (a: LockName, b: LockName): boolean => a.kind === b.kind && a.name === b.name;

/** @internal Tracks the lock callbacks of one client. */
export class NestedLocks {
  readonly #host: { readonly clock: Clock };
  /** The enclosing runs of each nested call that has been waiting for `warningMs`. */
  readonly #blocked = new Set<readonly Run[]>();

  constructor(clock: Clock) {
    this.#host = { clock };
  }

  /** Runs the callback of a lock that has been acquired. */
  async run<T>({ kind, name }: LockName, work: () => T | Promise<T>): Promise<T> {
    const run: Run = { kind, name, owner: this };
    trackedRuns.add(run);
    try {
      return await context.run([...enclosingRuns(), run], work);
    } finally {
      trackedRuns.delete(run);
    }
  }

  /**
   * Observes an attempt to acquire a lock that allows `limit` holders. Must be called in the async
   * context of the caller.
   */
  observe(lock: LockName, limit: number, acquiring: Promise<unknown>): void {
    const runs = enclosingRuns().filter((run) => run.owner === this && isSameLock(run, lock));
    if (runs.length === 0) return;
    const cancel = callAfter(this.#host, warningMs, () => {
      this.#blocked.add(runs);
      // A semaphore is stuck only if every holder is waiting for another slot.
      const holders = [...this.#blocked]
        .flat()
        .filter((run) => trackedRuns.has(run) && isSameLock(run, lock));
      if (new Set(holders).size >= limit) warnOnce("nested-lock", nestedLockText(lock));
    });
    const onSettled = (): void => {
      cancel();
      this.#blocked.delete(runs);
    };
    acquiring.then(onSettled, onSettled);
  }
}

const nestedLockText = (lock: LockName): string =>
  `\`${lock.kind}\` was called inside the function that already holds the ${formatLockName(lock)}. Locks are not reentrant, so the nested call cannot succeed until that function returns, and waits forever if the function awaits it. Pass the held lock to the inner code instead`;
