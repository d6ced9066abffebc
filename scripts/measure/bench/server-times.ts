/** The processor time of servers during a turn of a load generator. */
import { readFileSync } from "node:fs";

/** Linux reports the times of a process in these units, on every architecture. */
const tickMs = 10;
const sampleMs = 100;

type Sample = { readonly at: number; readonly usedMs: readonly number[] };

/** Of all threads, in the kernel and outside. NaN except on Linux. */
export function processorMsOf(pid: number): number {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    // The name of the program, in parentheses, can contain spaces.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return (Number(fields[11]) + Number(fields[12])) * tickMs;
  } catch {
    return Number.NaN;
  }
}

/** What each server has used in the last `spanMs` of the samples, the busiest first. */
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
 * Returns the result of a turn, and the microseconds that each server has needed for a request, the busiest first. A turn ends
 * with its measured time, so the start and the warm-up of the generator do not count.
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
