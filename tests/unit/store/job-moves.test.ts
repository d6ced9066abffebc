/** Tests which writes only move jobs, and that a full store bounds what such writes can take. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { isJobMove } from "../../../src/store/space/job-moves.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { stamp } from "./job-keys.ts";
import { keys, times } from "./queue-store.ts";
import { createKey, put, SessionStore } from "./session-store.ts";

const job = { id: "a", failures: 9, expiries: 0, group: "g", trace: { id: 1 }, data: "xx" };
const text = (value) => (typeof value === "string" ? value : JSON.stringify(value));
const runningKey = (label = "", group = "g") =>
  `${keys.groupedRunning}${stamp(1)}~${"0".repeat(12)}~${group}~${label}`;
const pointer = (group = "g") => `${stamp(2)}-80000000~${group}`;
const laterKey = (group = "g") => `${keys.grouped}later/${pointer(group)}`;

describe("a write is a move", () => {
  const label = "w".repeat(50);
  const note = keys.done + stamp(3);
  const stored = new Map(
    Object.entries({
      [runningKey(label)]: job,
      [runningKey()]: job,
      [keys.limits]: "{}",
      [`${keys.id}a`]: "",
      [`${keys.id}b`]: "",
      [note]: "c".repeat(200),
    }).map(([key, value]) => [key, { value: encodeUtf8(text(value)) }]),
  );
  const table = { peek: (key) => stored.get(key), countBetween: () => 0 };
  const ends = [runningKey(label), null];
  const retries = [laterKey(), job];
  const counted = { ...job, failures: 10, expiries: 10, interruptions: 1, snoozes: 1 };

  test.each([
    ["a retry", true, [ends, retries, [`${keys.id}a`, pointer()]]],
    ["a key that grows by a byte", true, [[runningKey(), null], retries]],
    ["a change to the limits", false, [ends, retries, [keys.limits, ""]]],
    ["higher counters", true, [ends, [laterKey(), counted]]],
    ["a linked trace", true, [ends, [laterKey(), { ...job, trace: { id: 1, isLinked: true } }]]],
    ["a failure", true, [ends, [`${keys.failed}a`, { ...job, failedAt: 1e12 }]]],
    ["a renewal", true, [ends, [runningKey("v".repeat(50)), job], [keys.clock, "1 2 3"]]],
    ["a rate window", true, [ends, retries, [`${keys.limit}0`, "w".repeat(8192), 7]]],
    ["a completion", true, [ends, [keys.done + stamp(4), "a"], [`${keys.id}a`, "{}"]]],
    [
      "a note that is claimed",
      true,
      [
        [note, null],
        [keys.done + stamp(4), "c".repeat(200)],
      ],
    ],
    ["one more byte of data", false, [ends, [laterKey(), { ...job, data: "xxx" }]]],
    ["data in a counter", false, [ends, [laterKey(), { ...job, snoozes: 1e13 }]]],
    ["a longer label", false, [ends, [runningKey(`${label}w`), job]]],
    ["another group in the key", false, [ends, [laterKey("h"), job]]],
    ["another group", false, [ends, [laterKey("h"), { ...job, group: "h" }]]],
    ["another ID in the key", false, [ends, [`${keys.failed}ab`, job]]],
    ["another ID", false, [ends, [laterKey(), { ...job, id: "b" }]]],
    ["a malformed key", false, [ends, [`${keys.grouped}g`, job]]],
    ["a malformed job", false, [ends, [laterKey(), "job"]]],
    [
      "a second job",
      false,
      [ends, [laterKey(), { id: "a", group: "g" }], [runningKey("x"), { id: "a", group: "g" }]],
    ],
    ["a job with a TTL", false, [ends, [laterKey(), job, 7]]],
    ["a pointer to another group", false, [ends, retries, [`${keys.id}a`, pointer("h")]]],
    ["another job's pointer", false, [ends, retries, [`${keys.id}b`, pointer()]]],
    ["data in place of a pointer", false, [ends, retries, [`${keys.id}a`, "x"]]],
    ["a new ID", false, [ends, retries, [`${keys.id}c`, ""]]],
    [
      "a longer note",
      false,
      [
        [note, null],
        [keys.done + stamp(4), "c".repeat(201)],
      ],
    ],
    [
      "a note with a long key",
      false,
      [
        [note, null],
        [keys.done + "c".repeat(70), ""],
      ],
    ],
    ["a large signal", false, [ends, retries, [keys.signal, "w".repeat(8193)]]],
    ["a pause", false, [ends, retries, [keys.paused, ""]]],
    ["another queue's key", false, [ends, retries, ["queue/other/:clock", ""]]],
    ["a key outside the queues", false, [ends, retries, ["k", ""]]],
    ["no job", false, [[keys.clock, ""]]],
  ])("with %s: %p", (_, isMove, writes) => {
    const encoded = writes.map(([key, value, lease = 0]) => [
      key,
      value === null ? null : { value: encodeUtf8(text(value)), lease },
    ]);
    expect(isJobMove(encoded, table, 7)).toBe(isMove);
  });

  test("if the new key adds a long group name that a failed job's key lacks", () => {
    const group = "g".repeat(100);
    const failed = { value: encodeUtf8(text({ ...job, group })), lease: 0 };
    const failedKey = `${keys.failed}a`;
    const withFailedJob = { ...table, peek: (key) => (key === failedKey ? failed : undefined) };
    const requeue = [
      [failedKey, null],
      [laterKey(group), failed],
    ];
    expect(isJobMove(requeue, withFailedJob, 7)).toBe(true);
  });
});

describe("in a full store", () => {
  const quotaBytes = 2 << 20;
  const reserveBytes = 256 << 10;
  const ids = times(450, (at) => `${at}`.padEnd(800, "-"));
  const settle = ({ store }: SessionStore) => {
    while (store.slices.hasWork) store.slices.advance();
  };
  const isFull = ({ kind }) => kind === "store-full";
  const putJob = (key: string, id: string) => putOperation(key, encodeUtf8(text({ id })));
  const fail = (at: number) => ({
    kind: "txn",
    compare: { kind: "and", operands: [] },
    success: [
      { kind: "delete", key: keys.running + stamp(at) },
      putJob(keys.failed + ids[at], ids[at]),
    ],
    failure: [],
  });

  /** Returns a store that is full, whose running jobs need more than the reserve to fail. */
  function fullStore(level: number): SessionStore {
    const bench = new SessionStore(level);
    const quota = { memoryBytes: quotaBytes, diskBytes: quotaBytes, historyBytes: 1 << 20 };
    bench.apply({ kind: "quota", quota });
    for (const [at, id] of ids.entries()) bench.write(putJob(keys.running + stamp(at), id));
    topUp(bench);
    return bench;
  }

  function topUp(bench: SessionStore): void {
    for (let at = 0; !isFull(bench.write(put(`k/${bench.store.level}/${at}`, 2000)));) at += 1;
  }

  /** Takes locks until one is refused, and returns how much they have added to the store. */
  function takeLocks(bench: SessionStore, name = "a"): number {
    const before = usedBytes(bench.store);
    const lock = (at: number) =>
      put(`lock/${name}/${at}`, 1000, { expiry: { kind: "ttl", ttlMs: 1e6 } });
    for (let at = 0; !isFull(bench.write(lock(at)));) at += 1;
    return usedBytes(bench.store) - before;
  }

  test("level 6 refuses to fail jobs once their part of the reserve is used", () => {
    const bench = fullStore(6);
    expect(ids.some((_, at) => isFull(bench.write(fail(at))))).toBe(true);
    expect(bench.store.lockReserveBase).toBeNull();
  });

  test.each([5, 6, 7])(
    "all jobs fail and locks keep their part, also after a restart, in a store from level %d [slow]",
    (level) => {
      const [replayed, restarted] = [false, true].map((restarts) => {
        const bench = fullStore(level);
        bench.machine.setLevel(7);
        settle(bench);
        topUp(bench);
        for (const at of ids.keys()) {
          expect(bench.write(fail(at)).kind).toBe("transacted");
          if (restarts && at === 350) bench.restart();
        }
        expect(usedBytes(bench.store)).toBeGreaterThan(quotaBytes + reserveBytes);
        const { lockReserveBase, queues } = bench.store;
        return { lockReserveBase, itemsBytes: queues.itemsBytes, lockBytes: takeLocks(bench) };
      });
      expect(restarted).toEqual(replayed);
      expect(replayed.lockBytes).toBeWithin(reserveBytes / 2 - 2000, reserveBytes / 2 + 2000);
    },
  );

  test("the locks' part is measured anew when the store fills up again [slow]", () => {
    const bench = fullStore(7);
    for (const at of ids.keys()) if (at < 10) bench.write(fail(at));
    for (const id of ids.slice(0, 10)) bench.write({ kind: "delete", key: keys.failed + id });
    bench.write(put("more", 4000));
    for (const at of ids.keys()) if (at >= 10) bench.write(fail(at));
    expect(takeLocks(bench)).toBeWithin(reserveBytes / 2 - 2000, reserveBytes / 2 + 2000);
  });

  test("locks get their part if the reserve was used up before the level was raised", () => {
    const bench = fullStore(6);
    takeLocks(bench);
    bench.machine.setLevel(7);
    expect(takeLocks(bench, "b")).toBeWithin(reserveBytes / 2 - 2000, reserveBytes / 2 + 2000);
  });

  test("the locks get their part only once [slow]", () => {
    const bench = fullStore(7);
    for (const at of ids.keys()) if (at < 350) bench.write(fail(at));
    takeLocks(bench);
    for (const at of ids.keys()) if (at >= 350) bench.write(fail(at));
    expect(takeLocks(bench, "b")).toBe(0);
    expect(isFull(bench.write(put(keys.paused, 0)))).toBe(true);
  });

  test("a named key that is beyond its quota can fail its jobs [slow]", () => {
    const bench = fullStore(7);
    bench.write({ kind: "delete", key: "k/7/0" });
    const write = createKey(bench, "app", ["q/"], 1000);
    expect(ids.filter((_, at) => write(fail(at)).kind !== "transacted")).toEqual([]);
  });
});
