/**
 * Tests abort signals in calls: third-party implementations, invalid values and listener cleanup.
 */
import { expect, test } from "bun:test";
import { getEventListeners } from "node:events";
import type { Boat } from "../../../src/index.ts";
import { untilAborted } from "../../../src/library/abort.ts";
import { testCluster } from "../../../src/testing.ts";

/**
 * Returns a minimal signal polyfill. It has no `reason` or `throwIfAborted`, and is not an
 * `EventTarget`.
 */
function polyfill() {
  const listeners = new Set<() => void>();
  const signal = {
    aborted: false,
    addEventListener: (_: string, listener: () => void) => void listeners.add(listener),
    removeEventListener: (_: string, listener: () => void) => void listeners.delete(listener),
  };
  const abort = (): void => {
    signal.aborted = true;
    for (const listener of listeners) listener();
  };
  return { signal: signal as unknown as AbortSignal, abort, listeners };
}

const calls = (boat: Boat, signal: AbortSignal): readonly (() => Promise<unknown>)[] => [
  () => boat.put("k", "1", { signal }),
  () => boat.increment("n", 1, { signal }),
  () => boat.get("k", { signal }),
  () => boat.list({}, { signal }),
  () => boat.txn({ do: [{ put: "t", value: "v" }] }, { signal }),
  () => boat.status({ signal }),
  () => boat.lock("l", { signal }, () => undefined),
  () => boat.elect("e", "me", () => undefined, { signal }),
  async () => (await boat.lease({ ttlMs: 10_000, signal })).revoke(),
  async () => {
    const watch = boat.watch({ after: 0, signal });
    await watch.next();
    await watch.return?.();
  },
];

test("every call accepts a polyfilled signal, and removes its listener afterward", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const { signal, listeners } = polyfill();
  for (const call of calls(boat, signal)) await call();
  expect((await boat.get("n"))?.text()).toBe("1");
  expect(listeners.size).toBe(0);
});

test("a polyfilled signal can abort a call", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const { signal, abort } = polyfill();
  const read = boat.get("k", { signal });
  abort();
  await expect(read).rejects.toMatchObject({ name: "AbortError", applied: "no" });
});

test("an invalid signal is rejected with an error that names `signal`, and nothing is written", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const halves = [{ aborted: false }, { aborted: false, addEventListener() {} }];
  for (const value of [...halves, new AbortController(), new EventTarget(), null, 100]) {
    for (const call of calls(boat, value as never)) {
      await expect(call(), `${call}`).rejects.toMatchObject({
        ...{ code: "invalid-argument", applied: "no" },
        message: expect.stringContaining("`signal`"),
      });
    }
  }
  expect(await boat.list()).toHaveLength(0);
});

test("a finished call leaves no listener on its signal", async () => {
  const { signal } = new AbortController();
  const calls = [Promise.resolve(), Promise.reject(new Error("failed"))];
  await Promise.allSettled(calls.map((call) => untilAborted(call, signal, () => new Error())));
  expect(getEventListeners(signal, "abort")).toEqual([]);
});

test("a signal still aborts a call after all its earlier calls have ended", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const { signal, abort } = polyfill();
  await boat.get("k", { signal });
  const second = boat.get("k", { signal }).catch(({ code }) => code);
  abort();
  expect(await second).toBe("aborted");
});
