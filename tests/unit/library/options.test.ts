/**
 * Checks that every option of every call rejects a value of the wrong type with an error that names
 * the option. The list of options comes from the error for an unknown option.
 */
import { expect, test } from "bun:test";
import { sampled } from "../../support/harness/sweep.ts";
import { errorOf, useBench } from "./recipe-support.ts";

const t = useBench();
const work = () => undefined;
const queue = () => t.boat.queue("q");
const inTx = (write) => (options) => t.boat.transact((tx) => write(tx, options));
const window = { limit: 1, windowMs: 1000 };

const calls = {
  get: (options) => t.boat.get("k", options),
  put: (options) => t.boat.put("k", "v", options),
  delete: (options) => t.boat.delete("k", options),
  increment: (options) => t.boat.increment("k", 1, options),
  list: (options) => t.boat.list({}, options),
  count: (options) => t.boat.count({}, options),
  history: (options) => t.boat.history("k", options),
  txn: (options) => t.boat.txn({}, options),
  watch: (options) => t.boat.watch(options),
  mirror: (options) => t.boat.mirror(options),
  lease: (options) => t.boat.lease({ ttlMs: 1000, ...options }),
  lock: (options) => t.boat.lock("l", options),
  semaphore: (options) => t.boat.semaphore("s", 2, options),
  leader: (options) => t.boat.leader("e", options),
  observe: (options) => t.boat.observe("e", options),
  transact: (options) => t.boat.transact(work, options),
  rateLimit: (options) => t.boat.rateLimit("r", { ...window, ...options }),
  "tx.put": inTx((tx, options) => tx.put("k", "v", options)),
  "tx.increment": inTx((tx, options) => tx.increment("k", 1, options)),
  "tx.list": inTx((tx, options) => tx.list({}, options)),
  "tx.add": inTx((tx, options) => tx.add(queue(), "", options)),
  "queue.add": (options) => queue().add("", options),
  "queue.get": (options) => queue().get("id", options),
  "queue.list": (options) => queue().list({ state: "waiting", ...options }),
  "queue.cancel": (options) => queue().cancel("id", options),
  "queue.reschedule": (options) => queue().reschedule("id", options),
  "queue.result": (options) => queue().result("id", options),
  "queue.pause": (options) => queue().pause(options),
  "queue.repeat": (options) => queue().repeat("r", "", { cron: "0 7 * * *", ...options }),
  "queue.work": (options) => queue().work(work, options),
};

const codes = {
  ...{ at: "number-out-of-range", ifRevision: "number-out-of-range" },
  ...{ ttlMs: "ttl-out-of-range", windowMs: "ttl-out-of-range", keepFailedMs: "ttl-out-of-range" },
};

test.each(sampled(Object.entries(calls), 5))(
  "%s rejects a value of the wrong type for each option, and names the option",
  async (name, call) => {
    const own = name.replace(/^queue\.|^tx\.(?=add)/, "");
    const unknown = await errorOf(() => call({ unknown: 1 }));
    expect(unknown.message).toMatch(new RegExp(`^(${name}|${own}): \`unknown\` is unknown; the `));
    for (const option of unknown.message.match(/these fields: ([\w, ]+)/)[1].split(", ")) {
      const { code, applied, message } = await errorOf(() => call({ [option]: Symbol.iterator }));
      expect([option, code, applied]).toEqual([option, codes[option] ?? "invalid-argument", "no"]);
      expect(message).toMatch(new RegExp(`^(${name}|${own}): .*\`${option}\`.+\\w|\`${option}\`$`));
    }
    expect(await t.boat.count({})).toBe(0);
  },
);

test.each([
  ["queue.work", "concurrency", [1, 10_000], [0, 10_001, 1.5]],
  ["queue.work", "prefetch", [0, 10_000], [-1, 10_001]],
  ["queue.work", "backoffMs", [0, -1, () => 0], [Number.NaN, 101 * 365 * 86_400_000]],
  ["queue.work", "limit", [{ jobs: 2 ** 32, windowMs: 100 }], [{ jobs: 1 }, { windowMs: 100 }]],
  ["queue.list", "limit", [1, 1000], [0, 1001]],
  ["queue.add", "priority", [-(2 ** 31) + 1, 2 ** 31 - 1], [-(2 ** 31), 2 ** 31, 0.5]],
  ["queue.add", "delayMs", [-1, 100 * 365 * 86_400_000], [100 * 365 * 86_400_000 + 1]],
  ["queue.add", "runAt", [1e11, new Date(4e12)], [1e11 - 1, Date.UTC(4000, 0), new Date("")]],
  ["put", "ttlMs", [100, 99.5], [99, Number.NaN]],
  ["rateLimit", "cost", [0, 1], [-1, 2]],
])("%s: `%s` accepts %j and rejects %j", async (name, option, valid, invalid) => {
  for (const value of valid) await calls[name]({ [option]: value });
  for (const value of invalid)
    expect((await errorOf(() => calls[name]({ [option]: value }))).message).toContain(
      `\`${option}`,
    );
});

test("fractional durations are rounded up", async () => {
  const ms = 4999.25;
  const queue = t.boat.queue("fractions");
  const lease = await t.boat.lease({ ttlMs: ms });
  await t.boat.put("leased", "", { lease });
  await t.boat.transact((tx) => tx.put("own", "", { ttlMs: ms }));
  await t.boat.increment("count", 1, { ttlMs: ms });
  const lock = await t.boat.lock("a", { ttlMs: ms });
  for (const key of ["leased", "own", "count"])
    expect(await t.boat.ttl(key)).toBeWithin(4800, 5001);
  expect((await t.boat.rateLimit("r", { limit: 1, windowMs: ms })).allowed).toBe(true);
  await queue.repeat("s", 0, { everyMs: ms });
  expect(await queue.schedules()).toMatchObject([{ everyMs: 5000 }]);
  const limit = { jobs: 5, windowMs: ms };
  const options = { ttlMs: ms, keepFailedMs: ms, limit, attempts: 1, onError() {} };
  await queue.work(() => Promise.reject(new Error("no")), options);
  const { id } = await queue.add(0);
  expect((await errorOf(queue.result(id, { timeoutMs: 1000 }))).code).toBe("job-failed");
  await lock.release();
});
