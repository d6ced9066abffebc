/** Panel that shows a queue's limits and storage use, with a form for changing the limits. */
import { useState } from "preact/hooks";
import { formatBytes } from "../../../base/byte-size.ts";
import { formatDuration, parseDuration } from "../../../base/duration.ts";
import { keysOfQueue } from "../../../library/queue/jobs.ts";
import type { ExplainedQueue } from "../../../library/queue/queue-admin.ts";
import { readLargestQueue } from "../../../library/queue/queue-groups.ts";
import { mergeLimits, type QueueLimits } from "../../../library/queue/queue-limits.ts";
import { blockTexts, describeLimits } from "../../../library/queue/queue-texts.ts";
import { queueLimitMax } from "../../../operations/queues/queue-limits.ts";
import { useLoaded } from "../../loading.ts";
import { requireConfirmation, useAction } from "../controls.tsx";
import { canChange, readingCalls, writingCalls } from "./queue-access.tsx";

export function Limits({
  queue,
  summary,
}: {
  readonly queue: string;
  readonly summary: ExplainedQueue;
}) {
  const [isEditing, setIsEditing] = useState(false);
  const { value: space } = useLoaded(
    (read) => readLargestQueue(readingCalls(read).root, keysOfQueue(queue).all),
    [],
  );
  const reason = summary.cause && blockTexts[summary.cause].reason;
  const limits = describeLimits(summary);
  return (
    <section class="panel jobs" aria-label="Limits">
      <header>
        <h2>Limits</h2>
        {canChange(queue) && !isEditing ? (
          <button type="button" onClick={() => setIsEditing(true)}>
            Change
          </button>
        ) : null}
      </header>
      {isEditing ? (
        <LimitsForm
          queue={queue}
          limits={summary.limits ?? {}}
          onClose={() => setIsEditing(false)}
        />
      ) : limits.length === 0 ? (
        <p class="note">None.</p>
      ) : (
        limits.map((limit) => <p key={limit}>At most {limit}</p>)
      )}
      {reason === undefined ? null : (
        <p>
          <strong>Jobs are waiting because {reason}.</strong>
        </p>
      )}
      {space === null ? null : (
        <p class="note">
          The queue uses {formatBytes(space.bytes)}, {space.content}.
        </p>
      )}
    </section>
  );
}

const mib = 2 ** 20;

const countLabels = {
  running: "Running",
  runningPerGroup: "Running per group",
  waitingPerGroup: "Waiting per group",
  jobs: "Starts per window",
} as const;

const differingNames = (a: QueueLimits, b: QueueLimits): (keyof QueueLimits)[] =>
  (Object.keys({ ...a, ...b }) as (keyof QueueLimits)[]).filter(
    (name) => JSON.stringify(a[name]) !== JSON.stringify(b[name]),
  );

/** Writes only the limits that the user has edited, and asks if one of those has also changed. */
async function changeLimits(
  queue: string,
  { shown, wanted }: Readonly<Record<"shown" | "wanted", QueueLimits>>,
): Promise<void> {
  const edited = differingNames(shown, wanted);
  const changes = Object.fromEntries(edited.map((name) => [name, wanted[name] ?? null]));
  let seen = shown;
  let hasAsked = false;
  await mergeLimits(writingCalls(), keysOfQueue(queue), changes, {}, async (limits) => {
    if (!differingNames(seen, limits).some((name) => edited.includes(name))) return;
    if (hasAsked) throw new Error("another client has changed that limit again since the question");
    hasAsked = true;
    await requireConfirmation({
      title: "Overwrite the other change?",
      text: `A limit that you edited was also changed by another client. The limits are now: ${describeLimits({ limits }).join(", ") || "none"}.`,
      action: "Overwrite that change",
    });
    seen = limits;
  });
}

function LimitsForm(props: {
  readonly queue: string;
  readonly limits: QueueLimits;
  readonly onClose: () => void;
}) {
  const { queue, onClose } = props;
  // Keep the limits from the first render. `props.limits` is refreshed while the form is open, and
  // a refresh must not overwrite the user's input.
  const [shown] = useState(props.limits);
  const { rate, bytesPerGroup, ...counts } = shown;
  const initial = { ...counts, jobs: rate?.jobs };
  const { isBusy, run } = useAction();
  const save = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    void run(async () => {
      const given = Object.keys(countLabels).filter((name) => form.get(name) !== "");
      const { jobs, ...limits } = Object.fromEntries(
        given.map((name) => [name, Number(form.get(name))]),
      );
      const windowMs = parseDuration(`${form.get("window")}`.trim());
      if (jobs !== undefined && windowMs === null)
        throw new Error("the window needs a duration with a unit, such as 1s or 15m");
      const newRate = jobs === undefined ? {} : { rate: { jobs, windowMs: windowMs! } };
      const size = form.get("mibPerGroup");
      const newSize = size === "" ? {} : { bytesPerGroup: Math.round(Number(size) * mib) };
      await changeLimits(queue, { shown, wanted: { ...limits, ...newSize, ...newRate } });
      onClose();
      return "The limits were saved. An application that calls setLimits can change the limits that it passes.";
    });
  };
  return (
    <form class="limits-form" onSubmit={save}>
      {Object.entries(countLabels).map(([name, label]) => (
        <label key={name}>
          {label}
          <input
            type="number"
            name={name}
            min={1}
            max={queueLimitMax}
            placeholder="no limit"
            defaultValue={`${initial[name as keyof typeof countLabels] ?? ""}`}
          />
        </label>
      ))}
      <label>
        Window
        <input type="text" name="window" defaultValue={formatDuration(rate?.windowMs ?? 1000)} />
      </label>
      <label>
        MiB per group
        <input
          type="number"
          name="mibPerGroup"
          min={0}
          step="any"
          placeholder="no limit"
          defaultValue={bytesPerGroup === undefined ? "" : `${bytesPerGroup / mib}`}
        />
      </label>
      <span class="actions">
        <button type="submit" class="primary" disabled={isBusy}>
          Set the limits
        </button>
        <button type="button" onClick={onClose}>
          Cancel
        </button>
      </span>
    </form>
  );
}
