/** Tests mirrors whose lists and watches fail on demand. */
import { expect, test } from "bun:test";
import { Mirror } from "../../../../src/library/recipes/mirror.ts";
import { errorOf, gate } from "../recipe-support.ts";
import { bytes, failure, listenerCount } from "./support.ts";

const settled = () => new Promise((resolve) => setImmediate(resolve));

/**
 * Returns a fake host whose list calls return the items of `lists` in order. The test fails its
 * watches and fires its timers by hand.
 */
function mirrorHost(
  lists: (Error | Record<string, string>)[],
  ready = Promise.resolve(),
  reconnected?,
) {
  const [timers, watches] = [[], []];
  const boat = {
    async list() {
      const values = lists.shift();
      if (values instanceof Error) throw values;
      const entries = Object.entries(values).map(([key, text]) => ({
        key,
        revision: 1,
        bytes: bytes(text),
      }));
      return Object.assign(entries, { revision: 1 });
    },
    watch() {
      const next = Promise.withResolvers();
      watches.push(next);
      const batches = () => ({ [Symbol.asyncIterator]: () => ({ next: () => next.promise }) });
      return { ready, connected: true, hasCaughtUp: () => true, batches };
    },
  };
  const scheduleAt = (at: number, fire: () => void) => {
    timers.push({ at, fire });
    return () => undefined;
  };
  const host = {
    closed: new AbortController().signal,
    clock: { now: () => 0, scheduleAt },
    startTimeoutMs: () => 70,
    whenReconnected: () => reconnected,
    inOneStore: () => ({ boat }),
  };
  return { host, timers, watches };
}

test("a mirror reloads immediately after a gap in its watch, and backs off from one second after any other error", async () => {
  const [denied, gap] = [failure("denied"), failure("compacted")];
  const same = { a: "1", b: "2" };
  const { host, timers, watches } = mirrorHost([{ a: "1", b: "1" }, same, same, gap, same]);
  const mirror = await Mirror.open(host, {});
  const updates = [];
  mirror.onChange(({ changes }) => updates.push(changes.map(({ type, key }) => `${type} ${key}`)));
  const after = async (action: () => void) => {
    action();
    await settled();
    return [mirror.error, mirror.isCurrent, timers.map(({ at }) => at)];
  };
  expect(await after(() => watches[0].reject(failure("replaced")))).toEqual([null, true, []]);
  expect(await after(() => watches[1].reject(gap))).toEqual([null, true, []]);
  expect(await after(() => watches[2].reject(denied))).toEqual([denied, false, [1000]]);
  expect(await after(timers.pop().fire)).toEqual([gap, false, [1250]]);
  expect(await after(timers.pop().fire)).toEqual([null, true, []]);
  mirror.close();
  expect(await after(() => watches[3].reject(denied))).toEqual([null, false, []]);
  expect(updates).toEqual([["put b"]]);
});

test("a mirror's backoff ends when the connection is back", async () => {
  const { promise, resolve } = Promise.withResolvers();
  const { host, watches } = mirrorHost([{ a: "1" }, { a: "2" }], undefined, promise);
  await using mirror = await Mirror.open(host, {});
  watches[0].reject(failure("unreachable"));
  await settled();
  expect(mirror.isCurrent).toBe(false);
  resolve();
  await settled();
  expect(mirror.isCurrent).toBe(true);
});

test("a mirror opens despite a gap in its watch, but fails to open if the watch is denied", async () => {
  const open = (code: string) => {
    const ready = Promise.reject(failure(code));
    ready.catch(() => undefined);
    return Mirror.open(mirrorHost([{ a: "1" }], ready).host, {});
  };
  await using mirror = await open("compacted");
  expect(mirror.size).toBe(1);
  expect((await errorOf(open("denied"))).code).toBe("denied");
});

test("a closed mirror ignores changes that were already in flight", async () => {
  const { host, watches } = mirrorHost([{ a: "1" }]);
  const mirror = await Mirror.open(host, {});
  const ended = gate();
  const update = { revision: 2, changes: [{ type: "delete", key: "a" }] };
  let steps = 0;
  mirror.close();
  watches[0].resolve({
    value: update,
    get done() {
      if (steps++ > 0) ended.open();
      return steps > 1;
    },
  });
  await ended.opened;
  expect([mirror.size, mirror.revision]).toEqual([1, 1]);
});

test("a mirror sorts keys in byte order and validates method arguments", async () => {
  const { host } = mirrorHost([{ pb: "", "p😀": "", "p\uffff": "", pa: "" }]);
  const mirror = await Mirror.open(host, { prefix: "p" });
  expect(mirror.list().map(({ key }) => key)).toEqual(["pa", "pb", "p\uffff", "p😀"]);
  for (const key of [1, "ap"])
    expect(() => mirror.get(key)).toThrow('mirror.get: `key` must begin with the prefix "p"');
  expect(() => mirror.onChange()).toThrow("onChange: `listener` must be a function");
  await mirror[Symbol.asyncDispose]();
  expect([mirror.isCurrent, listenerCount(host.closed)]).toEqual([false, 0]);
});

test("a mirror that fails to open leaves no listener behind", async () => {
  const { host } = mirrorHost([failure("denied")]);
  expect([(await errorOf(Mirror.open(host, {}))).code, listenerCount(host.closed)]).toEqual([
    "denied",
    0,
  ]);
});
