/** Reads cache entries for one client, across all of its caches and namespaces. */
import { type LogIndex, noIndex, noRevision } from "../../base/ids.ts";
import { cacheLevel } from "../../machine/feature-level.ts";
import { getOperation, type StoredValue } from "../../operations/command.ts";
import { withStackOfCall } from "../call-stack.ts";
import type { CallOptions, Calls, SendOptions } from "../calls.ts";
import { hasCode, replyError } from "../errors.ts";
import { CheckSupport } from "./check-support.ts";
import { Clears } from "./clears.ts";

/** @internal What a read has found out about an entry. */
export type EntryRead = {
  readonly found: StoredValue | null;
  /** The log index at which the entry was read. */
  readonly index: LogIndex;
  /** No write has named the key between this index and `index`. */
  readonly writtenAt: LogIndex;
};

/** @internal */
export type ReadSettings = Pick<SendOptions, "onSend"> & {
  /** Asks the store for `writtenAt`, which otherwise equals `index`. */
  readonly needsWrittenAt?: boolean;
};

/** @internal */
export class EntryReads {
  readonly clears = new Clears();
  readonly support: CheckSupport;
  readonly #calls: Calls;

  constructor(calls: Calls) {
    this.#calls = calls;
    this.support = new CheckSupport(calls.client);
  }

  async read(key: string, options: CallOptions, settings: ReadSettings = {}): Promise<EntryRead> {
    const clears = this.clears.covering(key);
    try {
      const read = await this.#send(key, options, settings);
      return clears.some(({ isAtomic }) => isAtomic !== true) ? { ...read, found: null } : read;
    } catch (error) {
      // The client's later writes have passed this read, and the value before them is gone.
      if (hasCode(error, "revision-unavailable"))
        return { found: null, index: noIndex, writtenAt: noIndex };
      throw withStackOfCall(error);
    }
  }

  async #send(
    key: string,
    options: CallOptions,
    { needsWrittenAt = false, ...how }: ReadSettings,
  ): Promise<EntryRead> {
    const operation =
      needsWrittenAt && this.support.isKnown
        ? ({ kind: "cache-check", key, known: noRevision } as const)
        : getOperation(key);
    const sent = this.#calls.send(operation, options, { ...how, levelMin: cacheLevel });
    if (!this.#calls.closed.aborted) this.support.refresh();
    const { reply, index } = await sent;
    if (reply.kind === "cache-checked")
      return { found: reply.found, index, writtenAt: reply.writtenAt };
    if (reply.kind !== "found" && reply.kind !== "absent") throw replyError(reply);
    return { found: reply.kind === "found" ? reply : null, index, writtenAt: index };
  }
}
