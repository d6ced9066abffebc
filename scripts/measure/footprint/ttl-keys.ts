/**
 * Measures the cost of keys with a TTL, and what happens when they all expire within one second.
 *
 * Memory use and turn durations are measured on an in-process store, because a real node's memory
 * also depends on when it last ran garbage collection.
 */
import { heapStats } from "bun:jsc";
import { logIndex, millis } from "../../../src/base/ids.ts";
import { connect } from "../../../src/index.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { putOperation, type StoreCommand } from "../../../src/operations/command.ts";
import { StoreMachine } from "../../../src/store/machine.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { applyCommand, createStore, setLevel } from "../../../src/store/store.ts";
import { connectOptionsOf, statusOf, withCluster } from "../../shared/cluster.ts";
import { say } from "../../shared/programs.ts";
import { number } from "../table.ts";
import { notMeasured, type Row, row } from "./row.ts";

const value = new Uint8Array(32);
const batchKeys = 1000;
const keyAt = (at: number): string => `session/${10_000_000 + at}`;

export async function ttlRows(keys: number, basePort: number): Promise<readonly Row[]> {
  say(`${number(keys)} keys with a TTL`);
  const rows = storeRows(keys);
  for (const { what, measured } of rows) say(`${what}: ${measured}`);
  return [...rows, ...(await clusterRows(keys, basePort))];
}

function liveBytes(): number {
  Bun.gc(true);
  // `heapSize` includes the contents of arrays.
  return heapStats().heapSize;
}

function fillStore(keys: number, hasTtl: boolean) {
  const before = liveBytes();
  const store = createStore();
  setLevel(store, latestLevel);
  let index = 0;
  const apply = (command: StoreCommand) =>
    applyCommand(store, { index: logIndex(++index), time: millis(0) }, command);
  apply({ kind: "register", nonce: 0 });
  apply({ kind: "time", unixMs: Date.now(), doubtMs: 0 });
  for (let at = 1; at <= keys; at++) {
    const expiry = hasTtl ? ({ kind: "ttl", ttlMs: 1000 + (at % 1000) } as const) : null;
    const operation = putOperation(keyAt(at), value, { expiry });
    apply({ kind: "request", session: 1, sequence: at, acknowledged: at, operation });
  }
  return { store, index, memoryBytes: liveBytes() - before, quotaBytes: usedBytes(store) };
}

function storeRows(keys: number): readonly Row[] {
  const plain = fillStore(keys, false);
  const expiring = fillStore(keys, true);
  const extra = (name: "memoryBytes" | "quotaBytes") => {
    const bytes = (expiring[name] - plain[name]) / keys;
    return `${bytes.toFixed(1)} bytes above ${number(plain[name] / keys)}`;
  };
  const machine = new StoreMachine(expiring.store);
  const time = millis(2000);
  const turnsMs: number[] = [];
  for (let { index } = expiring; machine.store.keys.size > 0;) {
    const startedAt = performance.now();
    if (machine.pacing.hasWork) machine.pacing.advance();
    else machine.apply(machine.timer.command(time), { index: logIndex(++index), time }, null);
    turnsMs.push(performance.now() - startedAt);
  }
  turnsMs.sort((a, b) => a - b);
  const turns = `${number(turnsMs.at(-1)!)} ms; median ${number(turnsMs[turnsMs.length >> 1]!)} ms`;
  return [
    row(`memory of each of ${number(keys)} keys with a TTL`, extra("memoryBytes")),
    row("its share of the quota", extra("quotaBytes")),
    row("longest turn of the store while all of them expire", turns),
  ];
}

function clusterRows(keys: number, basePort: number): Promise<readonly Row[]> {
  const what = `elections while ${number(keys)} keys of three nodes expire in one second`;
  return withCluster({ nodes: 3, basePort, flags: ["--http", "off"] }, async (cluster) => {
    await using boat = await connect({ ...(await connectOptionsOf(cluster)), timeoutMs: 60_000 });
    const write = async (from: number, to: number, expiresAt: number): Promise<void> => {
      for (let first = from; first < to; first += batchKeys) {
        const step = (_: unknown, at: number) => ({
          put: keyAt(first + at),
          value,
          expiresAt: expiresAt + at,
        });
        await boat.txn({ do: Array.from({ length: batchKeys }, step) });
      }
    };
    // Time a sample of the writes to estimate how long writing all keys will take.
    const [startedAt, sampleKeys] = [Date.now(), Math.min(keys, 50 * batchKeys)];
    await write(0, sampleKeys, startedAt + 3_600_000);
    const expiresAt = Date.now() + 5000 + ((Date.now() - startedAt) * keys) / sampleKeys;
    await write(0, keys, expiresAt);
    say(`written; they expire in ${Math.round((expiresAt - Date.now()) / 1000)} s`);
    const { term } = await statusOf(cluster);
    if (Date.now() > expiresAt) return [notMeasured(what, "they expired while they were written")];
    await Bun.sleep(expiresAt - Date.now());
    let [isDone, slowestLockMs] = [false, 0];
    const locking = (async () => {
      for (; !isDone; await Bun.sleep(50)) {
        const askedAt = performance.now();
        await boat.lock("measure", () => {
          slowestLockMs = Math.max(slowestLockMs, performance.now() - askedAt);
        });
      }
    })();
    // While this many keys are overdue, a count has to wait and can fail with `busy`.
    const count = () =>
      boat
        .count({ prefix: "session/" })
        .catch((error) => (error.code === "busy" ? keys : Promise.reject(error)));
    while ((await count()) > 0) await Bun.sleep(100);
    const deletionMs = Date.now() - expiresAt;
    isDone = true;
    await locking;
    const elections = (await statusOf(cluster)).term - term;
    return [
      row(what, `${elections}`),
      row("time until all are deleted", `${(deletionMs / 1000).toFixed(1)} s`),
      row("slowest lock meanwhile", `${number(slowestLockMs)} ms`),
    ];
  });
}
