/**
 * Explains what is using a queue's space and how to free it. The "store-full" error, `doctor`,
 * `client queue` and the web UI all use this wording.
 */
import type { Advice, CommandOptions } from "../../base/command-line.ts";
import { formatJson } from "../../base/safe-message.ts";
import type { QueueLimits } from "./queue-limits.ts";
import type { GroupCounts, QueueUsage } from "./queue-operations.ts";

/** The names are regular strings, not binary strings. */
type MeasuredQueue = QueueUsage & {
  readonly queue: string;
  readonly limits: QueueLimits;
  /** The group that takes the most space. */
  readonly largest: (GroupCounts & { readonly bytes?: number }) | undefined;
};

/** A group is blamed for the failed jobs only if it takes at least this share of their space. */
const namedShareMin = 1 / 10;

/** Describes what takes up most of a queue's space and suggests a remedy. */
export function explainUsage(measured: MeasuredQueue): {
  readonly content: string;
  readonly remedy: Advice;
} {
  const { queue, limits, largest, open, failed, completed, other } = measured;
  // No shell can pass a NUL character. It would cut the name short, and thereby select the jobs of
  // another queue or group.
  const run = (verb: string, options: CommandOptions): Advice[number] =>
    [queue, ...Object.values(options)].join().includes("\0")
      ? `the library's \`${verb}\``
      : { command: `client queue ${verb}`, args: [queue], options };
  const { group = "", waiting = 0, delayed = 0, failed: failedJobs = 0 } = largest ?? {};
  const inGroup = (jobs: number): string => `, ${jobs} of them in group ${formatJson(group)}`;
  const most = Math.max(open, failed, completed, other);
  if (most === failed) {
    const expiry = ", and `keepFailedMs` makes them expire";
    return failedJobs === 0 || (largest?.bytes ?? failed) < namedShareMin * failed
      ? {
          content: "mostly failed jobs",
          remedy: [run("discard", { all: true }), ` deletes them${expiry}`],
        }
      : {
          content: `mostly failed jobs${inGroup(failedJobs)}`,
          remedy: [
            run("discard", { group }),
            ` deletes those${expiry}${suggestLimit(limits, "failed")}`,
          ],
        };
  }
  if (most === completed)
    return {
      content: "mostly completed jobs",
      remedy: [
        run("discard", { state: "completed" }),
        " deletes them, and a lower `keepIdMs` keeps fewer",
      ],
    };
  if (most === other)
    return {
      content: "mostly schedules and settings",
      remedy: [run("remove", {}), " deletes all of it"],
    };
  if (waiting + delayed === 0)
    return {
      content: "mostly unfinished jobs",
      remedy: [
        "more workers would clear the waiting ones, and ",
        run("cancel", { state: "waiting" }),
        " deletes them; ",
        run("cancel", { state: "delayed" }),
        " deletes the delayed ones",
      ],
    };
  return {
    content: `mostly waiting and delayed jobs${inGroup(waiting + delayed)}`,
    remedy: [run("cancel", { group }), ` deletes those${suggestLimit(limits, "waiting")}`],
  };
}

/** Names the limits that would have capped a group's jobs in this state, unless they are set. */
function suggestLimit(limits: QueueLimits, state: "waiting" | "failed"): string {
  if (limits.bytesPerGroup !== undefined) return "";
  return state === "waiting" && limits.waitingPerGroup === undefined
    ? "; the limit `waitingPerGroup` or `bytesPerGroup` caps each group"
    : "; the limit `bytesPerGroup` caps the size of each group";
}
