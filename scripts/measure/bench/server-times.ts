/** Measures the CPU time that servers use during one benchmark round. */
import { readFileSync } from "node:fs";

/** The unit in which Linux reports a process's CPU time. It is the same on every architecture. */
const tickMs = 10;
const sampleMs = 100;

type Sample = { readonly at: number; readonly usedMs: readonly number[] };

/**
 * Returns a process's user plus system CPU time, across all threads. Returns NaN except on Linux.
 */
export function processorMsOf(pid: number): number {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    // Skip past the program name, which is in parentheses and can contain spaces.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return (Number(fields[11]) + Number(fields[12])) * tickMs;
  } catch {
    return Number.NaN;
  }
}

/**
 * Returns the CPU time that each server used in the last `spanMs` of the samples, busiest first.
 */
export function usedInLast(samples: readonly Sample[], spanMs: number): number[] {
  const last = samples.at(-1)!;
  const from = Math.max(samples[0]!.at, last.at - spanMs);
  const next = samples.findIndex(({ at }) => at > from);
  const [before, after] = [samples[next - 1]!, samples[next]!];
  const share = (from - before.at) / (after.at - before.at);
  const usedBefore = (at: number): number =>
    before.usedMs[at]! + share * (after.usedMs[at]! - before.usedMs[at]!);
  return last.usedMs.map((ms, at) => ms - usedBefore(at)).sort((a, b) => b - a);
}

/**
 * Waits for a round and adds each server's CPU time per request to its result, in microseconds and
 * busiest first. Only the measured period at the end of the round counts, which excludes the load
 * generator's startup and warm-up.
 */
export async function withServerTimes<Result extends { ops: number; opsPerSecond: number }>(
  pids: readonly number[],
  turn: Promise<Result>,
): Promise<Result & { readonly serverUs: readonly number[] }> {
  const sample = (): Sample => ({ at: performance.now(), usedMs: pids.map(processorMsOf) });
  const samples = [sample()];
  const timer = setInterval(() => samples.push(sample()), sampleMs);
  const result = await turn.finally(() => clearInterval(timer));
  if (result.ops === 0) return { ...result, serverUs: [] };
  const usedMs = usedInLast([...samples, sample()], (1000 * result.ops) / result.opsPerSecond);
  return { ...result, serverUs: usedMs.map((ms) => (1000 * ms) / result.ops) };
}
