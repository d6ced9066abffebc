/**
 * Buttons that retry, discard or cancel all listed jobs, or only jobs older than a given age.
 * Actions that delete jobs first ask for confirmation and show how many jobs are affected.
 */
import { useState } from "preact/hooks";
import { parseDuration } from "../../../base/duration.ts";
import { changeJobs, countSelected } from "../../../library/queue/bulk-changes.ts";
import {
  type BulkCall,
  checkSelector,
  selectableStates,
} from "../../../library/queue/job-selector.ts";
import type { JobState } from "../../../library/queue/job-types.ts";
import { keysOfQueue } from "../../../library/queue/jobs.ts";
import { describeSelection } from "../../../library/queue/queue-texts.ts";
import { askForConfirmation } from "../../components/confirmation.tsx";
import { formatCount, upperFirst } from "../../format.ts";
import { report, useAction } from "../controls.tsx";
import { writingCalls } from "./queue-access.tsx";

export const doneTexts = {
  cancel: "cancelled",
  retry: "returned to the queue",
  discard: "discarded",
} as const;

export const lateRetryText =
  "A retried job runs with its old data, even if a newer job with the same coalescing key has already completed.";

export function BulkActions(props: {
  readonly queue: string;
  readonly state: JobState;
  readonly group: string | undefined;
}) {
  const { queue, state, group } = props;
  const [age, setAge] = useState("");
  const { isBusy, run } = useAction();
  const olderThanMs = age.trim() === "" ? undefined : parseDuration(age.trim());
  const perform = (call: BulkCall) =>
    run(async () => {
      const selector = {
        state,
        ...(group === undefined ? {} : { group }),
        ...(typeof olderThanMs === "number" ? { olderThanMs } : {}),
      };
      const { root } = writingCalls();
      const keys = keysOfQueue(queue);
      if (call !== "retry") {
        const count = await countSelected(root, keys, { call, selector });
        if (count === 0) return "No jobs match.";
        const question = {
          title: `${upperFirst(call)} ${describeSelection(checkSelector(selector, call), count)}?`,
          text: "This deletes the jobs and their data. Their ids can then be reused.",
          action: call === "cancel" ? "Cancel the jobs" : "Discard",
          dismissal: "Keep the jobs",
        };
        if (!(await askForConfirmation(question))) return null;
      }
      const describe = (count: number): string => `${formatCount(count, "job")} ${doneTexts[call]}`;
      const onProgress = (count: number): void => report(`${describe(count)} so far …`);
      return `${describe(await changeJobs(root, keys, { call, selector }, { onProgress }))}.`;
    });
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
        onInput={(event) => setAge(event.currentTarget.value)}
      />
      {calls.map((call) => (
        <button
          key={call}
          type="button"
          disabled={isBusy || olderThanMs === null}
          title={call === "retry" && group === undefined ? lateRetryText : undefined}
          onClick={() => perform(call)}
        >
          {upperFirst(call)} {olderThanMs === undefined ? "all" : "older"}
        </button>
      ))}
    </span>
  );
}
