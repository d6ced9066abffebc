/** Panel that shows a queue's limits and storage use, with a form for changing the limits. */

import { formatBytes } from "../../../base/byte-size.ts";
import { formatDuration, parseDuration } from "../../../base/duration.ts";
import type { ExplainedQueue, QueueLimits } from "../../../library/queue/queue-admin.ts";
import { blockTexts, describeLimits } from "../../../library/queue/queue-texts.ts";
import { storeLimits } from "../../../operations/limits.ts";
import { groupSizeMax, queueLimitMax } from "../../../operations/queues/queue-limits.ts";
import { isValidTtl } from "../../../operations/validation.ts";
import { Name } from "../../components/stored-text.tsx";
import { type Draft, DraftSlot } from "../../drafts.tsx";
import { formatNumber, formatSpan, toKey } from "../../format.ts";
import { useLoaded } from "../../loading.ts";
import type { Read } from "../../model/reader.ts";
import { CancelButton, requireConfirmation } from "../controls.tsx";
import { type LateResult, useSave } from "../saves.tsx";
import { adminOf, canChange, readerOf } from "./queue-access.tsx";

type TypedLimits = {
  /** The limits when the form was opened. */
  readonly shown: QueueLimits;
  /** The text of the fields that the user has edited, by field name. */
  readonly edits: Readonly<Record<string, string>>;
};

export function Limits({
  queue,
  summary,
}: {
  readonly queue: string;
  readonly summary: ExplainedQueue;
}) {
  const slot = new DraftSlot<TypedLimits>("limits", toKey(queue));
  const { draft } = slot;
  const { value: space } = useLoaded((read) => readerOf(read, queue).space(), []);
  const reason = summary.cause && blockTexts[summary.cause].reason;
  const limits = describeLimits(summary);
  return (
    <section class="panel jobs" aria-label="Limits">
      <header>
        <h2>Limits</h2>
        {canChange(queue) && draft === undefined ? (
          <button
            type="button"
            onClick={() => slot.open({ shown: summary.limits ?? {}, edits: {} })}
          >
            Change
          </button>
        ) : null}
      </header>
      {draft !== undefined ? (
        <LimitsForm key={draft.serial} queue={queue} draft={draft} />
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

const agreeOn = (names: readonly (keyof QueueLimits)[], a: QueueLimits, b: QueueLimits): boolean =>
  !differingNames(a, b).some((name) => names.includes(name));

/** Writes only the limits that the user has edited, and asks if one of those has also changed. */
async function changeLimits(
  queue: string,
  { shown, wanted }: Readonly<Record<"shown" | "wanted", QueueLimits>>,
): Promise<void> {
  const edited = differingNames(shown, wanted);
  const changes = Object.fromEntries(edited.map((name) => [name, wanted[name] ?? null]));
  let seen = shown;
  let hasAsked = false;
  await adminOf(queue).mergeLimits(changes, async (limits) => {
    // The wanted limits may be in place already, because an earlier save got no reply.
    if (agreeOn(edited, limits, seen) || agreeOn(edited, limits, wanted)) return;
    if (hasAsked) throw new Error("another client has changed that limit again since the question");
    hasAsked = true;
    await requireConfirmation({
      title: (
        <>
          Overwrite the other change to queue <Name name={toKey(queue)} />?
        </>
      ),
      text: `A limit that you edited was also changed by another client. The limits are now: ${describeLimits({ limits }).join(", ") || "none"}.`,
      action: "Overwrite that change",
    });
    seen = limits;
  });
}

function LimitsForm(props: { readonly queue: string; readonly draft: Draft<TypedLimits> }) {
  const { queue, draft } = props;
  const { shown, edits } = draft.content;
  const { rate, bytesPerGroup, ...counts } = shown;
  const initial = { ...counts, jobs: rate?.jobs };
  const run = useSave(draft);
  const field = (name: string, initialText: string) => ({
    name,
    defaultValue: edits[name] ?? initialText,
    readOnly: draft.isSaving,
    onInput: ({ currentTarget }: { readonly currentTarget: HTMLInputElement }) =>
      draft.edit({ edits: { ...draft.content.edits, [name]: currentTarget.value } }),
  });
  const initialWindowMs = rate?.windowMs ?? 1000;
  const save = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    const readForm = (): QueueLimits => {
      const given = Object.keys(countLabels).filter((name) => form.get(name) !== "");
      const { jobs, ...limits } = Object.fromEntries(
        given.map((name) => [name, Number(form.get(name))]),
      );
      const windowMs = parseDuration(`${form.get("window")}`.trim());
      if (jobs === undefined && rate === undefined && windowMs !== initialWindowMs)
        throw new Error(`a window has no effect without “${countLabels.jobs}”`);
      if (jobs !== undefined && !isValidTtl(windowMs ?? 0))
        throw new Error(
          `the window needs a duration with a unit, from 100ms to ${formatSpan(storeLimits.leaseMsMax)}`,
        );
      const newRate = jobs === undefined ? {} : { rate: { jobs, windowMs: windowMs! } };
      const size = form.get("mibPerGroup");
      const bytes = Math.round(Number(size) * mib);
      if (size !== "" && (bytes < 1 || bytes > groupSizeMax))
        throw new Error(
          `“MiB per group” must be above 0 and at most ${formatNumber(groupSizeMax / mib)}; leave it empty for no limit`,
        );
      return { ...limits, ...(size === "" ? {} : { bytesPerGroup: bytes }), ...newRate };
    };
    const write = async (): Promise<string> => {
      const wanted = readForm();
      const isChanged = differingNames(shown, wanted).length > 0;
      if (isChanged) await changeLimits(queue, { shown, wanted });
      draft.close();
      if (!isChanged) return "No limit was changed.";
      return "The limits were saved. An application that calls setLimits can change the limits that it passes.";
    };
    const findResult = async (read: Read): Promise<LateResult | null> => {
      const wanted = readForm();
      const stored = await readerOf(read, queue).limits();
      if (!agreeOn(differingNames(shown, wanted), stored, wanted)) return null;
      return { text: "the queue has these limits", onKept: () => draft.edit({ shown: wanted }) };
    };
    void run({ write, findResult });
  };
  return (
    <form class="limits-form" onSubmit={save}>
      {Object.entries(countLabels).map(([name, label]) => (
        <label key={name}>
          {label}
          <input
            type="number"
            min={1}
            max={queueLimitMax}
            placeholder="no limit"
            {...field(name, `${initial[name as keyof typeof countLabels] ?? ""}`)}
          />
        </label>
      ))}
      <label>
        Window
        <input type="text" {...field("window", formatDuration(initialWindowMs))} />
      </label>
      <label>
        MiB per group
        <input
          type="number"
          min={0}
          step="any"
          placeholder="no limit"
          {...field("mibPerGroup", bytesPerGroup === undefined ? "" : `${bytesPerGroup / mib}`)}
        />
      </label>
      <span class="actions">
        <button type="submit" class="primary" disabled={draft.isSaving}>
          Set the limits
        </button>
        <CancelButton draft={draft} onClick={() => draft.discard()} />
      </span>
    </form>
  );
}
