/**
 * The completions of a worker's jobs that have read nothing. One transaction is in flight at a time, and carries all that have
 * become ready meanwhile, in their order. If it fails, they are sent one by one.
 */
import { BoatError } from "../../../errors.ts";
import type { KeyCalls } from "../../../key-calls.ts";
import type { AnyTxnResult, AnyTxnStep, Transaction } from "../../../transaction.ts";

/** @internal */
export type Change = Transaction<AnyTxnStep>;

/** @internal The client repeats such a request until the cluster answers, and the cluster applies it once. */
export const untilAnswered = { timeoutMs: Number.POSITIVE_INFINITY };

/** @internal A change of a job requires the key that it deletes. So if its outcome is unknown, it can be sent again. */
export async function sendChange(boat: KeyCalls, change: Change): Promise<AnyTxnResult> {
  for (;;) {
    try {
      return await boat.txn(change, untilAnswered);
    } catch (error) {
      if (!(error instanceof BoatError && error.applied === "unknown")) throw error;
    }
  }
}

const batchStepsMax = 2000;
const batchBytesMax = 256 << 10;

type Waiting = {
  readonly change: Change;
  readonly resolve: (result: Promise<AnyTxnResult> | AnyTxnResult) => void;
};

/** @internal */
export class Completions {
  /** Resolves when the completions so far have ended. */
  ended: Promise<unknown> = Promise.resolve();
  readonly #boat: KeyCalls;
  readonly #keepsOrder: boolean;
  readonly #waiting: Waiting[] = [];
  #isSending = false;

  /** Without `keepsOrder`, completions that cannot share a transaction are sent at the same time. */
  constructor(boat: KeyCalls, { keepsOrder }: { readonly keepsOrder: boolean }) {
    this.#boat = boat;
    this.#keepsOrder = keepsOrder;
  }

  get waitingCount(): number {
    return this.#waiting.length;
  }

  send(change: Change): Promise<AnyTxnResult> {
    const result = new Promise<AnyTxnResult>((resolve) => this.#waiting.push({ change, resolve }));
    this.ended = Promise.allSettled([this.ended, result]).then(() => undefined);
    if (!this.#isSending) void this.#sendAll();
    return result;
  }

  async #sendAll(): Promise<void> {
    this.#isSending = true;
    while (this.#waiting.length > 0) {
      const sent = [this.#sendBatch(this.#nextBatch())];
      while (!this.#keepsOrder && this.#waiting.length > 0)
        sent.push(this.#sendBatch(this.#nextBatch()));
      await Promise.all(sent);
    }
    this.#isSending = false;
  }

  async #sendBatch(batch: readonly Waiting[]): Promise<void> {
    if (batch.length > 1) {
      const all = {
        if: batch.flatMap(({ change }) => change.if ?? []),
        do: batch.flatMap(({ change }) => change.do),
      };
      const result = await sendChange(this.#boat, all).catch(() => null);
      if (result?.succeeded === true) {
        let end = 0;
        for (const { change, resolve } of batch) {
          const start = end;
          end += change.do.length;
          resolve({ ...result, results: result.results.slice(start, end) });
        }
        return;
      }
    }
    for (const { change, resolve } of batch) {
      const result = sendChange(this.#boat, change);
      resolve(result);
      await result.catch(() => undefined);
    }
  }

  /** No key is written twice: a revision has one version of it, so watches and the history would miss a write. Increments add up. */
  #nextBatch(): Waiting[] {
    const [keys, counters] = [new Set<unknown>(), new Set<unknown>()];
    let [count, steps, bytes] = [0, 0, 0];
    for (const { change } of this.#waiting) {
      const written = change.do.flatMap((step) =>
        "put" in step ? [step.put] : "delete" in step ? [step.delete] : [],
      );
      const raised = change.do.flatMap((step) => ("increment" in step ? [step.increment] : []));
      steps += change.do.length;
      for (const step of change.do)
        if ("value" in step && step.value instanceof Uint8Array) bytes += step.value.length;
      const overlaps =
        written.some((key) => keys.has(key) || counters.has(key)) ||
        raised.some((key) => keys.has(key));
      const fits = steps <= batchStepsMax && bytes <= batchBytesMax && !overlaps;
      if (count > 0 && !fits) break;
      for (const key of written) keys.add(key);
      for (const key of raised) counters.add(key);
      count += 1;
    }
    return this.#waiting.splice(0, count);
  }
}
