/**
 * Counts the reads of one run of a transaction that have no answer yet. A run may read any number
 * of keys, but a read in flight takes about 10 KB, so a loop that starts millions at once would
 * exhaust the memory before the first answer arrives.
 */
import { storeLimits } from "../../store/operations/command.ts";
import { argumentError } from "../arguments.ts";
import type { BoatError } from "../errors.ts";

/** Each limit stands for more than 4 GiB of memory. A cancellation takes several reads. */
const pendingLimits = { reads: 500_000, cancels: 100_000, keyLength: 2 ** 32 } as const;
/** Further reads wait for a microtask, so that a loop which exceeds a limit sends nothing. */
const eagerReadsMax = 1000;

type PendingRead = {
  readonly call: "get" | "list" | "cancel";
  /** The key, or the bounds of the range, as the caller has passed them. */
  readonly keys: readonly unknown[];
};

/** @internal */
export const tooLargeError = (limit: string, call: string): BoatError =>
  argumentError(
    `a transaction can have at most ${limit}; use several transactions`,
    call,
    "transaction-too-large",
  );

/** @internal */
export class PendingReads {
  readonly #counts = { reads: 0, cancels: 0, keyLength: 0 };
  #refusal: Promise<never> | null = null;

  /** A rejected promise once a limit was exceeded. All refused reads share it, so a million cost nothing. */
  get refusal(): Promise<never> | null {
    return this.#refusal;
  }

  get isCrowded(): boolean {
    return this.#counts.reads + this.#counts.cancels > eagerReadsMax;
  }

  /** Returns null if the read may begin. The caller then calls `remove` when it has ended. */
  add(read: PendingRead): Promise<never> | null {
    if (this.#refusal !== null) return this.#refusal;
    this.#count(read, 1);
    const limit = this.#exceededLimit();
    if (limit === null) return null;
    this.#refusal = Promise.reject(tooLargeError(limit, `tx.${read.call}`));
    this.#refusal.catch(() => undefined);
    return this.#refusal;
  }

  remove(read: PendingRead): void {
    this.#count(read, -1);
  }

  #count({ call, keys }: PendingRead, sign: 1 | -1): void {
    this.#counts[call === "cancel" ? "cancels" : "reads"] += sign;
    // A key that is too long has an error of its own.
    for (const key of keys)
      if (typeof key === "string" && key.length <= storeLimits.keyBytesMax)
        this.#counts.keyLength += sign * key.length;
  }

  #exceededLimit(): string | null {
    const { reads, cancels, keyLength } = pendingLimits;
    if (this.#counts.reads > reads) return `${reads} unanswered reads at a time`;
    if (this.#counts.cancels > cancels)
      return `${cancels} unanswered calls of \`cancel\` at a time`;
    if (this.#counts.keyLength > keyLength)
      return `${keyLength} characters in the keys of its unanswered reads`;
    return null;
  }
}
