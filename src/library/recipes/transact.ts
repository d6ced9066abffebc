/**
 * Serializable transactions: runs a function, and commits its writes if what it has read is unchanged (tx.ts). Otherwise it runs the
 * function again. Transactions of one client that would conflict wait for latches (latches.ts); a slow one holds off other
 * processes by a reservation (reservations.ts).
 */
import { checkOptions, checkValue } from "../arguments.ts";
import { abortError, type CallOptions, callOptions } from "../calls.ts";
import { BoatError, closedError, quote, racesMax, TimeoutError } from "../errors.ts";
import type { AnyTxnStep, TxnCondition } from "../transaction.ts";
import { ExpiredReads } from "./expired-reads.ts";
import { callAfter, type Host, sleep } from "./host.ts";
import type { Latch } from "./latches.ts";
import { conditionsMax } from "./read-set.ts";
import {
  awaitReservations,
  notReserved,
  type Patience,
  reservablesOfReads,
  reservablesOfWrites,
  reserve,
} from "./reservations.ts";
import { latchKinds, Tx } from "./tx.ts";
import { warn } from "./warnings.ts";

/** @internal Executes the steps if the conditions hold, and returns whether they did. */
export type Commit = (
  conditions: TxnCondition[],
  steps: AnyTxnStep[],
  options: CallOptions,
  tx: Tx,
) => Promise<boolean>;

/** @internal Why a function runs again. */
export type Conflict = {
  /** With the prefix of the namespace. null: the revision of the reads was compacted, or the key has changed back. */
  readonly key: string | null;
  /** Of this call, from 1. */
  readonly count: number;
  /** Has the code "conflict", and names the key. */
  readonly error: BoatError;
};

type Parts<T> = {
  readonly work: (tx: Tx) => T | Promise<T>;
  readonly commit: Commit;
  /** Writes that the reads must show. */
  readonly readsAfter?: Promise<unknown>;
  /** The commit has steps of its own, this many at most. So the reads are checked also if the function writes nothing. */
  readonly reservedSteps?: number;
  /** The next run waits for it. If it throws, the call ends with that error. */
  readonly onConflict?: (conflict: Conflict) => void | Promise<void>;
};

/** After a conflict, a request gets at least this time. The deadline would end it as if the cluster did not answer. */
const requestMsMin = 500;
/** A call reserves what it reads after it has lost this many commits to other processes, in runs that took this long together. */
const reservesAfter = { losses: 2, ms: 100 };
/** A writer that does not wait for reservations, such as `put` or a worker, can win every time. */
const conflictWarningMs = 60_000;
/** By the `closed` of a client: when it has last warned of conflicts. */
const conflictWarnings = new WeakMap<AbortSignal, number>();
/** A function that hangs keeps other transactions waiting for this time, or for two timeouts of the client if that is longer. */
const latchMsMax = 10_000;
/** A read that fails at the deadline tells why the cluster does not answer. So a function is abandoned only this much later. */
const graceMs = 20;

/** @internal */
export async function transact<T>(
  anyStore: Host,
  work: (tx: Tx) => T | Promise<T>,
  options: CallOptions,
): Promise<T> {
  checkValue(work, typeof work === "function", "`work` must be a function", "transact");
  checkOptions(options, callOptions, "transact");
  const host = anyStore.inOneStore({});
  const commit: Commit = async (conditions, steps, limits, tx) => {
    try {
      const { succeeded, results } = await host.boat.txn({ if: conditions, do: steps }, limits);
      if (succeeded) tx.jobs.onCommitted(results);
      return succeeded;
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
export const runUntilCommitted = <T>(
  host: Host,
  parts: Parts<T>,
  options: CallOptions,
): Promise<T> => new Runs(host, parts, options).untilCommitted();

/** The runs of one call. */
class Runs<T> {
  readonly #host: Host;
  readonly #parts: Parts<T>;
  readonly #options: CallOptions;
  readonly #deadline: number;
  #conflicts = 0;
  /** What the last conflict was about, as an error says it. */
  #obstacle: string | null = null;
  /** What a run after a conflict waits for, at its first read. What the function does before that cannot conflict. */
  #latchNames: ReadonlySet<string> = new Set();
  #latch: Latch | null = null;
  /** The commits that other processes have won, and the time from their first reads on. */
  readonly #lost = { count: 0, ms: 0, longestMs: 0 };
  /** The keys of the last lost run, and keys in the ranges that lost runs have listed. */
  readonly #contended = { keys: [] as string[], listed: [] as string[] };
  #release: (() => Promise<void>) | null = null;
  #firstReadAt = 0;
  readonly #expiredReads = new ExpiredReads();

  constructor(host: Host, parts: Parts<T>, options: CallOptions) {
    this.#host = host;
    this.#parts = parts;
    this.#options = options;
    this.#deadline = host.clock.now() + (options.timeoutMs ?? Number.POSITIVE_INFINITY);
  }

  async untilCommitted(): Promise<T> {
    try {
      for (;;) {
        this.#checkGoesOn();
        const tx: Tx = new Tx(this.#host, {
          options: this.#patience.options,
          beforeReads: () => this.#beforeReads(tx),
          expiredReads: this.#expiredReads,
          reservedSteps: this.#parts.reservedSteps ?? 0,
        });
        const outcome = await run(tx, () => this.#work(tx));
        const conflict = outcome === null ? tx.outdated! : await this.#commitLatched(tx);
        if (conflict === null) return outcome!.result;
        await this.#endReservation();
        await this.#report(conflict.key);
      }
    } catch (error) {
      // If the cluster does not answer, the waiting transactions would time out one after the
      // other.
      if (error instanceof TimeoutError && this.#options.timeoutMs === undefined)
        this.#latch?.end(true);
      throw error;
    } finally {
      if (this.#release !== null) await this.#endReservation();
      this.#endLatch();
    }
  }

  readonly #patience: Patience = {
    options: () => {
      this.#checkGoesOn();
      return this.#limits();
    },
    onWait: (name) => {
      this.#obstacle = `a slower transaction has reserved ${JSON.stringify(name)}`;
    },
  };

  #limits(): CallOptions {
    const { signal, timeoutMs } = this.#options;
    const leftMs = this.#deadline - this.#host.clock.now();
    const msMin = this.#obstacle === null ? leftMs : requestMsMin;
    return {
      ...(signal === undefined ? {} : { signal }),
      ...(timeoutMs === undefined ? {} : { timeoutMs: Math.max(leftMs, msMin) }),
    };
  }

  #checkGoesOn(): void {
    const { closed, clock } = this.#host;
    const { signal } = this.#options;
    if (closed.aborted) throw closedError(closed);
    if (signal?.aborted === true) throw abortError(signal);
    if (clock.now() >= this.#deadline) throw timeoutError(this.#obstacle, this.#conflicts);
  }

  async #work(tx: Tx): Promise<T> {
    const { signal, timeoutMs } = this.#options;
    // In a later microtask, so that a function that aborts the signal is noticed.
    const running = Promise.resolve().then(() => {
      const result = this.#parts.work(tx);
      // Only a function that reads at once keeps the latch of its last run.
      if (!tx.hasRead) this.#endLatch();
      return tx.jobs.after(result);
    });
    if (signal === undefined && timeoutMs === undefined) return await running;
    const ms = this.#deadline + graceMs - this.#host.clock.now();
    if (!(await sleep(this.#host, ms, { signal, until: running }))) this.#checkGoesOn();
    return await running;
  }

  async #beforeReads(tx: Tx): Promise<void> {
    const host = this.#host;
    if (this.#latchNames.size > 0) this.#latch ??= takeLatch(host, this.#latchNames);
    await this.#parts.readsAfter;
    await this.#latch?.ready;
    const { count, ms, longestMs: runMs } = this.#lost;
    if (count >= reservesAfter.losses && ms >= reservesAfter.ms) {
      const reservables = await reservablesOfReads(host, this.#contended, this.#limits());
      const release = await reserve(host, { reservables, runMs }, this.#patience);
      if (tx.hasEnded) await release?.();
      else this.#release = release;
    }
    this.#firstReadAt = host.clock.now();
  }

  #endLatch(): void {
    this.#latch?.end();
    this.#latch = null;
  }

  async #endReservation(): Promise<void> {
    const release = this.#release;
    this.#release = null;
    await release?.();
  }

  /** Returns null after the commit. No commit is sent while another transaction of this client has the latch. */
  async #commitLatched(tx: Tx): Promise<Pick<Conflict, "key"> | null> {
    const { latches } = this.#host;
    const missing = tx.readNames("written").filter((name) => !this.#latch?.names.has(name));
    const taken = missing.findLast((name) => latches.isTaken(name));
    if (taken !== undefined) {
      this.#waitsFor(tx.readNames("written"));
      const isKey = taken.startsWith(latchKinds.key);
      return { key: isKey ? taken.slice(latchKinds.key.length) : (tx.writtenKeys()[0] ?? null) };
    }
    const committing = latches.join(new Set(missing));
    const conflict = await this.#commit(tx).catch((error: unknown) => {
      committing.end(error instanceof TimeoutError);
      throw error;
    });
    committing.end();
    if (conflict !== null) this.#waitsFor(tx.readNames("all"));
    return conflict;
  }

  #waitsFor(names: readonly string[]): void {
    if (names.every((name) => this.#latchNames.has(name))) return;
    this.#endLatch();
    this.#latchNames = new Set([...this.#latchNames, ...names]);
  }

  async #commit(tx: Tx): Promise<Pick<Conflict, "key"> | null> {
    const host = this.#host;
    const { commit, reservedSteps } = this.#parts;
    const { reads } = tx;
    const { options } = this.#patience;
    const steps = tx.steps();
    // Reads of one revision are serializable as they are.
    if (steps.length === 0 && reservedSteps === undefined) return null;
    let conditions = reads.conditions();
    if (steps.length === 0 && !reads.fitsTransaction) {
      const key = await reads.findChange(host, options);
      if (key !== null) return { key };
      conditions = [];
    }
    // Two calls with reservations would wait for each other. A commit of a recipe without conditions can be part of a batch.
    const yields = this.#release === null && (reservedSteps === undefined || !reads.isEmpty);
    const awaited = yields ? await reservablesOfWrites(host, tx.writtenKeys(), this.#limits()) : [];
    awaited.splice(Math.max(0, conditionsMax - conditions.length));
    const runMs = host.clock.now() - this.#firstReadAt;
    for (;;) {
      const sentAt = host.clock.now();
      const isCommitted = await commit(
        [...conditions, ...tx.jobs.conditions, ...awaited.map(notReserved)],
        steps,
        options(),
        tx,
      ).catch((error: unknown) => tx.explainRefusal(error, options));
      if (isCommitted) return null;
      const lostMs = runMs + host.clock.now() - sentAt;
      this.#obstacle ??= describeConflict(null);
      // The next run would only lose again while the reservation lasts.
      let [wasReserved, key] = await Promise.all([
        awaitReservations(host, awaited, this.#patience),
        reads.findChange(host, options),
      ]);
      if (wasReserved) key ??= await reads.findChange(host, options);
      if (key === null && awaited.length > 0 && (wasReserved || reads.isEmpty)) continue;
      if (!wasReserved) this.#noteLoss(tx, { key, ms: lostMs });
      return { key };
    }
  }

  #noteLoss(
    { reads }: Tx,
    { key, ms }: { readonly key: string | null; readonly ms: number },
  ): void {
    const { prefix } = this.#host;
    const lost = this.#lost;
    const contended = this.#contended;
    lost.count += 1;
    lost.ms += ms;
    lost.longestMs = Math.max(lost.longestMs, ms);
    contended.keys = Array.from(reads.keys.keys(), (read) => prefix + read);
    const isListed = key !== null && !contended.keys.includes(key) && !reads.absoluteKeys.has(key);
    if (isListed) contended.listed.push(key);
  }

  async #report(key: string | null): Promise<void> {
    this.#conflicts += 1;
    this.#obstacle = describeConflict(key);
    const { onConflict } = this.#parts;
    if (onConflict === undefined) return this.#warnOfConflicts(this.#obstacle);
    // The pause of this transaction must not keep other transactions waiting.
    this.#endLatch();
    const error = new BoatError(this.#obstacle, { code: "conflict", applied: "no" });
    await onConflict({ key, count: this.#conflicts, error });
  }

  /** A call without a deadline continues until it commits, so it keeps saying why it has not. */
  #warnOfConflicts(cause: string): void {
    if (this.#conflicts < racesMax || Number.isFinite(this.#deadline)) return;
    const { clock, closed } = this.#host;
    const advice =
      "let its writer use `transact` too, read it later in the function, or pause the queue of a busy job";
    const warnedAt = conflictWarnings.get(closed) ?? Number.NEGATIVE_INFINITY;
    if (clock.now() < warnedAt + conflictWarningMs) return;
    conflictWarnings.set(closed, clock.now());
    const text = `a call of \`transact\` has had ${this.#conflicts} conflicts, and continues`;
    warn(
      "transact-conflicts",
      `${text}: ${cause}: ${advice}; to limit the call, pass \`timeoutMs\``,
    );
  }
}

const describeConflict = (key: string | null): string =>
  key === null
    ? "what the transaction has read has changed before its commit"
    : `the key ${quote(key)} has changed between its read and the commit`;

/** The latch ends by itself after `latchMsMax`. */
function takeLatch(host: Host, names: ReadonlySet<string>): Latch {
  const latch = host.latches.join(names);
  let hasEnded = false;
  let cancelLimit = (): void => undefined;
  const ready = latch.ready.then(() => {
    if (!hasEnded)
      cancelLimit = callAfter(host, Math.max(latchMsMax, 2 * host.timeoutMs), () => latch.end());
  });
  const end = (releasesAll?: boolean): void => {
    hasEnded = true;
    cancelLimit();
    latch.end(releasesAll);
  };
  return { names, ready, end };
}

/** Returns null if a read has found its revision outdated, whatever the function has made of that error. */
async function run<T>(tx: Tx, work: () => Promise<T>): Promise<{ readonly result: T } | null> {
  try {
    const result = await work();
    if (tx.refusal !== null) await tx.refusal;
    return tx.outdated === null ? { result } : null;
  } catch (error) {
    if (tx.outdated !== null) return null;
    throw error;
  } finally {
    tx.hasEnded = true;
  }
}

const timeoutError = (obstacle: string | null, conflicts: number): TimeoutError =>
  obstacle === null
    ? new TimeoutError("transact: the time ran out before the commit", {
        code: "no-answer",
        applied: "no",
      })
    : new TimeoutError(
        `transact: the time ran out; ${obstacle}${conflicts > 0 ? ` (conflicts: ${conflicts})` : ""}`,
        { code: "conflict", applied: "no" },
      );
