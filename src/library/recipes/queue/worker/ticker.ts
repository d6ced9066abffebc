/** Waits for the next moment of a queue's schedules, and adds its job (schedules.ts). A queue without schedules costs two reads. */
import { parseTick } from "../../../../store/operations/queue-keys.ts";
import { Alarm } from "../../alarm.ts";
import { type Host, retryMs } from "../../host.ts";
import type { QueueKeys } from "../jobs.ts";
import { setBackMsMax } from "../schedule-times.ts";
import { rewindSchedules, runTick } from "../schedules.ts";
import { waitMsMax } from "./due-jobs.ts";

const ticksMax = 100;

type TickerOptions = { readonly signal: AbortSignal; readonly onError: (error: unknown) => void };

/** @internal */
export class Ticker {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #options: TickerOptions;
  readonly #alarm: Alarm;
  /** By the local clock. */
  #dueAt = 0;
  /** Real time minus the time of day, when no schedule was ahead. Setting clocks back raises it. */
  #checkedOffsetMs: number | null = null;

  constructor(host: Host, keys: QueueKeys, options: TickerOptions) {
    this.#host = host;
    this.#keys = keys;
    this.#options = options;
    this.#alarm = new Alarm(host, options.signal);
  }

  /** The schedules may have changed. */
  wake(): void {
    this.#dueAt = 0;
    this.#alarm.ring();
  }

  async run(): Promise<void> {
    const { clock } = this.#host;
    const { signal, onError } = this.#options;
    while (!signal.aborted) {
      if (this.#dueAt > clock.now()) {
        await this.#alarm.wait(this.#dueAt);
        continue;
      }
      this.#dueAt = Number.POSITIVE_INFINITY;
      const waitMs = await this.#runDueTicks().catch((error: unknown) => {
        onError(error);
        return retryMs;
      });
      this.#dueAt = Math.min(this.#dueAt, clock.now() + waitMs);
    }
  }

  /** Returns the time until the next look. */
  async #runDueTicks(): Promise<number> {
    const { root } = this.#host.inOneStore({});
    const keys = this.#keys;
    const list = (prefix: string) => root.list({ prefix }, { limit: ticksMax, keysOnly: true });
    const ticks = (await Promise.all([list(keys.tick), list(keys.groupedTick)])).flat();
    if (ticks.length === 0) return Number.POSITIVE_INFINITY;
    const { unixMs: now, realTime } = await root.readTime();
    const offsetMs = realTime - now;
    if (Math.abs(offsetMs - (this.#checkedOffsetMs ?? Infinity)) > setBackMsMax) {
      if (await rewindSchedules(root, keys)) return 0;
      this.#checkedOffsetMs = offsetMs;
    }
    const waitMsOf = ({ key }: { key: string }): number => parseTick(keys, key).at - now;
    const outcomes = await Promise.allSettled(
      ticks.map(async (tick) => {
        if (waitMsOf(tick) > 0) return waitMsOf(tick);
        // The holder of a reservation sends a signal with its change, unless it dies.
        return (await runTick(root, keys, { key: tick.key, now })) ? 0 : retryMs;
      }),
    );
    let waitMs = waitMsMax;
    for (const outcome of outcomes) {
      if (outcome.status === "rejected") throw outcome.reason;
      waitMs = Math.min(waitMs, outcome.value);
    }
    return waitMs;
  }
}
