/**
 * A target of the fuzzer, and the rules for each of its inputs: no unexpected exception, and
 * bounded processor time and memory.
 */
import { type Random, seededRandom } from "../../src/base/random.ts";

/** Counts a situation, such as a kind of value or of refusal. */
export type Note = (situation: string) => void;

export type Case = {
  readonly input: readonly (Uint8Array | string)[];
  /** Work that the format permits besides the input, such as a decompressed message. */
  readonly extraBytes?: number;
  /** Catches the typed refusals of its parser. Every other exception is a failure. */
  check(note: Note): void | Promise<void>;
};

export type Target = {
  readonly name: string;
  /** Situations deep in the parser. The tests fail if the inputs do not reach one of them. */
  readonly reaches: readonly string[];
  generate(random: Random): Case;
};

/** A constant, and a part for each byte of the input. Both include the checks of the target. */
const bounds = {
  time: { microseconds: 100_000, perByte: 3 },
  memory: { bytes: 64 << 20, perByte: 400 },
} as const;

/** The compiler and the garbage collector can delay a run, but not all of these. */
const attemptsMax = 3;

function threadMicroseconds(): number {
  const { user, system } = process.threadCpuUsage();
  return user + system;
}

/** Returns why the input of this seed fails, or null. */
export async function runSeed(target: Target, seed: number, note: Note): Promise<string | null> {
  for (let attempt = 1; ; attempt++) {
    try {
      const { input, extraBytes = 0, check } = target.generate(seededRandom(seed));
      const bytes = input.reduce((sum, { length }) => sum + length, extraBytes);
      const [memoryBefore, startedAt] = [process.memoryUsage.rss(), threadMicroseconds()];
      await check(attempt === 1 ? note : () => {});
      const microseconds = threadMicroseconds() - startedAt;
      const grown = process.memoryUsage.rss() - memoryBefore;
      if (grown > bounds.memory.bytes + bounds.memory.perByte * bytes)
        return `too much memory: ${grown >> 20} MiB for ${bytes} bytes`;
      if (microseconds <= bounds.time.microseconds + bounds.time.perByte * bytes) return null;
      if (attempt === attemptsMax)
        return `too slow: ${Math.round(microseconds / 1000)} ms for ${bytes} bytes`;
    } catch (error) {
      return (error instanceof Error ? error.stack : undefined) ?? String(error);
    }
  }
}

export const replayCommand = (target: string, seed: number): string =>
  `bun run verify fuzz ${target} --seed ${seed}`;

export function checkEqual(actual: unknown, expected: unknown, claim: string): void {
  if (Bun.deepEquals(actual, expected)) return;
  const show = (value: unknown): string => Bun.inspect(value, { depth: 8 }).slice(0, 1500);
  throw new Error(`not true: ${claim}\n${show(actual)}\ninstead of\n${show(expected)}`);
}
