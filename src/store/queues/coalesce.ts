/**
 * Implements "schedule" steps with `coalesce` (feature level 8), which give their data to the job
 * that is already waiting with the same coalescing key, if there is one. At feature level 10 and
 * above, that job also gets the new name.
 *
 * The jobs of a coalescing key are stored like the runs of a schedule that must not overlap, so
 * workers of earlier releases keep them in their group, which runs one job at a time. A group's
 * *successor* is its job that has never been claimed (`isSuccessorRecord`). Only that job gets new
 * data, and it starts after all other jobs of its group (job-index.ts).
 */
import { fromBinaryString } from "../../base/bytes.ts";
import { noLease } from "../../operations/command.ts";
import { RecordFields } from "../../operations/queues/job-record.ts";
import { queueNameOf } from "../../operations/queues/names-in-keys.ts";
import { parseWaiting, queueKeysOf } from "../../operations/queues/queue-keys.ts";
import type { TimedReply } from "../../operations/queues/timed-steps.ts";
import { applyScheduleStep, type Schedule } from "../schedule.ts";
import type { StoreClock } from "../time/clock.ts";
import type { QueueView } from "./queue-view.ts";

type Times = { readonly time: number; readonly clock: StoreClock };

/** Applies the coalescing steps of one transaction. */
export class Coalescer {
  /** The number of stored jobs that have moved to a new key because their delay was restarted. */
  restartedJobs = 0;
  readonly #view: QueueView;
  readonly #times: Times;
  /** The keys of the successors that the index does not know yet, by queue and group. */
  readonly #scheduled = new Map<string, string>();

  constructor(view: QueueView, times: Times) {
    this.#view = view;
    this.#times = times;
  }

  apply(step: Schedule): TimedReply {
    const view = this.#view;
    const keys = queueKeysOf(queueNameOf(step.prefix)!);
    const key =
      this.#scheduled.get(step.prefix + step.group) ??
      view.queues.indexOf(keys.name)?.successorOf(step.group!)?.key;
    const stored = key === undefined ? undefined : view.peek(key);
    if (key === undefined || stored === undefined) return this.#schedule(step);

    const record = new RecordFields(stored.value);
    const given = new RecordFields(step.value);
    const withData = record.withFieldOf(given, "data");
    const withOption = (value: Uint8Array, name: string): Uint8Array => {
      const json = given.json(name);
      return json === record.json(name) ? value : new RecordFields(value).with({ [name]: json });
    };
    const updated = view.rules.coalescesNames ? withOption(withData, "name") : withData;
    const idRecord = fromBinaryString(`{"id":${record.json("id") ?? null}}`);
    const replyFor = (newKey: string): TimedReply => {
      const items = [{ key: newKey, value: idRecord }];
      return { kind: "scheduled", revision: view.revision, items, nextMs: null };
    };
    if (step.coalesce === "keep-delay") {
      view.put(key, updated, noLease);
      return replyFor(key);
    }

    const value = withOption(updated, "runAt");
    const unique = keys.id + record.text("id");
    if (view.committed.has(key)) this.restartedJobs += 1;
    view.delete(key);
    if (view.peek(unique) !== undefined) view.delete(unique);
    const { rank } = parseWaiting(keys, key) ?? step;
    const { items } = this.#schedule({ ...step, unique, value, rank });
    return replyFor(items[0]!.key);
  }

  #schedule(step: Schedule): Extract<TimedReply, { kind: "scheduled" }> {
    const reply = applyScheduleStep(this.#view, step, this.#times);
    for (const { key } of reply.items) this.#scheduled.set(step.prefix + step.group, key);
    return reply;
  }
}
