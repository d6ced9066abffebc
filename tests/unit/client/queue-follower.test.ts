/**
 * Tests how a client's waiters learn their positions in a lock queue: which list requests and
 * watches are needed, and how failures are handled.
 */
import { describe, expect, test } from "bun:test";
import { lockTiming } from "../../../src/client/locks/lock-queue.ts";
import type { KeyVersion } from "../../../src/operations/command.ts";
import { waiterKey } from "../../../src/operations/lock-keys.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { listed, PlayedCluster, rejected } from "../../support/harness/played-cluster.ts";

const prefix = "lock/a/";
/** Returns the key for a token. The keys sort in the reverse order of their tokens. */
const keyOf = (token: number): string => waiterKey(prefix, 9999 - token);
const entry = (token: number): KeyVersion => keyVersion(keyOf(token), token, "x");
const range = (from: number, to: number): number[] =>
  Array.from({ length: to - from + 1 }, (_, at) => from + at);

class Harness extends PlayedCluster {
  /** Each waiter's position, keyed by token: `holder`, `gone`, or the token of its predecessor. */
  readonly positions: Record<number, string | number> = {};
  readonly remove: Record<number, () => void> = {};
  wakeups = 0;
  #revision = 2000;

  join(tokens: readonly number[], limit = 1): this {
    for (const token of tokens) {
      this.remove[token] = this.services.queues.add(prefix, limit, {
        token,
        onPosition: (position) => {
          this.wakeups += 1;
          this.positions[token] =
            position.kind === "behind" ? position.predecessor.revision : position.kind;
        },
      });
    }
    return this;
  }

  list(tokens: readonly number[], revision = this.#revision): this {
    return this.respond("list", listed(tokens.map(entry).reverse(), revision));
  }

  leave(token: number): this {
    this.remove[token]?.();
    return this.change(keyVersion(keyOf(token), ++this.#revision, null));
  }

  get watched(): readonly string[] {
    return [...this.watches].map((watch) => watch.prefix);
  }
}

test("acquiring a free lock needs one list request, which includes the owners' names, and no watch", () => {
  const harness = new Harness().join([7]).at(0);
  expect(harness.pending).toMatchObject([
    { operation: { prefix, includeValues: true }, consistency: "linearizable" },
  ]);
  harness.list([7, 8]).at(60_000);
  expect([harness.positions, harness.watched, harness.pending]).toEqual([{ 7: "holder" }, [], []]);
});

test("1,000 waiters share one list request and one watch, and each handover wakes only one of them", () => {
  const tokens = range(1, 1000);
  const harness = new Harness().join(tokens).list(tokens);
  expect([...harness.watches]).toMatchObject([{ prefix, from: 2001, atLeader: true }]);
  harness.wakeups = 0;
  for (const token of range(1, 20))
    expect(harness.leave(token).positions[token + 1]).toBe("holder");
  expect([harness.wakeups, harness.pending]).toEqual([20, []]);
  for (const token of range(22, 1000)) harness.remove[token]!();
  expect([harness.watched, harness.at(60_000).pending]).toEqual([[], []]);
});

describe("a waiter far back in the queue", () => {
  test("watches only its predecessor, and does not acquire the lock just because that predecessor leaves", () => {
    const harness = new Harness().join([7]).list([3, 4, 5, 6, 7]);
    expect([...harness.watches]).toMatchObject([{ prefix: keyOf(6), isExact: true, from: 2001 }]);
    expect(harness.leave(3).pending).toEqual([]);
    expect(harness.leave(6).positions).toEqual({ 7: 6 });
    expect(harness.list([4, 5, 7]).watched).toEqual([keyOf(5)]);
    expect(harness.leave(4).leave(5).list([7]).positions).toEqual({ 7: "holder" });
  });

  test("watches as many entries as the semaphore's limit, or the whole queue if the limit is large", () => {
    expect(new Harness().join([7], 2).list([3, 4, 5, 7]).watched).toEqual([keyOf(4), keyOf(5)]);
    expect(new Harness().join([30], 9).list(range(1, 30)).watched).toEqual([prefix]);
  });
});

test("a semaphore's next waiter becomes a holder when any holder leaves", () => {
  const harness = new Harness().join([5, 7], 2).list([3, 4, 5, 7]);
  expect(harness.positions).toEqual({ 5: 4, 7: 5 });
  expect(harness.leave(3).positions).toEqual({ 5: "holder", 7: 5 });
});

test("a deleted or overwritten entry is reported as gone, even if it belongs to a holder", () => {
  const harness = new Harness().join([3, 4, 5, 6]).list([3, 4, 6]);
  harness.change(keyVersion(keyOf(3), 2001, "other"));
  expect(harness.positions).toEqual({ 3: "gone", 4: "holder", 5: "gone", 6: 4 });
});

describe("an entry that was created after the queue was listed", () => {
  test("causes the queue to be read again instead of being reported as gone", () => {
    const harness = new Harness().join([7]).at(0).join([9]).list([7], 8);
    expect(harness.positions).toEqual({ 7: "holder" });
    expect(harness.list([7, 9]).positions).toEqual({ 7: "holder", 9: 7 });
  });

  test("is reported by the queue's watch, whether the event arrives before or after the enqueue response", () => {
    const harness = new Harness().join([7]).list([3, 7]);
    harness.join([2001]).change(entry(2001)).change(entry(2002)).join([2002]).at(1000);
    expect([harness.positions, harness.pending]).toEqual([{ 7: 3, 2001: 7, 2002: 2001 }, []]);
  });

  test("is found by a new list request if the queue's watch is slow", () => {
    const harness = new Harness().join([7]).list([3, 7]).join([2001]);
    expect(harness.at(lockTiming.retryMs).pendingKinds).toEqual(["list"]);
  });
});

test("all pages are read at the same revision, and entries of locks with longer names are ignored", () => {
  const other = keyVersion(waiterKey("lock/a/0/", 1), 2, "x");
  const harness = new Harness().join([7]).respond("list", listed([entry(5), other], 9, other.key));
  expect(harness.request("list").operation).toMatchObject({ after: other.key, revision: 9 });
  expect(harness.list([7], 9).positions).toEqual({ 7: 5 });
  expect(harness.leave(5).positions).toEqual({ 7: "holder" });
});

test.each<[string, number, (harness: Harness) => void]>([
  ["a failed list request", lockTiming.retryMs, (harness) => harness.respond("list", rejected)],
  ["a watch without events", lockTiming.recheckMs, (harness) => harness.list([3, 7])],
  [
    "a watch without events, far back in the queue",
    3 * lockTiming.recheckMs,
    (harness) => harness.list([3, 4, 5, 7]),
  ],
  [
    "a rejected or compacted watch",
    lockTiming.retryMs,
    (harness) => [...harness.list([3, 7]).watches][0]!.onEnded(),
  ],
])("after %s, the queue is read again %d ms later", (_, ms, fail) => {
  const harness = new Harness().join([7]);
  fail(harness);
  expect(harness.at(ms - 1).pending).toEqual([]);
  expect(harness.at(ms).list([7]).positions).toEqual({ 7: "holder" });
  expect(harness.watched).toEqual([]);
});
