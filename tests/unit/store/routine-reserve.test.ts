/** Tests that rate limits and schedules keep working in a store that other data has filled. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { keyCallsOf } from "../../../src/library/key-calls.ts";
import { runTrigger } from "../../../src/library/queue/schedules.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { counterKeyOf } from "../../../src/operations/counter-keys.ts";
import { reserveBytesOf } from "../../../src/operations/limits.ts";
import { parseTrigger, timedNameKey } from "../../../src/operations/queues/queue-keys.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { keys, Queue } from "./queue-store.ts";
import { put } from "./session-store.ts";

const quotaBytes = 1 << 20;
const eighth = reserveBytesOf(quotaBytes) / 8;
const tenth = reserveBytesOf(quotaBytes) / 10;
const start = 2 ** 41;
const txn = (success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const json = (key, value) => putOperation(key, encodeUtf8(JSON.stringify(value)));

/** Returns a store that is exactly full, with the schedule "purge". */
function fullStore({ level = 9, rules = {}, data = {} } = {}) {
  const bench = new Queue(level);
  bench.apply({ kind: "time", unixMs: start, doubtMs: 0 });
  bench.apply({
    kind: "quota",
    quota: { memoryBytes: quotaBytes, diskBytes: 1e12, historyBytes: 1e6 },
  });
  bench.write(
    json(`${keys.repeat}purge`, {
      timing: { everyMs: 1000 },
      rules: { keepIdMs: 0, ...rules },
      nextAt: start,
      data,
    }),
  );
  const prefix = "overlap" in rules ? keys.groupedTrigger : keys.trigger;
  bench.write(put(timedNameKey(prefix, start, "purge"), 0));
  fillUp(bench);
  return bench;
}

function fillUp(bench) {
  bench.write(put("filler", 0));
  bench.write(put("filler", quotaBytes - usedBytes(bench.store)));
}

/** Does what a worker does when the schedule is due. `change` edits the steps that it sends. */
async function trigger(bench, change = (steps) => steps) {
  const send = async (operation) => {
    const isTxn = operation.kind === "txn";
    const reply = bench.write(
      isTxn ? { ...operation, success: change(operation.success) } : operation,
    );
    if (reply.kind === "store-full") throw new Error(reply.kind);
    return { reply };
  };
  const [key] = bench.keysBelow(`${keys.all}tick`);
  const due = { key, now: parseTrigger(keys, key).at };
  return await runTrigger(keyCallsOf({ send, read: send }), keys, due).then(
    () => "done",
    (error) => error.message,
  );
}

const admit = (name) => ({
  kind: "admit",
  key: `rate-limit/${name}`,
  limit: 99,
  windowMs: 9e6,
  cost: 1,
});

test("rate limits may fill an eighth of the reserve, from level 9 on", () => {
  expect(fullStore({ level: 8 }).write(admit("a")).kind).toBe("store-full");
  const bench = fullStore();
  expect(bench.write(txn([admit("a"), put("other", 1)])).kind).toBe("store-full");
  expect(bench.write(put("rate-limit/a", 1)).kind).toBe("store-full");
  for (let at = 0; bench.write(admit(at)).kind === "transacted"; at++);
  expect(quotaBytes + eighth - usedBytes(bench.store)).toBeWithin(0, 200);
});

describe.each([
  ["rate limits", admit, eighth],
  ["counters", (name) => ({ kind: "incr", key: counterKeyOf(name), by: 1, ttlMs: 9e6 }), tenth],
])("%s", (_, count, shareBytes) => {
  const isFull = ({ kind }) => kind === "store-full";

  /** Writes until the store refuses, and returns by how much it has grown. */
  function flood(bench, operationAt) {
    const before = usedBytes(bench.store);
    for (let at = 0; at < 2000 && !isFull(bench.write(operationAt(`${at}`))); at++);
    return usedBytes(bench.store) - before;
  }

  const lock = (name) => put(`lock/a/${name}`, 9000, { expiry: { kind: "ttl", ttlMs: 9e6 } });
  const signal = (name) => put(`queue/q${name}/:signal`, 7000);

  test.each([
    ["queues", signal],
    ["locks", lock],
  ])("keep their part of a reserve that %s have used, from level 12 on", (_, other) => {
    const [old, bench] = [11, 12].map((level) => fullStore({ level }));
    for (const one of [old, bench]) expect(flood(one, other)).toBeGreaterThan(3 * eighth);
    expect(flood(old, count)).toBe(0);
    expect(shareBytes - flood(bench, count)).toBeWithin(0, 200);
    bench.restart();
    expect(flood(bench, (name) => count(`more/${name}`))).toBe(0);
  });

  test("get their part only once, so a flood leaves the rest to jobs", () => {
    expect(shareBytes - flood(fullStore({ level: 12 }), count)).toBeWithin(0, 200);
  });

  test("can use the reserve although they were larger before the store filled up", () => {
    const bench = fullStore({ level: 12 });
    bench.write({ kind: "delete", key: "filler" });
    for (let at = 0; at < 300; at++) bench.write(count(`early/${at}`));
    expect(usedBytes(bench.store)).toBeGreaterThan(eighth);
    fillUp(bench);
    expect(shareBytes - flood(bench, count)).toBeWithin(0, 200);
  });

  test("under another prefix get no part of their own, because nothing would bound it", () => {
    const bench = fullStore({ level: 12 });
    flood(bench, signal);
    expect(flood(bench, (name) => ({ ...count(name), key: `elsewhere/${name}` }))).toBe(0);
  });
});

test.each([[{}], [{ priority: 1 }], [{ group: "g" }]])(
  "a schedule with the rules %j gets one waiting run",
  async (rules) => {
    expect(await trigger(fullStore({ level: 8, rules }))).toBe("store-full");
    const bench = fullStore({ rules });
    for (let round = 0; round < 3; round++) {
      expect([await trigger(bench), await trigger(bench)]).toEqual(["done", "store-full"]);
      expect(bench.take(10).items.length).toBe(1);
    }
  },
);

test("a schedule that must not overlap records the runs that it skips", async () => {
  const bench = fullStore({ rules: { overlap: "skip" } });
  for (let round = 0; round < 3; round++) expect(await trigger(bench)).toBe("done");
  expect(Buffer.from(bench.store.keys.get(`${keys.repeat}purge`).value).toString()).toContain(
    '"skipped":2',
  );
});

test("a run that exceeds the eighth is refused", async () => {
  expect(await trigger(fullStore({ data: "d".repeat(eighth - 1000) }))).toBe("done");
  expect(await trigger(fullStore({ data: "d".repeat(eighth) }))).toBe("store-full");
});

const isJob = ({ kind }) => kind === "schedule";
const isRecord = ({ key }) => key === `${keys.repeat}purge`;
const replace = (isReplaced, replacement) => (steps) =>
  steps.map((step) => (isReplaced(step) ? { ...step, ...replacement } : step));

test.each([
  ["another key", (steps) => [...steps, put("other", 1)]],
  ["a key of another queue", (steps) => [...steps, put("queue/other/:signal", 1)]],
  ["a large signal", (steps) => [...steps, put(keys.signal, 9000)]],
  ["a second job", (steps) => [...steps, { ...steps.find(isJob), unique: "" }]],
  ["a job without an ID", replace(isJob, { unique: "" })],
  ["a job of another schedule", replace(isJob, { unique: `${keys.id}other@1` })],
  [
    "an ID without a job",
    (steps) => [...steps.filter((step) => !isJob(step)), put(`${keys.id}a`, 1)],
  ],
  ["a larger schedule", replace(isRecord, { value: new Uint8Array(500) })],
  ["a new schedule", replace(isRecord, { key: `${keys.repeat}new` })],
  ["the old trigger", (steps) => steps.filter(({ kind }) => kind !== "delete")],
])("a run with %s may not use the reserve", async (_, change) => {
  expect(await trigger(fullStore(), change)).toBe("store-full");
});
