/**
 * Logs for the rules of a full store. A random size almost never meets a threshold, so these logs
 * search for the size at which a write's outcome changes, and then write exactly that size.
 */
import { toBinaryString } from "../../../src/base/bytes.ts";
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";
import { counterKeyOf, windowKeyOf } from "../../../src/operations/counter-keys.ts";
import { plainRank } from "../../../src/operations/queues/timed-steps.ts";
import { hex, stamp } from "../../unit/store/job-keys.ts";
import { times } from "../../unit/store/queue-store.ts";
import type { Script } from "./limit-scripts.ts";
import { type LogRecorder, put, range, remove, txn, type Write } from "./log-recorder.ts";
import { completedJob, keys, scheduleStep, takeStep } from "./queue-workloads.ts";

type SizedWrite = (size: number) => object;

const text = (length: number): string => "v".repeat(length);
const ttl = { kind: "ttl", ttlMs: 1e7 };
const ownPrefixes = ["c", "k", "queue/q/", "lock/"];

/** Writes the largest size that has the same outcome as size 0, and the next one if it is refused. */
function writeAtThreshold(
  log: LogRecorder,
  write: Write,
  sized: SizedWrite,
  { sizeMax, seesDrops = true }: { readonly sizeMax: number; readonly seesDrops?: boolean },
): void {
  const outcomeOf = (size: number): string =>
    log.tryOut(() => {
      const kind = write(sized(size))?.kind;
      const { keys, queues } = log.store;
      return `${kind} ${keys.size} ${seesDrops && queues.droppable.dropped.jobs}`;
    });
  const first = outcomeOf(0);
  let [low, high] = [0, sizeMax];
  if (outcomeOf(high) === first) return void write(sized(Math.min(high, log.pick(9, 900))));
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if (outcomeOf(middle) === first) low = middle;
    else high = middle;
  }
  if (outcomeOf(high).startsWith("store-full") || log.onceIn(3)) write(sized(high));
  write(sized(low));
}

/** Sets the named key's quota to about what the key uses now, plus `freeBytes`. */
function setKeyQuota(log: LogRecorder, admin: Write, freeBytes: number): void {
  const { intervals } = log.store.access.byName.get("app")!.quota!;
  const quotaBytes = Math.max(1, log.store.keys.sizes.bytesIn(intervals) + freeBytes);
  admin({ kind: "access", change: { kind: "set-key-quota", name: "app", quotaBytes } });
}

/** Cache entries, window counters and the data of jobs give way to each other and to other keys. */
function evictAtThresholds(log: LogRecorder, { ballastBytes }: { readonly ballastBytes: number }) {
  const admin = log.connect();
  const named = log.connectWithNamedKey(admin, ownPrefixes, 1e9);
  log.setClock();
  admin(put("kept", text(ballastBytes)));
  let count = 0;
  const entry = (owner: string) => cachePrefixOf(owner) + log.random.below(30);
  const job = (owner: string, bytes: number) =>
    put(`queue/${owner === "c" ? "q" : "z"}/:id/${++count}`, completedJob("a", bytes, count));
  const window = (name: string) => ({ kind: "incr", key: windowKeyOf(name), by: 99, ttlMs: 1e7 });
  const writeOf = (owner: string): SizedWrite => {
    const [key, other, name] = [entry(owner), `k${count % 3}`, `${owner}${log.random.below(30)}`];
    const [expiry, id] = [log.pick(null, ttl), ++count];
    return log.pick<SizedWrite>(
      (size) => put(key, text(size), expiry),
      (size) => put(other, text(size)),
      (size) => txn([put(key, text(size)), put(other, text(300)), put(`${key}a`, text(200))]),
      (size) => put(keys.id + Math.max(0, id - 9), completedJob("a", size, id)),
      (size) => window(name + text(Math.min(size, 9000))),
      (size) => txn([window(name), put(other, text(size))]),
      (size) => put(`lock/a/${hex(id % 2)}`, text(size), ttl),
      (size) => ({ ...window(""), key: counterKeyOf(name + text(Math.min(size, 30_000))) }),
    );
  };
  for (let round = 0; round < 14; round++) {
    log.setQuota(1e9);
    admin(txn(["k0", "k1", "k2"].map(remove)));
    for (const owner of ["c", "d"]) {
      const some = (step: (at: number) => object) =>
        admin(txn(times(log.pick(0, 2, 9), step) as object[]));
      some(() => put(entry(owner), text(log.pick(9, 900)), log.pick(null, ttl)));
      some(() => job(owner, log.pick(300, 900)));
      some((at) => window(`${owner}${at}`.padEnd(ballastBytes === 0 ? 9 : 3000)));
    }
    const { caches, windowCounters } = log.store.keys;
    const evictableBytes = caches.valueLengths + 2 * windowCounters.keyLengths;
    const freeBytes = log.pick(-3000, 500, evictableBytes, evictableBytes + 9000);
    if (!log.onceIn(3)) log.setQuota(Math.max(3000, log.usedBytes + freeBytes));
    setKeyQuota(log, admin, log.pick(1e9, 900, 900, -9000));
    for (let at = 0; at < 6; at++) {
      const [write, owner] = log.pick([admin, "d"], [named, "c"]);
      writeAtThreshold(log, write, writeOf(owner), { sizeMax: log.pick(3000, 20_000, 90_000) });
    }
  }
  log.add(["restart"]);
}

/** Returns a write that moves a running job, or differs from such a write in one respect. */
function moveOf(log: LogRecorder): SizedWrite {
  const key = log.existingKey(keys.running);
  const job = JSON.parse(toBinaryString(log.store.keys.peek(key)?.value ?? Uint8Array.of(48)));
  const record = (fields: object) => JSON.stringify({ ...job, expiries: 1e9, ...fields });
  const [idKey, waitingKey] = [keys.id + job.id, keys.waiting + stamp(Number(job.id) || 0)];
  const requeue = [remove(key), put(waitingKey, record({}))];
  const note = keys.done + stamp(log.random.below(3));
  const window = keys.limit + log.random.below(12);
  const steps = log.pick<(size: number) => object[]>(
    (size) => [remove(key), put(waitingKey, record({ data: text(size) }))],
    (size) => [remove(key), put(waitingKey, record({ snoozes: text(size) }))],
    (size) => [remove(key), put(waitingKey, record({ trace: { isLinked: text(size) } }))],
    (size) => [remove(key), put(key + text(size % 4000), record({}))],
    (size) => [remove(key), put(keys.failed + job.id + text(size % 4000), record({}))],
    (size) => [remove(key), put(note + text(size % 4000), "a"), put(keys.signal, text(900))],
    (size) => [remove(note), put(`${note}a`, text(size))],
    (size) => [...requeue, put(idKey, text(size))],
    (size) => [...requeue, put(keys.signal, text(size))],
    (size) => [...requeue, put(window, text(size), ttl)],
    (size) => [...requeue, put(`k${job.id}`, text(size))],
  );
  const other = log.pick<object[]>(
    ...times(6, () => []),
    [put("queue/z/:signal")],
    [put(keys.wake, "", ttl)],
    [put(keys.failed + job.id, record({}))],
    [put(keys.failed + job.id, "[]")],
    [put(`${keys.id}0`, stamp(1))],
    [put(idKey, `${stamp(1)}-80000000~g`)],
  );
  return (size) => txn([...steps(size), ...other]);
}

/** Returns a write that advances a schedule, or differs from such a write in one respect. */
function tickOf(log: LogRecorder, at: number): SizedWrite {
  const id = `${log.pick("s", "s", "s", "t")}@${hex(at)}`;
  const next = put(`${keys.trigger}${hex(at)}-s`, text(9 * at));
  const trigger = log.onceIn(6) ? keys.trigger : log.existingKey(keys.trigger);
  const run = scheduleStep({ id }, { unique: log.onceIn(6) ? "" : keys.id + id });
  const others = log.pick([run], [run], [run], [], [put(keys.id + id)], [run, put("k")]);
  const schedule = log.pick("s", "s", "s", "s", "new");
  const sizedKey = log.pick(`${keys.repeat}s`, keys.signal);
  const steps = [remove(trigger), next, put(keys.repeat + schedule), ...others];
  return (size) => txn([...steps, put(sizedKey, text(size))]);
}

/** Each kind of write meets the end of its allowance, while the reserve fills and empties. */
function reserveAtThresholds(log: LogRecorder, { isNamed }: { readonly isNamed: boolean }): void {
  const admin = log.connect();
  const write = isNamed ? log.connectWithNamedKey(admin, ownPrefixes, 1e9) : admin;
  log.setClock();
  const lease = {
    kind: "lease",
    lease: write({ kind: "lease-grant", lease: 0, ttlMs: 1e7 }).lease,
  };
  const add = (id: number) => scheduleStep({ id: `${id}`, data: "" }, { unique: keys.id + id });
  write(txn([...times(90, add), takeStep(log, 90, { delayMs: 1e7 })]));
  write(
    txn([put(`${keys.repeat}s`), put(`${keys.trigger}${hex(0)}-s`), put(keys.done + stamp(0))]),
  );
  let ballastBytes = 0;
  const writeOf = (at: number): SizedWrite => {
    const end = remove(log.existingKey(keys.running));
    const admit = { kind: "admit", limit: 9, windowMs: 1e7, cost: 1 };
    return log.pick<SizedWrite>(
      ...times(4, () => moveOf(log)),
      ...times(2, () => tickOf(log, at)),
      (size) => ({ kind: "incr", key: counterKeyOf(`c${at}${text(size)}`), by: 1 }),
      (size) => ({ ...admit, key: `rate-limit/c${at}${text(size)}` }),
      (size) => txn([end, put("k", text(size))]),
      (size) => txn([end, put(keys.failed + at, text(size))]),
      (size) => put(keys.paused, text(size)),
      (size) => put("k", text(size), lease),
      (size) => put(`lock/a/${hex(at)}`, text(size), lease),
    );
  };
  for (let at = 1; at <= 110; at++) {
    if (at % 10 === 1) {
      // The ballast puts the store just below the end of one of the shares.
      const share = log.pick(0, 1 / 10, 1 / 8, 1 / 4, 1 / 2, 1 / 2, 3 / 4, 1);
      const cleared = [keys.failed, keys.waiting, keys.paused, "rate-limit/", "lock/", "k"];
      admin(txn(cleared.map((prefix) => ({ kind: "delete-range", ...range(prefix) }))));
      log.setQuota(1e9);
      admin(put("kept", text(300_000)));
      if (isNamed) setKeyQuota(log, admin, 0);
      else log.setQuota(log.usedBytes);
      ballastBytes = share * (256 << 10) - log.pick(-900, 300, 3000);
      for (let part = 0; ballastBytes > 0; part++, ballastBytes -= 16_000)
        admin(put(`lock/b/${hex(part)}`, text(Math.min(15_700, Math.floor(ballastBytes))), ttl));
      log.add(["restart"]);
    }
    writeAtThreshold(log, write, writeOf(at), { sizeMax: log.pick(9000, 40_000, 140_000) });
    if (log.onceIn(9)) write(txn([takeStep(log, 3, { delayMs: 1e7 })]));
    if (log.onceIn(9)) write({ kind: "lease-grant", lease: 0, ttlMs: 1e7 });
  }
  log.add(["restart"]);
}

/** Adds a job to a queue of its own, which takes much space in the queues' index. */
function addQueue(at: number): object {
  const prefix = `queue/${`${at}`.padEnd(600, "q")}/:waiting_grouped/`;
  return scheduleStep(
    { id: "a" },
    { prefix, rank: plainRank, group: "g", clock: "", time: "cluster" },
  );
}

/** The reserve moves when the same keys count as more bytes, and at the end of a restore. */
function moveReserve(log: LogRecorder, level: number): void {
  const write = log.connect();
  const addQueues = (from: number, count: number) => txn(times(count, (at) => addQueue(from + at)));
  const useReserve = (): void => {
    write(put(`lock/a/${hex(log.random.below(1e6))}`, text(900), ttl));
    log.add(["restart"]);
  };
  log.setClock();
  write(put("kept", text(1_500_000)));
  for (let at = 0; at < 800; at += 200) write(addQueues(at, 200));
  log.setQuota(log.usedBytes - 9000);
  useReserve();
  log.add(["level", level]);
  useReserve();
  for (const surchargeBytes of [100_000, 3 << 20]) {
    log.setQuota(log.usedBytes + log.pick(-9000, 9000), { surchargeBytes });
    useReserve();
  }
  log.setQuota(log.usedBytes + 20_000);
  writeAtThreshold(log, write, (size) => txn([addQueue(900), put("k", text(size))]), {
    sizeMax: 900_000,
  });
  write(txn([remove("k")]));
  // Dropping the data of a job also frees its part of the index.
  write(txn(times(6, (at) => put(keys.id + at, completedJob("a", 300, at)))));
  log.setQuota(log.usedBytes);
  for (const key of ["k1", "k2"])
    writeAtThreshold(log, write, (size) => put(key, text(size)), { sizeMax: 900 });
  // A retry into a new group grows the index by more than the keys. The first one exceeds the quota
  // only through the index, and the second one meets the end of the jobs' share.
  for (const [id, freeBytes] of [
    ["a", 300],
    ["b", 0],
  ] as const) {
    log.setQuota(1e9);
    write(txn([scheduleStep({ id }), takeStep(log, 1, { withGroups: undefined })]));
    log.setQuota(log.usedBytes + freeBytes);
    const end = remove(log.existingKey(keys.running));
    const grouped = { prefix: keys.grouped, rank: plainRank, group: id };
    const retry = (size: number) => txn([end, scheduleStep({ id, data: text(size) }, grouped)]);
    if (freeBytes === 0) times(8, (at) => write(put(`lock/b/${hex(at)}`, text(15_000), ttl)));
    writeAtThreshold(log, write, retry, { sizeMax: freeBytes === 0 ? 30_000 : 1 });
    log.add(["restart"]);
  }
  log.setQuota(log.usedBytes);
  const mark = '{"suspendsQuota":true}';
  write({ kind: "restore-begin", mark, successor: null });
  write({ kind: "restore-end", mark });
  log.add(["restart"]);
}

/** Counters meet the ends of the rate limits' share, which becomes stricter at level 10. */
function countAtThresholds(log: LogRecorder, level: number): void {
  const admin = log.connect();
  const named = log.connectWithNamedKey(admin, ownPrefixes, 20_000);
  const count = (name: string, by = 1) => ({
    kind: "incr",
    key: counterKeyOf(name),
    by,
    ttlMs: 1e7,
  });
  log.setClock();
  log.setQuota(30_000);
  admin(txn(times(30, (at) => count(`c${at}`))));
  log.add(["level", level]);
  for (let at = 0; at < 60; at++) {
    const write = log.pick(admin, named);
    const name = `c${log.random.below(30)}`;
    write(count(name, log.pick(1, 1e9, -1e9)));
    const rate = { kind: "admit", key: `rate-limit/c${at % 3}`, limit: 99, windowMs: 1e7, cost: 1 };
    write({ ...rate, mode: log.pick("count", "count", "refund") });
    write({ kind: "incr", key: windowKeyOf("c"), by: 1, ttlMs: 1e7 });
    const expected = log.store.keys.get(windowKeyOf("c"))?.value ?? new Uint8Array();
    write({ kind: "cas", key: windowKeyOf("c"), expected, value: new Uint8Array(at).fill(48) });
    if (at % 4 > 0) continue;
    // The quota puts the end of the share within a few bytes of what the counters use.
    const ttlBytes = log.pick(0, 80 * log.store.leases.ttls.size);
    log.setQuota(4 * (log.bytesBelow("rate-limit/") + ttlBytes + log.random.below(20) - 10));
    if (log.onceIn(3)) admin(txn(times(4, () => remove(log.existingKey("rate-limit/")))));
    writeAtThreshold(log, write, (size) => count(`c${text(size)}`), { sizeMax: 9000 });
  }
}

/** One write has just enough space, after everything that can give way has done so. */
function takeAllSpace(log: LogRecorder): void {
  const admin = log.connect();
  const named = log.connectWithNamedKey(admin, ownPrefixes, 1e9);
  const entry = cachePrefixOf("c");
  const writes: SizedWrite[] = [
    (size) => put(entry, text(size)),
    (size) => txn([put("k", text(200)), put(entry, text(size)), put(`${entry}a`, text(300))]),
    (size) => put("k", text(size)),
    (size) => txn([put(`${keys.id}0`, completedJob("a", 300, 1)), put("k", text(size))]),
    (size) => ({ kind: "cas", key: "k", expected: new Uint8Array(), value: new Uint8Array(size) }),
  ];
  for (const [write, keptBytes] of [
    [admin, 0],
    [admin, 9000],
    [named, 9000],
  ] as const)
    for (const sized of writes) {
      log.setQuota(1e9);
      admin({ kind: "delete-range", ...range("") });
      const jobs = times(3, (at) => put(keys.id + at, completedJob("a", 400, at)));
      admin(txn([...jobs, put("k"), put("kept", text(keptBytes))]));
      if (write === named) setKeyQuota(log, admin, 3000);
      else log.setQuota(log.usedBytes + 9000);
      writeAtThreshold(log, write, sized, { sizeMax: 20_000, seesDrops: false });
    }
}

/** A move is the first write that uses the reserve, so it decides where the reserve begins. */
function beginReserve(log: LogRecorder): void {
  const write = log.connect();
  write(txn([put(`${keys.done}a`), put("kept", text(9000))]));
  log.setQuota(log.usedBytes - 5000);
  write(txn([remove(`${keys.done}a`), put(keys.done + stamp(0))]));
  log.add(["restart"]);
}

const smallPages = { listBytesMax: 1500 };

export const spaceScripts: Readonly<Record<string, Script>> = {
  "thresholds of eviction": {
    fromLevel: 9,
    run: (log) => evictAtThresholds(log, { ballastBytes: 0 }),
  },
  "thresholds of eviction with small pages": {
    fromLevel: 6,
    limits: smallPages,
    run: (log) => evictAtThresholds(log, { ballastBytes: 0 }),
  },
  "thresholds of eviction with many windows": {
    fromLevel: 10,
    run: (log) => evictAtThresholds(log, { ballastBytes: 300_000 }),
  },
  "thresholds of eviction with many windows and small pages": {
    fromLevel: 10,
    limits: smallPages,
    run: (log) => evictAtThresholds(log, { ballastBytes: 300_000 }),
  },
  "thresholds of the store's reserve": {
    fromLevel: 6,
    run: (log) => reserveAtThresholds(log, { isNamed: false }),
  },
  "thresholds of a named key's reserve": {
    fromLevel: 6,
    run: (log) => reserveAtThresholds(log, { isNamed: true }),
  },
  "thresholds of the rate limits' share": { fromLevel: 9, startLevel: 9, run: countAtThresholds },
  "thresholds of all space": { fromLevel: 6, run: takeAllSpace },
  "thresholds of a reserve that a move begins": { fromLevel: 6, run: beginReserve },
  "thresholds after the reserve has moved": {
    fromLevel: 6,
    toLevel: 7,
    startLevel: 5,
    run: moveReserve,
  },
};
