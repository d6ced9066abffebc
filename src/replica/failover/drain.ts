/**
 * Lets a single node work off a burst before it decides on its final snapshot. It completes those
 * writes in any case, and without this step its clients would wait for their replay as well.
 */
import { memberIds } from "../../raft/membership.ts";
import type { Replica } from "../replica.ts";

/** The node keeps serving during the wait. The whole stop must fit into a container's usual 10 s. */
export const drainTiming = { waitMs: 5000, pollMs: 2 } as const;

/** Returns a check that passes once the current backlog is gone, whatever arrives after it. */
export function startDrain({ state, applier, persister, clientService }: Replica): () => boolean {
  const { admission } = clientService;
  const awaitedIndex = applier.applied + admission.writeCount;
  return (): boolean => {
    if (memberIds(state.membership.current).length > 1 || persister.isStalled(state.now))
      return true;
    if (applier.applied >= awaitedIndex) return true;
    return applier.applied >= state.commitIndex && admission.writes.isEmpty;
  };
}
