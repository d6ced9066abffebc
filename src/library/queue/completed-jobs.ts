/**
 * Deletes completed jobs. Each one is listed in a *note*, which is a key under `done/` or `recent/`.
 * A job must leave its note in the same commit. Otherwise, the note would later delete another job
 * with the same ID.
 */
import { formatDue } from "../../operations/queues/timed-steps.ts";
import type { CallOptions } from "../calls.ts";
import type { JobTransaction } from "../conditional-requests.ts";
import type { Entry } from "../entry.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Range } from "../range.ts";
import type { StoredJob } from "./job-types.ts";
import { idsOfNote, type QueueKeys } from "./jobs.ts";
import { findJob } from "./questions.ts";

/** How far a note's due time can be from its job's expiry, when both are read from the store. */
const dueToleranceMs = 50;

const finishOf = ({ record }: StoredJob): number | undefined => record.end?.finishedAt;

/**
 * @internal Returns the transaction that deletes the given jobs of a note, unless the note has
 * changed. The note keeps its other jobs.
 */
export function deletionOf(keys: QueueKeys, note: Entry, ids: readonly string[]) {
  const deleted = new Set(ids);
  const kept = idsOfNote(keys, note).filter((id) => !deleted.has(id));
  return {
    if: [{ key: note.key, revision: note.revision }],
    do: [
      kept.length === 0 ? { delete: note.key } : { put: note.key, value: kept },
      ...ids.map((id) => ({ delete: keys.id + id })),
    ],
    keepsExpiry: true,
  } satisfies JobTransaction;
}

/**
 * @internal Deletes the job with this ID if it has completed, and returns whether it did. `isMeant`
 * can spare the job.
 */
export async function discardCompletedJob(
  root: KeyCalls,
  keys: QueueKeys,
  { id, isMeant }: { readonly id: string; readonly isMeant?: (job: StoredJob) => boolean },
  options: CallOptions,
): Promise<boolean> {
  const { job } = await findJob(root, keys, id, options);
  if (job?.place !== "completed" || isMeant?.(job) === false) return false;
  let note = await findNote(root, keys, job.entry, options);
  // If the job has been deleted meanwhile, the note belongs to a later job with the same ID.
  const { job: current } = await findJob(root, keys, id, options);
  if (current?.place !== "completed" || finishOf(current) !== finishOf(job)) return false;
  // The commit fails only if some of the note's jobs have been deleted, so the loop ends.
  while (note !== null && idsOfNote(keys, note).includes(id)) {
    if ((await root.txnEach([deletionOf(keys, note, [id])], options)) > 0) return true;
    note = await root.get(note.key, options);
  }
  return false;
}

/**
 * A note is due when its jobs expire, so it is normally found in a narrow range of keys. If it is
 * not, for example because the job completed below feature level 10, all notes are searched.
 */
async function findNote(
  root: KeyCalls,
  keys: QueueKeys,
  { key, expiresAt }: Entry,
  options: CallOptions,
): Promise<Entry | null> {
  const id = key.slice(keys.id.length);
  const prefixes = [keys.done, keys.recent];
  const ranges: Range[] = prefixes.map((prefix) => ({ prefix }));
  if (expiresAt !== undefined) {
    const { realTime, unixMs } = await root.readTime(options);
    const due = realTime + expiresAt - unixMs;
    const [from, to] = [due - dueToleranceMs, due + dueToleranceMs].map(formatDue);
    ranges.unshift(...prefixes.map((prefix) => ({ prefix, from: prefix + from, to: prefix + to })));
  }
  for (const range of ranges)
    for await (const page of root.pages(range, { ...options, live: true })) {
      const note = page.find((one) => idsOfNote(keys, one).includes(id));
      if (note !== undefined) return note;
    }
  return null;
}
