/**
 * Takes over a move from the script in the manual of release 0.5.0. Whatever that script had on
 * hold when it stopped returns to BullMQ, unless it was committed, and is then moved like the rest.
 */
import type { JobImport } from "../../library/queue/job-import.ts";
import { type Description, moveError, type RedisQueue } from "./redis-queue.ts";
import { halfMovedField } from "./schedules.ts";

/** The script commits a key under this prefix with each batch, for any queue. */
const markerPrefix = "bullmq-move/";

type ScriptBatch = {
  readonly id: string;
  readonly jobs: readonly { id: string; state: string; score: string | false }[];
};

/** An element of BullMQ's `getJobSchedulers`. */
type ScriptSchedule = {
  readonly key: string;
  readonly next: number;
  readonly iterationCount?: number;
  readonly template?: { readonly data?: unknown; readonly opts?: unknown };
} & Readonly<Partial<Record<"name" | "pattern" | "every" | "tz", string | number | null>>>;

export async function hasScriptTraces(found: Description, into: JobImport): Promise<boolean> {
  return Boolean(found.scriptBatch || found.scriptSchedule || (await into.hasKeys(markerPrefix)));
}

type Sides = {
  readonly redis: RedisQueue;
  readonly into: JobImport;
  readonly hasJob: (id: string) => Promise<boolean>;
};

export async function undoScriptHolds(found: Description, sides: Sides): Promise<void> {
  if (found.scriptBatch) await undoBatch(found.scriptBatch, sides);
  if (found.scriptSchedule) await undoSchedule(found.scriptSchedule, sides.redis);
}

async function undoBatch(json: string, { redis, into, hasJob }: Sides): Promise<void> {
  const batch: ScriptBatch = JSON.parse(json);
  const isCommitted = await into.hasKeys(markerPrefix + batch.id);
  if (isCommitted === null)
    throw moveError(
      `the earlier script was interrupted, and finishing its move requires a key that can read "${markerPrefix}"`,
    );
  const args = batch.jobs.map(async ({ id, state, score }) => {
    // The script adds failed jobs one by one, before it commits the batch.
    const isMoved = isCommitted || (state === "failed" && (await hasJob(id)));
    return [id, isMoved ? "moved" : state, score || "0"];
  });
  await redis.run("undoScriptBatch", [json, ...(await Promise.all(args)).flat()]);
}

async function undoSchedule(json: string, redis: RedisQueue): Promise<void> {
  const schedule: ScriptSchedule = JSON.parse(json);
  const { key, next, name, pattern, every, tz, iterationCount, template } = schedule;
  const fields = Object.entries({
    name,
    pattern,
    every,
    tz,
    ic: iterationCount,
    data: JSON.stringify(template?.data),
    opts: JSON.stringify(template?.opts),
    [halfMovedField]: 1,
  }).flatMap(([field, value]) => ((value ?? null) === null ? [] : [field, `${value}`]));
  await redis.run("undoScriptSchedule", [json, key, `${next}`, ...fields]);
}
