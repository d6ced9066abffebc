/** Works out what a move would do, and which calls the application needs. Nothing is written. */

import { predictFit, Size } from "../../backup/restore/fit.ts";
import { formatBytes } from "../../base/byte-size.ts";
import type { QueueLimits } from "../../index.ts";
import type { ImportedSchedule } from "../../library/queue/job-import.ts";
import type { StoreSpace } from "../../library/status.ts";
import { floorLevel } from "../../machine/feature-level.ts";
import { type LeaseId, noLease } from "../../operations/command.ts";
import { type Candidate, Examiner, type ExaminerParts, type Left } from "./examiner.ts";
import { needsRate, translateLimits } from "./limits.ts";
import { outcomeNotes } from "./move.ts";
import { nameOf } from "./notes.ts";
import { findBackoff } from "./options.ts";
import type { Description, HeldItem, Listing, Read, RedisJob } from "./redis-queue.ts";
import { formatRepeat, withOverlap } from "./schedules.ts";

type Parts = ExaminerParts & {
  readonly found: Description;
  /** The limits that the queue already has in rusty-boat. */
  readonly limits: QueueLimits;
  readonly space: StoreSpace | null;
};

type Outcome = {
  readonly moved: number;
  readonly left: Left[];
  readonly preview: {
    needsRate?: true;
    fits: boolean | null;
    bytes: number;
    beforeMove: string[];
    afterMove: string[];
  };
};

const texts = {
  worker:
    "The options of BullMQ's workers are not stored in Redis. Before the move, pass a worker's `limiter` to `setLimits` as `rate: { jobs: max, windowMs: duration }`, and its `concurrency` to `work`. Its `removeOnComplete` and `removeOnFail` become `keepIdMs` and `keepFailedMs` in the queue's `defaults`: 0 for `true`, and `age * 1000` for an age. Pass their counts to `work` as `keepCompletedCount` and `keepFailedCount`",
  backoff:
    "The preview sees only the backoffs of the unfinished and failed jobs, and the `defaultJobOptions` of the queue that you pass",
  limits:
    "Each system counts only its own jobs toward a limit, so together they can reach twice the limit during the move",
  overlap:
    'With the default `overlap: "wait"`, at most one run of a schedule waits, as in BullMQ. However, it also waits for the previous run and its retries, whereas BullMQ starts it as soon as a worker is free',
  zone: "A schedule without `tz` gets the time zone of this process, so your BullMQ workers must use the same zone",
} as const;

/** In a `Size`, a key with this lease counts as a key with a TTL. */
const ttlLease = 1 as LeaseId;

export class Preview {
  readonly #parts: Parts;
  readonly #size: Size;
  /** The IDs of everything that the move would take out of Redis. */
  readonly #gone = { jobs: new Set<string>(), schedules: new Set<string>() };
  /** The `repeat` call for each schedule name. */
  readonly #repeats = new Map<string, string>();
  #moved = 0;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#size = this.#newSize();
  }

  async run(): Promise<Outcome> {
    const { redis, notes, found, limits } = this.#parts;
    notes.add(texts.worker);
    notes.add(texts.backoff);
    this.#noteAttempts();
    const beforeMove = this.#limitCalls();
    await this.#countHeld();

    const examiner = new Examiner(this.#parts);
    // The second pass finds the runs that moved schedules leave behind, and the jobs without data.
    let listing = await redis.list();
    for (let pass = 0; pass < 2; pass++) {
      for await (const candidates of examiner.examine(listing, this))
        await Promise.all(candidates.map((candidate) => this.#take(candidate)));
      listing = this.#withoutGone(await redis.list());
    }
    for (const item of examiner.repeatables) this.#addRepeat(item);
    await this.#addBackoffs([...listing.jobs, ...listing.running]);

    const backoff = notes.backoffs.describe();
    beforeMove.push(`await queue.work(handler${backoff ? `, { ${backoff.option} }` : ""});`);
    const afterMove = [...this.#repeats.values()].sort();
    const rate = needsRate(found, limits) && ({ needsRate: true } as const);
    const preview = { ...rate, ...this.#fit(), beforeMove, afterMove };
    return { moved: this.#moved, left: examiner.explain(listing), preview };
  }

  /** Reads jobs as if the schedules that have been counted were no longer in Redis. */
  async *readJobs(ids: readonly string[]): AsyncGenerator<Read<RedisJob>[]> {
    for await (const batch of this.#parts.redis.readJobs(ids))
      yield batch.flatMap((job) => {
        if (!job.isNextRun || !this.#gone.schedules.has(job.fields["rjk"]!)) return job;
        if (job.fields["processedOn"] !== undefined) return { ...job, isNextRun: false };
        // A run that has not started is deleted with its schedule.
        this.#gone.jobs.add(job.id);
        return [];
      });
  }

  #withoutGone(listing: Listing): Listing {
    const remains = (id: string): boolean => !this.#gone.jobs.has(id);
    return {
      ...listing,
      jobs: listing.jobs.filter(remains),
      running: listing.running.filter(remains),
      stalled: listing.stalled.filter(remains),
      schedules: listing.schedules.filter((id) => !this.#gone.schedules.has(id)),
    };
  }

  #noteAttempts(): void {
    const { redis, target, notes } = this.#parts;
    const theirs = Number(Object(redis.defaultJobOptions).attempts) || 1;
    if (target.defaults.attempts !== undefined || theirs === 3) return;
    notes.add(
      `Moved jobs keep their \`attempts\`, but new jobs get 3 by default, instead of ${theirs} in BullMQ. To keep that, pass \`defaults: { attempts: ${theirs} }\` to \`boat.queue\``,
    );
  }

  #limitCalls(): string[] {
    const { found, notes } = this.#parts;
    const theirs = translateLimits(found.meta);
    if (Object.keys(theirs).length === 0) return [];
    notes.add(texts.limits);
    return [`await queue.setLimits(${JSON.stringify(theirs)});`];
  }

  /** Includes the batch that an interrupted move has left on hold, which may be committed already. */
  async #countHeld(): Promise<void> {
    const { redis, into, found } = this.#parts;
    const batch = await redis.readHeld();
    if (batch === null) return;
    const { batchId } = await into.refresh({ key: into.sourceKey(found.state["source"]!) });
    for (const item of batch.items) this.#describe(item);
    if (batchId !== batch.id) await Promise.all(batch.items.map((item) => this.#count(item)));
  }

  async #take({ item, schedule }: Candidate): Promise<void> {
    if (schedule === undefined) this.#gone.jobs.add(item.id);
    else {
      const { id, fields } = schedule;
      this.#gone.schedules.add(id);
      if (fields["pattern"] && !fields["tz"]) this.#parts.notes.add(texts.zone, item.id);
    }
    this.#describe(item);
    await this.#count(item);
  }

  #describe(item: HeldItem): void {
    this.#parts.notes.addItem(item);
    if (item.kind === "schedule") this.#addRepeat(item);
  }

  async #count(item: HeldItem): Promise<void> {
    const { into, notes } = this.#parts;
    if ((await into.lookUp(item)) === "existing") {
      notes.add(outcomeNotes[item.kind], nameOf(item));
      return;
    }
    this.#moved += 1;
    this.#size.add(
      into.keysOf(item).map((key) => ({ ...key, lease: key.hasTtl ? ttlLease : noLease })),
    );
  }

  #addRepeat(item: ImportedSchedule): void {
    const { into, notes, options, target } = this.#parts;
    const changed = options.overlap && withOverlap(item, options.overlap, into);
    if ((changed?.options.overlap ?? "wait") === "wait") notes.add(texts.overlap);
    this.#repeats.set(item.id, `${formatRepeat(changed ?? item, target.defaults)};`);
  }

  /** Adds the backoffs of the jobs that stay, because the application will add more such jobs. */
  async #addBackoffs(ids: readonly string[]): Promise<void> {
    const { redis, notes } = this.#parts;
    for await (const batch of redis.readJobs(ids))
      for (const { fields } of batch) {
        const backoff = findBackoff(fields["opts"]);
        if (backoff !== undefined) notes.backoffs.add(backoff, fields["name"] ?? "");
      }
  }

  #newSize(): Size {
    return new Size({ level: this.#parts.space?.level ?? floorLevel, becomesTtl: () => true });
  }

  #fit(): Pick<Outcome["preview"], "fits" | "bytes"> {
    const { space, notes } = this.#parts;
    const { bytes } = this.#size;
    const need = `The backlog needs ${formatBytes(bytes)}`;
    if (bytes === 0) return { fits: true, bytes };
    if (space === null) {
      notes.add(`${need}, but no node has reported the store's quota`);
      return { fits: null, bytes };
    }
    const { neededBytesMin } = predictFit(space, { saved: this.#size, replaced: this.#newSize() });
    if (neededBytesMin > space.quotaBytes) {
      const excess = formatBytes(neededBytesMin - space.quotaBytes);
      notes.add(
        `${need}, and would exceed the store's quota by ${excess}. Let BullMQ finish more jobs first, or give the nodes more ${space.resource === "disk" ? "disk space" : "memory"}`,
      );
      return { fits: false, bytes };
    }
    if (!space.usesNamedKey) return { fits: true, bytes };
    notes.add(
      `${need}, which fits into the store. The preview cannot see whether this named key has a smaller quota; an operator finds it in \`boat.namedKeys()\``,
    );
    return { fits: null, bytes };
  }
}
