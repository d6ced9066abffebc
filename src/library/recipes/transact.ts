/**
 * Serializable transactions: runs a function, and commits its writes if what it has read is unchanged (tx.ts). Otherwise it runs the
 * function again. Transactions of one client that would conflict take turns (turns.ts).
 */
import { untilAborted } from "../abort.ts";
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

/** @internal */
export async function transact<T>(
  host: Host,
  work: (tx: Tx) => T | Promise<T>,
  options: CallOptions,
): Promise<T> {
  checkArgument(typeof work === "function", "`work` must be a function", "transact");
  checkOptions(options, callOptions, "transact");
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
  let turn: Turn | null = null;
  let cancelTurnLimit = (): void => undefined;
  try {
    for (; ; conflicts++) {
      checkGoesOn();
      const tx = new Tx(host, limits, readsAfter);
      const outcome = await run(tx, work, signal);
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
      if (turn !== null && names.every((name) => turn?.names.has(name))) continue;
      cancelTurnLimit();
      turn?.end();
      const next: Turn = host.turns.join(new Set([...(turn?.names ?? []), ...names]));
      turn = next;
      if (signal === undefined && timeoutMs === undefined) await next.ready;
      else await sleep(host, deadline - host.clock.now(), { signal, until: next.ready });
      cancelTurnLimit = callAfter(host, Math.max(turnMsMax, 2 * host.timeoutMs), () => next.end());
    }
  } catch (error) {
    // If the cluster does not answer, the others would wait for one timeout after the other.
    if (error instanceof TimeoutError && timeoutMs === undefined) turn?.end(true);
    throw error;
  } finally {
    cancelTurnLimit();
    turn?.end();
  }
}

/** Returns null if a read has found its revision compacted, whatever the function has made of that error. */
async function run<T>(
  tx: Tx,
  work: (tx: Tx) => T | Promise<T>,
  signal: AbortSignal | undefined,
): Promise<{ readonly result: T } | null> {
  try {
    // In a later microtask, so that a function that aborts the signal is noticed.
    const running = Promise.resolve(tx).then(work);
    const result = await (signal === undefined
      ? running
      : untilAborted(running, signal, () => abortError(signal)));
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
