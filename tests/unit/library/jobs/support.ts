/** What the tests of jobs share. */
import { afterEach, beforeEach, spyOn } from "bun:test";
import type { Boat, Queue } from "../../../../src/index.ts";

export const none = { waiting: 0, delayed: 0, running: 0, failed: 0 };

/** Starts a worker, and returns the data of the jobs that it has run so far. */
export async function collect(queue: Queue, options = {}): Promise<unknown[]> {
  const seen: unknown[] = [];
  await queue.work(({ data }) => void seen.push(data), options);
  return seen;
}

/** For `restart` of the bench: nodes of a release that supports only this feature level. */
export const atLevel = (level: number) => ({
  prepare: (server) => server.changeRelease(level),
});

/** The warnings of the process during each test. */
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

/** The requests of a producer and a worker of feature level 2, on the queue "q". */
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
