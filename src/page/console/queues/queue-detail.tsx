/**
 * Detail view of a single queue: its groups, jobs, limits, schedules and a chart of job counts over
 * time.
 */

import { useRef } from "preact/hooks";
import { formatDuration } from "../../../base/duration.ts";
import type { ManualRun, PauseState } from "../../../library/queue/queue-admin.ts";
import {
  type ExplainedQueue,
  jobStates,
  QueueAdmin,
  type Schedule,
} from "../../../library/queue/queue-admin.ts";
import {
  describeOverlap,
  describePartialRemoval,
  describeStalls,
} from "../../../library/queue/queue-texts.ts";
import { Chart } from "../../components/charts.tsx";
import { askForConfirmation } from "../../components/confirmation.tsx";
import { Name, ValuePreview } from "../../components/stored-text.tsx";
import { mayBeApplied } from "../../drafts.tsx";
import { formatCount, formatSpan, toKey, upperFirst } from "../../format.ts";
import { useLoaded } from "../../loading.ts";
import { chartedStates } from "../../model/count-history.ts";
import { previewOf } from "../../model/folders.ts";
import {
  Link,
  Pager,
  ReadingState,
  requireConfirmation,
  useAction,
  usePaging,
} from "../controls.tsx";
import { report } from "../messages.tsx";
import { route, routeTo } from "../route.ts";
import { Groups } from "./groups.tsx";
import { JobForm, jobSlot, openJobForm } from "./job-form.tsx";
import { Jobs } from "./job-table.tsx";
import { Limits } from "./limits.tsx";
import {
  adminOf,
  canChange,
  countHistory,
  explainRejection,
  jsonBytes,
  Moment,
  QueueLabel,
  readerOf,
  readSummary,
  subjectOfQueue,
  togglePause,
} from "./queue-access.tsx";

const lines = {
  waiting: { color: "--leader" },
  delayed: { color: "--asks", dash: [4, 3] },
  running: { color: "--stored" },
  failed: { color: "--broken", dash: [4, 3] },
};

export function QueueDetail({ name }: { readonly name: string }) {
  const loaded = useLoaded(
    async (read) => ({
      exists: await readerOf(read, name).exists(),
      ...(await readSummary(read, name)),
    }),
    [],
  );
  const { value: summary } = loaded;
  const { isBusy, run } = useAction();
  const { draft } = jobSlot(name);
  const addButton = useRef<HTMLButtonElement>(null);
  const toggle = (shown: PauseState) =>
    run(async () => {
      await togglePause(name, shown);
      return shown.isPaused
        ? "The queue was resumed."
        : "The queue is paused. Running jobs are allowed to finish.";
    });
  const subject = subjectOfQueue(name);
  const remove = () =>
    run(async () => {
      const result = await adminOf(name).removeConfirmed({
        ask: (jobs) =>
          requireConfirmation({
            title: (
              <>
                Remove queue <Name name={toKey(name)} /> with {jobs}?
              </>
            ),
            text: "This deletes its jobs, schedules, limits and pauses. If an application adds or changes a job before you answer, that job and the queue are kept.",
            action: "Remove the queue",
          }),
        onProgress: (count) => report(`${formatCount(count, "job")} deleted so far …`, { subject }),
      });
      if (result.isRemoved) return `Removed the queue and ${formatCount(result.changed, "job")}.`;
      const kept = "The queue was not removed, because it may have changed after the question.";
      report(`${kept} ${describePartialRemoval(result)}.`, { isError: true, subject });
      return null;
    }, subject);
  const { find, from, earlier } = route.value;
  const samples = countHistory().of(name);
  return (
    <>
      <header class="queue-title">
        <h2>
          <Link to={routeTo({ view: "queues", find, from, earlier })}>Queues</Link> ›{" "}
          <Name name={toKey(name)} /> {summary === null ? null : <QueueLabel summary={summary} />}
        </h2>
        {summary !== null && canChange(name) ? (
          <span class="actions">
            <button
              type="button"
              ref={addButton}
              onClick={() => openJobForm(name, { kind: "new" })}
            >
              Add job
            </button>
            {summary.exists ? (
              <>
                {" "}
                <button type="button" disabled={isBusy} onClick={() => toggle(summary)}>
                  {summary.isPaused ? "Resume" : "Pause"}
                </button>
                <button type="button" disabled={isBusy} onClick={remove}>
                  Remove queue
                </button>
              </>
            ) : null}
          </span>
        ) : null}
      </header>
      <ReadingState loaded={loaded} />
      {summary === null ? null : <StallNotices summary={summary} />}
      {draft === undefined ? null : (
        <JobForm
          key={draft.serial}
          queue={name}
          draft={draft}
          onClose={() => addButton.current?.focus()}
        />
      )}
      {summary === null ? null : !summary.exists ? (
        <p class="empty">
          This queue does not exist. A queue is created when its first job is added.
        </p>
      ) : (
        <div class="queue-parts">
          <div class="stack">
            <Groups queue={name} summary={summary} />
            <Jobs queue={name} summary={summary} />
          </div>
          <div class="stack">
            <Limits queue={name} summary={summary} />
            <section class="panel charts" aria-label="Jobs over time">
              <header>
                <h2>Jobs over time</h2>
                <span class="note">recorded while this queue is on screen</span>
              </header>
              <p>
                {summary.waiting === 0
                  ? "No jobs are waiting."
                  : `The oldest waiting job has been due for ${formatSpan(summary.oldestWaitingMs)}.`}
              </p>
              <Chart
                label={`Number of jobs: ${jobStates.map((state) => `${summary[state]} ${state}`).join(", ")}`}
                times={samples.map(({ at }) => at)}
                series={chartedStates.map((state) => samples.map((sample) => sample[state]))}
                lines={chartedStates.map((label) => ({ label, ...lines[label] }))}
                hooks={{}}
              />
            </section>
            <Schedules queue={name} />
          </div>
        </div>
      )}
    </>
  );
}

function StallNotices({ summary }: { readonly summary: ExplainedQueue }) {
  return (
    <>
      {describeStalls(summary).map((text) => (
        <p key={text} class="notice" data-state="degraded" role="status">
          {text}
        </p>
      ))}
    </>
  );
}

function Overlap({ schedule }: { readonly schedule: Schedule }) {
  const text = describeOverlap(schedule);
  return text === undefined ? null : <p class="note">{upperFirst(text)}</p>;
}

const schedulesMax = 10;

const scheduleChangedError = (): Error =>
  new Error("the schedule has just changed, and the new one is now shown");

/** The ID suffixes of the manual runs that got no reply, by queue and schedule. */
const unconfirmedRuns = new Map<string, string>();

/** Runs a schedule once. If the last try got no reply, this one uses the same job ID. */
async function runOnce(queue: string, name: string): Promise<ManualRun> {
  const key = JSON.stringify([queue, name]);
  const suffix = unconfirmedRuns.get(key) ?? QueueAdmin.randomId();
  const outcome = await adminOf(queue)
    .runSchedule(name, suffix)
    .catch((error: unknown) => {
      if (mayBeApplied(error)) unconfirmedRuns.set(key, suffix);
      throw error;
    });
  unconfirmedRuns.delete(key);
  return outcome;
}

function Schedules({ queue }: { readonly queue: string }) {
  const [paging, setPaging] = usePaging(queue);
  const loaded = useLoaded(
    (read) => readerOf(read, queue).schedules({ from: paging.from, limit: schedulesMax + 1 }),
    [paging.from],
  );
  const { isBusy, run } = useAction();
  const start = (schedule: Schedule): Promise<void> =>
    run(async () => {
      if (await adminOf(queue).isRedefined(schedule)) throw scheduleChangedError();
      const outcome = await runOnce(queue, schedule.name).catch(explainRejection(queue));
      if (outcome.kind === "added") return `Job ${outcome.id} was added.`;
      if (outcome.kind === "no-schedule") throw new Error("the schedule has been removed");
      throw new Error(`the run was skipped, because ${outcome.reason}`);
    });
  const remove = async (schedule: Schedule): Promise<void> => {
    const { name } = schedule;
    const title = (
      <>
        Remove schedule <Name name={toKey(name)} /> from queue <Name name={toKey(queue)} />?
      </>
    );
    const text = "It will add no more jobs until an application calls repeat with this name again.";
    if (!(await askForConfirmation({ title, text, action: "Remove the schedule" }))) return;
    await run(async () => {
      const outcome = await adminOf(queue).removeShownSchedule(schedule);
      if (outcome === "changed") throw scheduleChangedError();
      return outcome === "removed"
        ? "The schedule was removed."
        : "The schedule had already been removed.";
    });
  };
  return (
    <section class="panel jobs" aria-label="Schedules">
      <header>
        <h2>Schedules</h2>
        <Pager
          paging={paging}
          first=""
          next={loaded.value?.[schedulesMax]?.name ?? null}
          onChange={setPaging}
        />
      </header>
      <ReadingState loaded={loaded} />
      {loaded.value?.length === 0 ? (
        <p class="note">
          None. An application creates one with <code>queue.repeat(name, data, {"{ cron }"})</code>.
        </p>
      ) : null}
      <ul>
        {loaded.value?.slice(0, schedulesMax).map((schedule) => {
          const { name, jobName, data, cron, timeZone, everyMs, nextAt, lastAt } = schedule;
          return (
            <li key={name}>
              <header>
                <Name name={toKey(name)} />
                {canChange(queue) ? (
                  <span class="actions">
                    <button type="button" disabled={isBusy} onClick={() => start(schedule)}>
                      Run once now
                    </button>
                    <button type="button" disabled={isBusy} onClick={() => remove(schedule)}>
                      Remove
                    </button>
                  </span>
                ) : null}
              </header>
              <p>
                {everyMs === undefined ? (
                  <Name name={toKey(`${cron} (${timeZone ?? "UTC"})`)} />
                ) : (
                  `Every ${formatDuration(everyMs)}`
                )}
              </p>
              <p class="note">
                {nextAt === null ? (
                  "No more runs"
                ) : (
                  <>
                    {nextAt < Date.now() - 1000 ? "Next run was due" : "Next run"}{" "}
                    <Moment at={nextAt} />
                  </>
                )}
                {lastAt === undefined ? null : (
                  <>
                    , last run <Moment at={lastAt} />
                  </>
                )}
              </p>
              {jobName === undefined ? null : (
                <p class="note">
                  Adds jobs named <Name name={toKey(jobName)} />
                </p>
              )}
              <Overlap schedule={schedule} />
              <ValuePreview preview={previewOf(jsonBytes(data))} />
            </li>
          );
        })}
      </ul>
    </section>
  );
}
