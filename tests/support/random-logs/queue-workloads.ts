/** Generates entries for queues, both as workers write them and as no worker would. */
import { fromBinaryString, toBinaryString } from "../../../src/base/bytes.ts";
import { formatTurn, queueKeysOf } from "../../../src/operations/queues/queue-keys.ts";
import { sweptStates } from "../../../src/operations/queues/queue-operations.ts";
import { plainRank } from "../../../src/operations/queues/timed-steps.ts";
import { hex, stamp } from "../../unit/store/job-keys.ts";
import { times } from "../../unit/store/queue-store.ts";
import { type LogRecorder, put, range, remove, txn, type Workload } from "./log-recorder.ts";
import { StoreCommands } from "./store-commands.ts";

export const keys = queueKeysOf("q");

/** Returns the record of a completed job with `dataBytes` of data. */
export const completedJob = (id: string, dataBytes: number, finishedAt: number): string =>
  JSON.stringify({
    id,
    failures: 0,
    expiries: 0,
    data: "d".repeat(dataBytes),
    end: { finishedAt },
  });

export const scheduleStep = (record: object, fields: object = {}): object => ({
  ...{ kind: "schedule", prefix: keys.waiting, clock: keys.clock, unique: "", delayMs: 0 },
  ...{ value: fromBinaryString(JSON.stringify(record)), ...fields },
});

export const takeStep = (log: LogRecorder, limit: number, fields: object = {}): object => ({
  ...{ kind: "take", prefix: keys.waiting, into: keys.running, clock: keys.clock, delayMs: 400 },
  ...log.fromLevel(3, { ranked: keys.ranked, label: "0~w" }),
  ...log.fromLevel(4, { withGroups: true }),
  ...{ limit, ...fields },
});

/** Many queues with unusual names, and damaged keys. */
export const oddQueueWorkload: Workload = (log) => {
  const commands = new StoreCommands(log.random, () => log.store);
  const write = log.connect();
  const named = log.connectWithNamedKey(write, ["queue/", "k"], 60_000);
  return () => {
    log.pick(write, write, named)(commands.write());
    if (log.onceIn(30)) log.expire();
    if (log.onceIn(60)) log.setClock();
    if (log.onceIn(40)) log.setQuota(log.pick(1e9, 1e9, log.usedBytes + 1));
  };
};

/**
 * One queue with few groups, whose jobs go through all their states. With `isTight`, the store and
 * the workers' named key are often at their quotas.
 */
export const workerWorkload =
  ({ isTight }: { readonly isTight: boolean }): Workload =>
  (log) => {
    const write = log.connect();
    const named = log.connectWithNamedKey(write, ["queue/", "k"], isTight ? 30_000 : 1e9);
    const level = (): number => log.store.level;
    const group = (): string => log.pick("a", "a", "b", "b", "c", "%schedule:s");
    const dataBytes = (): number => (isTight ? log.pick(0, 300, 300, 2000) : 0);
    let lastId = 0;

    /** Returns the fields of a "schedule" step that put a job into its group and rank. */
    const placeOf = (job: { group?: string; schedule?: string }): object => {
      const rank = plainRank + log.pick(0, 0, 0, 0, 1, -1);
      const name = job.schedule === undefined ? job.group : "%schedule:s";
      return {
        delayMs: log.pick(0, 0, 0, 30, 300),
        ...log.pick({}, log.fromLevel(3, { time: "real" })),
        ...log.pick({}, log.fromLevel(3, { prefix: keys.ranked, rank })),
        ...(name && log.fromLevel(4, { prefix: keys.grouped, rank, group: name })),
      };
    };
    const add = (): object => {
      const [id, name] = [`${++lastId}`, log.pick(undefined, group(), group(), group())];
      const isOfSchedule = name?.startsWith("%") === true;
      const owner = isOfSchedule ? { schedule: "s", overlap: "wait" } : { group: name };
      const job = { id, failures: 0, expiries: 0, ...owner, data: "d".repeat(dataBytes()) };
      const fields = { unique: keys.id + id, ...placeOf(job) };
      if (!isOfSchedule || log.onceIn(3)) return scheduleStep(job, fields);
      const coalesce = level() < 8 ? undefined : log.pick("keep-delay", "restart-delay");
      return scheduleStep(
        { ...job, overlap: "successor" },
        { ...fields, ...log.fromLevel(3, { time: "real" }), coalesce },
      );
    };
    const take = (): object =>
      takeStep(log, log.pick(0, 1, 2, 5, 9, 20), {
        ...(log.onceIn(8) && { withGroups: undefined }),
        ...(log.onceIn(4) && log.fromLevel(3, { time: "cluster" })),
      });
    const restrictedTake = (): object =>
      takeStep(log, 5, {
        ...log.pick({}, log.fromLevel(4, { rateJobs: 3, rateWindowMs: 100 * log.pick(1, 2, 9) })),
        ...log.pick({}, log.fromLevel(5, { suspectCrashes: 1, suspectsMax: log.pick(0, 1) })),
        ...(log.store.level >= 12 && log.pick({}, { freeSlots: 0 }, { freeSlots: 2 })),
      });

    /** Ends or renews a running job in one of the ways that a worker can. */
    const endRun = (): object[] => {
      const key = log.existingKey(log.pick(keys.anyRunning, keys.groupedRunning));
      const stored = log.store.keys.peek(key);
      if (stored === undefined || stored.value[0] !== "{".charCodeAt(0)) return [remove(key)];
      const job = JSON.parse(toBinaryString(stored.value));
      const [idKey, failedKey] = [keys.id + job.id, keys.failed + job.id];
      const end = { finishedAt: log.unixMs };
      const text = (fields: object): string => JSON.stringify({ ...job, ...fields });
      const retry = (fields: object): object[] => [
        remove(idKey),
        scheduleStep({ ...job, ...fields }, { unique: idKey, ...placeOf(job) }),
      ];
      const complete = (): object[] => [
        put(idKey, text({ end, result: "r".repeat(isTight ? log.pick(0, 0, 30_000) : 0) })),
        put(keys.done + stamp(Number(job.id) || 0), job.id),
      ];
      const others = log.pick<() => object[]>(
        complete,
        complete,
        () => [...complete(), put("k", "r".repeat(isTight ? 30_000 : 1)), add()],
        () => [...complete(), put(idKey, `~${JSON.stringify({ group: job.group, end })}`)],
        () => [put(failedKey, text({ end, error: "e".repeat(isTight ? 20_000 : 9) }))],
        () => [
          ...complete().slice(0, 1),
          put(keys.recent + stamp(lastId), JSON.stringify([job.id, "1"])),
        ],
        () => [put(failedKey, text({ failedAt: log.unixMs })), put(idKey)],
        () => retry({ failures: job.failures + 1 }),
        () => retry({ expiries: job.expiries + 1 }),
        () => [put(key.replace(/\/[0-9a-f]{12}-/, `/${hex(log.random.below(1e6))}-`), text({}))],
        () => [],
      )();
      return [remove(key), ...others];
    };

    const limits = (): object => ({
      runningPerGroup: log.pick(undefined, 1, 2, 3, 5),
      ...log.pick({}, {}, { running: log.pick(3, 12) }, { rate: { jobs: 6, windowMs: 300 } }),
      ...log.pick({}, {}, { waitingPerGroup: 6 }, { bytesPerGroup: 4000 }),
    });
    const control = (): object =>
      log.pick<object>(
        ...times(3, () => put(keys.limits, JSON.stringify(limits()))),
        put(keys.pausedGroup + group(), "", level() < 2 ? null : { kind: "ttl", ttlMs: 300 }),
        put(log.pick(keys.signal, keys.restored, keys.wake, `${keys.limit}1`), hex(lastId)),
        log.onceIn(3) ? put(keys.paused) : remove(keys.paused),
        remove(keys.paused),
      );

    /** Damages the index that level 4 stores, as an import or an operator can. */
    const damage = (): object => {
      const [state, order] = [log.pick("open", "full"), log.pick(1, plainRank)];
      const turn = formatTurn({ state, order, turn: log.random.below(9), group: group() });
      return log.pick(
        put(keys.turns + log.pick(turn, turn, "open/x", "full/0")),
        put(keys.group + group(), log.pick(turn, "x".repeat(1025))),
        put(log.pick(keys.lastTurns, `${keys.grouped}later/${stamp(-1e12)}-x`), "x"),
        remove(log.existingKey(log.pick(keys.turns, keys.group, keys.place, keys.grouped))),
      );
    };
    const sweep = (): object => ({
      ...{ kind: "sweep", prefix: keys.all, after: "" },
      ...log.pick(
        { action: log.pick("count", "delete"), state: log.pick(...sweptStates) },
        { action: log.pick("retry", "count"), state: "failed" },
        { action: "count", state: "completed" },
      ),
      ...log.pick({}, { group: group() }, { olderThanMs: log.pick(1, 300) }),
    });
    /** Advances a schedule and adds its run. */
    const tick = (): object[] => {
      const id = `s@${hex(++lastId)}`;
      return [
        remove(log.existingKey(keys.trigger)),
        put(`${keys.trigger}${hex(lastId)}-s`),
        put(`${keys.repeat}s`, "s".repeat(log.pick(10, 20, 200))),
        ...(log.onceIn(4) ? [] : [scheduleStep({ id }, { unique: keys.id + id })]),
      ];
    };
    const reclaim = (): object => {
      const prefix = log.pick(keys.running, keys.groupedRunning);
      const label = log.fromLevel(3, { label: "" });
      return {
        kind: "take",
        prefix,
        into: prefix,
        clock: keys.clock,
        delayMs: 400,
        limit: 2,
        ...label,
      };
    };
    const holdsSlot = (): object => ({ kind: "exists", keys: range(`${keys.place}${group()}~`) });

    const operation = (): object =>
      log.pick<() => object>(
        ...times(2, () => () => txn(times(log.pick(1, 3, 9), add))),
        ...times(2, () => () => txn([take()])),
        ...times(3, () => () => txn(endRun())),
        () => txn([...times(4, endRun).flat(), take()]),
        () => log.pick(txn([reclaim()]), reclaim(), take(), add()),
        () => txn([add(), log.pick(take, restrictedTake, control)(), restrictedTake()]),
        () => log.pick(control(), txn([control()])),
        () => txn(log.onceIn(2) ? tick() : [level() < 5 ? damage() : sweep()]),
        () =>
          log.pick(
            damage(),
            txn([reclaim()]),
            txn([add()], { compare: holdsSlot() }),
            remove(log.existingKey(keys.anyRunning)),
            { kind: "delete-range", ...range(keys.groupedRunning) },
          ),
        () => txn([put(keys.id + ++lastId, completedJob(`${lastId}`, dataBytes(), log.unixMs))]),
      )();

    return () => {
      log.pick(write, named)(operation());
      if (log.onceIn(15)) log.expire(log.pick(0, 300, 500));
      if (log.onceIn(50)) log.setClock(log.pick(0, 0, -2000));
      if (!isTight || !log.onceIn(15)) return;
      const freeBytes = log.pick(1, 3000, 20_000, 1e6);
      if (log.onceIn(2)) log.setQuota(log.usedBytes + freeBytes);
      else log.setKeyQuota(write, "queue/", freeBytes);
    };
  };
