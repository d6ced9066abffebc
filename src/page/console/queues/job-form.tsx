/** Form for adding a new job or a copy of a job, and for correcting and retrying a failed job. */

import { parseDuration } from "../../../base/duration.ts";
import { dataTextOf, inheritedOptions, parseDataText } from "../../../library/queue/job-text.ts";
import { type JobOptions, QueueAdmin, type StoredJob } from "../../../library/queue/queue-admin.ts";
import { overlapOfCopy } from "../../../library/queue/queue-texts.ts";
import { Name } from "../../components/stored-text.tsx";
import { type Draft, DraftSlot, mayBeApplied } from "../../drafts.tsx";
import { toKey, upperFirst } from "../../format.ts";
import type { Read } from "../../model/reader.ts";
import { indentJson } from "../../model/value-text.ts";
import { CancelButton } from "../controls.tsx";
import { report } from "../messages.tsx";
import { type LateResult, useSave } from "../saves.tsx";
import { TextField } from "../text-field.tsx";
import { adminOf, explainRejection, readerOf } from "./queue-access.tsx";

/** What the form starts from. `job` and its data, `original`, are read when the form opens. */
export type Template =
  | { readonly kind: "new" }
  | { readonly kind: "copy" | "correction"; readonly job: StoredJob; readonly original: string };

export async function readTemplate(
  queue: string,
  { kind, id }: { readonly kind: "copy" | "correction"; readonly id: string },
): Promise<Template> {
  const job = await adminOf(queue).storedJob(id);
  if (job === null || (kind === "correction" && job.place !== "failed"))
    throw new Error("the job is no longer in this state");
  return { kind, job, original: dataTextOf(job) };
}

const fields = [
  { name: "name", label: "Name", placeholder: "none" },
  { name: "id", label: "Id", placeholder: "random" },
  { name: "group", label: "Group", placeholder: "none" },
  { name: "delay", label: "Delay", placeholder: "0s" },
  { name: "priority", label: "Priority", placeholder: "0" },
  { name: "attempts", label: "Attempts", placeholder: "worker's setting" },
] as const;

/** The text of the fields that the user has edited. */
type Edits = Readonly<Partial<Record<(typeof fields)[number]["name"], string>>>;

type TypedJob = {
  readonly template: Template;
  readonly text: string;
  /** Only edited fields are read back, because an input drops the line breaks of a name or group. */
  readonly edits: Edits;
  /** The ID to use if the user enters none. It is the same for each try, so a retry adds no job. */
  readonly randomId: string;
  /** The text and edits of the last save that got no reply. */
  readonly unconfirmed?: string;
};

export const jobSlot = (queue: string): DraftSlot<TypedJob> => new DraftSlot("job", toKey(queue));

/** Opens the queue's job form. If it already holds typed text, the user must discard that first. */
export async function openJobForm(queue: string, template: Template): Promise<void> {
  const slot = jobSlot(queue);
  if (slot.draft?.isSaving) return report("Wait until the open form has been saved.");
  if ((await slot.draft?.discard()) === false) return;
  const text = indentJson(template.kind === "new" ? "{}" : template.original);
  slot.open({ template, text, edits: {}, randomId: QueueAdmin.randomId() });
}

/** Converts the edited fields to options. An empty field selects the option's default. */
function optionsOf({ delay = "", ...edits }: Edits): JobOptions {
  const delayMs = parseDuration(delay.trim() || "0s");
  if (delayMs === null)
    throw new Error("the delay needs a duration with a unit, such as 30s or 2h");
  const options = Object.entries(edits).map(([name, text]) => {
    if (text === "") return [name, undefined];
    if (name !== "priority" && name !== "attempts") return [name, text];
    if (!/^-?\d+$/.test(text.trim())) throw new Error(`${name} must be a whole number`);
    return [name, Number(text)];
  });
  return { ...Object.fromEntries(options), delayMs };
}

async function correct(queue: string, job: StoredJob, text: string): Promise<string> {
  if (await adminOf(queue).retryWithData(job, text))
    return "The job was retried with the new data.";
  throw new Error(
    "the job was retried or deleted while you were editing it; if it has failed again, click its “Edit and retry” to start from its current data",
  );
}

const titles = { new: "Add a job", copy: "Add a copy of job", correction: "Edit and retry job" };

export function JobForm(props: {
  readonly queue: string;
  readonly draft: Draft<TypedJob>;
  readonly onClose: () => void;
}) {
  const { queue, draft, onClose } = props;
  const { template, text, edits, randomId, unconfirmed } = draft.content;
  const { isSaving } = draft;
  const source = template.kind === "new" ? null : template;
  const inherited = source === null ? {} : inheritedOptions(source.job.record);
  const overlap = template.kind === "copy" ? overlapOfCopy(template.job.record) : undefined;
  const shown = { ...inherited, ...edits };
  const run = useSave(draft);
  const cancel = async (): Promise<void> => {
    if (await draft.discard()) onClose();
  };
  const id = template.kind === "correction" ? template.job.record.id : edits.id || randomId;
  const readData = (): unknown => parseDataText(text, source?.original);
  const add = async (): Promise<string> => {
    const sent = JSON.stringify([text, edits]);
    const job = adminOf(queue).newJob(readData(), { ...inherited, ...optionsOf(edits), id });
    const isAdded = await job.add().catch((error: unknown) => {
      if (mayBeApplied(error)) draft.edit({ unconfirmed: sent });
      throw error;
    });
    if (isAdded) return `Job ${id} was added.`;
    if (id !== randomId) throw new Error("the queue already has a job with this id");
    if (sent === unconfirmed) return `Job ${id} had already been added.`;
    throw new Error(
      `an earlier save has added job ${id}, without your later changes; to add a second job, enter an id`,
    );
  };
  const write = async (): Promise<string> => {
    const saved = template.kind === "correction" ? correct(queue, template.job, text) : add();
    const message = await saved.catch(explainRejection(queue));
    draft.close();
    onClose();
    return message;
  };
  const findResult = async (read: Read): Promise<LateResult | null> => {
    const job = await readerOf(read, queue).job(id);
    if (job === null) return null;
    // Only a random ID proves that the job is this form's.
    if (id !== randomId && JSON.stringify(job.data) !== JSON.stringify(readData())) return null;
    if (template.kind !== "correction") return { text: `the queue has job ${id}` };
    return job.state === "failed" ? null : { text: `job ${id} was retried with the new data` };
  };
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    void run({ write, findResult });
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key === "Escape") {
      event.preventDefault();
      void cancel();
    }
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey))
      (event.currentTarget as HTMLFormElement).requestSubmit();
  };
  return (
    <form
      class="panel job-form"
      aria-label={titles[template.kind]}
      onSubmit={submit}
      onKeyDown={onKeyDown}
    >
      <h2>
        {titles[template.kind]}{" "}
        {source === null ? null : <Name name={toKey(source.job.record.id)} />}
      </h2>
      {overlap === undefined ? null : <p class="note">{upperFirst(overlap)}.</p>}
      {template.kind === "correction" ? null : (
        <div class="job-options">
          {fields.map(({ name, label, placeholder }) => (
            <label key={name}>
              {label}
              <input
                type="text"
                placeholder={placeholder}
                autocapitalize="off"
                spellcheck={false}
                value={shown[name] ?? ""}
                readOnly={isSaving}
                onInput={({ currentTarget }) =>
                  draft.edit({ edits: { ...edits, [name]: currentTarget.value } })
                }
              />
            </label>
          ))}
        </div>
      )}
      <span>Data, as JSON</span>
      <TextField
        label="Data"
        text={text}
        takesFocus
        isReadOnly={isSaving}
        onChange={(typed) => draft.edit({ text: typed })}
      />
      <span class="actions">
        <button type="submit" class="primary" disabled={isSaving}>
          {template.kind === "correction" ? "Retry with this data" : "Add the job"}
        </button>
        <CancelButton draft={draft} onClick={cancel} />
      </span>
    </form>
  );
}
