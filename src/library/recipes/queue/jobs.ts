/**
 * The keys of a queue. All begin with `queue/NAME/:`, and no name contains `/:`, so no queue has keys in the ranges of another one.
 * STAMP orders keys by the time at which they are due, and then by arrival (store/schedule.ts).
 *
 *    clock            the time of the queue
 *    waiting/STAMP    a job; due when it may start
 *    running/STAMP    a job that a worker has taken; due when its lease ends
 *    failed/ID        a job that has no attempt left
 *    id/ID            empty; exists while `add` with this id adds nothing
 *    done/STAMP       the id of a completed job; due when `id/ID` is to be deleted
 */
import type { Random } from "../../../base/random.ts";
import { stampBytesMax } from "../../../store/operations/timed-command.ts";
import { argumentError, checkArgument, checkDelay, fieldError } from "../../arguments.ts";
import { type Entry, encodeKey, encodeValue } from "../../entry.ts";
import { checkNameType } from "../../holdings.ts";
import { toJson } from "../../json-value.ts";
import type { TxnTimedStep } from "../../transaction.ts";

/** Options of a new job. */
export type JobOptions = {
  /** While the queue has a job with this id, and for `keepIdMs` after its completion, nothing is added. Default: a random id. */
  readonly id?: string;
  /** The job starts no earlier than after this time, by the clock of the cluster. Default: 0. */
  readonly delayMs?: number;
  /** With `id`: the time for which a completed job is remembered. Default: 300000, five minutes. */
  readonly keepIdMs?: number;
};

/** @internal */
export const jobOptions: readonly (keyof JobOptions)[] = ["id", "delayMs", "keepIdMs"];

/** @internal The value of a job's key, as JSON. */
export type JobRecord = {
  readonly id: string;
  /** Attempts that have thrown. */
  readonly failures: number;
  /** Leases that have ended. */
  readonly expiries: number;
  /** Only if the job has a key `id/ID`. */
  readonly keepIdMs?: number | undefined;
  /** Only in a failed job. */
  readonly error?: string | undefined;
  readonly data: unknown;
};

/** @internal */
export type QueueKeys = Readonly<
  Record<"clock" | "waiting" | "running" | "failed" | "id" | "done", string>
>;

/** @internal */
export const queuesPrefix = "queue/";

/** @internal */
export const nameEnd = "/:";

/** The rest of a transaction is for the keys, the error of a failed job, and the writes of its handler. */
const jobBytesMax = 1_000_000;
/** A job has several keys, and a request can take hundreds of jobs. */
const keyBytesMax = 1024;
const keepIdMsDefault = 300_000;

/** @internal Checks the name. */
export function keysOfQueue(name: string): QueueKeys {
  checkNameType(name, "queue");
  if (name === "") throw argumentError("`name` is empty", "queue", "name-empty");
  checkArgument(!name.includes(nameEnd), `\`name\` must not contain "${nameEnd}"`, "queue");
  const start = queuesPrefix + name + nameEnd;
  const keys = {
    clock: `${start}clock`,
    waiting: `${start}waiting/`,
    running: `${start}running/`,
    failed: `${start}failed/`,
    id: `${start}id/`,
    done: `${start}done/`,
  };
  checkRoom({ call: "queue", name: "name" }, name, encodeKey(keys.waiting).length + stampBytesMax);
  return keys;
}

function checkRoom(argument: { call: string; name: string }, text: string, keyBytes: number): void {
  const excess = keyBytes - keyBytesMax;
  if (excess <= 0) return;
  throw fieldError(
    argument,
    `at most ${encodeKey(text).length - excess} bytes long`,
    "key-too-long",
  );
}

/** @internal */
export function checkJobId(keys: QueueKeys, id: string, call: string): void {
  const isValid = typeof id === "string" && id !== "" && id.isWellFormed();
  checkArgument(isValid, "`id` must be a string that is not empty, without lone surrogates", call);
  checkRoom({ call, name: "id" }, id, encodeKey(keys.failed + id).length);
}

/** @internal Checks the arguments, and returns the step that adds the job. */
export function newJob(
  keys: QueueKeys,
  { data, random }: { readonly data: unknown; readonly random: Random },
  options: JobOptions,
): { readonly id: string; readonly step: TxnTimedStep } {
  const call = "add";
  const isUnique = options.id !== undefined;
  const hex = (): string =>
    random
      .below(2 ** 48)
      .toString(16)
      .padStart(12, "0");
  const { id = hex() + hex(), delayMs = 0, keepIdMs = keepIdMsDefault } = options;
  checkJobId(keys, id, call);
  checkArgument(isUnique || options.keepIdMs === undefined, "`keepIdMs` needs an `id`", call);
  const record: Omit<JobRecord, "data"> = {
    ...{ id, failures: 0, expiries: 0 },
    keepIdMs: isUnique ? checkDelay(keepIdMs, { call, name: "keepIdMs" }) : undefined,
  };
  const argument = { call, name: "data" };
  const json = `${JSON.stringify(record).slice(0, -1)},"data":${toJson(data, argument)}}`;
  const value = encodeValue(json, argument);
  if (value.length > jobBytesMax)
    throw fieldError(
      argument,
      `at most ${jobBytesMax} bytes of JSON, with the id`,
      "value-too-long",
    );
  const step = {
    ...{ schedule: keys.waiting, clock: keys.clock, value },
    delayMs: checkDelay(delayMs, { call, name: "delayMs" }),
  };
  return { id, step: isUnique ? { ...step, unique: keys.id + id } : step };
}

/** @internal Returns null if another program has written the value, and it is no job. */
export function parseJob(entry: Entry): JobRecord | null {
  try {
    const record = entry.json<JobRecord>();
    const { id, failures, expiries, keepIdMs = 0 } = record;
    const areCounts = [failures, expiries, keepIdMs].every(
      (n) => Number.isSafeInteger(n) && n >= 0,
    );
    return typeof id === "string" && id !== "" && areCounts ? record : null;
  } catch {
    return null;
  }
}

/** @internal A failed job in the place of a value that is no job. */
export const malformedJob = (id: string, entry: Entry): JobRecord => ({
  ...{ id, failures: 0, expiries: 0, error: "the value of the key is no job" },
  data: entry.text().slice(0, 100_000),
});
