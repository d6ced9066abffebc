/**
 * Moves a queue in batches. Each batch passes through these states:
 *
 *     read       converted and validated, while BullMQ still owns the items
 *     held       atomically taken from BullMQ, and stored in Redis in converted form
 *     committed  added to rusty-boat, together with the batch's ID
 *     released   deleted from Redis
 *
 * Redis holds at most one batch per queue, and any process that finds it can finish it. A move can
 * therefore be killed at any point, and several moves can run at the same time.
 */
import { BoatError, type JobState } from "../../index.ts";
import type {
  ImportBatch,
  Imported,
  ImportPosition,
  JobImport,
} from "../../library/queue/job-import.ts";
import { Backoffs } from "./backoffs.ts";
import { type Conversion, convertJob, type Target } from "./jobs.ts";
import { Notes } from "./notes.ts";
import { Stays } from "./options.ts";
import type { Listing, Read, RedisJob, RedisQueue, RedisSchedule } from "./redis-queue.ts";
import { convertSchedule, replaceByHand } from "./schedules.ts";

type Explanation = { readonly reason: string; readonly step: string };
type Left = Explanation & { readonly kind: Imported["kind"]; readonly id: string };
type Candidate = Read<Conversion>;

type Parts = {
  readonly redis: RedisQueue;
  readonly into: JobImport;
  readonly target: Target;
  /** Returns the state of a job in rusty-boat, if the job exists. */
  readonly stateOf: (id: string) => Promise<JobState | undefined>;
  readonly onProgress: (moved: number) => void;
};

/** Producers may keep adding jobs, so the move stops after this many passes over the queue. */
const passesMax = 5;

const letFinish = "let the BullMQ workers finish it";
const running: Explanation = { reason: "it is running", step: letFinish };
const arrived: Explanation = {
  reason: "it was added or changed during the move",
  step: "call `moveQueue` again",
};

const outcomeNotes = {
  job: "A job was dropped as a duplicate, because the same job with the same ID is waiting in rusty-boat",
  schedule: "A schedule with the same name already exists in rusty-boat, and was kept as it is",
  renamed: "A job got a new ID, because another job took its ID while it was on hold",
} as const;

export class Move {
  moved = 0;
  readonly notes = new Notes();
  readonly backoffs = new Backoffs();
  readonly #parts: Parts;
  #position: ImportPosition;
  /** Why each job or schedule that has been examined stays in Redis. */
  readonly #reasons = {
    job: new Map<string, Explanation>(),
    schedule: new Map<string, Explanation>(),
  };
  /** The listed jobs that seemed to have completed when they were read. */
  readonly #ended = new Set<string>();
  /** The next job of each schedule, by the schedule's ID. */
  readonly #nextJobs = new Map<string, RedisJob>();

  constructor(parts: Parts, position: ImportPosition) {
    this.#parts = parts;
    this.#position = position;
  }

  /** Moves what can be moved, and returns everything that Redis then still has. */
  async run(): Promise<Left[]> {
    const { redis } = this.#parts;
    for (let pass = 0; ; pass++) {
      const listing = await redis.list();
      if (listing.hasHeld) await this.#finishHeld();
      const jobs = listing.jobs.filter((id) => !this.#reasons.job.has(id));
      const schedules = listing.schedules.filter((id) => !this.#reasons.schedule.has(id));
      if (jobs.length + schedules.length === 0 || pass === passesMax) return this.#explain(listing);
      for await (const batch of redis.readJobs(jobs))
        await this.#transfer(await Promise.all(batch.map((job) => this.#examineJob(job))));
      for await (const batch of redis.readSchedules(schedules))
        await this.#transfer(batch.map((schedule) => this.#examineSchedule(schedule)));
    }
  }

  #explain(listing: Listing): Left[] {
    const describe = (kind: Left["kind"], id: string): Left => ({
      kind,
      id,
      ...(this.#reasons[kind].get(id) ?? arrived),
    });
    return [
      ...listing.schedules.map((id) => describe("schedule", id)),
      ...listing.jobs.map((id) => describe("job", id)),
      ...listing.running.map((id): Left => ({ kind: "job", id, ...running })),
    ];
  }

  async #examineJob(job: Read<RedisJob>): Promise<Candidate | null> {
    const { into, target } = this.#parts;
    const { id, state, fields, digest } = job;
    const hasEnded = fields["opts"] === undefined || fields["finishedOn"] !== undefined;
    // Usually the job has completed since it was listed. If the next pass lists it again, Redis may
    // have evicted its data.
    if (hasEnded && state === "wait" && !this.#ended.delete(id)) {
      this.#ended.add(id);
      return null;
    }
    if (job.isNextRun) this.#nextJobs.set(fields["rjk"]!, job);
    const removal = `await bullQueue.remove(${JSON.stringify(id)})`;
    const step =
      state === "failed"
        ? `it has failed, so retry it in BullMQ, or remove it with: ${removal}`
        : letFinish;
    const conversion = this.#convert({ kind: "job", id, step }, () => {
      if (fields["opts"] === undefined) throw new Stays("its data is missing", removal);
      return convertJob(job, target, into.now());
    });
    if (conversion === null) return null;
    if ((await into.lookUp(conversion.item)) !== "taken") return { ...conversion, digest };
    await this.#explainTakenId(id, step);
    return null;
  }

  async #explainTakenId(id: string, usualStep: string): Promise<void> {
    const state = await this.#parts.stateOf(id);
    // The ID has just become free, so the next pass moves the job.
    if (state === undefined) return;
    // A failed job may keep its ID forever, and it is the only kind that `discard` finds by ID.
    const replacement = `to replace the job in rusty-boat with this one, call \`moveQueue\` again after: await queue.discard(${JSON.stringify(id)})`;
    const step = state === "failed" ? `${usualStep}; or, ${replacement}` : usualStep;
    this.#reasons.job.set(id, { reason: `a ${state} job in rusty-boat has its ID`, step });
  }

  #examineSchedule(schedule: Read<RedisSchedule>): Candidate | null {
    const { id, nextAt, digest, job } = schedule;
    if (nextAt === null) return null;
    const step = replaceByHand(id, this.#parts);
    const conversion = this.#convert({ kind: "schedule", id, step }, () =>
      convertSchedule(schedule, this.#nextJobs.get(id), this.#parts),
    );
    // If the schedule's job has started, it stays behind and becomes an ordinary job.
    if (conversion !== null) this.#reasons.job.delete(job.id);
    return conversion && { ...conversion, digest };
  }

  /** Returns the validated conversion, or records why the item stays and returns null. */
  #convert({ kind, id, step }: Omit<Left, "reason">, convert: () => Conversion): Conversion | null {
    try {
      const conversion = convert();
      this.#parts.into.check(conversion.item);
      return conversion;
    } catch (error) {
      this.#reasons[kind].set(id, { reason: reasonOf(error), step: stepOf(error) ?? step });
      return null;
    }
  }

  async #transfer(examined: readonly (Candidate | null)[]): Promise<void> {
    const { redis, into } = this.#parts;
    const candidates = examined.filter((candidate) => candidate !== null);
    if (candidates.length === 0) return;
    let batch = await redis.claim(into.newId(), candidates);
    for (; batch === null; batch = await redis.claim(into.newId(), candidates))
      await this.#finishHeld();
    if (batch.items.length === 0) return;
    const claimed = new Set(batch.items);
    for (const { item, notes, backoff } of candidates) {
      if (!claimed.has(item)) continue;
      for (const note of notes) this.notes.add(note, nameOf(item));
      if (backoff !== undefined) this.backoffs.add(backoff, item.options.name ?? "");
    }
    if (!(await this.#commit(batch))) await this.#finishHeld();
  }

  /** Finishes the batch that is on hold, if there is one. */
  async #finishHeld(): Promise<void> {
    const { redis, into } = this.#parts;
    for (;;) {
      this.#position = await into.refresh(this.#position);
      const batch = await redis.readHeld();
      if (batch === null || (await this.#commit(batch))) return;
    }
  }

  /** Commits and releases a batch. Returns false if another move has committed a batch meanwhile. */
  async #commit(batch: ImportBatch): Promise<boolean> {
    const { redis, into, onProgress } = this.#parts;
    if (this.#position.batchId !== batch.id) {
      const outcomes = await into.commit(batch, this.#position).catch((error: unknown) => {
        if (error instanceof BoatError)
          error.message += `. ${batch.items.length} jobs or schedules are on hold in Redis until you call \`moveQueue\` again`;
        throw error;
      });
      if (outcomes === null) return false;
      for (const [at, item] of batch.items.entries()) {
        const outcome = outcomes[at]!;
        if (outcome !== "existing") this.moved += 1;
        if (outcome !== "added")
          this.notes.add(outcomeNotes[outcome === "renamed" ? outcome : item.kind], nameOf(item));
      }
      this.#position = await into.refresh(this.#position);
    }
    await redis.run("release", [batch.id]);
    onProgress(this.moved);
    return true;
  }
}

const nameOf = (item: Imported): string =>
  item.kind === "schedule" ? item.id : (item.options.name ?? "");

const stepOf = (error: unknown): string | undefined =>
  error instanceof Stays ? error.step : undefined;

function reasonOf(error: unknown): string {
  if (error instanceof Stays) return error.message;
  if (error instanceof SyntaxError) return "it is not stored as valid JSON";
  if (!(error instanceof BoatError)) throw error;
  return `rusty-boat rejects it: ${error.message.replace(/^\w+: /, "")}`;
}
