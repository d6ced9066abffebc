/**
 * Batches the completions of jobs whose handlers did not read anything. A worker has a second
 * instance for retries and progress, whose order does not matter.
 *
 * Completions that become ready while a batch is in flight wait for it to finish, and are then sent
 * together in one transaction, in order. If they cannot all share a transaction, they are split
 * into several batches.
 *
 * One completion can make the store reject its whole batch, for example by adding a job to a full
 * group. The batch is then split into smaller batches, repeatedly if necessary, so that the other
 * completions still share their commits.
 */
import type { ContextSettings } from "../../call-context.ts";
import { BoatError } from "../../errors.ts";
import type { KeyCalls } from "../../key-calls.ts";
import {
  type AnyTxnResult,
  type AnyTxnStep,
  rejectedStepOf,
  type Transaction,
  type TxnListStep,
  type TxnTimedStep,
} from "../../transaction.ts";
import type { QueueKeys } from "../jobs.ts";
import { joinCompletions } from "./kept-jobs.ts";

/** @internal */
export type Change = Transaction<AnyTxnStep>;

/**
 * The steps that any completions can share a batch with, because they only read or because the
 * store chooses their keys. A new kind of step must be listed here or handled in `#nextBatch`.
 */
type StepWithoutOverlap = { readonly get: string } | TxnListStep | TxnTimedStep;

/**
 * @internal Call options for a request without a timeout. The client retries the request until the
 * cluster answers. Despite the retries, the cluster applies the request only once.
 *
 * The request does not wait behind the application's calls, because a lease may be running. If its
 * order matters, build it inside `afterWritesOf`.
 */
export const untilAnswered: ContextSettings = {
  isUrgent: true,
  timeoutMs: Number.POSITIVE_INFINITY,
};

/**
 * @internal Sends a change to a job's state, retrying for as long as the outcome is unknown. Each
 * change requires the job's key to exist and also deletes that key. A retry therefore cannot apply
 * the change a second time.
 */
export async function sendChange(boat: KeyCalls, change: Change): Promise<AnyTxnResult> {
  for (;;) {
    try {
      return await boat.within(untilAnswered).txn(change);
    } catch (error) {
      if (!(error instanceof BoatError && error.applied === "unknown")) throw error;
    }
  }
}

const batchStepsMax = 2000;
const batchBytesMax = 256 << 10;
/**
 * The number of parts into which a failed batch is split if the cause is unknown. Halving would
 * take three times as many rounds, and double the number of requests if every completion fails.
 */
const partsMax = 8;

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

  /** Sends the waiting changes without waiting for the batches in flight, and so in any order. */
  flush(): void {
    while (this.#waiting.length > 0) void this.#sendBatch(this.#nextBatch());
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
    if (batch.length === 1) {
      const result = sendChange(this.#boat, batch[0]!.change);
      batch[0]!.resolve(result);
      await result.catch(() => undefined);
      return;
    }
    const { steps, at } = joinCompletions(
      this.#keys,
      batch.map(({ change }) => change.do),
    );
    const all = { if: batch.flatMap(({ change }) => change.if ?? []), do: steps };
    let rejectedStep: AnyTxnStep | undefined;
    const result = await sendChange(this.#boat, all).catch((error: unknown) => {
      rejectedStep = steps[rejectedStepOf(error) ?? -1];
      return null;
    });
    if (result?.succeeded === true) {
      for (const [index, { resolve }] of batch.entries())
        resolve({ ...result, results: result.results.slice(at[index], at[index + 1]) });
      return;
    }
    const parts =
      splitAround(batch, rejectedStep) ?? chunksOf(batch, Math.ceil(batch.length / partsMax));
    if (this.#keepsOrder) for (const part of parts) await this.#sendBatch(part);
    else await Promise.all(parts.map((part) => this.#sendBatch(part)));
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
        else step satisfies StepWithoutOverlap;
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

/**
 * Returns the group or counter that a step depends on. If the store rejects the step, it is likely
 * to reject other steps with the same target too.
 */
function targetOf(step: AnyTxnStep | undefined): string | null {
  if (step === undefined) return null;
  if ("increment" in step) return step.increment;
  return "schedule" in step && step.group !== undefined ? step.schedule + step.group : null;
}

/**
 * Splits a rejected batch so that each completion with the same target as `rejectedStep` is sent
 * alone. The completions between them stay together. Returns null if the step has no target.
 */
function splitAround(
  batch: readonly Waiting[],
  rejectedStep: AnyTxnStep | undefined,
): Waiting[][] | null {
  const target = targetOf(rejectedStep);
  if (target === null) return null;
  const parts: Waiting[][] = [[]];
  for (const waiting of batch) {
    if (waiting.change.do.some((step) => targetOf(step) === target)) parts.push([waiting], []);
    else parts.at(-1)!.push(waiting);
  }
  // Halve a large remainder. If many different groups are full, the batch would otherwise shrink by
  // only one completion per round trip.
  const half = Math.ceil(batch.length / 2);
  return parts.flatMap((part) => chunksOf(part, half));
}

function chunksOf(batch: readonly Waiting[], size: number): Waiting[][] {
  const parts: Waiting[][] = [];
  for (let from = 0; from < batch.length; from += size) parts.push(batch.slice(from, from + size));
  return parts;
}
