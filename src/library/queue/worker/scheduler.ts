/**
 * Waits until one of a queue's schedules is due, and then adds a job for that schedule (see
 * schedules.ts). If the queue has no schedules, the scheduler performs only two reads.
 */
import { toSafeMessage } from "../../../base/safe-message.ts";
import { parseTrigger } from "../../../operations/queues/queue-keys.ts";
import { quote } from "../../errors.ts";
import { Alarm } from "../../host/alarm.ts";
import { type Host, retryMs } from "../../host/host.ts";
import { Retries } from "../../host/retries.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { isFullError, type QueueKeys } from "../jobs.ts";
import { setBackMsMax } from "../schedule-times.ts";
import { rewindSchedules, runTrigger, type SkippedRun } from "../schedules.ts";
import { waitMsMax } from "./due-jobs.ts";
import { StalledSchedules, type StallOptions } from "./stalled-schedules.ts";

const triggersMax = 100;

type SchedulerOptions = StallOptions & {
  readonly signal: AbortSignal;
  readonly onError: (error: unknown) => void;
};

/** @internal */
export class Scheduler {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #options: SchedulerOptions;
  readonly #alarm: Alarm;
  readonly #stalled: StalledSchedules;
  /** The local clock time of the next check. */
  #dueAt = 0;
  /**
   * The offset between the store's real-time clock and its wall clock when the scheduler last
   * verified that all schedules were correct. The real-time clock never goes backward, so an
   * increase in this offset means that the wall clock was set back.
   */
  #checkedOffsetMs: number | null = null;

  constructor(host: Host, keys: QueueKeys, options: SchedulerOptions) {
    this.#host = host;
    this.#keys = keys;
    this.#options = options;
    this.#alarm = new Alarm(host, options.signal);
    this.#stalled = new StalledSchedules(host, keys, options);
  }

  /** Triggers an immediate check. Call this when the schedules may have changed. */
  wake(): void {
    this.#dueAt = 0;
    this.#alarm.ring();
  }

  /**
   * Call this when a schedule has changed. The signal may have been delayed, so the check is due
   * `waitMsMax` before the schedule's next run.
   */
  onChanged(nextRunInMs: number): void {
    const waitMs = Math.min(nextRunInMs - waitMsMax, waitMsMax);
    const dueAt = this.#host.clock.now() + waitMs;
    if (dueAt >= this.#dueAt) return;
    this.#dueAt = dueAt;
    this.#alarm.ring();
  }

  /** Triggers an immediate check, unless a check is already scheduled. */
  wakeIfIdle(): void {
    if (!Number.isFinite(this.#dueAt)) this.wake();
  }

  async run(): Promise<void> {
    const { clock } = this.#host;
    const { signal, onError } = this.#options;
    const retries = new Retries(clock);
    while (!signal.aborted) {
      if (this.#dueAt > clock.now()) {
        await this.#alarm.wait(this.#dueAt);
        continue;
      }
      this.#dueAt = Number.POSITIVE_INFINITY;
      let waitMs: number;
      try {
        waitMs = await this.#runDueTriggers();
        retries.onSuccess();
      } catch (error) {
        onError(error);
        waitMs = retries.onFailure();
        void this.#host.whenReconnected(error, waitMs)?.then(() => this.wake());
      }
      this.#dueAt = Math.min(this.#dueAt, clock.now() + waitMs);
    }
  }

  /** Runs all due triggers and returns the milliseconds until the next check. */
  async #runDueTriggers(): Promise<number> {
    const { root } = this.#host.inOneStore({});
    const keys = this.#keys;
    const list = (prefix: string) => root.list({ prefix }, { limit: triggersMax, keysOnly: true });
    const triggers = (await Promise.all([list(keys.trigger), list(keys.groupedTrigger)])).flat();
    if (triggers.length === 0) return Number.POSITIVE_INFINITY;
    const { unixMs: now, realTime } = await root.readTime();
    const offsetMs = realTime - now;
    if (Math.abs(offsetMs - (this.#checkedOffsetMs ?? Infinity)) > setBackMsMax) {
      if (await rewindSchedules(root, keys)) return 0;
      this.#checkedOffsetMs = offsetMs;
    }
    const waitMsOf = ({ key }: { key: string }): number => parseTrigger(keys, key).at - now;
    const outcomes = await Promise.allSettled(
      triggers.map(async (trigger) => {
        if (waitMsOf(trigger) > 0) return waitMsOf(trigger);
        // If another process has reserved the schedule, poll again later. That process normally
        // signals the workers when it commits, but it might die first.
        return (await this.#runTrigger(root, trigger.key, now)) ? 0 : retryMs;
      }),
    );
    let waitMs = waitMsMax;
    for (const outcome of outcomes) {
      if (outcome.status === "rejected") throw outcome.reason;
      waitMs = Math.min(waitMs, outcome.value);
    }
    return waitMs;
  }

  /** Like `runTrigger`, but a "store-full" error names the schedule. */
  async #runTrigger(root: KeyCalls, key: string, now: number): Promise<boolean> {
    const keys = this.#keys;
    const onSkipped = (run: SkippedRun): void =>
      void this.#stalled.onSkipped(root, run).catch(this.#options.onError);
    try {
      return await runTrigger(root, keys, { key, now }, onSkipped);
    } catch (error) {
      if (!isFullError(error)) throw error;
      const schedule = `schedule ${quote(parseTrigger(keys, key).name)} in queue ${quote(keys.name)}`;
      error.message = toSafeMessage(`${schedule} cannot add its job: ${error.message}`);
      throw error;
    }
  }
}
