/**
 * Batches the completions of jobs whose handlers did not read anything.
 *
 * Completions that become ready while a batch is in flight wait for it to finish, and are then sent
 * together in one transaction, in order. If they cannot all share a transaction, they are split
 * into several batches. If a batch fails, the worker retries its completions one by one.
 */
import { BoatError } from "../../../errors.ts";
import type { KeyCalls } from "../../../key-calls.ts";
import type { AnyTxnResult, AnyTxnStep, Transaction } from "../../../transaction.ts";
import type { QueueKeys } from "../jobs.ts";
import { joinCompletions } from "./kept-jobs.ts";

/** @internal */
export type Change = Transaction<AnyTxnStep>;

/**
 * @internal Call options for a request without a timeout. The client retries the request until the
 * cluster answers. Despite the retries, the cluster applies the request only once.
 */
export const untilAnswered = { timeoutMs: Number.POSITIVE_INFINITY };

/**
 * @internal Sends a change to a job's state, retrying for as long as the outcome is unknown. Each
 * change requires the job's key to exist and also deletes that key. A retry therefore cannot apply
 * the change a second time.
 */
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
  /** Resolves when all completions submitted so far have settled. */
  ended: Promise<unknown> = Promise.resolve();
  readonly #boat: KeyCalls;
  readonly #keys: QueueKeys;
  readonly #keepsOrder: boolean;
  readonly #waiting: Waiting[] = [];
  #isSending = false;

  /**
   * If `keepsOrder` is false, completions that cannot share a transaction are sent concurrently
   * instead of in sequence.
   */
  constructor(boat: KeyCalls, keys: QueueKeys, { keepsOrder }: { readonly keepsOrder: boolean }) {
    this.#keys = keys;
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
    // Jobs that started together often finish together. Yielding for one microtask lets them join
    // the first batch.
    await Promise.resolve();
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
      const { steps, at } = joinCompletions(
        this.#keys,
        batch.map(({ change }) => change.do),
      );
      const all = { if: batch.flatMap(({ change }) => change.if ?? []), do: steps };
      const result = await sendChange(this.#boat, all).catch(() => null);
      if (result?.succeeded === true) {
        for (const [index, { resolve }] of batch.entries())
          resolve({ ...result, results: result.results.slice(at[index], at[index + 1]) });
        return;
      }
    }
    for (const { change, resolve } of batch) {
      const result = sendChange(this.#boat, change);
      resolve(result);
      await result.catch(() => undefined);
    }
  }

  /**
   * Removes and returns the next batch of completions.
   *
   * A revision holds only one version of each key. If a batch wrote the same key twice, the first
   * write would be invisible to watches and missing from the key's history. The batch therefore
   * ends before such a second write. However, a batch may increment the same key several times,
   * because increments add up.
   */
  #nextBatch(): Waiting[] {
    const keys = new Set<unknown>();
    const counters = new Set<unknown>();
    let count = 0;
    let steps = 0;
    let bytes = 0;
    for (const { change } of this.#waiting) {
      const written: unknown[] = [];
      const raised: unknown[] = [];
      steps += change.do.length;
      for (const step of change.do) {
        if ("put" in step) written.push(step.put);
        else if ("delete" in step) written.push(step.delete);
        else if ("increment" in step) raised.push(step.increment);
        if ("value" in step && step.value instanceof Uint8Array) bytes += step.value.length;
      }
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
