/** Scripted logs that reach the limits and page sizes which are too large for a random log. */
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";
import type { StoreLimits } from "../../../src/operations/command.ts";
import { counterKeyOf } from "../../../src/operations/counter-keys.ts";
import { formatTurn } from "../../../src/operations/queues/queue-keys.ts";
import { groupedArrivalBytesMax, plainRank } from "../../../src/operations/queues/timed-steps.ts";
import { itemBytes } from "../../../src/operations/sizes/size-rules.ts";
import { hex } from "../../unit/store/job-keys.ts";
import { times } from "../../unit/store/queue-store.ts";
import { type LogRecorder, put, range, remove, txn, type Write } from "./log-recorder.ts";
import { completedJob, keys, scheduleStep, takeStep } from "./queue-workloads.ts";

const addToGroup = (group: string, delayMs = 0): object =>
  scheduleStep({ id: "a", group }, { prefix: keys.grouped, rank: plainRank, group, delayMs });

/** Each kind of write fills a full store's reserve until it is refused. */
function fillReserve(log: LogRecorder, { isNamed }: { readonly isNamed: boolean }): void {
  const admin = log.connect();
  const write = isNamed ? log.connectWithNamedKey(admin, [""], 1e9) : admin;
  log.setClock();
  const granted = write({ kind: "lease-grant", lease: 0, ttlMs: 1e6 });
  write(txn([...times(90, (id) => scheduleStep({ id: `${id}` })), takeStep(log, 80)]));
  write(put("k", "v".repeat(400_000)));
  if (isNamed) log.setKeyQuota(admin, "", 0);
  else log.setQuota(log.usedBytes);
  const lease = { kind: "lease", lease: granted.lease };
  const endRun = (): object => remove(log.existingKey(keys.running));
  const admit = { kind: "admit", limit: 9, windowMs: 1e6, cost: 1 };
  const kinds: ((at: number) => object)[] = [
    (at) => ({ kind: "incr", key: counterKeyOf(`${at}`.padEnd(2000)), by: 1 }),
    (at) => ({ ...admit, key: `rate-limit/${at}`.padEnd(2000) }),
    (at) => txn([endRun(), put(`k${at}`, "v".repeat(8000))]),
    (at) => txn([endRun(), put(keys.failed + at, "v".repeat(15_000))]),
    (at) => put(keys.limit + at, "v".repeat(7900)),
    (at) => txn(times(10, (part) => put(`s${at}/${part}`, "v".repeat(800), lease))),
    (at) => put(`lock/a/${hex(at)}`, "v".repeat(16_000), lease),
  ];
  for (const operation of kinds) {
    for (let at = 0; at < 20; at++) if (write(operation(at))?.kind === "store-full") break;
    write(txn([takeStep(log, 1)]));
    write({ kind: "lease-grant", lease: 0, ttlMs: 1e6 });
    // Each level recognizes other keys as jobs and as controls.
    for (const key of [
      `${keys.grouped}a`,
      `${keys.groupedRunning}a`,
      keys.wake,
      `${keys.pausedGroup}a`,
    ]) {
      write(txn([endRun(), put(key, "v".repeat(300))]));
      write(txn([remove(key), put("k0", "v".repeat(900))]));
      write(put(key));
      write(txn([remove(key), put(`${keys.all}a`, "v".repeat(900))]));
      write(txn([remove(key), remove(`${keys.all}a`)]));
    }
  }
}

/** More than a page of wrong keys in the index that level 4 stores. */
function repairIndex(log: LogRecorder): void {
  const write = log.connect();
  write(txn([put(keys.limits, '{"runningPerGroup":2}'), ...times(4, () => addToGroup("a"))]));
  for (const state of ["full", "open"] as const) {
    const turnKey = (turn: number) =>
      keys.turns + formatTurn({ state, order: 1, turn, group: "b" });
    write(txn(times(1001, (turn) => put(turnKey(turn)))));
    times(2, () => write(txn([takeStep(log, 1)])));
  }
}

/** Many grouped jobs become due in a store with little space for their index. */
function sortInFullStore(log: LogRecorder): void {
  const write = log.connect();
  for (const freeBytes of [0, 15_000, 30_000, 45_000, 70_000]) {
    log.setQuota(1e9);
    write({ kind: "delete-range", ...range(keys.all) });
    write(txn(times(50, (at) => addToGroup(`g${at % 40}`, 100))));
    log.setQuota(log.usedBytes + freeBytes);
    log.expire(200);
    for (const limit of [1, 30, 30]) write(txn([takeStep(log, limit)]));
  }
}

/** Each comparison in level 4's choice of groups meets equal values. */
function tieGroups(log: LogRecorder): void {
  const write = log.connect();
  const take = (limit: number) => write(txn([takeStep(log, limit)]));
  // The limit is lowered to the number of running jobs.
  write(txn(times(4, () => addToGroup("a"))));
  take(2);
  write(put(keys.limits, '{"runningPerGroup":2}'));
  take(1);
  write(put(keys.turns + formatTurn({ state: "full", order: 2, turn: 0, group: "" })));
  take(1);
  // The ungrouped jobs have the same turn as a group.
  write({ kind: "delete-range", ...range(keys.all) });
  write(txn([addToGroup("a"), scheduleStep({ id: "b" })]));
  write(put(keys.lastTurns, `${hex(1)} ${hex(1)}`));
  take(1);
  // The store has space for the index of about one small page of jobs.
  const jobBytes = 3 * itemBytes(keys.all.length + groupedArrivalBytesMax, 0);
  for (const fittingJobs of [15, 16]) {
    log.setQuota(1e9);
    write(txn([addToGroup("a"), addToGroup("b", 100)]));
    log.setQuota(log.usedBytes + fittingJobs * jobBytes);
    log.expire(200);
    take(9);
  }
}

/** Level 5 reaches its thresholds for dropping data exactly. */
function dropExactly(log: LogRecorder): void {
  const admin = log.connect();
  const write = log.connectWithNamedKey(admin, ["queue/q/"], 1e9);
  const freedBytes = 300 + ',"data":""'.length;
  // One of three sizes makes the quota a whole number.
  for (const padding of ["", "v", "vv"]) {
    const jobs = times(9, (at) => put(keys.id + at, completedJob(`${at}`, 300, at)));
    admin(txn([...jobs, put(keys.signal, padding)]));
    const bytes = log.bytesBelow(keys.all);
    log.setKeyQuota(admin, keys.all, Math.floor(((bytes - freedBytes) * 4) / 3) - bytes);
    write(txn([put(keys.signal, padding)]));
  }
  const key = `${keys.id}0`;
  admin(put(key, completedJob("0", (1 << 20) - key.length - completedJob("0", 0, 0).length, 0)));
  log.setQuota(log.usedBytes);
  log.expire();
}

/** More than a page of completed jobs have data, first under a named key's quota. */
function dropData(log: LogRecorder): void {
  const admin = log.connect();
  const write = log.connectWithNamedKey(admin, ["queue/q/"], 1e9);
  const completed = (key: string, at: number) => put(key, completedJob(`${at}`, 300, 2000 - at));
  admin(txn(["a", "z"].map((queue) => completed(`queue/${queue}/:id/1`, 1))));
  write(txn(times(1050, (at) => completed(keys.id + at, at))));
  for (const freeBytes of [240_000, 215_000, 200_000, 160_000, 0]) {
    if (log.store.level > 5 && freeBytes > 0) continue;
    log.setKeyQuota(admin, keys.all, freeBytes);
    write(txn([completed(keys.id + 1000, 0), put(`${keys.all}k`, "v".repeat(900))]));
  }
  admin(txn(times(1050, (at) => completed(keys.id + at, at))));
  for (const share of [0.74, 0.76, 1]) {
    log.setQuota(Math.floor(log.usedBytes / share));
    log.expire();
    admin(put(`k${share}`, "v".repeat(2000)));
  }
}

/** The tombstones of an unbounded delete need more memory than a full store has. */
function deleteLongKeys(log: LogRecorder): void {
  const write = log.connect();
  times(3, (at) => write(put(`k${at}`.padEnd(1_500_000))));
  for (const freeBytes of [0, 1e6]) {
    log.setQuota(log.usedBytes + freeBytes);
    times(3, (at) => write(put(cachePrefixOf("c") + at, "v".repeat(300_000))));
    write(txn([{ kind: "delete-range", ...range("k") }], { isUnbounded: true }));
  }
}

/** The queues' index outgrows its free part, in a store with a surcharge. */
function growIndex(log: LogRecorder): void {
  const write = log.connect();
  times(2, (at) => write(put(`k${at}`.padEnd(1_200_000))));
  const surcharge = log.fromLevel(6, { surchargeBytes: 3 << 20 });
  log.setQuota(1e9, surcharge);
  const addQueue = (at: number): object => {
    const prefix = `queue/${`${at}`.padEnd(600, "q")}/:waiting_grouped/`;
    return { ...addToGroup("g"), prefix, clock: "", time: "cluster" };
  };
  for (let batch = 0; batch < 4; batch++)
    write(txn(times(200, (at) => addQueue(200 * batch + at))));
  for (const freeBytes of [1500, 3000, 9000]) {
    log.setQuota(log.usedBytes + freeBytes, surcharge);
    write(txn([addQueue(freeBytes)]));
  }
  write({ kind: "delete-range", ...range("k"), isUnbounded: true });
}

/** Cache entries and the data of completed jobs give way to other writes. */
function evictEntries(log: LogRecorder): void {
  const admin = log.connect();
  const named = log.connectWithNamedKey(admin, ["c", "k", "queue/"], 25_000);
  log.setClock();
  log.setQuota(50_000);
  for (let at = 0; at < 150; at++) {
    const key = cachePrefixOf(log.pick("c", "c", "d")) + log.random.below(40);
    const value = "v".repeat(log.pick(1, 900, 4000));
    const operation = log.pick(
      ...times(3, () => put(key, value, log.pick(null, { kind: "ttl", ttlMs: 9000 }))),
      txn([put(key, value), put(`k${at % 9}`, value)]),
      put(keys.id + at, completedJob(`${at}`, 1500, at)),
      { kind: "incr", key, by: 1 },
      { kind: "cas", key: `k${at % 9}`, expected: Uint8Array.of(118), value: new Uint8Array(3000) },
    );
    log.pick(admin, named)(operation);
    if (at % 50 === 49) log.setQuota(log.pick(20_000, 40_000));
  }
}

/** A restore asks to suspend the quota, and fills the store beyond it. */
function restoreBeyondQuota(log: LogRecorder): void {
  const write = log.connect();
  const mark = '{"suspendsQuota":true}';
  log.setQuota(10_000);
  write({ kind: "restore-begin", mark, successor: null });
  times(4, (at) => write(put(`k${at}`, "v".repeat(100_000))));
  write({ kind: "restore-end", mark });
  write(put("k", "v".repeat(10_000)));
  write(put(`lock/a/${hex(1)}`, "", { kind: "ttl", ttlMs: 1000 }));
}

/** Rate limits with several windows and refunds, and with more requests than a window lists. */
function limitRates(log: LogRecorder): void {
  const write = log.connect();
  const admit = { kind: "admit", key: "rate-limit/a", limit: 500, cost: 2 };
  for (let at = 0; at < 150; at++) write({ ...admit, windowMs: 60_000 });
  for (let at = 0; at < 60; at++) {
    const mode = log.fromLevel(3, { mode: log.pick("count", "count", "look", "refund") });
    write({ ...admit, limit: 9, cost: log.pick(1, 3), windowMs: log.pick(100, 300, 900), ...mode });
  }
}

/** Users, roles and named keys change while their owners write. */
function changeAccess(log: LogRecorder): void {
  const admin = log.connect();
  const named = log.connectWithNamedKey(admin, ["k"], 1e9);
  const change = (fields: object) => admin({ kind: "access", change: fields });
  const users = (kind: string, fields: object) =>
    change({ kind: "users", change: { kind, ...fields } });
  const creations = ["add-user", "add-role", "grant-role", "grant-permission"];
  const others = [
    "delete-user",
    "delete-role",
    "revoke-role",
    "revoke-permission",
    "change-password",
  ];
  const writers = new Map<number, Write>();
  for (let at = 0; at < 80; at++) {
    const [name, role] = [log.pick("root", "u"), log.pick("root", "r")];
    const keyRange = { key: log.pick("k", "l"), rangeEnd: log.pick("", "m") };
    const permission = { ...keyRange, access: log.pick("read", "readwrite") };
    const kind = log.pick(...creations, ...creations, ...others, "enable-auth", "disable-auth");
    users(kind, { name, role, ...keyRange, permission, passwordHash: log.pick("", "h", null) });
    const serial = log.store.access.byName.get(name)?.serial;
    if (serial === undefined) continue;
    const author = { serial, name, child: null, isOnBehalf: true };
    if (!writers.has(serial)) writers.set(serial, log.connect({ author }));
    writers.get(serial)!(put(log.pick("k", "k1", "l", "z")));
  }
  for (const kind of ["reissue-key", "revoke-key", "revoke-key", "revoke-all-keys"]) {
    change({ kind, name: "app", id: "1".repeat(32), secret: 2 });
    named(put("k"));
  }
}

export type Script = {
  readonly fromLevel: number;
  readonly toLevel?: number;
  /** The store's first level, if the script itself raises it to the level that is recorded. */
  readonly startLevel?: number;
  readonly limits?: Partial<StoreLimits>;
  readonly run: (log: LogRecorder, level: number) => void;
};

export const limitScripts: Readonly<Record<string, Script>> = {
  "the store's reserve": { fromLevel: 2, run: (log) => fillReserve(log, { isNamed: false }) },
  "a named key's reserve": { fromLevel: 3, run: (log) => fillReserve(log, { isNamed: true }) },
  "a restore beyond the quota": { fromLevel: 3, run: restoreBeyondQuota },
  "rate limits": { fromLevel: 2, run: limitRates },
  "users and roles": { fromLevel: 2, run: changeAccess },
  caches: { fromLevel: 8, run: evictEntries },
  "ties between groups": { fromLevel: 4, toLevel: 4, run: tieGroups },
  "exact thresholds": { fromLevel: 5, toLevel: 5, run: dropExactly },
  "a wrong index": { fromLevel: 4, run: repairIndex },
  "due groups in a full store": { fromLevel: 4, toLevel: 4, run: sortInFullStore },
  "the data of completed jobs": { fromLevel: 5, run: dropData },
  "large tombstones": { fromLevel: 5, run: deleteLongKeys },
  "a large index": { fromLevel: 5, run: growIndex },
};
