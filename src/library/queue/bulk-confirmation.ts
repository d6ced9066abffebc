/** Limits a bulk change to the jobs that a user has agreed to, for the CLI and the web UI. */
import type { KeyCalls } from "../key-calls.ts";
import { type BulkChange, countSelected } from "./bulk-changes.ts";
import { checkSelector } from "./job-selector.ts";
import { presentRevision, type QueueKeys } from "./jobs.ts";
import { describeSelection } from "./queue-texts.ts";

type Confirmation = {
  /** The number of jobs that may be changed without a question. */
  readonly acceptedCount: number;
  /** Asks about the described jobs, and throws if the user declines. */
  readonly ask: (jobs: string) => Promise<void>;
  readonly nowMs: () => number;
};

/**
 * @internal Asks until the user has accepted at least as many jobs as the selector matches. Returns
 * the change to run, or null if no job matches. The change leaves out the jobs that are added, fail
 * or become old enough while a question is open.
 */
export async function confirmChange(
  root: KeyCalls,
  keys: QueueKeys,
  { call, selector }: BulkChange,
  { acceptedCount, ask, nowMs }: Confirmation,
): Promise<BulkChange | null> {
  const selection = checkSelector(selector, call);
  const untilRevision = await presentRevision(root, keys.failed, {});
  const startedAt = nowMs();
  const change = (): BulkChange => {
    if (selector.olderThanMs === undefined) return { call, selector, untilRevision };
    const olderThanMs = selector.olderThanMs + Math.floor(nowMs() - startedAt);
    return { call, selector: { ...selector, olderThanMs }, untilRevision };
  };
  // An older job can still enter the state, for example when its delay ends, so count again after
  // each question.
  for (let accepted = acceptedCount; ;) {
    const count = await countSelected(root, keys, change());
    if (count === 0) return null;
    if (count <= accepted) return change();
    await ask(describeSelection(selection, count));
    accepted = count;
  }
}
