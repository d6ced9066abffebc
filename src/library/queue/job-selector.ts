/**
 * Job selectors, which pick jobs by state, group and age. A selector field is never silently
 * ignored: it is either applied or rejected.
 */
import { describeValue } from "../../base/describe-value.ts";
import { formatGroup } from "../../operations/queues/names-in-keys.ts";
import { checkArgument, checkDelay, checkFields, fieldError } from "../arguments.ts";
import { encodeKey } from "../entry.ts";
import type { JobState } from "./job-types.ts";
import { checkGroup } from "./jobs.ts";

/**
 * Selects the jobs that match all of the given fields. At least one field is required, so that you
 * cannot select every job by mistake. To select every job on purpose, pass `{ all: true }`.
 */
export type JobSelector<State extends JobState = JobState> = {
  /**
   * The state of the jobs to select. By default, `cancel` selects waiting, delayed and running
   * jobs, while `retry` and `discard` select failed jobs.
   */
  readonly state?: State;
  readonly group?: string;
  /**
   * The minimum age of the jobs to select, in milliseconds. The age of a failed or completed job is
   * measured from when it finished. The age of any other job is measured from when it was added.
   */
  readonly olderThanMs?: number;
  readonly all?: true;
};

/** Restricts a call to one job group. */
export type GroupSelector = { readonly group?: string };

/** @internal */
export type BulkCall = "cancel" | "retry" | "discard";

/** @internal A validated selector. `group` is the name as the user gave it, before escaping. */
export type Selection = {
  readonly states: readonly JobState[];
  readonly group: string | undefined;
  readonly olderThanMs: number | undefined;
};

/** @internal The numbers of jobs that the question named, that were changed, and that were left alone. */
export type ConfirmedChange = Readonly<Record<"asked" | "changed" | "spared", number>>;

/** @internal The queue is removed only if nothing is left in it. */
export type ConfirmedRemoval = ConfirmedChange & {
  readonly removedSchedules: number;
  readonly isRemoved: boolean;
  /** What the queue still has apart from jobs, such as "1 schedule". */
  readonly settings: readonly string[];
};

/** @internal What a bulk call does, and to which jobs. */
export type Sweep = {
  readonly action: "count" | "delete" | "retry";
  readonly selection: Selection;
  /** Leaves out the jobs that were added or finished later. Default: the first step's revision. */
  readonly untilRevision?: number;
  /** Replaces `olderThanMs` with a fixed time, which leaves out the jobs that become old enough later. */
  readonly untilMs?: number | undefined;
};

/**
 * @internal The job states that each bulk call accepts. Jobs can change state during a call, so
 * `cancel` visits the states in the order in which jobs normally pass through them.
 */
export const selectableStates: Readonly<Record<BulkCall, readonly JobState[]>> = {
  cancel: ["delayed", "waiting", "running"],
  retry: ["failed"],
  discard: ["failed", "completed"],
};

const selectorFields: readonly (keyof JobSelector)[] = ["state", "group", "olderThanMs", "all"];

/** @internal */
export function checkSelector(selector: JobSelector, call: BulkCall): Selection {
  checkFields(selector, selectorFields, call, "the selector");
  const { state, olderThanMs, all } = selector;
  if (all !== undefined && all !== true)
    throw fieldError({ call, name: "all" }, `true, not ${describeValue(all)}`);
  const group = checkSelectedGroup(selector, call);
  checkArgument(
    (state ?? group ?? olderThanMs ?? all) !== undefined,
    "pass a job id, or a selector with `state`, `group`, `olderThanMs` or `all: true`",
    call,
  );
  const states = selectableStates[call];
  if (state !== undefined && !states.includes(state))
    throw fieldError(
      { call, name: "state" },
      `one of ${states.join(", ")}, not ${describeValue(state)}`,
    );
  if (olderThanMs !== undefined && !(olderThanMs >= 0))
    throw fieldError({ call, name: "olderThanMs" }, `0 or more, not ${describeValue(olderThanMs)}`);
  return {
    states: state !== undefined ? [state] : call === "cancel" ? states : ["failed"],
    group,
    olderThanMs:
      olderThanMs === undefined
        ? undefined
        : checkDelay(olderThanMs, { call, name: "olderThanMs" }),
  };
}

/** @internal */
export const checkSelectedGroup = ({ group }: GroupSelector, call: string): string | undefined =>
  group === undefined ? undefined : checkGroup(group, { call, name: "group" }, formatGroup);

/** @internal Escapes and encodes a group name for use in store operations. */
export const encodeGroup = (group: string | undefined): string | undefined =>
  group === undefined ? undefined : encodeKey(formatGroup(group));
