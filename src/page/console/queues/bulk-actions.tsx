/**
 * Buttons that retry, discard or cancel all listed jobs, or only jobs older than a given age.
 * Each action asks first, and affects only the jobs that its question covered.
 */

import { explainDuration, parseDuration } from "../../../base/duration.ts";
import type { JobState } from "../../../library/queue/queue-admin.ts";
import {
  type BulkCall,
  type JobSelector,
  selectableStates,
} from "../../../library/queue/queue-admin.ts";
import { describeConfirmed } from "../../../library/queue/queue-texts.ts";
import type { Question } from "../../components/confirmation.tsx";
import { Name } from "../../components/stored-text.tsx";
import { formatCount, formatKey, toKey, upperFirst } from "../../format.ts";
import { requireConfirmation, useAction } from "../controls.tsx";
import { report } from "../messages.tsx";
import { navigate, route } from "../route.ts";
import { adminOf, subjectOfQueue } from "./queue-access.tsx";

export const doneTexts = {
  cancel: "cancelled",
  retry: "returned to the queue",
  discard: "discarded",
} as const;

const deletion = {
  text: "This deletes the jobs and their data. Their ids can then be reused.",
  dismissal: "Keep the jobs",
};

const questions: Readonly<Record<BulkCall, Omit<Question, "title">>> = {
  cancel: { ...deletion, action: "Cancel the jobs" },
  discard: { ...deletion, action: "Discard" },
  retry: {
    text: "This returns the jobs to the queue, and resets their attempts.",
    action: "Retry the jobs",
  },
};

export function BulkActions(props: {
  readonly queue: string;
  readonly state: JobState;
  readonly group: string | undefined;
}) {
  const { queue, state, group } = props;
  const age = formatKey(route.value.age);
  const { isBusy, run } = useAction();
  const olderThanMs = age.trim() === "" ? undefined : parseDuration(age.trim());
  const perform = (call: BulkCall) =>
    run(async () => {
      const selector: JobSelector = {
        state,
        ...(group === undefined ? {} : { group }),
        ...(typeof olderThanMs === "number" ? { olderThanMs } : {}),
      };
      const done = doneTexts[call];
      const result = await adminOf(queue).changeConfirmed(
        { call, selector },
        {
          ask: (jobs) =>
            requireConfirmation({
              title: (
                <>
                  {upperFirst(call)} {jobs} in queue <Name name={toKey(queue)} />?
                </>
              ),
              ...questions[call],
            }),
          onProgress: (count) =>
            report(`${formatCount(count, "job")} ${done} so far …`, {
              subject: subjectOfQueue(queue),
            }),
        },
      );
      if (result.asked === 0) throw new Error("no jobs match");
      return `${describeConfirmed(result, done)}.`;
    }, subjectOfQueue(queue));
  const calls = (["retry", "discard", "cancel"] as const).filter((call) =>
    selectableStates[call].includes(state),
  );
  return (
    <span class="actions">
      <input
        type="text"
        aria-label="Only jobs older than"
        placeholder="Older than, e.g. 7d"
        size={16}
        autocapitalize="off"
        spellcheck={false}
        aria-invalid={olderThanMs === null}
        value={age}
        onInput={(event) =>
          navigate({ ...route.value, age: toKey(event.currentTarget.value) }, { replaces: true })
        }
      />
      {calls.map((call) => (
        <button
          key={call}
          type="button"
          disabled={isBusy || olderThanMs === null}
          onClick={() => perform(call)}
        >
          {upperFirst(call)} {olderThanMs === undefined ? "all" : "older"}
        </button>
      ))}
      {olderThanMs === null ? (
        <span class="error" role="alert">
          {upperFirst(explainDuration(age) ?? "enter a duration with a unit, such as 7d")}.
        </span>
      ) : null}
    </span>
  );
}
