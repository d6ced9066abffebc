/** Tests that a pending `result` call settles no matter how its job finishes. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { PermanentError } from "../../../../src/index.ts";
import { Watches } from "../../../../src/library/watch.ts";
import { gate, requestsOf, useBench } from "../recipe-support.ts";
import { earlierRelease, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
afterEach(() => mock.restore());

const randomId = "0123456789abcdef01234567";
const queue = () => t.other.queue("q");

/** Starts waiting for a job's result. `ended` resolves to the result or to the error code. */
async function waitFor(id: string, timeoutMs = 5000): Promise<{ ended: Promise<unknown> }> {
  const result = t.boat.queue("q").result(id, { timeoutMs });
  const ended = result.catch(({ code }) => code);
  await t.cluster.advance(50);
  return { ended };
}

/** Makes watches on keys that contain `part` report nothing. */
function silenceWatches(part: string): void {
  const { watch } = Watches.prototype;
  spyOn(Watches.prototype, "watch").mockImplementation(function (this: Watches, options, ...rest) {
    const isSilent = options.key?.includes(part);
    return watch.call(this, isSilent ? { ...options, key: "silent" } : options, ...rest);
  });
}

const fail = () => Promise.reject(new PermanentError("no"));
const takeAsEarlierRelease = async () => (await earlierRelease(t.other).take()).entries[0];

const ends: [string, () => Promise<unknown>, string][] = [
  ["is cancelled", async () => queue().cancel(await idOfJob()), "job-cancelled"],
  ["is deleted with its queue", () => t.other.delete({ prefix: "queue/q/:" }), "job-cancelled"],
  ["fails", () => queue().work(fail), "job-failed"],
  ["is lost with its store", async () => t.cluster.reinstall(), "replaced"],
];
const idOfJob = async () => (await queue().list({ state: "waiting" }))[0]!.id;

test.each(ends)("a pending `result` rejects if its job %s", async (_, end, expected) => {
  const { ended } = await waitFor((await queue().add(0)).id, 30_000);
  await end();
  expect(await ended).toBe(expected);
});

test.each(ends)(
  "a pending `result` rejects if a job without an ID key %s",
  async (_, end, expected) => {
    await earlierRelease(t.other).add(randomId, 0);
    const { ended } = await waitFor(randomId, 30_000);
    await end();
    expect(await ended).toBe(expected);
  },
);

test("a pending `result` reports job-cancelled if an earlier release completes a job without an ID key", async () => {
  await earlierRelease(t.other).add(randomId, 0);
  const { ended } = await waitFor(randomId);
  const { key } = await takeAsEarlierRelease();
  await t.cluster.advance("1s");
  await t.other.delete(key);
  expect(await ended).toBe("job-cancelled");
});

test("a pending `result` reports result-not-kept if a full store keeps only a completion record", async () => {
  await queue().add(0, { id: "a" });
  const { ended } = await waitFor("a");
  const { key } = await takeAsEarlierRelease();
  const note = { schedule: "queue/q/:done/", value: "a", delayMs: 300_000 };
  await t.other.txn({ do: [{ delete: key }, note] });
  expect(await ended).toBe("result-not-kept");
});

test("a pending `result` resolves even if the result is deleted while the caller is paused", async () => {
  await queue().add(0, { id: "a", keepIdMs: 1 });
  const { ended } = await waitFor("a");
  t.cluster.pause(t.boat);
  await queue().work(() => "sent");
  await t.cluster.advance("2s");
  await t.cluster.skip("1h");
  expect(await queue().get("a")).toBeNull();
  t.cluster.resume(t.boat);
  expect(await ended).toBe("sent");
});

test.each(["no watch", ":result/"])(
  "a pending `result` resolves for a job that is not retained (silenced: %s)",
  async (part) => {
    silenceWatches(part);
    await queue().add(0, { id: "a", keepIdMs: 0 });
    const { ended } = await waitFor("a");
    await queue().work(() => "sent");
    expect(await ended).toBe("sent");
    await t.cluster.advance(200);
    const keys = (await t.boat.list()).map(({ key }) => key);
    expect(keys.filter((key) => key.endsWith("/a"))).toEqual([]);
  },
);

test("a pending `result` gets the first run's result if the handler re-adds its own ID", async () => {
  await queue().add(1, { id: "a" });
  const { ended } = await waitFor("a");
  await queue().work(({ data }, { tx }) => {
    tx.add(queue(), data + 1, { id: "a", delayMs: 20 });
    return data;
  });
  expect(await ended).toBe(1);
});

test("a pending `result` resolves if this release completes a job without an ID key", async () => {
  await earlierRelease(t.other).add(randomId, 0);
  const { ended } = await waitFor(randomId);
  await queue().work(() => "sent");
  expect(await ended).toBe("sent");
});

test("a pending `result` reports job-failed if the job is discarded before the watch sees the failure", async () => {
  silenceWatches(":failed/");
  await queue().add(0, { id: "a" });
  const { ended } = await waitFor("a");
  await queue().work(fail);
  await t.cluster.advance(50);
  expect(await queue().discard("a")).toBe(1);
  expect(await ended).toBe("job-failed");
});

test("a pending `result` resolves even if the job's changes are compacted during a partition", async () => {
  await queue().add(0, { id: "a" });
  const { ended } = await waitFor("a", 60_000);
  t.cluster.partition([t.boat], [1]);
  await queue().work(() => "sent");
  await t.cluster.advance(100);
  await t.other.compact((await t.other.put("k", "")).revision);
  t.cluster.restart(1);
  t.cluster.heal();
  expect(await ended).toBe("sent");
});

test("`result` polls a long-running job less and less often, and keeps waiting through an outage [slow]", async () => {
  const done = gate();
  await queue().add(0, { id: "a" });
  const { ended } = await waitFor("a", 200_000);
  await queue().work(() => done.opened.then(() => "sent"), { ttlMs: 3000 });
  await t.cluster.advance(100);
  t.cluster.partition([t.boat], [1]);
  await t.cluster.advance("12s");
  t.cluster.heal();
  await t.cluster.advance("20s");
  const requests = await requestsOf(() => t.cluster.advance("30s"));
  expect(requests.filter((name) => name === "queue-query").length).toBeWithin(1, 4);
  done.open();
  expect(await ended).toBe("sent");
});
