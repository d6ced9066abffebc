/**
 * Keeps the values of the `get` calls that writes have passed (marker.ts) within reach. The node must
 * have space for the replies to their marker reads, and the client's writes must leave their revisions
 * in the history. A write that exceeds either budget waits for the `get`.
 *
 * A write counts with its own size. An `expire` is small, but makes a new version of a value that
 * may be large, so it counts with the size that a recent `get` or `put` of its key has shown.
 */
import { streamLimits } from "../../protocol/stream/packets.ts";
import { storeLimits } from "../../store/operations/command.ts";
import type { Call, WriteLane } from "../call.ts";
import { noLinks, predecessorsOf } from "../link.ts";
import type { RequestResult } from "../request.ts";

/** The budget of each lane. A store's history can be as small as 2 MiB. */
const bytesMax = 512 << 10;

/** A whole window of writes of this size fits into the budget. */
const negligibleBytes = bytesMax / storeLimits.sessionWindow;

/** A node drops the replies that exceed its limit for the client. A quarter is left for other calls. */
const replyBytesMax = 0.75 * streamLimits.pendingBytesMax.client;

const rememberedKeysMax = 10_000;

type LaneUse = {
  inFlightBytes: number;
  /** The size of all writes so far. */
  sentBytes: number;
  /** The passed `get` calls that have not ended, oldest first, with `sentBytes` at their marker. */
  readonly passed: Map<Call, number>;
};

const keyOf = ({ operation }: Call): string => ("key" in operation ? operation.key : "");

const keepsValue = ({ operation }: Call): boolean =>
  operation.kind === "update" && operation.value === null;

/** Returns true if no earlier value of the key is left after the write. */
function replacesValue(write: Call | null): boolean {
  if (write === null || keepsValue(write)) return false;
  const { operation } = write;
  if ("condition" in operation) return operation.condition.kind === "always";
  return ["delete", "delete-range", "incr"].includes(operation.kind);
}

export class HistoryBudget {
  readonly #lanes: Readonly<Record<WriteLane, LaneUse>> = {
    small: { inFlightBytes: 0, sentBytes: 0, passed: new Map() },
    large: { inFlightBytes: 0, sentBytes: 0, passed: new Map() },
  };
  /** The sizes of recent values. */
  readonly #valueBytes = new Map<string, number>();
  /** The expected size of each marker read's reply, by one of its `get` calls, and their sum. */
  readonly #replies = new Map<Call, number>();
  #replyBytes = 0;

  /** Returns whether a write may leave before the `get` calls that earlier writes have passed. */
  hasSpace(write: Call, lane: WriteLane): boolean {
    const { passed, sentBytes } = this.#lanes[lane];
    if (passed.size === 0) return true;
    if (this.#hasUnknownSize(write) && [...passed.keys()].map(keyOf).includes(keyOf(write)))
      return false;
    const [bytesAtOldest] = passed.values();
    return sentBytes - bytesAtOldest! + this.#bytesOf(write) <= bytesMax;
  }

  /**
   * Returns whether a write may pass these `get` calls, and if so, records that it does. The writes
   * in flight count too, because their values are the ones that get replaced.
   */
  tryToPass(write: Call, gets: readonly Call[], lane: WriteLane): boolean {
    const { inFlightBytes, sentBytes, passed } = this.#lanes[lane];
    if (inFlightBytes + this.#bytesOf(write) > bytesMax) return false;
    const onePerKey = [...new Map(gets.map((get) => [keyOf(get), get])).values()];
    const addedBytes = onePerKey.reduce((sum, get) => sum + this.#replyBytesOf(get), 0);
    if (this.#replyBytes + addedBytes > replyBytesMax) return false;
    this.#replyBytes += addedBytes;
    for (const get of onePerKey) this.#replies.set(get, this.#replyBytesOf(get));
    for (const get of gets) passed.set(get, sentBytes);
    return true;
  }

  onSent(write: Call, lane: WriteLane): void {
    if (write.bytes > negligibleBytes && !keepsValue(write)) {
      // If a condition fails, the earlier value stays.
      const keptBytes = replacesValue(write) ? 0 : this.#valueBytes.get(keyOf(write));
      if (keptBytes !== undefined) this.#remember(write, Math.max(keptBytes, write.bytes));
    }
    write.bytes = this.#bytesOf(write);
    this.#lanes[lane].inFlightBytes += write.bytes;
    this.#lanes[lane].sentBytes += write.bytes;
  }

  /** `result` is null if the call has not been sent. */
  onEnded(call: Call, result: RequestResult | null): void {
    const { lane, bytes, operation, role } = call;
    if (lane !== undefined) this.#lanes[lane].inFlightBytes -= bytes;
    if (operation.kind !== "get" || role !== "keyed-read") return;
    const wasPassed =
      this.#lanes.small.passed.delete(call) || this.#lanes.large.passed.delete(call);
    if (wasPassed) {
      this.#replyBytes -= this.#replies.get(call) ?? 0;
      this.#replies.delete(call);
    }
    if (result?.kind !== "committed") return;
    const readBytes = result.reply.kind === "found" ? result.reply.value.length : 0;
    // A write that has passed the `get` may have made the value larger.
    const newerBytes = wasPassed ? (this.#valueBytes.get(operation.key) ?? 0) : 0;
    this.#remember(call, Math.max(readBytes, newerBytes));
  }

  get valueCount(): number {
    return this.#valueBytes.size;
  }

  /** Call it when the client is idle. */
  forgetValues(): void {
    if (this.#valueBytes.size > 0) this.#valueBytes.clear();
  }

  #remember({ operation }: Call, bytes: number): void {
    if (this.#valueBytes.size >= rememberedKeysMax) this.forgetValues();
    if ("key" in operation) this.#valueBytes.set(operation.key, bytes);
  }

  #hasUnknownSize(write: Call): boolean {
    return keepsValue(write) && !this.#valueBytes.has(keyOf(write));
  }

  /** A value that the client has neither read nor written may have the largest size. */
  #replyBytesOf(get: Call): number {
    const writes = get.link === null ? noLinks : predecessorsOf(get.link);
    const isNew =
      writes.length > 0 && writes.every(({ request }) => replacesValue(request as Call | null));
    return this.#valueBytes.get(keyOf(get)) ?? (isNew ? 0 : storeLimits.valueBytesMax);
  }

  #bytesOf(write: Call): number {
    return write.bytes + (keepsValue(write) ? (this.#valueBytes.get(keyOf(write)) ?? 0) : 0);
  }
}
