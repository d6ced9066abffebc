/**
 * Keeps a client's writes from pushing a revision out of the store's history while one of its `get`
 * calls may have to read there (marker.ts). A write that exceeds the budget waits for that `get`.
 *
 * A write counts with its own size. An `expire` is small, but makes a new version of a value that
 * may be large, so it counts with the size that a recent `get` or `put` of its key has shown.
 */
import { storeLimits } from "../../store/operations/command.ts";
import type { Call, WriteLane } from "../call.ts";
import type { RequestResult } from "../request.ts";

/** The budget of each lane. A store's history can be as small as 2 MiB. */
const bytesMax = 512 << 10;

/** A whole window of writes of this size fits into the budget. */
const negligibleBytes = bytesMax / storeLimits.sessionWindow;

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

export class HistoryBudget {
  readonly #lanes: Readonly<Record<WriteLane, LaneUse>> = {
    small: { inFlightBytes: 0, sentBytes: 0, passed: new Map() },
    large: { inFlightBytes: 0, sentBytes: 0, passed: new Map() },
  };
  /** The sizes of recent values. Null means that an `expire` has kept a value of unknown size. */
  readonly #valueBytes = new Map<string, number | null>();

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
    if (this.#hasUnknownSize(write)) return false;
    if (gets.some((get) => this.#valueBytes.get(keyOf(get)) === null)) return false;
    if (inFlightBytes + this.#bytesOf(write) > bytesMax) return false;
    for (const get of gets) passed.set(get, sentBytes);
    return true;
  }

  onSent(write: Call, lane: WriteLane): void {
    if (this.#hasUnknownSize(write)) this.#remember(write, null);
    else if (write.bytes > negligibleBytes && !keepsValue(write))
      this.#remember(write, write.bytes);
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

  #remember({ operation }: Call, bytes: number | null): void {
    if (this.#valueBytes.size >= rememberedKeysMax) this.forgetValues();
    if ("key" in operation) this.#valueBytes.set(operation.key, bytes);
  }

  #hasUnknownSize(write: Call): boolean {
    return keepsValue(write) && typeof this.#valueBytes.get(keyOf(write)) !== "number";
  }

  #bytesOf(write: Call): number {
    return write.bytes + (keepsValue(write) ? (this.#valueBytes.get(keyOf(write)) ?? 0) : 0);
  }
}
