/**
 * Prometheus metrics for job queues. The queue statistics are read from the store and cached, so
 * that several scrapes can share the same statistics. The cost of reading the statistics does not
 * depend on the number of jobs.
 */
import type { Clock } from "../../base/clock.ts";
import { addMs } from "../../base/ids.ts";
import { sampleLine } from "../../diagnostics/metrics.ts";
import type { QueueTotals } from "../../operations/queues/queue-totals.ts";
import type { KeyCalls } from "../key-calls.ts";
import { jobStates } from "../queue/job-types.ts";
import { keysOfQueue } from "../queue/jobs.ts";
import { readOverview } from "../queue/questions.ts";
import { blockedByOfCause } from "../queue/queue-limits.ts";
import { pageOfQueues } from "../queue/queue-names.ts";
import { type QueueSummary, summaryOf } from "../queue/queue-summary.ts";
import { listSchedules, type Schedule } from "../queue/schedules.ts";

export const queueMetricLimits = {
  queuesMax: 200,
  /** The maximum number of schedules reported per queue. */
  schedulesMax: 100,
  /** The maximum number of queues that are read concurrently. */
  concurrentQueuesMax: 20,
  /** How long the queue statistics are cached before a scrape reads them again. */
  freshMs: 2000,
  /**
   * The default time that a scrape waits for fresh queue statistics. When this time runs out, the
   * scrape falls back to the cached statistics, unless the cache is older than `staleMs`.
   */
  waitMs: 1000,
  staleMs: 60_000,
} as const;

type Queue = QueueSummary & {
  readonly name: string;
  readonly schedules: readonly Schedule[];
  readonly totals: QueueTotals;
  readonly crashes: number;
};
type Reading = { readonly queues: readonly Queue[]; readonly isComplete: boolean };

const noReading: Reading = { queues: [], isComplete: false };

type QueueMetric = {
  readonly name: string;
  /** The Prometheus metric type. Default: "gauge". */
  readonly type?: "counter";
  readonly help: string;
  readonly samples: (reading: Reading) => readonly (readonly [Record<string, string>, number])[];
};

/** Builds one sample per queue, skipping queues for which `value` returns undefined. */
const ofEach =
  (value: (queue: Queue) => number | undefined): QueueMetric["samples"] =>
  ({ queues }) =>
    queues.flatMap((queue) => {
      const sample = value(queue);
      return sample === undefined ? [] : [[{ queue: queue.name }, sample] as const];
    });

const skippedRuns: QueueMetric["samples"] = ({ queues }) =>
  queues.flatMap(({ name: queue, schedules }) =>
    schedules.flatMap(({ name: schedule, skipped }) =>
      skipped === undefined ? [] : [[{ queue, schedule }, skipped] as const],
    ),
  );

export const queueMetricTable: readonly QueueMetric[] = [
  {
    name: "rusty_boat_queue_jobs",
    help: "Jobs in a queue, by state: waiting, delayed, running, failed, and completed (while they are retained).",
    samples: ({ queues }) =>
      queues.flatMap((queue) =>
        jobStates.map((state) => [{ queue: queue.name, state }, queue[state]] as const),
      ),
  },
  {
    name: "rusty_boat_queue_oldest_due_seconds",
    help: "Time since the oldest waiting job became due, or 0 if no job is waiting.",
    samples: ofEach(({ oldestWaitingMs }) => oldestWaitingMs / 1000),
  },
  {
    name: "rusty_boat_queue_completed_jobs_total",
    type: "counter",
    help: "Jobs that workers have completed.",
    samples: ofEach(({ totals }) => totals.completed),
  },
  {
    name: "rusty_boat_queue_failed_jobs_total",
    type: "counter",
    help: "Jobs that failed their last attempt.",
    samples: ofEach(({ totals }) => totals.failed),
  },
  {
    name: "rusty_boat_queue_crashes_total",
    type: "counter",
    help: "Runs that ended because the job's worker died or lost the lease.",
    samples: ofEach(({ crashes }) => crashes),
  },
  {
    name: "rusty_boat_queue_wait_seconds_total",
    type: "counter",
    help: "Time that completed jobs spent waiting, from when they were due until a worker claimed them for their last attempt.",
    samples: ofEach(({ totals }) => totals.waitedMs / 1000),
  },
  {
    name: "rusty_boat_queue_run_seconds_total",
    type: "counter",
    help: "Time that completed jobs spent running, from when they were claimed until their handlers returned.",
    samples: ofEach(({ totals }) => totals.ranMs / 1000),
  },
  {
    name: "rusty_boat_queue_paused",
    help: "1 if the queue is paused.",
    samples: ofEach(({ isPaused }) => Number(isPaused)),
  },
  {
    name: "rusty_boat_queue_blocked",
    help: "1 for the reason that waiting jobs are not starting: pause, rate, running or no-worker.",
    samples: ({ queues }) =>
      queues.flatMap(({ name, blockedBy }) =>
        [...new Set(Object.values(blockedByOfCause))].map(
          (reason) => [{ queue: name, reason }, Number(reason === blockedBy)] as const,
        ),
      ),
  },
  {
    name: "rusty_boat_queue_limit_running",
    help: "Maximum number of jobs running at the same time, if the queue has this limit.",
    samples: ofEach(({ limits }) => limits?.running),
  },
  {
    name: "rusty_boat_queue_limit_running_per_group",
    help: "Maximum number of running jobs per group, if the queue has this limit.",
    samples: ofEach(({ limits }) => limits?.runningPerGroup),
  },
  {
    name: "rusty_boat_queue_limit_waiting_per_group",
    help: "Maximum number of waiting and delayed jobs per group, if the queue has this limit.",
    samples: ofEach(({ limits }) => limits?.waitingPerGroup),
  },
  {
    name: "rusty_boat_queue_limit_bytes_per_group",
    help: "Maximum size of a group's jobs in all states, if the queue has this limit.",
    samples: ofEach(({ limits }) => limits?.bytesPerGroup),
  },
  {
    name: "rusty_boat_queue_limit_rate_jobs",
    help: "Maximum number of jobs that start in one window, if the queue has a rate limit.",
    samples: ofEach(({ limits }) => limits?.rate?.jobs),
  },
  {
    name: "rusty_boat_queue_limit_rate_window_seconds",
    help: "Length of the queue's rate limit window.",
    samples: ofEach(({ limits }) => limits?.rate && limits.rate.windowMs / 1000),
  },
  {
    name: "rusty_boat_queue_skipped_runs_total",
    type: "counter",
    help: `Runs that a schedule with \`overlap\` has skipped. Covers the first ${queueMetricLimits.schedulesMax} schedules of a queue.`,
    samples: skippedRuns,
  },
  {
    name: "rusty_boat_queue_metrics_complete",
    help: `0 if queues are missing from these metrics, because the store cannot be read or has more than ${queueMetricLimits.queuesMax} queues.`,
    samples: ({ isComplete }) => [[{}, Number(isComplete)]],
  },
];

/** @internal */
export class QueueMetrics {
  readonly #boat: KeyCalls;
  readonly #clock: Clock;
  #last = { reading: noReading, at: Number.NEGATIVE_INFINITY };
  #pending: Promise<void> | null = null;

  constructor(boat: KeyCalls, clock: Clock) {
    this.#boat = boat;
    this.#clock = clock;
  }

  /**
   * Returns the queue metrics in Prometheus text format. This method never throws, even if the
   * store cannot be read. An error would fail the whole scrape, including the node metrics that
   * operators need most during such an outage.
   */
  async format(waitMs: number = queueMetricLimits.waitMs): Promise<string> {
    const { freshMs, staleMs } = queueMetricLimits;
    const ageMs = (): number => this.#clock.now() - this.#last.at;
    if (ageMs() >= freshMs) {
      this.#pending ??= this.#read()
        .catch(() => noReading)
        .then((reading) => {
          this.#last = { reading, at: this.#clock.now() };
          this.#pending = null;
        });
      const late = Promise.withResolvers<void>();
      const cancel = this.#clock.scheduleAt(addMs(this.#clock.now(), waitMs), late.resolve);
      await Promise.race([this.#pending, late.promise]);
      cancel();
    }
    const reading = ageMs() < staleMs ? this.#last.reading : noReading;
    const lines = queueMetricTable.flatMap(({ name, type = "gauge", help, samples }) => [
      `# HELP ${name} ${help}`,
      `# TYPE ${name} ${type}`,
      ...samples(reading).map(([labels, value]) => sampleLine(name, labels, value)),
    ]);
    return `${lines.join("\n")}\n`;
  }

  async #read(): Promise<Reading> {
    const { queuesMax: limit, concurrentQueuesMax } = queueMetricLimits;
    const { names, next } = await pageOfQueues(this.#boat, { prefix: "", from: "", limit }, {});
    const calls = { root: this.#boat, unixMs: Date.now };
    const summarize = async (name: string): Promise<Queue> => {
      const keys = keysOfQueue(name);
      const overview = await readOverview(this.#boat, keys, {});
      const { totals, crashes, groupedSchedules } = overview;
      // Schedule records can be large because they contain job data. Read them only if the queue
      // has a schedule that can skip runs.
      const page = { from: "", limit: queueMetricLimits.schedulesMax };
      const schedules = groupedSchedules === 0 ? [] : await listSchedules(calls, keys, {}, page);
      return { name, schedules, totals, crashes, ...summaryOf(overview) };
    };
    const queues: Queue[] = [];
    for (let at = 0; at < names.length; at += concurrentQueuesMax) {
      const part = await Promise.allSettled(
        names.slice(at, at + concurrentQueuesMax).map(summarize),
      );
      const read = part.flatMap((one) => (one.status === "fulfilled" ? one.value : []));
      if (read.length === 0) break;
      queues.push(...read);
    }
    return { queues, isComplete: next === null && queues.length === names.length };
  }
}
