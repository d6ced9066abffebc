/**
 * A workload in which each writer increments its own counter with compare-and-set, while readers
 * read the counters. It checks that no acknowledged increment is lost, that no increment is applied
 * twice, and that reads never go backward. It also measures the longest gap between successful
 * writes.
 */

import { expect } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import type { RequestId } from "../../../src/client/request.ts";
import type { Client } from "../../../src/connection/client.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { isSoak, keyOf, request } from "./real-cluster.ts";

/** The state of one counter key. A single writer sets it to 1, 2, 3 and so on. */
type Counter = { readonly key: string; requested: number; acknowledged: number; lastRead: number };

/**
 * Waits briefly between a client's requests, so that the workload does not saturate the CPU. Soak
 * tests run without the delay.
 */
const pause = (): Promise<void> | null => (isSoak ? null : Bun.sleep(30));

export class CounterWorkload {
  writes = 0;
  reads = 0;
  /** The longest interval between two consecutive successful writes, across all writers. */
  longestGapMs = 0;
  readonly #client: Client;
  readonly #counters: readonly Counter[];
  readonly #work: readonly Promise<void>[];
  #running = true;
  #lastDone = performance.now();

  constructor(client: Client, how: { readonly writers: number; readonly readers: number }) {
    this.#client = client;
    this.#counters = Array.from(
      { length: how.writers },
      (_, at): Counter => ({
        ...{ key: keyOf(`counter-${at}`), requested: 0, acknowledged: 0, lastRead: 0 },
      }),
    );
    this.#work = [
      ...this.#counters.map((counter) => this.#increment(counter)),
      ...Array.from({ length: how.readers }, () => this.#readRepeatedly()),
    ];
  }

  /** Stops the workload, and checks that each counter holds its last acknowledged value. */
  async verify(): Promise<void> {
    this.#running = false;
    await Promise.all(this.#work);
    for (const { key, acknowledged } of this.#counters) {
      const result = await request(this.#client, getOperation(key));
      expect(result).toMatchObject({
        kind: "committed",
        reply: { kind: "found", value: encodeUtf8(`${acknowledged}`) },
      });
    }
  }

  /**
   * Increments the counter until the workload stops. If a write's outcome is unknown, retries it
   * with the same request ID until the outcome is known.
   */
  async #increment(counter: Counter): Promise<void> {
    let retryOf: RequestId | null = null;
    while (this.#running || retryOf !== null) {
      const next = counter.acknowledged + 1;
      counter.requested = next;
      const { key } = counter;
      const step =
        next === 1
          ? putOperation(key, encodeUtf8("1"), { condition: { kind: "absent" } })
          : ({
              kind: "cas",
              key,
              expected: encodeUtf8(`${next - 1}`),
              value: encodeUtf8(`${next}`),
            } as const);
      const result = await request(this.#client, step, { withinMs: 5000, retryOf });
      if (result.kind === "committed") {
        expect(result.reply.kind, `step ${next} takes effect once`).toBe("written");
        counter.acknowledged = next;
        retryOf = null;
        this.writes += 1;
        const now = performance.now();
        this.longestGapMs = Math.max(this.longestGapMs, now - this.#lastDone);
        this.#lastDone = now;
        await pause();
      } else if (result.kind === "unknown") retryOf = result.requestId;
    }
  }

  /**
   * Reads the counters until the workload stops. Each value must be at least the highest value that
   * was already acknowledged or read, and at most the highest value requested.
   */
  async #readRepeatedly(): Promise<void> {
    for (let turn = 0; this.#running; turn++) {
      const counter = must(this.#counters[turn % this.#counters.length], "a counter");
      const floor = Math.max(counter.acknowledged, counter.lastRead);
      const result = await request(this.#client, getOperation(counter.key), { withinMs: 5000 });
      if (result.kind !== "committed") continue;
      const read = result.reply.kind === "found" ? Number(decodeUtf8(result.reply.value)) : 0;
      expect(read).toBeGreaterThanOrEqual(floor);
      expect(read).toBeLessThanOrEqual(counter.requested);
      counter.lastRead = Math.max(counter.lastRead, read);
      this.reads += 1;
      await pause();
    }
  }
}
