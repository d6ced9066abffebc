/** Shared helpers for the job tests. */
import { afterEach, beforeEach, spyOn } from "bun:test";
import type { Boat, Queue } from "../../../../src/index.ts";

export const none = { waiting: 0, delayed: 0, running: 0, failed: 0 };

/** Starts a worker, and returns an array that collects the data of each job it runs. */
export async function collect(queue: Queue, options = {}): Promise<unknown[]> {
  const seen: unknown[] = [];
  await queue.work(({ data }) => void seen.push(data), options);
  return seen;
}

/** Returns options for the bench's `restart` that limit the nodes to this feature level. */
export const atLevel = (level: number, prepare = (_server): unknown => undefined) => ({
  prepare(server) {
    server.changeRelease(level);
    prepare(server);
  },
});

/** Captures process warnings in the returned array, which is cleared before each test. */
export function useWarnings(): { text: string; code: string; detail?: string }[] {
  const warnings = [];
  let spy: { mockRestore(): void };
  beforeEach(() => {
    warnings.length = 0;
    spy = spyOn(process, "emitWarning").mockImplementation((text, options) => {
      warnings.push({ text, ...options });
    });
  });
  afterEach(() => spy.mockRestore());
  return warnings;
}

/** Imitates the requests that a producer and a worker at feature level 2 send for the queue "q". */
export function earlierRelease(boat: Boat) {
  const [clock, waiting, running] = ["clock", "waiting/", "running/"].map(
    (rest) => `queue/q/:${rest}`,
  );
  const run = async (...steps) => (await boat.txn({ do: steps })).results;
  return {
    add: (id: string, data: unknown, delayMs = 0) =>
      run({ schedule: waiting, clock, delayMs, value: { id, failures: 0, expiries: 0, data } }),
    take: async () =>
      (await run({ take: waiting, clock, into: running, delayMs: 10_000, limit: 9 }))[0],
    retry: ({ key, bytes }, delayMs: number) =>
      run({ delete: key }, { schedule: waiting, clock, value: bytes, delayMs }),
    fail: (entry) =>
      run(
        { delete: entry.key },
        {
          put: `queue/q/:failed/${entry.json().id}`,
          value: { ...entry.json(), failures: 1, error: "old" },
        },
      ),
    complete(entry) {
      const { id, keepIdMs: delayMs } = entry.json();
      const forget =
        delayMs === 0
          ? { delete: `queue/q/:id/${id}` }
          : { schedule: "queue/q/:done/", clock, value: id, delayMs };
      return run({ delete: entry.key }, forget);
    },
  };
}
