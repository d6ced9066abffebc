/** Says how an application keeps a schedule's start date, end date and limit, which `repeat` lacks. */
import { formatJson } from "../../base/safe-message.ts";
import type { ScheduleTiming } from "../../index.ts";
import type { Options } from "./options.ts";

export type Bounds = {
  /** What the application must do, or "" if the `repeat` call is enough. */
  readonly duties: string;
  readonly hasEnded: boolean;
};

type Schedule = {
  readonly name: string;
  /** BullMQ's repeat options. `count` includes the next job. */
  readonly repeat: Options;
  readonly timing: ScheduleTiming;
  readonly next: { readonly dueAt: number; readonly isDelayed: boolean };
};

/** BullMQ stores a date as milliseconds or as text. Returns NaN if there is no date. */
const parseDate = (date: unknown): number =>
  date ? new Date(Number(date) || `${date}`).getTime() : Number.NaN;

const formatDate = (ms: number): string => new Date(ms).toISOString();

export function describeBounds({ name, repeat, timing, next }: Schedule, now: number): Bounds {
  const { startDate, endDate, limit, count = 1 } = repeat;
  const startAt = parseDate(startDate);
  const endAt = parseDate(endDate);
  // Our first run is one interval after the call.
  const callAt = timing.everyMs === undefined ? startAt : next.dueAt - timing.everyMs;
  // Removing the schedule from BullMQ deletes its next job only if that job is still delayed.
  const runs = limit ? Number(limit) - Number(count) + (next.isDelayed ? 1 : 0) : null;
  const ends = [
    !Number.isNaN(endAt) && `at ${formatDate(endAt)}`,
    runs !== null && `after ${runs} ${runs === 1 ? "run" : "runs"}`,
  ].filter((end) => end !== false);
  const when = ends.join(" or ") + (ends.length > 1 ? ", whichever comes first" : "");
  const duties = [
    startAt > now && callAt > now && `delay the \`repeat\` call until ${formatDate(callAt)}`,
    ends.length > 0 && `call \`queue.removeSchedule(${formatJson(name)})\` ${when}`,
  ].filter((duty) => duty !== false);
  return {
    duties: duties.length === 0 ? "" : `your application must ${duties.join(", and ")}`,
    hasEnded: endAt <= now || (runs !== null && runs <= 0),
  };
}
