/**
 * Enforces the limits on what a group may add to a queue: `waitingPerGroup` at feature level 5 and
 * above, and `bytesPerGroup` at level 6 and above.
 */

import { addedJobBytes } from "../../operations/queues/indexed-keys.ts";
import { RecordFields } from "../../operations/queues/job-record.ts";
import { queueNameOf, queuePrefixOf } from "../../operations/queues/names-in-keys.ts";
import { isGroupOfSchedule, queueKeysOf } from "../../operations/queues/queue-keys.ts";
import { decodeLimits, type QueueLimits } from "../../operations/queues/queue-limits.ts";
import { isRunningKey } from "../../operations/queues/queue-rules.ts";
import type { TimedStep } from "../../operations/queues/timed-steps.ts";
import type { QueueView } from "./queue-view.ts";

/** Checks the jobs that one transaction adds against the limits of their groups. */
export class GroupCaps {
  readonly #view: QueueView;
  readonly #limits = new Map<string, QueueLimits>();
  /** The jobs that the transaction has added so far, by queue and group. */
  readonly #added = new Map<string, { jobs: number; bytes: number }>();
  #endsRun = false;

  constructor(view: QueueView) {
    this.#view = view;
  }

  /**
   * Counts the job that a "schedule" step adds toward its group's limits. Returns false if the job
   * would exceed one of them.
   */
  admit({ prefix, group, unique, value }: Extract<TimedStep, { kind: "schedule" }>): boolean {
    const view = this.#view;
    const queue = queueNameOf(prefix);
    if (group === undefined || queue === undefined || isGroupOfSchedule(group)) return true;
    const { waitingPerGroup = Infinity, bytesPerGroup = Infinity } = this.#limitsOf(queue);
    if (waitingPerGroup === Infinity && bytesPerGroup === Infinity) return true;
    // If the job's ID already exists, the job is a duplicate, a retry after a failed attempt, or a
    // rescheduled job. Such a job is not new, so the limits do not apply.
    if (view.committed.has(unique) || view.peek(unique) !== undefined) return true;

    const name = queuePrefixOf(queue) + group;
    const added = this.#added.get(name) ?? { jobs: 0, bytes: 0 };
    this.#added.set(name, added);
    added.jobs += 1;
    added.bytes += addedJobBytes(prefix, group, value);
    const { ready = 0, later = 0 } = view.queues.indexOf(queue)?.group(group) ?? {};
    const isTooLong = ready + later + added.jobs > waitingPerGroup;
    const isTooLarge =
      view.rules.limitsGroupBytes &&
      view.queues.groupBytes(queue, group) + added.bytes > bytesPerGroup &&
      !this.#finishesJob();
    // Jobs created by a schedule are exempt from the limits. A worker adds these jobs in the
    // background, so a rejection could not be reported to any caller.
    return !(isTooLong || isTooLarge) || new RecordFields(value).lengthOf("schedule") > 0;
  }

  #limitsOf(queue: string): QueueLimits {
    const limits =
      this.#limits.get(queue) ?? decodeLimits(this.#view.peek(queueKeysOf(queue).limits)?.value);
    this.#limits.set(queue, limits);
    return limits;
  }

  /**
   * Returns true if the transaction has deleted a running job. The jobs that a handler adds are
   * committed with its completion, so refusing them would keep the running job from finishing.
   */
  #finishesJob(): boolean {
    const { jobKeys, writes } = this.#view;
    this.#endsRun ||= jobKeys.some((key) => writes.get(key) === null && isRunningKey(key));
    return this.#endsRun;
  }
}
