/** Helpers for the tests of queues. */
import type { Queue, WorkOptions } from "../../src/index.ts";
import type { Context } from "./context.ts";

/** The counts of an empty queue. */
export const none = { waiting: 0, delayed: 0, running: 0, failed: 0 };

/** Options for a worker whose errors are expected, so that it emits no warnings. */
export const silent = { onError: (): void => undefined };

/** Starts a worker, and returns an array that collects the data of each job it runs. */
export async function collect(queue: Queue, options: WorkOptions = {}): Promise<unknown[]> {
  const seen: unknown[] = [];
  await queue.work(({ data }) => void seen.push(data), options);
  return seen;
}

/** Ways in which a worker of `t.boat` loses a running job of the queue "q", if its lease is 2 s. */
export const interruptions: Record<string, (t: Context, id: string) => Promise<unknown>> = {
  "is cancelled": (t, id) => t.other.queue("q").cancel(id),
  "loses its lease": async (t) => {
    t.cluster.partition([t.boat], [1, 2, 3]);
    // Another worker takes the job away. The pause keeps that worker from running any job.
    const queue = t.other.queue("q");
    await queue.pause();
    const worker = await queue.work(() => undefined, silent);
    while ((await queue.counts()).running > 0) await t.sleep(100);
    await worker.stop();
    await queue.resume();
    t.cluster.heal();
  },
};
