/** The limit `waitingPerGroup` of a queue, from feature level 5 on. */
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

/** Counts the new jobs of one transaction. */
export class GroupCaps {
  readonly #view: QueueView;
  readonly #caps = new Map<string, number | undefined>();
  readonly #added = new Map<string, number>();

  constructor(view: QueueView) {
    this.#view = view;
  }

  /** Returns false if the step would add a job to a group that has reached the limit. */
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
    // A known id is a duplicate, or a job that waits again after an attempt or with another time.
    if (cap === undefined || view.committed.has(unique) || view.peek(unique) !== undefined)
      return true;
    const name = queuesPrefix + queue + nameEnd + group;
    const added = this.#added.get(name) ?? 0;
    const { ready = 0, later = 0 } = view.queues.indexOf(queue)?.groups.get(group) ?? {};
    this.#added.set(name, added + 1);
    // A worker adds the jobs of schedules, and has no caller to report a refusal to.
    return ready + later + added < cap || new RecordFields(value).lengthOf("schedule") > 0;
  }
}
