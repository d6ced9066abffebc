/** Computes the write throughput and the commit latency over time. */
import { type Durations, durationBucketsMs } from "../../protocol/activity.ts";
import { lastAt, type Recording } from "./recording.ts";

type Rates = {
  readonly times: readonly number[];
  /** Null for an interval whose start was not recorded. */
  readonly writesPerSecond: readonly (number | null)[];
  /** Median latency in each interval, or null for an interval without measurements. */
  readonly medianMs: readonly (number | null)[];
  readonly slowMs: readonly (number | null)[];
};

const intervalsMax = 120;
/** Shortest interval between two points on a chart. Nodes only report latencies twice a second. */
const intervalMsMin = 1000;

export function ratesOf(
  recording: Recording,
  { start, end }: { readonly start: number; readonly end: number },
): Rates {
  const recordedMs = Math.max(0, end - start);
  const intervalMs = Math.max(intervalMsMin, recordedMs / intervalsMax);
  const count = Math.floor(recordedMs / intervalMs);
  const times = Array.from({ length: count + 1 }, (_, at) => end - (count - at) * intervalMs);
  const commits = times.map((time) => {
    const known = recording.nodes.flatMap(({ progress }) => lastAt(progress, time)?.commit ?? []);
    return known.length === 0 ? null : Math.max(...known);
  });
  const latencies = times.map((time, at) =>
    at === 0 ? [] : commitsBetween(recording, times[at - 1]!, time),
  );
  return {
    times,
    writesPerSecond: commits.map((commit, at) => {
      const before = commits[at - 1] ?? null;
      if (commit === null || before === null) return null;
      return (1000 * Math.max(0, commit - before)) / intervalMs;
    }),
    medianMs: latencies.map((counts) => percentile(counts, 0.5)),
    slowMs: latencies.map((counts) => percentile(counts, 0.99)),
  };
}

/**
 * Returns a histogram of the commit latencies measured between `from` and `to`, summed over all
 * nodes.
 */
function commitsBetween(recording: Recording, from: number, to: number): readonly number[] {
  const sum = new Array<number>(durationBucketsMs.length + 1).fill(0);
  for (const { messages } of recording.tracks.values()) {
    const [before, after] = [from, to].map(
      (time) => lastAt(messages, time)?.activity?.durations.commit,
    );
    // A node's histogram covers its whole uptime, so one message says nothing about an interval.
    if (before === undefined || after === undefined || after === before) continue;
    const isRestarted = total(before) > total(after);
    for (const [bucket, count] of after.counts.entries())
      sum[bucket]! += count - (isRestarted ? 0 : (before.counts[bucket] ?? 0));
  }
  return sum;
}

const total = ({ counts }: Durations): number => counts.reduce((sum, count) => sum + count, 0);

/**
 * Returns the upper bound of the histogram bucket that contains the percentile, or null if the
 * histogram is empty.
 */
function percentile(counts: readonly number[], share: number): number | null {
  const all = counts.reduce((sum, count) => sum + count, 0);
  if (all === 0) return null;
  let seen = 0;
  const bucket = counts.findIndex((count) => {
    seen += count;
    return seen >= share * all;
  });
  return durationBucketsMs[bucket] ?? durationBucketsMs.at(-1)!;
}
