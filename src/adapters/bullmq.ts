/** Moves the jobs and schedules of a BullMQ queue to rusty-boat. BullMQ itself is not imported. */

import { toSafeMessage } from "../base/safe-message.ts";
import { BoatError, type Overlap, type Queue } from "../index.ts";
import { checkMissingValues } from "../internal.ts";
import { formatLimits, planLimits } from "./bullmq/limits.ts";
import { Move } from "./bullmq/move.ts";
import { Notes } from "./bullmq/notes.ts";
import { findBackoff } from "./bullmq/options.ts";
import { Preview } from "./bullmq/preview.ts";
import { moveError, RedisQueue } from "./bullmq/redis-queue.ts";

/** A `Queue` of BullMQ 5 or 6. */
export type BullQueue = { readonly name: string; readonly toKey: (type: string) => string };

/** Options for `moveQueue`. */
export type MoveOptions = {
  /** If true, nothing changes in either system, and the result has a `preview`. Default: false. */
  readonly dryRun?: boolean;
  /** If true, old-style repeatable jobs move too, with their next run. Default: false. */
  readonly repeatables?: boolean;
  /** The `overlap` of the moved schedules. Default: "wait", which is closest to BullMQ. */
  readonly overlap?: Overlap;
  /**
   * If true, running jobs whose lock has expired move too, and start again from the beginning. Stop
   * all BullMQ workers first. Default: false.
   */
  readonly stalled?: boolean;
  /**
   * If true, each job's data becomes `{ name, data }`. Required if an earlier call has wrapped
   * data. Default: false.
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

/** What to check and to call for a move. */
export type MovePreview = {
  /**
   * Present if a BullMQ worker's `limiter` is active, and the new queue has no `rate` yet. The move
   * fails until it has one.
   */
  readonly needsRate?: true;
  /** Whether the backlog fits into the quota. Null if that is unknown, as under a named key. */
  readonly fits: boolean | null;
  /** The size of the backlog in rusty-boat. */
  readonly bytes: number;
  /** The code that sets the limits, and starts a worker with the backoff. */
  readonly beforeMove: readonly string[];
  /** The code of one `repeat` call for each schedule that has an equivalent. */
  readonly afterMove: readonly string[];
};

/** The result of `moveQueue`. */
export type MoveResult = {
  /** The number of jobs and schedules that this call has moved. */
  readonly moved: number;
  /** All schedules and all unfinished or failed jobs that were still in Redis when the call ended. */
  readonly left: readonly LeftInRedis[];
  /** How options without an exact equivalent were translated, and what to set in their place. */
  readonly notes: readonly string[];
  /** Present with `dryRun`. The other fields then say what the move would do. */
  readonly preview?: MovePreview;
};

/**
 * Moves the waiting, delayed and failed jobs and the job schedulers of `bullQueue` to `queue`.
 * Anything that it does not fully understand stays in Redis, and is listed in `left`.
 *
 * BullMQ's global concurrency and rate limit are copied first. If the backlog could still run faster
 * than BullMQ allows, the call fails before it changes anything.
 *
 * BullMQ's producers and workers can keep running, and each job runs in only one of the two
 * systems. If the call fails or its process is killed, call it again. The error has the `notes` so
 * far.
 */
export async function moveQueue<Data, Result>(
  bullQueue: BullQueue,
  queue: Queue<Data, Result>,
  options: MoveOptions = {},
): Promise<MoveResult> {
  checkMoveOptions(options);
  const redis = await RedisQueue.open(bullQueue);
  if (typeof queue?.startImport !== "function")
    throw moveError("the second argument must be the result of `boat.queue(name)`");
  const defaultBackoff = options.dryRun
    ? findBackoff(JSON.stringify(redis.defaultJobOptions))
    : undefined;
  const notes = new Notes(defaultBackoff);
  try {
    const result = await moveOrPreview({ redis, queue, notes, options });
    return { ...result, notes: notes.toArray() };
  } catch (error) {
    if (error instanceof Error) explainFailure(error, notes.toArray());
    throw error;
  }
}

type Call<Data, Result> = {
  readonly redis: RedisQueue;
  readonly queue: Queue<Data, Result>;
  readonly notes: Notes;
  readonly options: MoveOptions;
};

async function moveOrPreview<Data, Result>(
  call: Call<Data, Result>,
): Promise<Omit<MoveResult, "notes">> {
  const { redis, queue, notes } = call;
  const { dryRun, wrapData, onProgress = () => undefined } = call.options;
  const into = queue.startImport();
  const found = await redis.describe();
  if (!found.isUsed)
    throw moveError(
      `Redis has never had a job or schedule under ${JSON.stringify(redis.prefix)}. Check the queue's name, its \`prefix\` and the connection's database`,
    );
  if (wrapData === undefined && found.state["wrapped"])
    throw moveError(
      "an earlier move has wrapped the data of jobs as `{ name, data }`. Pass `wrapData: true` if your handler expects that form, and `wrapData: false` otherwise",
    );

  // Copy each pause only once, so that a later call does not undo the user's `resume`.
  const isPaused = found.meta["paused"] !== undefined;
  const shouldPause = isPaused && !found.state["paused"];
  const isPausedHere = async (): Promise<boolean> =>
    shouldPause || (await queue.summary()).isPaused;
  const limits = await queue.limits();
  const { missing, obstacles } = await planLimits(found, { limits, isPaused: isPausedHere });
  if (obstacles.length > 0 && !dryRun)
    throw moveError(`this call has moved nothing. ${obstacles.join(". ")}`);
  for (const obstacle of obstacles) notes.addFirst(obstacle);

  if (shouldPause && !dryRun) await queue.pause();
  if (isPaused && (await isPausedHere()))
    notes.add(
      `The queue ${dryRun ? "will be" : "is"} paused, as in BullMQ. Call \`queue.resume()\` to run its jobs`,
    );
  if (Object.keys(missing).length > 0) {
    if (!dryRun) await queue.setLimits(missing);
    notes.add(`BullMQ's global limits are copied: ${JSON.stringify(missing)}`);
  }

  const parts = {
    ...call,
    into,
    target: { defaults: queue.defaults, wrapsData: wrapData === true },
  };
  if (dryRun) return new Preview({ ...parts, found, limits, space: await into.readSpace() }).run();

  const flags = [isPaused, wrapData].map((flag) => (flag ? "1" : ""));
  const source = await redis.run<string>("saveState", [
    into.newId(),
    ...flags,
    formatLimits(found.meta),
  ]);
  const position = await into.start(source);
  const move = new Move({ ...parts, onProgress }, position);
  const left = await move.run();
  return { moved: move.moved, left };
}

/** Adds the notes to the error, because the next call no longer sees the jobs that they are about. */
function explainFailure(error: Error, notes: readonly string[]): void {
  Reflect.set(error, "notes", notes);
  if (!(error instanceof BoatError)) return;
  // The usual advice for a full store would delete the only copy of the moved jobs.
  const text = error.message.replace(
    /delete keys( \(.*?\))?, or /,
    "let the workers finish jobs, or ",
  );
  error.message = notes.length === 0 ? text : `${text}. Notes: ${toSafeMessage(notes.join(" "))}`;
  // Node.js prints the stack of an uncaught error, which begins with the original message.
  error.stack = `${error}${/\n\s+at .*/s.exec(error.stack ?? "")?.[0] ?? ""}`;
}

const optionTypes: Readonly<Record<string, string>> = {
  dryRun: "boolean",
  repeatables: "boolean",
  overlap: "string",
  stalled: "boolean",
  wrapData: "boolean",
  onProgress: "function",
};

function checkMoveOptions(options: MoveOptions): void {
  if (typeof options !== "object" || options === null)
    throw moveError("the options must be an object");
  checkMissingValues(options, Object.keys(optionTypes), "moveQueue");
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(optionTypes, name))
      throw moveError(
        `\`${name}\` is unknown; the options are ${Object.keys(optionTypes).join(", ")}`,
      );
    if (value !== undefined && typeof value !== optionTypes[name])
      throw moveError(`\`${name}\` must be a ${optionTypes[name]}`);
  }
  if (![undefined, "allow", "skip", "wait"].includes(options.overlap))
    throw moveError('`overlap` must be "allow", "skip" or "wait"');
}
