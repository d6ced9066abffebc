/**
 * Runs the simulator as a detector: `bun tests/support/mutants/simulate.ts A B` runs the seeds from
 * A to B and stops at the first failure.
 */
import { runAndVerify } from "../simulator/run.ts";

const [from, to] = process.argv.slice(2).map(Number);
for (let seed = from ?? 1; seed <= (to ?? 1); seed++) {
  process.stdout.write(`seed ${seed}\n`);
  const { failure } = runAndVerify(seed);
  if (failure === null) continue;
  process.stdout.write(
    `(fail) ${failure.invariant} ${failure.invariantText}: ${failure.description}\n`,
  );
  process.exit(1);
}
