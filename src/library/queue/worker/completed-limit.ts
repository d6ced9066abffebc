/**
 * Discards a queue's oldest completed jobs, for `keepCompletedCount`. count-limit.ts decides when.
 *
 * The notes that list completed jobs (completed-jobs.ts) are sorted by expiry. If jobs differ in
 * `keepIdMs`, that is not the order of completion, which only a scan of all notes reveals. Later
 * notes are always newer than the scanned ones, so one scan serves many rounds.
 */
import { arrivalOfStamp } from "../../../operations/queues/queue-keys.ts";
import type { ReadOptions } from "../../calls.ts";
import type { JobTransaction } from "../../conditional-requests.ts";
import type { Entry } from "../../entry.ts";
import { deletionOf } from "../completed-jobs.ts";
import { countCompleted, idsOfNote, presentRevision } from "../jobs.ts";
import type { LimitedQueue, RoundOutcome } from "./count-limit.ts";

/** The jobs that one commit deletes. A larger backlog takes several rounds. */
const roundJobsMax = 1000;
/** Bounds the total length of the IDs in that commit. */
const roundIdLengthMax = 100_000;
const rememberedNotesMax = 20_000;

/** The queue at one revision. `pageNotes` is the number of notes to read in one request. */
type Snapshot = LimitedQueue & { readonly read: ReadOptions; readonly pageNotes: number };

/** @internal */
export class CompletedExcess {
  /** The keys of the oldest notes at the last scan, newest first. Some may be gone by now. */
  #oldest: string[] = [];

  /**
   * Counts and chooses the jobs at a single revision. Workers that do this concurrently therefore
   * choose the same jobs, and together never discard too many.
   */
  async discard(queue: LimitedQueue): Promise<RoundOutcome> {
    const { root, keys, limits, jobsMax } = queue;
    const read = { ...limits, at: await presentRevision(root, keys.all, limits) };
    const excess = (await countCompleted(root, keys, read)) - jobsMax;
    if (excess <= 0) return "done";
    const wanted = Math.min(excess, roundJobsMax);
    const deletions: JobTransaction[] = [];
    let jobs = 0;
    let idLength = 0;
    for await (const note of this.#oldestNotes({ ...queue, read, pageNotes: wanted })) {
      const ids = idsOfNote(keys, note).slice(0, wanted - jobs);
      deletions.push(deletionOf(keys, note, ids));
      jobs += ids.length;
      idLength += note.key.length + note.bytes.length + ids.length * keys.id.length;
      if (jobs === wanted || idLength >= roundIdLengthMax) break;
    }
    const deleted = await root.txnEach(deletions, limits);
    return deleted < deletions.length || (jobs > 0 && jobs < excess) ? "unfinished" : "done";
  }

  /**
   * Yields the oldest notes of the snapshot, in order. A key is forgotten only once its note is seen
   * to be gone, because a commit can fail, or delete only some of a note's jobs.
   */
  async *#oldestNotes(snapshot: Snapshot): AsyncGenerator<Entry, undefined> {
    const reader = new NoteReader(snapshot);
    while (this.#oldest.length > 0 && (await reader.get(this.#oldest.at(-1)!)) === undefined)
      this.#oldest.pop();
    if (this.#oldest.length < snapshot.pageNotes) this.#oldest = await scanOldest(snapshot);
    for (let at = this.#oldest.length - 1; at >= 0; at--) {
      const note = await reader.get(this.#oldest[at]!);
      if (note !== undefined) yield note;
    }
  }
}

/** Returns the keys of the oldest notes, newest first. */
async function scanOldest({ root, keys, read }: Snapshot): Promise<string[]> {
  let notes: { readonly key: string; readonly arrival: string }[] = [];
  const keepOldest = (): void => {
    notes = notes.sort((a, b) => (a.arrival < b.arrival ? -1 : 1)).slice(0, rememberedNotesMax);
  };
  for (const prefix of [keys.done, keys.recent])
    for await (const page of root.pages({ prefix }, { ...read, keysOnly: true })) {
      for (const { key } of page)
        notes.push({ key, arrival: arrivalOfStamp(key.slice(prefix.length)) });
      if (notes.length >= 2 * rememberedNotesMax) keepOldest();
    }
  keepOldest();
  return notes.map(({ key }) => key).reverse();
}

/** Reads notes a page at a time, because the next oldest note is usually the next key. */
class NoteReader {
  readonly #snapshot: Snapshot;
  readonly #notes = new Map<string, Entry>();
  /** The ranges of keys that have been read, including both ends. */
  readonly #ranges: { readonly from: string; readonly last: string }[] = [];

  constructor(snapshot: Snapshot) {
    this.#snapshot = snapshot;
  }

  async get(key: string): Promise<Entry | undefined> {
    if (!this.#ranges.some(({ from, last }) => from <= key && key <= last)) {
      const { root, keys, read } = this.#snapshot;
      const prefix = key.startsWith(keys.done) ? keys.done : keys.recent;
      const page = await root.list(
        { prefix, from: key },
        { ...read, limit: this.#snapshot.pageNotes },
      );
      for (const note of page) this.#notes.set(note.key, note);
      this.#ranges.push({ from: key, last: page.hasMore ? page.at(-1)!.key : `${prefix}~` });
    }
    return this.#notes.get(key);
  }
}
