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
import { BoatError } from "../../index.ts";
import type { ImportPosition } from "../../library/queue/job-import.ts";
import { Examiner, type ExaminerParts, type Left } from "./examiner.ts";
import { nameOf } from "./notes.ts";
import type { Claim, HeldBatch } from "./redis-queue.ts";

type Parts = ExaminerParts & { readonly onProgress: (moved: number) => void };

/** Producers may keep adding jobs, so the move stops after this many passes over the queue. */
const passesMax = 5;

export const outcomeNotes = {
  job: "A job was dropped as a duplicate, because the same job with the same ID is waiting in rusty-boat",
  schedule: "A schedule with the same name already exists in rusty-boat, and was kept as it is",
  renamed: "A job got a new ID, because another job took its ID while it was on hold",
} as const;

export class Move {
  moved = 0;
  readonly #parts: Parts;
  #position: ImportPosition;
  /** The ID of the last batch whose notes have been collected. */
  #notedBatch: string | undefined;

  constructor(parts: Parts, position: ImportPosition) {
    this.#parts = parts;
    this.#position = position;
  }

  /** Moves what can be moved, and returns everything that Redis then still has. */
  async run(): Promise<Left[]> {
    const { redis } = this.#parts;
    const examiner = new Examiner(this.#parts);
    for (let pass = 0; ; pass++) {
      const listing = await redis.list();
      if (listing.hasHeld) await this.#finishHeld();
      if (examiner.hasExplained(listing) || pass === passesMax) return examiner.explain(listing);
      for await (const claims of examiner.examine(listing)) await this.#transfer(claims);
    }
  }

  async #transfer(candidates: readonly Claim[]): Promise<void> {
    const { redis, into } = this.#parts;
    if (candidates.length === 0) return;
    let batch = await redis.claim(into.newId(), candidates);
    for (; batch === null; batch = await redis.claim(into.newId(), candidates))
      await this.#finishHeld();
    if (batch.items.length === 0) return;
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
  async #commit(batch: HeldBatch): Promise<boolean> {
    const { redis, into, notes, onProgress } = this.#parts;
    if (this.#notedBatch !== batch.id) for (const item of batch.items) notes.addItem(item);
    this.#notedBatch = batch.id;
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
          notes.add(outcomeNotes[outcome === "renamed" ? outcome : item.kind], nameOf(item));
      }
      this.#position = await into.refresh(this.#position);
    }
    await redis.run("release", [batch.id]);
    onProgress(this.moved);
    return true;
  }
}
