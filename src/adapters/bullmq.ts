/** Moves the jobs and schedules of a BullMQ queue to rusty-boat. BullMQ itself is not imported. */
import type { JobState, Queue } from "../index.ts";
import { hasScriptTraces, undoScriptHolds } from "./bullmq/earlier-script.ts";
import { Move } from "./bullmq/move.ts";
import type { Notes } from "./bullmq/notes.ts";
import { type Fields, moveError, RedisQueue } from "./bullmq/redis-queue.ts";

/** A `Queue` of BullMQ 5 or 6. */
export type BullQueue = { readonly name: string; readonly toKey: (type: string) => string };

/** Options for `moveQueue`. */
export type MoveOptions = {
  /**
   * If true, each job's data becomes `{ name, data }`, as with the script that release 0.5.0
   * documented. Required if that script or an earlier call has wrapped data. Default: false.
   */
  readonly wrapData?: boolean;
  /** Called after each batch with the number of jobs and schedules that have been moved so far. */
  readonly onProgress?: (moved: number) => void;
};

/** A job or schedule that stays in Redis. */
export type LeftInRedis = {
  readonly kind: "job" | "schedule";
  /** The job's ID or the schedule's key in BullMQ. */
  readonly id: string;
  readonly reason: string;
  /** What to do about it. In code, `bullQueue` and `queue` stand for the arguments of `moveQueue`. */
  readonly step: string;
};

/** The result of `moveQueue`. */
export type MoveResult = {
  /** The number of jobs and schedules that this call has moved. */
  readonly moved: number;
  /** All schedules and all unfinished or failed jobs that were still in Redis when the call ended. */
  readonly left: readonly LeftInRedis[];
  /** How options without an exact equivalent were translated, and what to set in their place. */
  readonly notes: readonly string[];
};

/**
 * Moves the waiting, delayed and failed jobs and the job schedulers of `bullQueue` to `queue`.
 * Anything that it does not fully understand stays in Redis, and is listed in `left`.
 *
 * BullMQ's producers and workers can keep running, and each job runs in only one of the two
 * systems. If the call fails or its process is killed, call it again. Requires feature level 3.
 */
export async function moveQueue<Data, Result>(
  bullQueue: BullQueue,
  queue: Queue<Data, Result>,
  options: MoveOptions = {},
): Promise<MoveResult> {
  const { wrapData, onProgress = () => undefined } = checkMoveOptions(options);
  const redis = await RedisQueue.open(bullQueue);
  if (typeof queue?.startImport !== "function")
    throw moveError("the second argument must be the result of `boat.queue(name)`");
  const into = queue.startImport();
  const found = await redis.describe();
  if (!found.isUsed)
    throw moveError(
      `Redis has never had a job or schedule under ${JSON.stringify(redis.prefix)}. Check the queue's name, its \`prefix\` and the connection's database`,
    );
  const isFirstCall = found.state["source"] === undefined;
  const followsScript = isFirstCall && (await hasScriptTraces(found, into));
  if (wrapData === undefined && (followsScript || found.state["wrapped"]))
    throw moveError(
      "an earlier move has wrapped the data of jobs as `{ name, data }`. Pass `wrapData: true` if your handler expects that form, and `wrapData: false` otherwise",
    );

  // Copy each pause only once, so that a later call does not undo the user's `resume`.
  const isPaused = found.meta["paused"] !== undefined;
  if (isPaused && !found.state["paused"]) await queue.pause();
  const flags = [isPaused, wrapData].map((flag) => (flag ? "1" : ""));
  const position = await into.start(await redis.run("saveState", [into.newId(), ...flags]));
  const hasJob = async (id: string): Promise<boolean> => (await queue.get(id)) !== null;
  await undoScriptHolds(found, { redis, into, hasJob });

  const target = { defaults: queue.defaults, wrapsData: wrapData === true };
  const stateOf = async (id: string): Promise<JobState | undefined> => (await queue.get(id))?.state;
  const move = new Move({ redis, into, target, stateOf, onProgress }, position);
  await noteQueueSettings(found.meta, queue, move.notes);
  const left = await move.run();
  return { moved: move.moved, left, notes: [...move.backoffs.toNotes(), ...move.notes.toArray()] };
}

function checkMoveOptions(options: MoveOptions): MoveOptions {
  if (typeof options !== "object" || options === null)
    throw moveError("the options must be an object");
  const types: Readonly<Record<string, string>> = { wrapData: "boolean", onProgress: "function" };
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(types, name))
      throw moveError(`\`${name}\` is unknown; the options are wrapData and onProgress`);
    if (value !== undefined && typeof value !== types[name])
      throw moveError(`\`${name}\` must be a ${types[name]}`);
  }
  return options;
}

async function noteQueueSettings(
  { paused, concurrency, max, duration }: Fields,
  queue: Pick<Queue, "summary">,
  notes: Notes,
): Promise<void> {
  if ((paused ?? concurrency ?? max) === undefined) return;
  const { isPaused, limits } = await queue.summary();
  if (paused !== undefined && isPaused)
    notes.add("The queue is paused, as in BullMQ. Call `queue.resume()` to run its jobs");
  if (concurrency !== undefined && limits?.running === undefined)
    notes.add(
      `The global concurrency is not moved. Pass \`running: ${concurrency}\` to \`setLimits\``,
    );
  if (max !== undefined && limits?.rate === undefined)
    notes.add(
      `The global rate limit is not moved. Pass \`rate: { jobs: ${max}, windowMs: ${duration} }\` to \`setLimits\``,
    );
}
