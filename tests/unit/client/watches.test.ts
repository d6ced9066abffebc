/**
 * Tests how a client manages multiple watches, and what it sends to nodes with and without support
 * for filters.
 */
import { expect, spyOn, test } from "bun:test";
import { addMs, millis, nodeId, revision } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { watchTiming, watchWindowBytes } from "../../../src/client/watches/watch.ts";
import { subscriptionLimits } from "../../../src/client/watches/watches.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { type KeyVersion, listAllKeys } from "../../../src/operations/command.ts";
import * as levels from "../../../src/operations/levels.ts";
import {
  type WatchRequest,
  watchCancelSchema,
  watchEventsSchema,
  watchFiltersSchema,
  watchRequestSchema,
} from "../../../src/operations/watch-messages.ts";
import type { DatagramKind } from "../../../src/protocol/datagram.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";

const address = { host: "127.0.0.1", port: 7101 };

/**
 * A client and a single node. The node ignores filters, and answers each watch request with all
 * changes under the request's prefix.
 */
class Harness {
  now = millis(0);
  readonly core = new ClientCore(
    {
      nodes: [{ id: nodeId(1), address }],
      cluster: 9,
      datagramBytesMax: 60_000,
      random: seededRandom(1),
    },
    this.now,
  );
  readonly sent: DatagramKind[] = [];
  readonly subscriptions = new Set<number>();
  filters: readonly string[] = [];
  readonly #changes: KeyVersion[] = [];

  constructor(public supportedLevel: number = latestLevel) {}

  watch(prefix: string) {
    return this.core.watches.add({ prefix, from: revision(this.#changes.length + 2) }, this.now);
  }

  put(key: string, bytes = 1): void {
    this.#changes.push({
      ...keyVersion(key, this.#changes.length + 2, ""),
      value: new Uint8Array(bytes),
    });
  }

  advance(ms: number): void {
    for (const end = this.now + ms; this.now < end; this.now = addMs(this.now, 10)) {
      this.core.tick(this.now);
      for (const { kind, body } of this.#drain()) this.#serve(kind, body);
    }
  }

  readonly results: unknown[] = [];

  #drain() {
    const { datagrams, completed } = this.core.drainOutput();
    this.results.push(...completed.map(({ result }) => result));
    return datagrams;
  }

  #serve(kind: DatagramKind, body: Uint8Array): void {
    this.sent.push(kind);
    if (kind === "watch-cancel") this.subscriptions.delete(watchCancelSchema.decode(body)!.id);
    if (kind === "watch-request") this.#answer(watchRequestSchema.decode(body)!);
    if (kind === "watch-filters") {
      const { request, filters } = watchFiltersSchema.decode(body)!;
      this.filters = filters.map(({ prefix }) => prefix);
      this.#answer(request);
    }
    if (kind !== "status-request") return;
    const level = `(supported-level ${this.supportedLevel})`;
    const text = `(node 1 ${level} (addresses (1 "127.0.0.1:7101")))`;
    this.#send("status-response", statusResponseSchema.encode({ id: 0, text }));
  }

  #answer({ id, next, prefix, receiveWindow }: WatchRequest): void {
    this.subscriptions.add(id);
    const current = revision(this.#changes.length + 1);
    const to = revision(receiveWindow === 0 ? next - 1 : Math.min(current, next + 3));
    const events = this.#changes
      .slice(next - 2, to - 1)
      .filter(({ key }) => key.startsWith(prefix));
    this.#send(
      "watch-events",
      watchEventsSchema.encode({ id, from: next, to, current, ageMs: 0, events }),
    );
  }

  #send(kind: DatagramKind, body: Uint8Array): void {
    const sender = { cluster: 9, node: nodeId(1), incarnation: 1, role: "client" } as const;
    this.core.receive({ from: address, sender, kind, body }, this.now);
  }
}

test("watches that start one at a time are soon merged into a few subscriptions, without losing any changes", () => {
  const harness = new Harness();
  const watches = Array.from({ length: 1000 }, (_, at) => {
    const watch = harness.watch(`w/${at}/`);
    harness.put(`w/${at}/k`);
    harness.advance(10);
    expect(harness.subscriptions.size).toBeLessThan(4 * subscriptionLimits.usualCount);
    return watch;
  });
  harness.advance(5 * watchTiming.mergeMs);
  expect(harness.subscriptions.size).toBeLessThanOrEqual(3);
  const counts = watches.map(
    (watch) => harness.core.watches.drainEvents(watch, harness.now).length,
  );
  expect(new Set(counts)).toEqual(new Set([1]));
  for (const watch of watches) harness.core.watches.remove(watch);
  harness.advance(10);
  expect(harness.subscriptions.size).toBe(0);
});

test("when an unwanted change arrives, the filters are resent without those of the removed watches", () => {
  const harness = new Harness();
  const [, ended] = [harness.watch("a"), harness.watch("b")];
  harness.advance(2000);
  expect(harness.filters).toEqual(["a", "b"]);
  harness.core.watches.remove(ended);
  harness.put("b");
  harness.advance(1000);
  expect(harness.filters).toEqual(["a"]);
  expect(harness.sent.filter((kind) => kind === "watch-filters")).toHaveLength(2);
});

test("a watch that is not being read uses little memory, does not delay other watches, and misses no events", () => {
  const harness = new Harness();
  const [slow, fast] = [harness.watch("k"), harness.watch("k")];
  const read = (watch: typeof slow) => harness.core.watches.drainEvents(watch, harness.now).length;
  for (let at = 0; at < 100; at++) harness.put("k", 100_000);
  const readFor = (watch: typeof slow) => {
    let count = 0;
    for (let turn = 0; turn < 200; turn++) {
      harness.advance(10);
      count += read(watch);
    }
    return count;
  };
  expect(readFor(fast)).toBe(100);
  const buffered = read(slow);
  expect(buffered * 100_000).toBeLessThan(1.5 * watchWindowBytes);
  expect(buffered + readFor(slow)).toBe(100);
});

test("a read that needs a higher feature level is sent only once the node reports that level, such as after an upgrade", () => {
  const harness = new Harness(latestLevel - 1);
  using _ = spyOn(levels, "levelOfOperation").mockReturnValue(latestLevel);
  const count = () => {
    const operation = { ...listAllKeys, kind: "count" } as never;
    const deadline = addMs(harness.now, 5000);
    harness.core.submit(
      { operation, consistency: "linearizable", deadline, retryOf: null },
      harness.now,
    );
    harness.advance(50);
  };
  count();
  expect(harness.sent).toEqual(["status-request"]);
  expect(harness.results).toMatchObject([
    { reason: { kind: "level-too-low", level: latestLevel } },
  ]);
  harness.supportedLevel = latestLevel;
  count();
  expect(harness.sent.slice(1)).toEqual(["status-request", "request-batch"]);
});

test("many watches that start together are split into full subscriptions, with each watch in exactly one", () => {
  const harness = new Harness();
  const { filterBytesMax } = subscriptionLimits;
  try {
    const watches = Array.from({ length: 9 }, (_, at) => harness.watch(`w/${at}/`));
    subscriptionLimits.filterBytesMax = 3 * watches[0].filterBytes;
    harness.advance(50);
    expect([harness.subscriptions.size, harness.filters.length]).toEqual([3, 3]);
    for (const at of watches.keys()) harness.put(`w/${at}/k`);
    harness.advance(3000);
    const counts = watches.map(
      (watch) => harness.core.watches.drainEvents(watch, harness.now).length,
    );
    expect(counts).toEqual(Array(9).fill(1));
  } finally {
    subscriptionLimits.filterBytesMax = filterBytesMax;
  }
});

test("a watch that is far behind gets its own subscription, even if its revision has fewer digits", () => {
  const harness = new Harness();
  for (const from of [9, 5000, 5001])
    harness.core.watches.add({ prefix: `${from}`, from }, harness.now);
  harness.advance(50);
  expect(harness.subscriptions.size).toBe(2);
});
