/**
 * Below feature level 12, nodes do not answer the questions in ../questions.ts, so the client
 * assembles each answer from many reads. Only that file imports this folder. The folder can be
 * deleted once clients require level 12.
 */
import type { CallOptions } from "../../calls.ts";
import type { Listed, ListedKey } from "../../entry.ts";
import { hasCode } from "../../errors.ts";
import type { KeyCalls } from "../../key-calls.ts";

export { readJobs } from "./job-list.ts";
export { findJob, findJobWithTime, findMovedJob } from "./job-lookup.ts";
export { readCounts, readOverview } from "./queue-summary.ts";

/** @internal */
export const listFirstKeys = (
  root: KeyCalls,
  { limit, ...range }: { readonly prefix: string; readonly from: string; readonly limit: number },
  options: CallOptions,
): Promise<Listed<ListedKey>> => root.list(range, { ...options, keysOnly: true, limit });

/**
 * A client is not told when the level is raised, so it has to ask again. After a refusal, it first
 * answers this many questions itself, because each refusal costs a round trip.
 */
const unaskedMax = 100;
const unaskedByClient = new WeakMap<object, number>();

type Question<Arguments extends unknown[], Answer> = (
  root: KeyCalls,
  ...given: Arguments
) => Promise<Answer>;

/** @internal Returns a function that asks the node, and calls `assemble` if the level is too low. */
export const withFallback =
  <Arguments extends unknown[], Answer>(
    askNode: NoInfer<Question<Arguments, Answer>>,
    assemble: Question<Arguments, Answer>,
  ): Question<Arguments, Answer> =>
  async (root, ...given) => {
    const unasked = unaskedByClient.get(root.origin) ?? 0;
    if (unasked > 0) unaskedByClient.set(root.origin, unasked - 1);
    else
      try {
        return await askNode(root, ...given);
      } catch (error) {
        if (!hasCode(error, "level-too-low")) throw error;
        unaskedByClient.set(root.origin, unaskedMax);
      }
    return await assemble(root, ...given);
  };
