/** Builds the state of a worker whose jobs are in the given states. */
import {
  createWorkerState,
  setJobState,
} from "../../../../src/library/queue/worker/worker-state.ts";

/** For each job state, the sequence of states that leads to it. */
export const paths = {
  absent: [],
  prefetched: ["prefetched"],
  running: ["prefetched", "running"],
  committing: ["prefetched", "running", "committing"],
  "waiting-for-space": ["prefetched", "running", "waiting-for-space"],
  returning: ["prefetched", "returning"],
};

export function stateWith(kinds: string[], concurrency = 1, ahead = 0) {
  const state = createWorkerState({ concurrency, prefetch: 500 });
  state.prefetch.count = ahead;
  const jobs = kinds.map((last, at) => {
    const one = { id: `${at}`, revision: 5 + at, expiries: 0 };
    for (const kind of paths[last]) setJobState(state, one, { kind, startedAt: 2, arrivedAt: 0 });
    return one;
  });
  return { state, jobs };
}
