/**
 * Defines fuzz targets and the rules that apply to every input: it must not cause an unexpected
 * exception, and its CPU time and memory use must be bounded.
 */
import { type Random, seededRandom } from "../../../src/base/random.ts";

/**
 * Records that an input reached a named situation, such as a type of parsed value or a type of
 * error.
 */
export type Note = (situation: string) => void;

export type Case = {
  readonly input: readonly (Uint8Array | string)[];
  /**
   * Bytes added to the input size when the time and memory limits are computed. They allow for
   * legitimate extra work, such as decompressing a message.
   */
  readonly extraBytes?: number;
  /**
   * Runs the parser on the input. It must catch the parser's typed errors, because any exception
   * that escapes counts as a failure.
   */
  check(note: Note): void | Promise<void>;
};

export type Target = {
  readonly name: string;
  /**
   * Situations deep in the parser that the inputs must reach. The tests fail if any of them is
   * never reached.
   */
  readonly reaches: readonly string[];
  generate(random: Random): Case;
};

/**
 * The time and memory limits for one input: a fixed amount plus an amount per input byte. The
 * target's own checks count toward both limits.
 */
const bounds = {
  time: { microseconds: 100_000, perByte: 3 },
  memory: { bytes: 64 << 20, perByte: 400 },
} as const;

/**
 * An input only counts as too slow if it is slow this many times in a row, because JIT compilation
 * or garbage collection can delay a single attempt.
 */
const attemptsMax = 3;

function threadMicroseconds(): number {
  const { user, system } = process.threadCpuUsage();
  return user + system;
}

/**
 * Generates and checks the input for a seed. Returns a description of the failure, or null if the
 * input passes.
 */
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
