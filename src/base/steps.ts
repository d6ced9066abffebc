/**
 * Long-running synchronous work, written as a generator that yields between short steps. To stay
 * responsive during startup, a node lets the event loop run between steps. Other callers run all
 * the steps without pausing.
 */
export type Steps<Result> = Generator<Progress | undefined, Result, void>;

/** How far a stage of the work has come. `activity` completes the sentence "The node is …". */
export type Progress = { readonly activity: string; readonly done: number; readonly total: number };

export function runAllSteps<Result>(steps: Steps<Result>): Result {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}
