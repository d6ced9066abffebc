/** Enforces a queue's `waitingPerGroup` limit, at feature level 5 and above. */
import { RecordFields } from "../operations/job-record.ts";
import {
  isGroupOfSchedule,
  nameEnd,
  queueKeysOf,
  queueNameOf,
  queuesPrefix,
} from "../operations/queue-keys.ts";
import { decodeLimits } from "../operations/throttling/queue-limits.ts";
import type { TimedStep } from "../operations/timed-command.ts";
import type { QueueView } from "./queue-view.ts";

/** Checks the jobs that one transaction adds against the `waitingPerGroup` limit. */
export class GroupCaps {
  readonly #view: QueueView;
  readonly #caps = new Map<string, number | undefined>();
  readonly #added = new Map<string, number>();

  constructor(view: QueueView) {
    this.#view = view;
  }

  /**
   * Counts the job that a "schedule" step adds toward its group's limit on waiting jobs. Returns
   * false if the group is already at that limit.
   */
  admit({ prefix, group, unique, value }: Extract<TimedStep, { kind: "schedule" }>): boolean {
    const view = this.#view;
    const queue = queueNameOf(prefix);
    if (group === undefined || queue === undefined || isGroupOfSchedule(group)) return true;
    if (!this.#caps.has(queue))
      this.#caps.set(
        queue,
        decodeLimits(view.peek(queueKeysOf(queue).limits)?.value).waitingPerGroup,
      );
    const cap = this.#caps.get(queue);
    // If the job's ID already exists, the job is a duplicate, a retry after a failed attempt, or a
    // rescheduled job. Such a job is not new, so the limit does not apply.
    if (cap === undefined || view.committed.has(unique) || view.peek(unique) !== undefined)
      return true;
    const name = queuesPrefix + queue + nameEnd + group;
    const added = this.#added.get(name) ?? 0;
    const { ready = 0, later = 0 } = view.queues.indexOf(queue)?.group(group) ?? {};
    this.#added.set(name, added + 1);
    // Jobs created by a schedule are exempt from the limit. A worker adds these jobs in the
    // background, so a rejection could not be reported to any caller.
    return ready + later + added < cap || new RecordFields(value).lengthOf("schedule") > 0;
  }
}
