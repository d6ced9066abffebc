/** Tests `keepFailedCount`. full-store.test.ts does so in a full store. */
import { expect, spyOn, test } from "bun:test";
import { Boat } from "../../../../src/library/boat.ts";
import { errorOf, requestsOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
const fail = () => Promise.reject(new Error("broken"));
const work = (keepFailedCount: unknown, { boat = t.boat, onError = (_: unknown) => {} } = {}) =>
  boat.queue("q").work(fail, { attempts: 1, concurrency: 50, keepFailedCount, onError });
const failedIds = async () => (await t.boat.queue("q").failed()).map(({ id }) => id).join("");

/** Adds a failed job for each letter. A capital letter is stored as a full store would store it. */
async function addFailed(ids: string): Promise<void> {
  for (const id of ids) {
    const record = { id, failures: 1, expiries: 0, failedAt: t.cluster.timeOfDay, data: 0 };
    if (id < "a") await t.boat.put(`queue/q/:failed/${id}`, record);
    else await t.boat.queue("q").add(0, { id, group: id, failedWith: new Error("broken") });
    await t.cluster.advance(10);
  }
}

/** Runs `interfere` before the next call of a client method. */
function beforeNext(method: "get" | "count", interfere: () => Promise<unknown>): void {
  const spy = spyOn(Boat.prototype, method).mockImplementation(async function (...args) {
    spy.mockRestore();
    await interfere();
    return this[method](...args);
  });
}

test.each(["caebd", "CAEBD", "cAeBd", "CaEbD"])(
  "the failures %s are discarded in that order",
  async (ids) => {
    await addFailed(ids);
    for (const count of [6, 5, 4, 2, 1, 0]) {
      await using _worker = await work(count);
      await t.cluster.advance(500);
      expect(await failedIds()).toBe([...ids].reverse().slice(0, count).sort().join(""));
    }
    const { length } = (await t.boat.list()).filter(({ key }) => /:(id|failure)\//.test(key));
    expect(length).toBe(0);
  },
);

test("two workers keep exactly the count of a burst", async () => {
  await t.boat.queue("q").addMany(times(300, (data) => ({ data })));
  await Promise.all([work(20), work(20, { boat: t.other })]);
  await t.cluster.advance("3s");
  expect((await t.boat.queue("q").counts()).failed).toBe(20);
});

test.each(["abc", "ABC", "aBc"])(
  "of %s, no job is discarded in place of one that has just gone",
  async (ids) => {
    await addFailed(ids);
    beforeNext("get", () => t.other.queue("q").discard(ids[0]));
    const errors: unknown[] = [];
    await work(2, { onError: (error) => void errors.push(error) });
    await t.cluster.advance("3s");
    expect([await failedIds(), errors]).toEqual([ids.slice(1), []]);
  },
);

test.each(["abc", "ABC"])("of %s, a chosen job that has just failed again is kept", async (ids) => {
  await addFailed(ids);
  beforeNext("get", async () => {
    await t.other.queue("q").retry(ids[0]);
    await errorOf(t.other.queue("q").result(ids[0]));
  });
  await work(2);
  await t.cluster.advance("3s");
  expect(await failedIds()).toBe(ids[0] + ids[2]);
});

test("a round counts the jobs at the revision from which it chooses them", async () => {
  await addFailed("abcd");
  beforeNext("count", () => t.other.queue("q").discard("a"));
  await work(2);
  await t.cluster.advance("1s");
  expect(await failedIds()).toBe("cd");
});

test("an index key that an old client left behind does not block the limit", async () => {
  await addFailed("abC");
  await t.boat.delete("queue/q/:failed/a");
  await work(1);
  await t.cluster.advance("3s");
  expect(await failedIds()).toBe("C");
});

test("a worker reports an error and continues, until it is stopped", async () => {
  const errors: unknown[] = [];
  const worker = await work(1, { onError: (error) => void errors.push(error) });
  await t.cluster.advance(500);
  beforeNext("count", fail);
  await addFailed("ab");
  await t.cluster.advance("4s");
  expect(await failedIds()).toBe("ab");
  await t.cluster.advance("1s");
  expect(await failedIds()).toBe("b");
  beforeNext("count", () => worker.stop());
  await addFailed("c");
  await t.cluster.advance("5s");
  expect([await failedIds(), errors]).toEqual(["bc", [new Error("broken")]]);
});

test("a worker without a limit does not poll", async () => {
  await work(undefined);
  await t.cluster.advance("1s");
  expect(await requestsOf(() => t.cluster.advance("5s"))).not.toContain("count");
});

test.each([-1, 1.5, Number.NaN, "5", true, null])("a count of %p is rejected", async (count) => {
  expect((await errorOf(work(count))).message).toStartWith(
    "work: `keepFailedCount` must be an integer of at least 0",
  );
});
