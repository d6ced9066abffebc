/**
 * Serializable transactions: runs a function, and commits its writes if what it has read is unchanged (tx.ts). Otherwise it runs the
 * function again. Transactions of one client that would conflict take turns (turns.ts).
 */
import { checkArgument, checkOptions } from "../arguments.ts";
import { abortError, type CallOptions, callOptions } from "../calls.ts";
import { BoatError, closedError, TimeoutError } from "../errors.ts";
import type { AnyTxnStep, TxnCondition } from "../transaction.ts";
import { callAfter, type Host, sleep } from "./host.ts";
import type { Turn } from "./turns.ts";
import { Tx } from "./tx.ts";

/** @internal Executes the steps if the conditions hold, and returns whether they did. */
export type Commit = (
  conditions: TxnCondition[],
  steps: AnyTxnStep[],
  options: CallOptions,
) => Promise<boolean>;

type Parts<T> = {
  readonly work: (tx: Tx) => T | Promise<T>;
  readonly commit: Commit;
  /** Writes that the reads must show. */
  readonly readsAfter?: Promise<unknown>;
};

/** A function that hangs keeps the others waiting for this time, or for two timeouts of the client if that is longer. */
const turnMsMax = 10_000;
/** A read that fails at the deadline tells why the cluster does not answer. So a function is abandoned only this much later. */
const graceMs = 20;

/** @internal */
export async function transact<T>(
  anyStore: Host,
  work: (tx: Tx) => T | Promise<T>,
  options: CallOptions,
): Promise<T> {
  checkArgument(typeof work === "function", "`work` must be a function", "transact");
  checkOptions(options, callOptions, "transact");
  const host = anyStore.inOneStore({});
  const commit: Commit = async (conditions, steps, limits) => {
    if (steps.length === 0) return true;
    try {
      return (await host.boat.txn({ if: conditions, do: steps }, limits)).succeeded;
    } catch (error) {
      throw error instanceof BoatError && error.applied === "unknown" ? commitError(error) : error;
    }
  };
  return await runUntilCommitted(host, { work, commit }, options);
}

/** For `txn`, a transaction whose condition was false is applied too. Here that is a conflict, and nothing was written. */
function commitError(error: BoatError): BoatError {
  const settle = async () => {
    const outcome = await error.settle().catch((again: unknown) => {
      throw again instanceof BoatError && again.applied === "unknown" ? commitError(again) : again;
    });
    return { applied: outcome.succeeded === true };
  };
  const { message, code, applied, cause } = error;
  return new (error.constructor as typeof BoatError)(message, { code, applied, cause, settle });
}

/** @internal An error of `commit` ends the call: if its outcome is unknown, another run could apply the writes twice. */
export async function runUntilCommitted<T>(
  host: Host,
  { work, commit, readsAfter }: Parts<T>,
  { signal, timeoutMs }: CallOptions,
): Promise<T> {
  const deadline = host.clock.now() + (timeoutMs ?? Number.POSITIVE_INFINITY);
  const limits = (): CallOptions => ({
    ...(signal === undefined ? {} : { signal }),
    ...(timeoutMs === undefined ? {} : { timeoutMs: deadline - host.clock.now() }),
  });
  let conflicts = 0;
  const checkGoesOn = (): void => {
    if (host.closed.aborted) throw closedError(host.closed);
    if (signal?.aborted === true) throw abortError(signal);
    if (host.clock.now() >= deadline) throw timeoutError(conflicts);
  };
  const limitsOfRead = (): CallOptions => {
    checkGoesOn();
    return limits();
  };
  /** What a run after a conflict waits for, at its first read. What the function does before that cannot conflict. */
  let turnNames: ReadonlySet<string> = new Set();
  let turn = null as Turn | null;
  const endTurn = (): void => {
    turn?.end();
    turn = null;
  };
  const beforeReads = async (): Promise<void> => {
    if (turnNames.size > 0) turn ??= takeTurn(host, turnNames);
    await readsAfter;
    await turn?.ready;
  };
  /** Only a function that reads at once keeps the turn of its last run. */
  const begin = (tx: Tx): T | Promise<T> => {
    const result = work(tx);
    if (!tx.hasRead) endTurn();
    return result;
  };
  try {
    for (; ; conflicts++) {
      checkGoesOn();
      const tx = new Tx(host, limitsOfRead, beforeReads);
      const outcome = await run(tx, async () => {
        // In a later microtask, so that a function that aborts the signal is noticed.
        const running = Promise.resolve(tx).then(begin);
        if (signal === undefined && timeoutMs === undefined) return await running;
        const ms = deadline + graceMs - host.clock.now();
        if (!(await sleep(host, ms, { signal, until: running }))) checkGoesOn();
        return await running;
      });
      if (outcome === null) continue;
      const steps = tx.steps();
      // Reads of one revision are serializable as they are.
      if (steps.length > 0) checkGoesOn();
      let names = tx.readNames("written");
      const missing = names.filter((name) => !turn?.names.has(name));
      if (!missing.some((name) => host.turns.isTaken(name))) {
        const committing = host.turns.join(new Set(missing));
        const isCommitted = await commit(
          steps.length === 0 ? [] : tx.conditions(),
          steps,
          limits(),
        ).catch((error: unknown) => {
          committing.end(error instanceof TimeoutError);
          throw error;
        });
        committing.end();
        if (isCommitted) return outcome.result;
        names = tx.readNames("all");
      }
      if (names.every((name) => turnNames.has(name))) continue;
      endTurn();
      turnNames = new Set([...turnNames, ...names]);
    }
  } catch (error) {
    // If the cluster does not answer, the others would wait for one timeout after the other.
    if (error instanceof TimeoutError && timeoutMs === undefined) turn?.end(true);
    throw error;
  } finally {
    endTurn();
  }
}

/** The turn ends by itself after `turnMsMax`. */
function takeTurn(host: Host, names: ReadonlySet<string>): Turn {
  const turn = host.turns.join(names);
  let hasEnded = false;
  let cancelLimit = (): void => undefined;
  const ready = turn.ready.then(() => {
    if (!hasEnded)
      cancelLimit = callAfter(host, Math.max(turnMsMax, 2 * host.timeoutMs), () => turn.end());
  });
  const end = (releasesAll?: boolean): void => {
    hasEnded = true;
    cancelLimit();
    turn.end(releasesAll);
  };
  return { names, ready, end };
}

/** Returns null if a read has found its revision compacted, whatever the function has made of that error. */
async function run<T>(tx: Tx, work: () => Promise<T>): Promise<{ readonly result: T } | null> {
  try {
    const result = await work();
    return tx.isOutdated ? null : { result };
  } catch (error) {
    if (tx.isOutdated) return null;
    throw error;
  } finally {
    tx.hasEnded = true;
  }
}

const timeoutError = (conflicts: number): TimeoutError =>
  conflicts === 0
    ? new TimeoutError("transact: the time ran out before the commit", {
        code: "no-answer",
        applied: "no",
      })
    : new TimeoutError(
        `transact: the time ran out; other transactions have changed the same keys (conflicts: ${conflicts})`,
        { code: "conflict", applied: "no" },
      );
