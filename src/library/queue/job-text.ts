/**
 * A job as an operator types, copies or corrects it on the command line or in the web UI: its data
 * as JSON text, and the options of a copy. Text that cannot be stored exactly is refused, because
 * rounding could silently change an ID or an amount.
 */

import { decodeUtf8, fromBinaryString } from "../../base/bytes.ts";
import { errorMessage } from "../../base/error.ts";
import { jsonToken } from "../../base/json-token.ts";
import { RecordFields } from "../../operations/queues/job-record.ts";
import { BoatError, shorten } from "../errors.ts";
import type { StoredJob } from "./job-types.ts";
import { type JobOptions, type JobRecord, nameOf, parseJob } from "./jobs.ts";

const dataError = (message: string): BoatError =>
  new BoatError(message, { code: "value-not-json", applied: "no" });

/** @internal Returns a job's data exactly as it is stored. */
export function dataTextOf({ entry, record }: StoredJob): string {
  const job = `job ${JSON.stringify(record.id)}`;
  if (record.data === undefined) throw dataError(`the data of ${job} was not kept`);
  const json = parseJob(entry) === null ? undefined : new RecordFields(entry.bytes).json("data");
  const text = json === undefined ? null : decodeUtf8(fromBinaryString(json));
  if (text !== null) return text;
  throw dataError(`${job} is not in the library's format, so its data cannot be read exactly`);
}

const numbersIn = (json: string): string[] =>
  (json.match(jsonToken) ?? []).filter((token) => /^[-\d]/.test(token));

/** Returns a number's significant digits, such as "15" for "-0.0150e3". */
const digitsOf = (number: string): string =>
  /[1-9](\d*[1-9])?/.exec(number.replace(/\.|e.*/gi, ""))?.[0] ?? "";

/**
 * @internal Parses a job's data, and refuses numbers above 2^53.
 *
 * For a copy or a correction, `original` is the data of the existing job. The large numbers that
 * the application put there may stay, but no number may lose a digit. A new job's long fractions
 * are rounded, because scripts pass them to `client queue add`.
 */
export function parseDataText(text: string, original?: string): unknown {
  let data: unknown;
  try {
    data = JSON.parse(text);
  } catch (error) {
    throw dataError(`the data is not valid JSON: ${errorMessage(error)}`);
  }
  const existing = new Set(numbersIn(original ?? ""));
  for (const token of numbersIn(text)) {
    const number = Number(token);
    const isTooLarge = Math.abs(number) > Number.MAX_SAFE_INTEGER && !existing.has(token);
    const losesDigits = original !== undefined && digitsOf(token) !== digitsOf(`${number}`);
    if (!isTooLarge && !losesDigits) continue;
    const problem = losesDigits ? `would become ${number}` : "is too large to be exact";
    throw dataError(`the number ${shorten(token)} ${problem}; put it in double quotes`);
  }
  return data;
}

/**
 * @internal Returns the options that a copy of a job inherits. A copy has its own ID and due time,
 * and does not belong to a schedule. It has no coalescing key either, because its old data would
 * replace the newer data of the job that is waiting with that key.
 */
export function inheritedOptions(record: JobRecord): JobOptions {
  const { priority, group, attempts, keepFailedMs } = record;
  const keepIdMs = record.isRecent ? undefined : record.keepIdMs;
  return { name: nameOf(record), priority, group, attempts, keepIdMs, keepFailedMs } as JobOptions;
}
