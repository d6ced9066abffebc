/**
 * Sample application data that uses every feature of a feature level. This file writes the data,
 * reads it back, and checks what must still work after it has been reopened, restored or imported.
 *
 * tests/support/fixtures/level-N contains the data as written by the release for that level.
 */

import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { ReleaseName } from "../../../scripts/shared/releases.ts";
import type { Boat } from "../../../src/index.ts";
import { expectLevel3DataToContinue, writeLevel3Data } from "./level-3-data.ts";
import { expectLevel4DataToContinue, writeLevel4Data } from "./level-4-data.ts";
import { expectLevel5DataToContinue, writeLevel5Data } from "./level-5-data.ts";
import { expectLevel6DataToContinue, writeLevel6Data } from "./level-6-data.ts";
import { expectLevel7DataToContinue, writeLevel7Data } from "./level-7-data.ts";
import { expectLevel8DataToContinue, writeLevel8Data } from "./level-8-data.ts";
import { writeLevel9Data } from "./level-9-data.ts";
import { writeLevel10Limiters } from "./level-10-limiters.ts";
import { expectLevel10QueuesToContinue, writeLevel10Queues } from "./level-10-queues.ts";
import { expectLevel11DataToContinue, writeLevel11Data } from "./level-11-data.ts";
import { eventually } from "./real-cluster.ts";
import { recordedError } from "./recorded-error.ts";
import { fixturesFolder } from "./released-data.ts";

export type Recording = {
  readonly level: number;
  readonly release: ReleaseName;
  readonly folder: string;
};

export const recordings: readonly Recording[] = [
  { level: 2, release: "10694993", folder: join(fixturesFolder, "level-2") },
  { level: 3, release: "8616dc7d", folder: join(fixturesFolder, "level-3") },
  { level: 4, release: "33629a68", folder: join(fixturesFolder, "level-4") },
  { level: 5, release: "ea85b51c", folder: join(fixturesFolder, "level-5") },
  { level: 6, release: "f4ce60a5", folder: join(fixturesFolder, "level-6") },
  { level: 7, release: "b07268c6", folder: join(fixturesFolder, "level-7") },
  { level: 8, release: "af227e35", folder: join(fixturesFolder, "level-8") },
  { level: 9, release: "48e16b34", folder: join(fixturesFolder, "level-9") },
  { level: 10, release: "fa4d823b", folder: join(fixturesFolder, "level-10") },
  { level: 11, release: "4064b0b8", folder: join(fixturesFolder, "level-11") },
];

/** The secret of the cluster in the fixtures. The cluster's named keys are derived from it. */
export const recordedSecret = `peer:${"5e".repeat(32)}\n`;

/**
 * The names of the two rounds in which the data is written. The first round is in the snapshot and
 * in the full backup. The second round is written after both were taken.
 */
export const parts = ["first", "second"] as const;

export const yearMs = 365 * 86_400_000;
const rateLimit = { limit: 5, windowMs: 30 * yearMs };

/**
 * Adds a job and closes the client while the job's handler is still running, to simulate a crash.
 */
async function leaveRunning(boat: Boat, part: string, id: string, ttlMs: number): Promise<void> {
  const queue = boat.queue(`${part}-mail`);
  const began = Promise.withResolvers<void>();
  await queue.add({ to: id }, { id });
  const handler = () => new Promise<void>(() => began.resolve());
  await queue.work(handler, { ttlMs, prefetch: 0, onError: () => {} });
  await began.promise;
  boat.close();
}

/**
 * Writes one round of the sample data, using the features of `level`. `open` must return a new
 * client on each call. Only one client is open at a time.
 */
export async function writeApplicationData(
  open: () => Promise<Boat>,
  part: string,
  level: number,
): Promise<void> {
  let boat = await open();
  await boat.put(`${part}/color`, "blue");
  await boat.put(`${part}/color`, "green");
  await boat.put(`${part}/bytes`, new Uint8Array([0, 255, 10, 128]));
  await boat.put(`${part}/${"long-".repeat(210)}`, "a key above the limit of level 1");
  await boat.put(`${part}/deleted`, "1");
  await boat.delete(`${part}/deleted`);
  await boat.put(`${part}/ttl`, "1", { ttlMs: 20 * yearMs });
  await boat.put(`${part}/ttl`, "kept", { keepLease: true });
  await boat.increment(`${part}/ttl-counter`, 7, { ttlMs: 21 * yearMs });
  await boat.txn({ do: [{ put: `${part}/ttl-step`, value: "1", ttlMs: 22 * yearMs }] });
  const lease = await boat.lease({ ttlMs: 23 * yearMs });
  for (const name of ["a", "b"]) await boat.put(`${part}/leased/${name}`, name, { lease });
  for (let call = 0; call < 3; call++) await boat.rateLimit(`${part}-api`, rateLimit);

  const queue = boat.queue<{ to: string }>(`${part}-mail`);
  for (const [id, attempts] of Object.entries({ done: 1, failed: 1, retried: 2 })) {
    const began = Promise.withResolvers<void>();
    await queue.add({ to: id }, { id, keepIdMs: 24 * yearMs });
    const worker = await queue.work(
      (_, { tx }) => {
        began.resolve();
        if (id !== "done") throw recordedError();
        tx.put(`${part}/sent/${id}`, id);
      },
      { attempts, backoffMs: level < 3 ? 3_600_000 : () => 26 * yearMs, onError: () => {} },
    );
    await began.promise;
    await worker.stop();
  }
  await leaveRunning(boat, part, "running", 3_600_000);
  await leaveRunning(await open(), part, "abandoned", 1000);
  if (level >= 4) await writeLevel4Data(open, part);

  boat = await open();
  await boat.queue(`${part}-mail`).add({ to: "waiting" }, { id: "waiting" });
  await boat.queue(`${part}-mail`).add({ to: "delayed" }, { id: "delayed", delayMs: 25 * yearMs });
  if (level >= 3) await writeLevel3Data(boat, part);
  if (level >= 5) await writeLevel5Data(boat, part);
  if (level >= 6) await writeLevel6Data(boat, part);
  if (level >= 7) await writeLevel7Data(boat, part);
  if (level >= 8) await writeLevel8Data(boat, part);
  if (level >= 9) await writeLevel9Data(boat, part);
  if (level >= 10) await writeLevel10Queues(boat, part);
  if (level >= 10) await writeLevel10Limiters(boat, part);
  if (level >= 11) await writeLevel11Data(boat, part);
  // This key outlives the abandoned job's lease, so once the key has expired, that lease has too.
  await boat.put(`${part}/expired`, "1", { ttlMs: 1500 });
  await eventually("a key expires", async () =>
    (await boat.get(`${part}/expired`)) ? null : true,
  );
  await boat.dispose();
}

export type ApplicationData = Awaited<ReturnType<typeof readApplicationData>>;

const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("latin1");

/**
 * Reads every key with its three latest versions, and every queue with its counts and failed jobs.
 */
export async function readApplicationData(boat: Boat) {
  const entries = await boat.list();
  const keys = entries.map(async ({ key, bytes, revision, expiresAt }) => {
    const versions = (await boat.history(key, { limit: 3 })).map((version) =>
      "bytes" in version ? { ...version, bytes: textOf(version.bytes) } : version,
    );
    return { key, value: textOf(bytes), revision, expiresAt, ttlMs: await boat.ttl(key), versions };
  });
  const queues = (await boat.queues()).map(async (name) => {
    const queue = boat.queue(name);
    return { name, counts: await queue.counts(), failed: await queue.failed() };
  });
  const data = {
    revision: entries.revision,
    keys: await Promise.all(keys),
    queues: await Promise.all(queues),
  };
  return JSON.parse(JSON.stringify(data)) as typeof data;
}

/** Returns the description of a fixture's contents, as reported by the release that wrote it. */
export const describeRecorded = (
  { folder }: Recording,
  name: "cluster" | "full-copy" | "embedded" | "successor",
) => JSON.parse(readFileSync(join(folder, `${name}.json`), "utf8"));

/**
 * Returns the recorded keys whose expiry time has passed. From level 10 on, these are the completed
 * jobs with the default `keepIdMs`.
 */
export const expiredKeysOf = ({ keys }: ApplicationData): string[] =>
  keys.flatMap(({ key, expiresAt = Infinity }) => (expiresAt <= Date.now() ? key : []));

/** Waits until the store has deleted the expired keys, and returns the remaining data. */
async function afterExpiry(boat: Boat, recorded: ApplicationData): Promise<ApplicationData> {
  const expired = expiredKeysOf(recorded);
  if (expired.length === 0) return recorded;
  for (const key of expired)
    await eventually(`${key} has expired`, async () => ((await boat.get(key)) ? null : true));
  const keys = recorded.keys.filter(({ key }) => !expired.includes(key));
  // One log entry deletes all of them.
  return { ...recorded, keys, revision: recorded.revision + 1 };
}

/**
 * Asserts that the store contains the expected data. Set `hasRevisions` to false after a restore or
 * an import, because they assign new revisions and do not preserve history.
 */
export async function expectApplicationData(
  boat: Boat,
  recorded: ApplicationData,
  { hasRevisions }: { readonly hasRevisions: boolean },
): Promise<void> {
  const expected = await afterExpiry(boat, recorded);
  const withMoment = new Set(expected.keys.flatMap(({ key, expiresAt }) => (expiresAt ? key : [])));
  // Restores and imports write and delete these marker keys themselves, so they are not compared.
  const isCompared = ({ key }: { key: string }) =>
    hasRevisions || !/:(import|signal\/restored)$/.test(key);
  // Remaining TTLs are rounded up to a multiple of ten minutes, because some time has passed since
  // they were recorded.
  const rounded = (ttlMs: number | null) => (ttlMs === null ? null : Math.ceil(ttlMs / 600_000));
  const comparable = ({ revision, keys, queues }: ApplicationData) => ({
    keys: keys.filter(isCompared).map(({ key, value, ttlMs, expiresAt, ...history }) => ({
      key,
      value,
      expiry: withMoment.has(key) ? expiresAt : rounded(ttlMs),
      ...(hasRevisions ? history : {}),
    })),
    queues,
    ...(hasRevisions ? { revision } : {}),
  });
  const actual = await readApplicationData(boat);
  expect(comparable(actual)).toMatchObject(comparable(expected));
  const oldest = Math.min(...actual.keys.map(({ revision }) => revision));
  if (!hasRevisions) expect(oldest).toBeGreaterThan(recorded.revision);
}

/**
 * Resumes the application's work, and asserts that its rate limits and queues continue where they
 * left off.
 */
export async function expectApplicationToContinue(
  boat: Boat,
  part: string,
  level: number,
): Promise<void> {
  if (level >= 3) await expectLevel3DataToContinue(boat, part);
  if (level >= 4) await expectLevel4DataToContinue(boat, part);
  if (level >= 5) await expectLevel5DataToContinue(boat, part);
  if (level >= 6) await expectLevel6DataToContinue(boat, part);
  if (level >= 7) await expectLevel7DataToContinue(boat, part);
  if (level >= 8) await expectLevel8DataToContinue(boat, part);
  if (level >= 10) await expectLevel10QueuesToContinue(boat, part);
  if (level >= 11) await expectLevel11DataToContinue(boat, part);
  const admission = await boat.rateLimit(`${part}-api`, { ...rateLimit, cost: 2 });
  expect(admission).toMatchObject({ allowed: true, remaining: 0 });
  expect((await boat.rateLimit(`${part}-api`, rateLimit)).allowed).toBe(false);

  const queue = boat.queue<{ to: string }>(`${part}-mail`);
  for (const id of ["done", "failed", "retried", "running", "abandoned", "waiting", "delayed"])
    expect(await queue.add({ to: "again" }, { id })).toMatchObject({ id, added: false });
  await queue.retry("failed");
  const worker = await queue.work(({ id, data }, { tx }) => tx.put(`${part}/sent/${id}`, data.to));
  const sent = await eventually("the jobs that are due have run", async () => {
    const entries = await boat.list({ prefix: `${part}/sent/` });
    return entries.length < 4 ? null : entries.map((entry) => entry.text());
  });
  await worker.stop();
  expect(sent).toEqual(["abandoned", "done", "failed", "waiting"]);
  expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 2, running: 1, failed: 0 });
}
