/**
 * Keeps the replies to a client's marker reads (marker-read.ts) within the reserve that a node has
 * for them. The node would drop the excess, and a retry would see later writes. The reserve is as
 * large as the space for other replies (`DatagramToSend.usesReserve`).
 *
 * A value counts with the size that a recent read or write of its key has shown. A value that the
 * client has not seen may have the largest size.
 */

import { tagHeaderBytes } from "../../operations/cache-tags.ts";
import { type Operation, type Reply, storeLimits } from "../../operations/command.ts";
import { streamLimits } from "../../protocol/stream/packets.ts";
import type { Call } from "../call.ts";
import { requestOf } from "../link.ts";
import { isPassable, keysOf, writesBefore } from "./marker.ts";

export type BudgetHost = {
  /** The leader's space for the replies to all its clients, or null if it has not reported that yet. */
  readonly replyBytesMax: number | null;
};

/** The space that the client relies on until the leader's status has arrived. */
const assumedReplyBytesMax = 1 << 20;

/** A reply of this size needs no space in the budget, so it does not wait for large ones. */
const negligibleBytes = 1024;

const rememberedKeysMax = 10_000;

/** Returns true if no earlier value of the operation's key is left after it. */
function replacesValue(operation: Operation): operation is Operation & { readonly key: string } {
  if (operation.kind === "put" || operation.kind === "tagged-put")
    return operation.condition.kind === "always";
  return operation.kind === "delete" || operation.kind === "incr";
}

const valueBytesOf = (reply: Reply): number => (reply.kind === "found" ? reply.value.length : 0);
const sumOf = (numbers: readonly number[]): number => numbers.reduce((sum, one) => sum + one, 0);

export class ReplyBudget {
  readonly #host: BudgetHost;
  #usedBytes = 0;
  /** The sizes of recent values. */
  readonly #valueBytes = new Map<string, number>();
  /**
   * For each key, the size of the last read-only transaction that included it. Requests often read a
   * popular key together with a key of their own, which the client sees only once.
   */
  readonly #transactionBytes = new Map<string, number>();

  constructor(host: BudgetHost) {
    this.#host = host;
  }

  /** Half of the node's reserve is left for other clients, and a quarter of the rest for retries. */
  get #bytesMax(): number {
    const shareBytes = (this.#host.replyBytesMax ?? assumedReplyBytesMax) / 2;
    return 0.75 * Math.min(shareBytes, streamLimits.pendingBytesMax.client);
  }

  /** Returns the space that a read needs. The writes that it follows must have been sent. */
  estimate(read: Call): number {
    const bytes = this.#expectedBytes(read);
    // A node accepts a reply of any size while it has space left.
    return bytes > negligibleBytes ? Math.min(bytes, this.#bytesMax) : 0;
  }

  #expectedBytes(read: Call): number {
    const keys = keysOf(read);
    const writes = writesBefore(read).map((write) => requestOf(write).operation);
    const replaced = new Set(writes.filter(replacesValue).map(({ key }) => key));
    const knownBytes = sumOf(keys.map((key) => this.#valueBytes.get(key) ?? 0));
    if (keys.every((key) => this.#valueBytes.has(key) || replaced.has(key))) return knownBytes;
    if (read.operation.kind === "get") return storeLimits.valueBytesMax;
    const similar = keys.flatMap((key) => this.#transactionBytes.get(key) ?? []);
    return similar.length === 0 ? storeLimits.txnReplyBytesMax : Math.max(knownBytes, ...similar);
  }

  tryToReserve(bytes: number): boolean {
    if (bytes > 0 && this.#usedBytes + bytes > this.#bytesMax) return false;
    this.#usedBytes += bytes;
    return true;
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes;
  }

  onWriteSent({ operation, bytes }: Call): void {
    if (bytes > negligibleBytes) this.#rememberWritten(operation, replacesValue(operation));
  }

  #rememberWritten(step: Operation, isCertain: boolean): void {
    if (step.kind === "txn")
      for (const inner of [...step.success, ...step.failure]) this.#rememberWritten(inner, false);
    if (!("key" in step && "value" in step) || step.value === null) return;
    // If a condition fails, the earlier value stays.
    const keptBytes = isCertain ? 0 : this.#valueBytes.get(step.key);
    const bytes = step.value.length + (step.kind === "tagged-put" ? tagHeaderBytes(step.tags) : 0);
    if (keptBytes !== undefined) this.#remember(step.key, Math.max(keptBytes, bytes));
  }

  /** If later writes have passed the read, they may have made its values larger. */
  onRead(read: Call, reply: Reply, wasPassed: boolean): void {
    const { operation } = read;
    if (operation.kind === "get") return this.#rememberRead(operation.key, reply, wasPassed);
    if (reply.kind !== "transacted" || !isPassable(read)) return;
    const replyBytes = sumOf(reply.replies.map(valueBytesOf));
    for (const [at, key] of keysOf(read).entries()) {
      this.#rememberRead(key, reply.replies[at]!, wasPassed);
      this.#transactionBytes.set(key, replyBytes);
    }
  }

  #rememberRead(key: string, reply: Reply, wasPassed: boolean): void {
    const newerBytes = wasPassed ? (this.#valueBytes.get(key) ?? 0) : 0;
    this.#remember(key, Math.max(valueBytesOf(reply), newerBytes));
  }

  /** Call it when the client is idle. */
  forgetValues(): void {
    if (this.#valueBytes.size === 0) return;
    this.#valueBytes.clear();
    this.#transactionBytes.clear();
  }

  #remember(key: string, bytes: number): void {
    if (this.#valueBytes.size >= rememberedKeysMax) this.forgetValues();
    this.#valueBytes.set(key, bytes);
  }
}
