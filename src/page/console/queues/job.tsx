/**
 * Components that display a job, either as a summary in a list or in full detail. Data written by
 * applications is always rendered as plain text.
 */

import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { encodeUtf8 } from "../../../base/bytes.ts";
import type { JobInfo } from "../../../library/queue/queue-admin.ts";
import { labelOfError } from "../../../library/queue/queue-texts.ts";
import { Name, Pieces, ValuePreview } from "../../components/stored-text.tsx";
import { formatCount, formatDateTime, formatMs, toKey, upperFirst } from "../../format.ts";
import { previewOf } from "../../model/folders.ts";
import { textPieces } from "../../model/value-text.ts";
import { Value } from "../value.tsx";
import { jsonBytes, Moment } from "./queue-access.tsx";

const Text = ({ text }: { readonly text: unknown }) => (
  <Pieces pieces={textPieces(String(text), true)} />
);

/**
 * Returns the job's errors, skipping malformed ones. Another application could have written
 * arbitrary data to the job's key.
 */
const errorsOf = ({ errors }: JobInfo): JobInfo["errors"] =>
  Array.isArray(errors)
    ? errors.filter((error) => typeof error === "object" && error !== null)
    : [];

const messageLengthMax = 300;

export function JobSummary({ job }: { readonly job: JobInfo }) {
  const { state, times, attempts, priority, group, worker, schedule, data, result } = job;
  const at = times.finishedAt ?? times.startedAt ?? times.runAt;
  const verb = {
    waiting: "due",
    delayed: "due",
    running: "started",
    failed: "failed",
    completed: "completed",
  }[state];
  const facts: ComponentChildren[] = [
    job.name !== undefined && (
      <>
        name <Name name={toKey(job.name)} />
      </>
    ),
    at !== undefined && (
      <>
        {verb} <Moment at={at} />
      </>
    ),
    times.finishedAt !== undefined &&
      times.startedAt !== undefined &&
      `took ${formatMs(times.finishedAt - times.startedAt)}`,
    attempts > 0 && formatCount(attempts, "failed attempt"),
    job.crashes !== undefined && (
      <strong class="error">{formatCount(job.crashes, "crash", "crashes")}</strong>
    ),
    job.interruptions !== undefined && formatCount(job.interruptions, "interruption"),
    job.snoozes !== undefined && formatCount(job.snoozes, "snooze"),
    priority !== 0 && `priority ${priority}`,
    group !== undefined && (
      <>
        group <Name name={toKey(group)} />
      </>
    ),
    job.coalesce !== undefined && (
      <>
        coalescing key <Name name={toKey(job.coalesce)} />
      </>
    ),
    worker !== undefined && (
      <>
        on <Name name={toKey(worker)} />
      </>
    ),
    schedule !== undefined && (
      <>
        by schedule <Name name={toKey(schedule)} />
      </>
    ),
  ].filter(Boolean);
  const error = state === "completed" ? undefined : errorsOf(job).at(-1);
  const message = String(error?.message || error?.name);
  return (
    <>
      <p class="note">{facts.flatMap((fact, at) => (at === 0 ? [fact] : [" · ", fact]))}</p>
      {state === "completed" ? null : <Progress value={job.progress} />}
      {error === undefined ? null : (
        <p class="error stored">
          <Text text={message.slice(0, messageLengthMax).toWellFormed()} />
          {message.length > messageLengthMax ? <span class="escape">…</span> : null}
        </p>
      )}
      {data === undefined ? null : <ValuePreview preview={previewOf(jsonBytes(data))} />}
      {result === undefined ? null : <Labelled label="Result" value={result} />}
    </>
  );
}

const Labelled = ({ label, value }: { readonly label: string; readonly value: unknown }) => (
  <p class="labelled">
    <span class="note">{label}</span>
    <ValuePreview preview={previewOf(jsonBytes(value))} />
  </p>
);

/** Displays a job's progress. As in BullMQ, a number from 0 to 100 is treated as a percentage. */
function Progress({ value }: { readonly value: unknown }) {
  if (value === undefined) return null;
  if (typeof value !== "number" || value < 0 || value > 100)
    return <Labelled label="Progress" value={value} />;
  return (
    <p class="labelled">
      <span class="note">Progress {Number(value.toFixed(1))}</span>
      <span class="meter">
        <span style={{ width: `${value}%` }} />
      </span>
    </p>
  );
}

export function JobFacts({ job }: { readonly job: JobInfo }) {
  const { times, worker, schedule, priority, group, attempts } = job;
  // A retry by hand resets the count, but keeps the errors.
  const wasRetried = errorsOf(job).filter(({ attempt }) => attempt > 0).length > attempts;
  const moment = (at: number | undefined) =>
    at === undefined ? undefined : (
      <>
        {formatDateTime(at)}{" "}
        <span class="note wide">
          (<Moment at={at} />)
        </span>
      </>
    );
  const facts: Readonly<Record<string, ComponentChildren>> = {
    Name: job.name && <Name name={toKey(job.name)} />,
    Added: moment(times.addedAt),
    Due: moment(times.runAt),
    Started: moment(times.startedAt),
    Finished: moment(times.finishedAt),
    Worker: worker && <Name name={toKey(worker)} />,
    Schedule: schedule && <Name name={toKey(schedule)} />,
    Priority: `${priority}`,
    Group: group && <Name name={toKey(group)} />,
    "Coalescing key": job.coalesce && <Name name={toKey(job.coalesce)} />,
    "Failed attempts": wasRetried ? `${attempts} since it was last retried by hand` : `${attempts}`,
    "Attempt limit": job.maxAttempts,
    Crashes: job.crashes,
    Interruptions: job.interruptions,
    Snoozes: job.snoozes,
  };
  return (
    <div class="job-facts">
      <dl>
        {Object.entries(facts).map(([title, fact]) =>
          fact === undefined ? null : (
            <div key={title}>
              <dt class="note">{title}</dt>
              <dd>{fact}</dd>
            </div>
          ),
        )}
      </dl>
      {errorsOf(job)
        .toReversed()
        .map((error) => ({ ...error, label: upperFirst(labelOfError(error)) }))
        .map(({ label, at, name, message, code, stack, cause }, position) => (
          <section key={position}>
            <h3>
              {label}{" "}
              {at === undefined ? null : <span class="note">failed at {formatDateTime(at)}</span>}
            </h3>
            <p class="error stored">
              <Text text={`${name}${code === undefined ? "" : ` (${code})`}: ${message}`} />
            </p>
            {stack === undefined && cause === undefined ? null : (
              <pre class="value-text stored">
                <Text text={[stack, cause && `Caused by: ${cause}`].filter(Boolean).join("\n")} />
              </pre>
            )}
          </section>
        ))}
      <Json title="Data" value={job.data} />
      <Json title="Progress" value={job.progress} />
      <Json title="Result" value={job.result} />
    </div>
  );
}

function Json({ title, value }: { readonly title: string; readonly value: unknown }) {
  const text = JSON.stringify(value);
  const bytes = useMemo(() => encodeUtf8(text ?? ""), [text]);
  return text === undefined ? null : (
    <section>
      <h3>{title}</h3>
      <Value value={bytes} isAsStored={false} />
    </section>
  );
}
