/** The selector with which calls pick jobs by state, group and age. Each field is obeyed or rejected. */
import { formatGroup } from "../../../store/operations/queue-keys.ts";
import {
  argumentError,
  checkArgument,
  checkDelay,
  checkFields,
  describeValue,
  fieldError,
} from "../../arguments.ts";
import { encodeKey } from "../../entry.ts";
import type { JobState } from "./job-types.ts";
import { checkGroup } from "./jobs.ts";

/**
 * Selects the jobs that match all its fields. It needs at least one, so a mistake cannot select
 * every job; `{ all: true }` does that.
 */
export type JobSelector<State extends JobState = JobState> = {
  /** Default: waiting, delayed and running jobs for `cancel`; failed jobs for `retry` and `discard`. */
  readonly state?: State;
  readonly group?: string;
  /** Counts from the end of a failed or completed job, and otherwise from when the job was added. */
  readonly olderThanMs?: number;
  readonly all?: true;
};

/** Limits a call to one group. */
export type GroupSelector = { readonly group?: string };

/** @internal */
export type BulkCall = "cancel" | "retry" | "discard";

/** @internal A checked selector. `group` is the name that the user has given. */
export type Selection = {
  readonly states: readonly JobState[];
  readonly group: string | undefined;
  readonly olderThanMs: number | undefined;
};

/**
 * @internal The states that each call accepts. A job can change its state during a call, so `cancel`
 * follows its usual path: from delayed to waiting to running.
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
  // A variable that is undefined by mistake would widen the selection.
  const unset = selectorFields.find((name) => name in selector && selector[name] === undefined);
  if (unset !== undefined) throw argumentError(`\`${unset}\` of the selector is undefined`, call);
  const { state, olderThanMs, all } = selector;
  if (all !== undefined && all !== true) throw fieldError({ call, name: "all" }, "true");
  const group = checkSelectedGroup(selector, call);
  checkArgument(
    (state ?? group ?? olderThanMs ?? all) !== undefined,
    "give the id of a job, or a selector with `state`, `group`, `olderThanMs` or `all: true`",
    call,
  );
  const states = selectableStates[call];
  if (state !== undefined && !states.includes(state))
    throw fieldError(
      { call, name: "state" },
      `one of: ${states.join(", ")}; not ${describeValue(state)}`,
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

/** @internal The group as the store's operations name it. */
export const encodeGroup = (group: string | undefined): string | undefined =>
  group === undefined ? undefined : encodeKey(formatGroup(group));
