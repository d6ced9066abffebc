/**
 * Long-running synchronous work, written as a generator that yields between short steps. A node
 * that is starting up lets the event loop run between steps so that it stays responsive. Other
 * callers run all the steps without pausing.
 */
export type Steps<Result> = Generator<void, Result, void>;

export function runAllSteps<Result>(steps: Steps<Result>): Result {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}
