/**
 * Lists a queue's jobs in one state, or a single job looked up by ID, along with the actions
 * available for each job.
 */

import { useState } from "preact/hooks";
import type { QueueSummary } from "../../../library/queue/queue-admin.ts";
import { type JobInfo, type JobState, jobStates } from "../../../library/queue/queue-admin.ts";
import { askForConfirmation } from "../../components/confirmation.tsx";
import { Name } from "../../components/stored-text.tsx";
import { formatKey, formatNumber, toKey, upperFirst } from "../../format.ts";
import { useLoaded } from "../../loading.ts";
import { Link, Pager, ReadingState, useAction, usePaging } from "../controls.tsx";
import { navigate, route } from "../route.ts";
import { BulkActions, doneTexts } from "./bulk-actions.tsx";
import { GroupPause } from "./groups.tsx";
import { JobFacts, JobSummary } from "./job.tsx";
import { openJobForm, readTemplate } from "./job-form.tsx";
import { adminOf, canChange, FullLabel, PauseLabel, readerOf } from "./queue-access.tsx";

const jobsMax = 20;

const orders: Readonly<Record<JobState, string>> = {
  waiting: "Ordered by priority, then by group. Groups take turns when jobs start.",
  delayed: "Ordered by due time.",
  running: "Includes jobs that workers have prefetched but not started.",
  failed: "Newest first.",
  completed: "Newest first, for as long as they are retained.",
};

type Action = { readonly label: string; readonly perform: () => Promise<void> };

export function Jobs({
  queue,
  summary,
}: {
  readonly queue: string;
  readonly summary: QueueSummary;
}) {
  const place = route.value;
  const [firstState] = useState(jobStates.find((state) => summary[state] > 0) ?? "waiting");
  const state = jobStates.find((one) => one === place.state) ?? firstState;
  const id = formatKey(place.name);
  const chosenGroup = place.group === "" ? undefined : formatKey(place.group);
  const ofGroup = chosenGroup === undefined ? {} : { group: chosenGroup };
  const [paging, setPaging] = usePaging(`${state} ${place.group}`);
  const loaded = useLoaded<readonly JobInfo[] & { readonly next?: string }>(
    async (read) => {
      const admin = readerOf(read, queue);
      if (id === "")
        return await admin.jobs({ state, limit: jobsMax, after: paging.from, ...ofGroup });
      // A pasted ID often has spaces around it. An ID may also contain them, so that is tried first.
      const trimmed = id.trim() || id;
      const job = (await admin.job(id)) ?? (trimmed === id ? null : await admin.job(trimmed));
      return job === null ? [] : [job];
    },
    [state, id, chosenGroup, paging.from],
  );
  const jobs = loaded.isCurrent ? loaded.value : null;
  // A search by ID covers all groups, so the job that it finds may not belong under this heading.
  const group = jobs?.some((job) => id !== "" && job.group !== chosenGroup)
    ? undefined
    : chosenGroup;
  const loadedGroup = useLoaded(
    async (read) => (group === undefined ? null : await readerOf(read, queue).group(group)),
    [group],
  );
  const groupInfo = loadedGroup.isCurrent ? loadedGroup.value : null;
  // The store does not count completed jobs per group, so that count can be missing.
  const counts: Partial<Record<JobState, number>> =
    group === undefined ? summary : (groupInfo ?? {});
  const shownCount = Math.max(counts[state] ?? 0, jobs?.length ?? 0);
  const { isBusy, actionsFor } = useJobActions(queue);
  const buttons = (actions: readonly Action[]) =>
    !canChange(queue) ? null : (
      <span class="actions">
        {actions.map(({ label, perform }) => (
          <button key={label} type="button" disabled={isBusy} onClick={perform}>
            {label}
          </button>
        ))}
      </span>
    );
  const find = (field: "name" | "group") => (event: SubmitEvent) => {
    event.preventDefault();
    const { value } = (event.currentTarget as HTMLFormElement).querySelector("input")!;
    navigate({ ...place, state, name: "", [field]: toKey(value) });
  };
  return (
    <section class="panel jobs" aria-label="Jobs">
      {group === undefined ? null : (
        <header>
          <h2>
            Group <Name name={place.group} />{" "}
            {groupInfo === null ? null : <PauseLabel pause={groupInfo} />}{" "}
            {groupInfo === null ? null : <FullLabel info={groupInfo} summary={summary} />}
          </h2>
          <span class="actions">
            <Link to={{ ...place, group: "" }}>Show all groups</Link>
            {groupInfo === null ? null : <GroupPause queue={queue} info={groupInfo} />}
          </span>
        </header>
      )}
      <nav class="states" aria-label="States">
        {jobStates.map((one) => (
          <Link
            key={one}
            to={{ ...place, group: toKey(group ?? ""), state: one, name: "" }}
            isCurrent={one === state && id === ""}
          >
            <span class={one === "failed" && counts.failed ? "figure error" : "figure"}>
              {counts[one] === undefined ? "–" : formatNumber(counts[one])}
            </span>{" "}
            {upperFirst(one)}
          </Link>
        ))}
      </nav>
      <header>
        <form onSubmit={find("name")}>
          <input
            key={id}
            type="search"
            aria-label="Job id"
            placeholder="Find a job by its id"
            autocapitalize="off"
            spellcheck={false}
            defaultValue={id}
          />
        </form>
        <form onSubmit={find("group")}>
          <input
            key={group}
            type="search"
            aria-label="Group name"
            placeholder="Show one group"
            autocapitalize="off"
            spellcheck={false}
            defaultValue={group ?? ""}
          />
        </form>
        {id === "" && canChange(queue) && shownCount > 0 ? (
          <BulkActions key={`${state} ${group}`} queue={queue} state={state} group={group} />
        ) : null}
      </header>
      <ReadingState loaded={{ ...loaded, value: jobs }} />
      {jobs?.length === 0 ? (
        <p class="empty">
          {id === ""
            ? `No ${state} job${paging.from === "" ? "" : " on this page"}.`
            : "The queue has no job with this id. A job is deleted when it is cancelled, and some time after it completes."}
        </p>
      ) : null}
      <ul>
        {jobs?.map((job) => (
          <li key={job.id}>
            <header>
              <span>
                <Link to={{ ...place, state, name: toKey(job.id) }}>
                  <Name name={toKey(job.id)} />
                </Link>
                {id === "" ? null : <strong> {job.state}</strong>}
              </span>
              {buttons(actionsFor(job))}
            </header>
            {id === "" ? <JobSummary job={job} /> : <JobFacts job={job} />}
          </li>
        ))}
      </ul>
      {id === "" && jobs !== null && (jobs.length > 0 || paging.from !== "") ? (
        <footer class="coverage">
          <span class="note">
            {state === "delayed" && group !== undefined
              ? "Ordered by priority, then by due time."
              : orders[state]}
          </span>
          <Pager paging={paging} first="" next={jobs.next ?? null} onChange={setPaging} />
        </footer>
      ) : null}
    </section>
  );
}

function useJobActions(queue: string) {
  const { isBusy, run } = useAction();
  const titleOf = (verb: string, id: string) => (
    <>
      {verb} job <Name name={toKey(id)} /> in queue <Name name={toKey(queue)} />?
    </>
  );
  const change = (text: string, call: () => Promise<boolean>): Promise<void> =>
    run(async () => {
      if (await call()) return text;
      throw new Error("the job is no longer as it was shown");
    });
  const resolve = async (call: "retry" | "discard", job: JobInfo): Promise<void> => {
    const question = {
      title: titleOf("Discard", job.id),
      text:
        job.state === "completed"
          ? "This deletes the job and its result, and frees its ID."
          : "This deletes the job's data, and it will not be retried.",
      action: "Discard",
    };
    if (call === "discard" && !(await askForConfirmation(question))) return;
    await change(`1 job ${doneTexts[call]}.`, () => adminOf(queue).resolveShown(call, job));
  };
  const cancel = async (job: JobInfo): Promise<void> => {
    const text =
      job.state === "running"
        ? "This deletes the job. Its handler's signal is aborted, and its writes are not committed."
        : "This deletes the job and its data.";
    const buttons = { action: "Cancel the job", dismissal: "Keep the job" };
    if (await askForConfirmation({ title: titleOf("Cancel", job.id), text, ...buttons }))
      await change("The job was cancelled.", () => adminOf(queue).cancelShown(job));
  };
  const start = (job: JobInfo) =>
    change("The job is due now.", () => adminOf(queue).startShown(job));
  const openForm = (kind: "copy" | "correction", id: string): Promise<void> =>
    run(async () => {
      await openJobForm(queue, await readTemplate(queue, { kind, id }));
      return null;
    });
  const actionsFor = (job: JobInfo): readonly Action[] => {
    const { id, state, data } = job;
    const copy = { label: "Copy", perform: () => openForm("copy", id) };
    const discard = { label: "Discard", perform: () => resolve("discard", job) };
    if (state === "completed") return data === undefined ? [discard] : [copy, discard];
    if (state === "failed")
      return [
        { label: "Retry", perform: () => resolve("retry", job) },
        { label: "Edit and retry", perform: () => openForm("correction", id) },
        copy,
        discard,
      ];
    return [
      ...(state === "delayed" ? [{ label: "Run now", perform: () => start(job) }] : []),
      copy,
      { label: "Cancel", perform: () => cancel(job) },
    ];
  };
  return { isBusy, actionsFor };
}
