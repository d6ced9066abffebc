/** Starts the watch of a recipe that recovers by itself from a gap: a mirror or a subscription. */

import { hasCode, TimeoutError } from "../errors.ts";
import type { Watch } from "../watch.ts";
import { type Host, sleep } from "./host.ts";

/** @internal Returns true if a watch has ended because the changes that it needs are gone. */
export const isGap = (error: unknown): boolean => hasCode(error, "compacted", "replaced");

/**
 * @internal Waits until a node has started serving the watch, or the watch has met a gap. If
 * `deadline` is null, the client's timeout applies, as it does for `watch.ready`. If `deadline` is
 * set, this function stops waiting at that time without throwing. The watch already has its first
 * revision, so it is late but misses nothing.
 */
export async function waitUntilServed(
  host: Host,
  watch: Watch,
  { deadline, signal }: { readonly deadline: number | null; readonly signal: AbortSignal },
): Promise<void> {
  for (;;) {
    const until = watch.ready;
    const leftMs = (deadline ?? Number.POSITIVE_INFINITY) - host.clock.now();
    if (!(await sleep(host, leftMs, { signal, until }))) return;
    try {
      return await until;
    } catch (error) {
      if (isGap(error)) return;
      if (deadline === null || !(error instanceof TimeoutError)) throw error;
    }
  }
}
