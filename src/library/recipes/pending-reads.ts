/**
 * Limits the number of reads that one transaction attempt has in flight. An attempt may read any
 * number of keys in total. However, each pending read uses about 10 KB. Without a limit, a loop
 * that started millions of reads would run out of memory before the first reply arrived.
 */
import { storeLimits } from "../../operations/command.ts";
import { argumentError } from "../arguments.ts";
import type { BoatError } from "../errors.ts";

/**
 * Limits on the pending reads of one transaction attempt. An attempt would need more than 4 GiB of
 * memory to reach any of these limits. The limit on job cancellations is lower, because each
 * cancellation needs several reads.
 */
const pendingLimits = { reads: 500_000, cancels: 100_000, keyLength: 2 ** 32 } as const;
/**
 * Once more than this many reads are pending, new reads are sent in a later microtask instead of
 * immediately. That way, a synchronous loop that starts too many reads exceeds `pendingLimits` and
 * fails before the deferred reads are sent.
 */
const eagerReadsMax = 1000;

type PendingRead = {
  readonly call: "get" | "list" | "cancel";
  /** The key or the range bounds exactly as the caller passed them, before validation. */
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

  /**
   * A rejected promise if a limit has been exceeded, otherwise null. All rejected reads share this
   * promise, so rejecting even a million reads allocates no memory.
   */
  get refusal(): Promise<never> | null {
    return this.#refusal;
  }

  get isCrowded(): boolean {
    return this.#counts.reads + this.#counts.cancels > eagerReadsMax;
  }

  /**
   * Registers a read. Returns null if the read may proceed, or a rejected promise if a limit is
   * exceeded. After a null result, the caller must call `remove` when the read finishes.
   */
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
    // Oversized keys are not counted, because they are rejected with a more specific error.
    for (const key of keys)
      if (typeof key === "string" && key.length <= storeLimits.keyBytesMax)
        this.#counts.keyLength += sign * key.length;
  }

  #exceededLimit(): string | null {
    const { reads, cancels, keyLength } = pendingLimits;
    if (this.#counts.reads > reads) return `${reads} pending reads at a time`;
    if (this.#counts.cancels > cancels) return `${cancels} pending \`cancel\` calls at a time`;
    if (this.#counts.keyLength > keyLength)
      return `${keyLength} characters in the keys of its pending reads`;
    return null;
  }
}
