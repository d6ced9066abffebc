/**
 * Long synchronous work that pauses between short steps. A node runs the steps of its start between turns of the event loop, so that
 * it can answer meanwhile. Other callers run them all at once.
 */
export type Steps<Result> = Generator<void, Result, void>;

export function runAllSteps<Result>(steps: Steps<Result>): Result {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}
