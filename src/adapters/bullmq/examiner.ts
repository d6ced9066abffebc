/**
 * Decides which jobs and schedules can be moved, and why the others stay in Redis. It only reads, so
 * a move and its preview come to the same decisions.
 */
import { BoatError, type Queue, type Schedule } from "../../index.ts";
import type { Imported, ImportedSchedule } from "../../library/queue/job-import.ts";
import { type Conversion, convertJob } from "./jobs.ts";
import type { Notes } from "./notes.ts";
import { Stays } from "./options.ts";
import {
  type Claim,
  type Listing,
  type Read,
  type RedisJob,
  type RedisQueue,
  type RedisSchedule,
  scheduleReference,
} from "./redis-queue.ts";
import {
  type Context,
  convertSchedule,
  describeRenaming,
  explainOldStyle,
  isGeneratedName,
  isOldStyle,
  noOverlapNote,
  removalOf,
  replaceByHand,
  withOverlap,
} from "./schedules.ts";

type Explanation = { readonly reason: string; readonly step: string };
export type Left = Explanation & { readonly kind: Imported["kind"]; readonly id: string };

/** `schedule` is the schedule in Redis from which the item was converted, if any. */
export type Candidate = Claim & { readonly schedule?: RedisSchedule };
type Source = Pick<RedisQueue, "readJobs">;

export type ExaminerParts = Context & {
  readonly queue: Pick<Queue, "get" | "schedules">;
  readonly notes: Notes;
};

const letFinish = "let the BullMQ workers finish it";
const running: Explanation = { reason: "it is running", step: letFinish };
const arrived: Explanation = {
  reason: "it was added or changed during the move",
  step: "call `moveQueue` again",
};
const locked: Explanation = {
  ...running,
  step: "call `moveQueue` again when its lock has expired, by default 30 s after its worker stopped",
};

const texts = {
  restarted:
    "A job that was running when its BullMQ worker stopped starts again from the beginning",
  stalled:
    "The lock of a running job has expired. If all BullMQ workers have stopped, pass `stalled: true` to move it",
  oldStyle:
    "Old-style repeatable jobs move only with `repeatables: true`. Otherwise, they run in BullMQ until you remove them, and a `repeat` call starts a new interval",
  replaced:
    "BullMQ's schedule is deleted, although it differs from the one with the same name in rusty-boat",
} as const;

export class Examiner {
  /** The equivalents of the old-style repeatable jobs that stay only for lack of `repeatables`. */
  readonly repeatables: ImportedSchedule[] = [];
  readonly #parts: ExaminerParts;
  /** Why each job or schedule that has been examined stays in Redis. */
  readonly #reasons = {
    job: new Map<string, Explanation>(),
    schedule: new Map<string, Explanation>(),
  };
  /** The listed jobs that seemed to have completed when they were read. */
  readonly #ended = new Set<string>();
  /** The ID of the next job of each schedule, by the schedule's ID. */
  readonly #nextJobs = new Map<string, string>();
  #ownSchedules: Promise<readonly Schedule[]> | undefined;

  constructor(parts: ExaminerParts) {
    this.#parts = parts;
  }

  /** Returns whether everything in the listing is known to stay. */
  hasExplained(listing: Listing): boolean {
    const { jobs, schedules } = this.#unexplained(listing);
    return jobs.length + schedules.length === 0;
  }

  /** Yields batches of the listed items that can be moved. `source` is Redis or a view of it. */
  async *examine(
    listing: Listing,
    source: Source = this.#parts.redis,
  ): AsyncGenerator<Candidate[]> {
    const { jobs, schedules } = this.#unexplained(listing);
    const stalled = new Set(listing.stalled);
    const movable = async (all: Promise<Candidate | null>[]): Promise<Candidate[]> =>
      (await Promise.all(all)).filter((candidate) => candidate !== null);
    for await (const batch of source.readJobs(jobs))
      yield movable(batch.map((job) => this.#examineJob(job, stalled.has(job.id))));
    for await (const batch of this.#parts.redis.readSchedules(
      schedules.map((id) => this.#referenceOf(id)),
    ))
      yield movable(batch.map((one) => this.#examineSchedule(one, stalled.has(one.job.id))));
  }

  #referenceOf(scheduleId: string): string {
    return scheduleReference(scheduleId, this.#nextJobs.get(scheduleId));
  }

  #unexplained({ jobs, stalled, schedules }: Listing): Pick<Listing, "jobs" | "schedules"> {
    const wanted = this.#parts.options.stalled ? [...stalled, ...jobs] : jobs;
    return {
      jobs: wanted.filter((id) => !this.#reasons.job.has(id)),
      schedules: schedules.filter((id) => !this.#reasons.schedule.has(id)),
    };
  }

  explain(listing: Listing): Left[] {
    const { options, notes } = this.#parts;
    const stalled = new Set(listing.stalled);
    if (!options.stalled && stalled.size > 0) notes.add(texts.stalled);
    const describe = (kind: Left["kind"], id: string): Left => ({
      kind,
      id,
      ...(this.#reasons[kind].get(id) ?? arrived),
    });
    const describeRunning = (id: string): Left => {
      if (!options.stalled) return { kind: "job", id, ...running };
      return stalled.has(id) ? describe("job", id) : { kind: "job", id, ...locked };
    };
    return [
      ...listing.schedules.map((id) => describe("schedule", id)),
      ...listing.jobs.map((id) => describe("job", id)),
      ...listing.running.map(describeRunning),
    ];
  }

  async #examineJob(job: Read<RedisJob>, isStalled: boolean): Promise<Candidate | null> {
    const { into, target, options } = this.#parts;
    const { id, state, fields, digest } = job;
    const hasEnded = fields["opts"] === undefined || fields["finishedOn"] !== undefined;
    // Usually the job has completed since it was listed. If the next pass lists it again, Redis may
    // have evicted its data.
    if (hasEnded && state === "wait" && !this.#ended.delete(id)) {
      this.#ended.add(id);
      return null;
    }
    if (job.isNextRun) this.#nextJobs.set(fields["rjk"]!, id);
    const removal = `await bullQueue.remove(${JSON.stringify(id)})`;
    const finish = options.stalled ? "start a BullMQ worker, and let it finish the job" : letFinish;
    const step =
      state === "failed"
        ? `it has failed, so retry it in BullMQ, or remove it with: ${removal}`
        : finish;
    const conversion = this.#convert({ kind: "job", id, step }, () => {
      if (fields["opts"] === undefined) throw new Stays("its data is missing", removal);
      return convertJob(job, target, into.now());
    });
    if (conversion === null) return null;
    const { item, backoff, takenMs } = conversion;
    if ((await into.lookUp(item)) === "taken") {
      await this.#explainTakenId(id, step);
      return null;
    }
    const notes = isStalled ? [texts.restarted, ...conversion.notes] : conversion.notes;
    const kind = isStalled ? "stalled" : "job";
    return { kind, reference: id, digest, takenMs, item: { ...item, notes, backoff } };
  }

  async #explainTakenId(id: string, usualStep: string): Promise<void> {
    const state = (await this.#parts.queue.get(id))?.state;
    // The ID has just become free, so the next pass moves the job.
    if (state === undefined) return;
    // A failed job may keep its ID forever, and it is the only kind that `discard` finds by ID.
    const replacement = `to replace the job in rusty-boat with this one, call \`moveQueue\` again after: await queue.discard(${JSON.stringify(id)})`;
    const step = state === "failed" ? `${usualStep}; or, ${replacement}` : usualStep;
    this.#reasons.job.set(id, { reason: `a ${state} job in rusty-boat has its ID`, step });
  }

  async #examineSchedule(
    schedule: Read<RedisSchedule>,
    hasStalled: boolean,
  ): Promise<Candidate | null> {
    const { into, options } = this.#parts;
    const { id, nextAt, digest, job } = schedule;
    if (nextAt === null) return null;
    const isOld = isOldStyle(schedule, this.#parts);
    const step = replaceByHand(id, this.#parts, isOld);
    const conversion = this.#convert({ kind: "schedule", id, step }, () =>
      convertSchedule(schedule, this.#parts),
    );
    if (isOld && !(await this.#mayMoveOldStyle(schedule, conversion?.item, hasStalled)))
      return null;
    if (conversion === null) return null;

    const notes = [...conversion.notes];
    if (await into.hasDifferent(conversion.item)) {
      if (schedule.mayBeEdited) {
        this.#reasons.schedule.set(id, explainEdit(conversion.item.id));
        return null;
      }
      notes.push(texts.replaced);
    }
    const changed = options.overlap && withOverlap(conversion.item, options.overlap, into);
    if (changed === null) notes.push(noOverlapNote);
    // If the schedule's job has started, it stays behind and becomes an ordinary job.
    this.#reasons.job.delete(job.id);
    const renaming = isOld ? describeRenaming(schedule) : undefined;
    const item = { ...(changed ?? conversion.item), notes, renaming, backoff: conversion.backoff };
    return {
      kind: "schedule",
      reference: this.#referenceOf(id),
      digest,
      takenMs: 0,
      item,
      schedule,
    };
  }

  /** Applies the additional rules for old-style repeatable jobs. `item` is the equivalent, if any. */
  async #mayMoveOldStyle(
    schedule: RedisSchedule,
    item: ImportedSchedule | undefined,
    hasStalled: boolean,
  ): Promise<boolean> {
    const { options, notes } = this.#parts;
    const { id, job } = schedule;
    const twin = item && (await this.#findTwin(item));
    if (twin !== undefined) {
      const reason = `it is an old-style repeatable job, and schedule ${JSON.stringify(twin)} in rusty-boat already adds the same jobs`;
      this.#reasons.schedule.set(id, { reason, step: removalOf(id, this.#parts, true) });
      return false;
    }
    // A worker that has just started a run would add the next one even without the schedule.
    if (options.repeatables) return job.fields["processedOn"] === undefined || hasStalled;
    // The explanation parses the job, so it can fail in the same ways as a conversion.
    this.#convert({ kind: "schedule", id, step: replaceByHand(id, this.#parts, true) }, () => {
      throw explainOldStyle(schedule, this.#parts);
    });
    if (item !== undefined) {
      this.repeatables.push(item);
      notes.add(texts.oldStyle, item.id);
    }
    return false;
  }

  /** Returns the name under which the application has already created the same schedule, if any. */
  async #findTwin({ id, data, options }: ImportedSchedule): Promise<string | undefined> {
    const { queue, into } = this.#parts;
    // A repeatable job with its own key is distinct from all others, however similar they are.
    if (!isGeneratedName(id)) return undefined;
    this.#ownSchedules ??= queue
      .schedules()
      .then((all) => all.filter(({ name }) => !isGeneratedName(name)));
    const timing = into.normalize(options);
    const json = JSON.stringify(data);
    const isTwin = (own: Schedule): boolean =>
      (own.jobName ?? own.name) === options.name &&
      (["cron", "timeZone", "everyMs"] as const).every((field) => own[field] === timing[field]) &&
      JSON.stringify(own.data) === json;
    return (await this.#ownSchedules).find(isTwin)?.name;
  }

  /** Returns the validated conversion, or records why the item stays and returns null. */
  #convert<Result extends Conversion>(
    { kind, id, step }: Omit<Left, "reason">,
    convert: () => Result,
  ): Result | null {
    try {
      const conversion = convert();
      this.#parts.into.check(conversion.item);
      return conversion;
    } catch (error) {
      this.#reasons[kind].set(id, { reason: reasonOf(error), step: stepOf(error) ?? step });
      return null;
    }
  }
}

const explainEdit = (name: string): Explanation => ({
  reason:
    "it was saved again after an earlier call, and differs from the schedule in rusty-boat, so both now run",
  step: `remove it from BullMQ; or, to replace the schedule in rusty-boat with this one, call \`moveQueue\` again after: await queue.removeSchedule(${JSON.stringify(name)})`,
});

const stepOf = (error: unknown): string | undefined =>
  error instanceof Stays ? error.step : undefined;

function reasonOf(error: unknown): string {
  if (error instanceof Stays) return error.message;
  if (error instanceof SyntaxError) return "it is not stored as valid JSON";
  if (!(error instanceof BoatError)) throw error;
  return `rusty-boat rejects it: ${error.message.replace(/^\w+: /, "")}`;
}
