/** Polls a replica until it reaches a state, because its interface is synchronous. */
import { sleep } from "../platform/sleep.ts";
import { systemClock } from "../platform/system.ts";

/**
 * Resolves once `isDone` returns true, or after `waitMs`. Until then, it calls `attempt` after each
 * check.
 */
export async function pollUntil(
  isDone: () => boolean,
  { waitMs, pollMs }: { readonly waitMs: number; readonly pollMs: number },
  attempt?: () => void,
): Promise<void> {
  const deadline = systemClock.now() + waitMs;
  while (!isDone() && systemClock.now() < deadline) {
    attempt?.();
    await sleep(pollMs);
  }
}
