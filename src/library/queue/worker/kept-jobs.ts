/**
 * Builds the data that is kept after a job completes: the job's record under `id/ID`, and a timer
 * key that says when to delete that record.
 */
import { endNoteMark } from "../../../operations/queues/job-record.ts";
import { delayMsMax } from "../../arguments.ts";
import { type JsonLimit, toJson } from "../../json-value.ts";
import { markAbsolute } from "../../namespace.ts";
import type { AnyTxnStep } from "../../transaction.ts";
import {
  inRealTime,
  type JobEnd,
  type JobRecord,
  keepIdMsDefault,
  type QueueKeys,
} from "../jobs.ts";
import type { Settings } from "./work-options.ts";

const dataBytesMax = 16 << 10;
/** @internal */
export const resultLimit: JsonLimit = {
  lengthMax: 262_144,
  rule: "at most 262144 characters of JSON",
};
const encoder = new TextEncoder();

/**
 * @internal How long a worker with a `keepCompletedCount` keeps a job under `recent/`. In practice,
 * only the count or the size limit (upkeep.ts) deletes such a job.
 */
export const countedKeepMs = delayMsMax;

/**
 * @internal Encodes the record of a completed job. If the job's data is too large, the data is left
 * out. `storedBytes` is the job's size in the store at the time the worker claimed it.
 */
export function encodeCompleted(
  record: JobRecord,
  {
    result,
    end,
    storedBytes,
  }: { readonly result: unknown; readonly end: JobEnd; readonly storedBytes: number },
): Uint8Array {
  const { id, name, failures, addedAt, priority, group, schedule, errors, progress } = record;
  const hasData =
    storedBytes <= dataBytesMax ||
    encoder.encode(JSON.stringify(record.data)).length <= dataBytesMax;
  const fields = {
    id,
    failures,
    expiries: 0,
    name,
    addedAt,
    priority,
    attempts: record.attempts,
    group,
    schedule,
    errors,
    progress,
    end,
    data: hasData ? record.data : undefined,
  };
  return encoder.encode(`${JSON.stringify(fields).slice(0, -1)}${resultField(result)}}`);
}

/**
 * Returns the JSON field for a handler's result. A handler may return a value that is too large or
 * cannot be encoded as JSON. In that case, the function returns a `lostResult` field that states
 * the reason.
 */
function resultField(result: unknown): string {
  if (result === undefined) return "";
  if (typeof result === "boolean" || result === null) return `,"result":${result}`;
  try {
    return `,"result":${toJson(result, { call: "handler", name: "result" }, resultLimit)}`;
  } catch (error) {
    const reason = (error as Error).message.replace("handler: ", "").slice(0, 500);
    return `,"lostResult":${JSON.stringify(reason)}`;
  }
}

/**
 * @internal Encodes a minimal record of a completed job, for use when the store is full. Unless the
 * job's ID is long, writing it does not grow the store.
 */
export function encodeBare({ id, failures, group }: JobRecord, { finishedAt }: JobEnd): Uint8Array {
  const lostResult = "the store was full";
  const fields = { id, failures, expiries: 0, group, end: { finishedAt }, lostResult };
  return encoder.encode(JSON.stringify(fields));
}

/**
 * @internal Encodes what `discard` needs to select a completed job, for use when not even
 * `encodeBare` fits. Clients treat this value like a job whose record was not kept.
 */
export const encodeEnd = ({ group }: JobRecord, { finishedAt }: JobEnd): Uint8Array =>
  encoder.encode(endNoteMark + JSON.stringify({ group, end: { finishedAt } }));

/**
 * @internal Returns the steps that retain a completed job. `value` is the job's encoded record, or
 * null if the record should not be kept. Even without a record, the job's ID stays reserved for
 * `keepIdMs` if the producer asked for that.
 */
export function keepSteps(
  keys: QueueKeys,
  { id, keepIdMs, isRecent }: JobRecord,
  value: Uint8Array | null,
  { keepCompletedCount }: Pick<Settings, "keepCompletedCount">,
): AnyTxnStep[] {
  if (keepIdMs === undefined) return [];
  const recentMs = Number.isFinite(keepCompletedCount) ? countedKeepMs : keepIdMsDefault;
  const delayMs = isRecent && value !== null ? recentMs : keepIdMs;
  if (delayMs === 0) return [markAbsolute({ delete: keys.id + id })];
  const note = markAbsolute({
    schedule: isRecent ? keys.recent : keys.done,
    clock: keys.clock,
    value: isRecent ? [id] : id,
    delayMs,
    ...inRealTime,
  });
  return value === null ? [note] : [markAbsolute({ put: keys.id + id, value }), note];
}

/**
 * @internal Merges the steps of several job completions into one list of steps. The completed jobs
 * share a single key under `recent/`. `at` holds the index of each completion's first step.
 */
export function joinCompletions(
  keys: QueueKeys,
  completions: readonly (readonly AnyTxnStep[])[],
): { readonly steps: AnyTxnStep[]; readonly at: number[] } {
  const steps: AnyTxnStep[] = [];
  const at: number[] = [];
  const ids: string[] = [];
  let note: AnyTxnStep | undefined;
  for (const completion of completions) {
    at.push(steps.length);
    for (const step of completion) {
      if ("schedule" in step && step.schedule === keys.recent) {
        ids.push(...(step.value as string[]));
        note ??= { ...step, value: ids };
      } else steps.push(step);
    }
  }
  return { steps: note === undefined ? steps : [...steps, note], at };
}
