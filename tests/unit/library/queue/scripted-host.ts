/**
 * A `Host` without a cluster. The test sets its clock and feeds its watches. It either answers the
 * requests itself, or lets a real store answer them (`useStore`).
 */

import { beforeEach, expect } from "bun:test";
import { BoatError } from "../../../../src/library/errors.ts";
import { JobOffers } from "../../../../src/library/host/job-offers.ts";
import { Latches } from "../../../../src/library/host/latches.ts";
import { floorLevel } from "../../../../src/machine/feature-level.ts";
import { endNoteMark } from "../../../../src/operations/queues/job-record.ts";
import { queueKeysOf } from "../../../../src/operations/queues/queue-keys.ts";
import { isQuestionTopic } from "../../../../src/operations/queues/queue-operations.ts";
import { formatDue } from "../../../../src/operations/queues/timed-steps.ts";
import { idleWindow } from "../../../support/harness/idle-window.ts";
import { createMemoryStore } from "../memory-store.ts";

export const keys = queueKeysOf("q");
export const job = { id: "a", failures: 0, expiries: 0, data: 1 };
export const jobName = 'job "a" in queue "q"';
export const untilAnswered = { timeoutMs: Infinity };
/** The wall-clock time at which the host's clock reads 0. */
export const epoch = Date.parse("2030-01-01T00:00Z");

export const failure = (code: string, applied = "no") => new BoatError(code, { code, applied });
export const whole = ({ message, code, applied }) => [message, code, applied];
export const stamp = (time: number, arrival = 1) => `${formatDue(time)}-${formatDue(arrival)}-0000`;
/**
 * Returns the key of a running job that was due at `due` and was started by worker "w" at time 36.
 */
export const runningKey = (leaseEnd = 900, arrival = 1, due = 7) =>
  `${keys.running}${stamp(leaseEnd, arrival)}~${formatDue(due)}~10~w`;
export const page = (entries: object[] = [], hasMore = false) =>
  Object.assign([...entries], { hasMore, revision: 9 });
export const committed = (...results: unknown[]) => ({ succeeded: true, revision: 9, results });
export const refused = (...results: unknown[]) => ({ succeeded: false, revision: 9, results });

export function entry(key: string, value: unknown = job, revision = 5) {
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return {
    key,
    revision,
    bytes: Buffer.from(text),
    text: () => text,
    json: () => JSON.parse(text),
  };
}

/** Resolves after all pending promise callbacks have run. */
export const settle = () => new Promise(setImmediate);

/** Returns an object whose `value` or `error` is set when the promise settles. */
export function observe(promise: Promise<unknown>) {
  const outcome = {};
  promise.then(
    (value) => Object.assign(outcome, { value }),
    (error) => Object.assign(outcome, { error }),
  );
  return outcome;
}

/** Returns a copy of `value` for comparisons, with symbol keys dropped and bytes parsed as JSON. */
export function readable(value) {
  if (value instanceof Uint8Array) {
    const text = Buffer.from(value).toString();
    return text.startsWith(endNoteMark) ? text : JSON.parse(text);
  }
  if (Array.isArray(value)) return value.map(readable);
  if (value?.constructor !== Object) return value;
  return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, readable(one)]));
}

function createWatch(options, open: Set<unknown>) {
  let next = Promise.withResolvers();
  const ready = Promise.withResolvers();
  options.signal.addEventListener("abort", () => next.resolve(null));
  async function* items() {
    try {
      while (!options.signal.aborted) {
        const item = await next.promise;
        next = Promise.withResolvers();
        if (item instanceof Error) throw item;
        if (item !== null) yield item;
      }
    } finally {
      open.delete(watch);
    }
  }
  const watch = {
    options,
    ready: ready.promise,
    batches: items,
    [Symbol.asyncIterator]: items,
    start: () => ready.resolve() ?? settle(),
    /** Delivers an item to the watch. If the item is an `Error`, the watch throws it and ends. */
    emit: (item) => next.resolve(item) ?? settle(),
  };
  open.add(watch);
  return watch;
}

function createScript() {
  const [timers, watches, replacedListeners, skipListeners] = [0, 1, 2, 3].map(() => new Set());
  const [log, open, errors] = [[], [], []];
  const [closing, stopping] = [new AbortController(), new AbortController()];
  /**
   * Reply functions, keyed by call name. If no function supplies a reply, the request stays pending
   * until the test calls `answer`.
   */
  const replies = { queryQueue: () => ({ items: [] }) };
  const root = { watch: (options) => createWatch(options, watches) };
  for (const call of [
    "txn",
    "get",
    "list",
    "count",
    "readTime",
    "readClock",
    "queryQueue",
    "sweepQueue",
  ])
    root[call] = async (...given) => {
      // The scripts describe a store that leaves these questions to the client.
      if (call === "queryQueue" && isQuestionTopic(given[0].topic)) throw failure("level-too-low");
      log.push({ call, given });
      let reply = replies[call]?.(...given);
      if (reply === undefined)
        reply = await new Promise((resolve) => open.push({ call, given, resolve }));
      if (reply instanceof Error) throw reply;
      return reply;
    };
  // The log shows a context's signal and timeout as the options of each request.
  root.within = ({ signal, timeoutMs }) => {
    const limits = { ...(signal && { signal }), ...(timeoutMs && { timeoutMs }) };
    const withLimits = (call) => (first, options) => root[call](first, { ...limits, ...options });
    return { ...root, get: withLimits("get"), list: withLimits("list"), txn: withLimits("txn") };
  };
  root.origin = root;
  root.report = () => undefined;
  const addTo = (set) => (item) => set.add(item) && (() => set.delete(item));
  let now = 0;
  const host = {
    root,
    boat: root,
    prefix: "",
    holder: "w",
    timeoutMs: 5000,
    startTimeoutMs: () => 7000,
    closed: closing.signal,
    clock: {
      now: () => now,
      scheduleAt: (at, call) => addTo(timers)({ at, call }),
      defer: (call) => queueMicrotask(call),
    },
    unixMs: () => epoch + now,
    random: { below: (bound: number) => bound / 2 },
    wait: (promise) => promise,
    inOneStore: () => host,
    run: (_name, _options, work) => work(host),
    onStoreReplaced: addTo(replacedListeners),
    whenReconnected: () => undefined,
    onTimeSkipped: addTo(skipListeners),
    writablePrefixes: async () => [],
    window: idleWindow(),
    level: () => floorLevel,
    latches: new Latches(),
    workers: { running: new Set(), isDisposing: false, offers: new JobOffers() },
  };
  const sortedTimers = () => [...timers].sort((a, b) => a.at - b.at);
  return {
    host,
    root,
    replies,
    watches,
    replacedListeners,
    skipListeners,
    errors,
    signal: stopping.signal,
    onError: (error: unknown) => void errors.push(error),
    abort: () => stopping.abort() ?? settle(),
    close: () => closing.abort() ?? settle(),
    /** Returns the milliseconds until each pending timer fires, soonest first. */
    timers: () => sortedTimers().map(({ at }) => at - now),
    open: () => open.map(({ call }) => call),
    watchOf: (key: string) =>
      [...watches].find(({ options }) => (options.key ?? options.prefix) === key),
    /** Returns the arguments of every request made with this call. */
    sent: (call: string) =>
      log.filter((one) => one.call === call).map(({ given }) => readable(given)),
    /**
     * Answers the oldest pending request, which must be a `call` request. Returns its arguments.
     */
    async answer(call: string, reply: unknown) {
      await settle();
      const request = open.shift();
      expect(request?.call).toBe(call);
      request.resolve(reply);
      await settle();
      return readable(request.given);
    },
    /** Makes a real store answer all further requests, and returns that store. */
    useStore() {
      const store = createMemoryStore({ level: floorLevel, now: () => now, epoch });
      Object.assign(replies, store.calls);
      // Lists outside the queue are rejected, because a named key may only have rights to its
      // queue's keys.
      replies.list = (range, options) =>
        (range.prefix ?? range.from)?.startsWith(keys.all)
          ? store.calls.list(range, options)
          : failure("not-permitted");
      // Generated IDs must be distinct.
      let drawn = 0;
      host.random.below = (bound: number) => drawn++ % bound;
      return store;
    },
    /**
     * Runs `interfere` before each of the next `count` transactions. If it returns an error, the
     * transaction fails with that error and is not applied.
     */
    beforeTxn(interfere: () => unknown, count = 1) {
      const { txn } = replies;
      let left = count;
      replies.txn = async (...given) => {
        const error = left-- > 0 ? await interfere() : null;
        if (error instanceof Error) throw error;
        return txn(...given);
      };
    },
    /** Answers all reads from these entries. */
    store(...entries: { key: string }[]) {
      const within = ({ prefix = "", from = "", to = "\uffff" }) =>
        entries
          .filter(({ key }) => key.startsWith(prefix) && key >= from && key < to)
          .sort((a, b) => (a.key < b.key ? -1 : 1));
      replies.get = (name) => entries.find(({ key }) => key === name) ?? null;
      replies.count = (range) => within(range).length;
      replies.list = (range, { limit = Infinity, reverse = false } = {}) => {
        const found = reverse ? within(range).reverse() : within(range);
        return page(found.slice(0, limit), found.length > limit);
      };
    },
    /** Advances the clock without running any timers, as if the event loop were blocked. */
    block(ms: number) {
      now += ms;
    },
    async advance(ms: number) {
      const end = now + ms;
      for (await settle(); sortedTimers()[0]?.at <= end; await settle()) {
        const [timer] = sortedTimers();
        timers.delete(timer);
        now = Math.max(now, timer.at);
        timer.call();
      }
      now = end;
    },
  };
}

/** Returns a scripted host that is reset before each test. */
export function useScriptedHost(): ReturnType<typeof createScript> {
  const script = createScript();
  beforeEach(() => void Object.assign(script, createScript()));
  return script;
}
