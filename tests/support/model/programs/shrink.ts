/** Shrinks a failing program to a shorter, simpler one that still fails the same check. */
import { type Failure, play } from "./play.ts";
import type { Program } from "./program.ts";

const optionalFields = new Set(
  `quotaBytes limit expiry isMoment only bytes ttlMs delay priority attempts keepIdMs keepFailedMs group
  throws writes resultBytes next isCron overlap isQuick meanwhile times running runningPerGroup rate
  bytesPerGroup snoozeMs forMs isReleased keepCompletedCount`.split(/\s+/),
);

/**
 * Exceptions to `optionalFields`, each written as the step kind followed by the field that it
 * requires.
 */
const requiredFields = new Set([
  "work attempts",
  "rateLimit limit",
  "refund limit",
  "reschedule delay",
  "pauseGroup group",
  "resumeGroup group",
]);

/**
 * Yields simplified copies of the value. Each omits one optional field or a run of array elements.
 */
function* simpler(value: unknown): Generator<unknown> {
  if (typeof value !== "object" || value === null) return;
  if (Array.isArray(value)) {
    for (let length = Math.ceil(value.length / 2); length >= 1 && value.length > 1; length >>= 1)
      for (let at = 0; at < value.length; at += length) yield value.toSpliced(at, length);
    for (const [at, item] of value.entries())
      for (const one of simpler(item)) yield value.with(at, one);
    return;
  }
  const { kind } = value as { kind?: string };
  const isRequired = (name: string): boolean =>
    !optionalFields.has(name) || requiredFields.has(`${kind} ${name}`);
  for (const [name, field] of Object.entries(value)) {
    const { [name]: _field, ...others } = value as Record<string, unknown>;
    if (!isRequired(name)) yield others;
    for (const one of simpler(field)) yield { ...value, [name]: one };
  }
}

/**
 * Returns the failure message with names and numbers removed, so that similar failures compare
 * equal.
 */
export const kindOf = ({ check, problem }: Failure): string =>
  `${check}: ${problem.split(/[;\n]|the reply is/)[0]!.replaceAll(/(?<=job |schedule |before |of )\S+|-?[\d.]+/g, "_")}`;

type Failing = { readonly program: Program; readonly failure: Failure };

export function shrink(
  failing: Failing,
  run = (program: Program) => play(program).failure,
): Failing {
  const { failure } = failing;
  let best = failing;
  // After a successful simplification, the search continues from the same position, so each pass
  // tries a linear number of candidates.
  for (let isSmaller = true; isSmaller;) {
    isSmaller = false;
    for (let at = 0; ;) {
      const candidate = simpler(best.program).drop(at).next().value as Program | undefined;
      if (candidate === undefined) break;
      const found = run(candidate);
      if (found === null || kindOf(found) !== kindOf(failure)) at += 1;
      else {
        best = { program: candidate, failure: found };
        isSmaller = true;
      }
    }
  }
  return best;
}
