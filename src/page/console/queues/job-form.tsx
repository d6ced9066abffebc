/** Form for adding a new job or a copy of a job, and for correcting and retrying a failed job. */

import { parseDuration } from "../../../base/duration.ts";
import { dataTextOf, inheritedOptions, parseDataText } from "../../../library/queue/job-text.ts";
import type { JobOptions, StoredJob } from "../../../library/queue/queue-admin.ts";
import { overlapOfCopy } from "../../../library/queue/queue-texts.ts";
import { Name } from "../../components/stored-text.tsx";
import { type Draft, DraftSlot } from "../../drafts.ts";
import { toKey, upperFirst } from "../../format.ts";
import { indentJson } from "../../model/value-text.ts";
import { CancelButton, report, useSave } from "../controls.tsx";
import { TextField } from "../text-field.tsx";
import { adminOf, explainRejection } from "./queue-access.tsx";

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
};

export const jobSlot = (queue: string): DraftSlot<TypedJob> => new DraftSlot("job", queue);

/** Opens the queue's job form. If it already holds typed text, the user must discard that first. */
export async function openJobForm(queue: string, template: Template): Promise<void> {
  const slot = jobSlot(queue);
  if (slot.draft?.isSaving) return report("Wait until the open form has been saved.");
  if ((await slot.draft?.discard()) === false) return;
  const text = indentJson(template.kind === "new" ? "{}" : template.original);
  slot.open({ template, text, edits: {} });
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

async function add(queue: string, data: unknown, options: JobOptions): Promise<string> {
  const job = adminOf(queue).newJob(data, options);
  if (await job.add()) return `Job ${job.id} was added.`;
  throw new Error("the queue already has a job with this id");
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
  const { template, text, edits } = draft.content;
  const { isSaving } = draft;
  const source = template.kind === "new" ? null : template;
  const inherited = source === null ? {} : inheritedOptions(source.job.record);
  const overlap = template.kind === "copy" ? overlapOfCopy(template.job.record) : undefined;
  const shown = { ...inherited, ...edits };
  const run = useSave(draft);
  const cancel = async (): Promise<void> => {
    if (await draft.discard()) onClose();
  };
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    void run(async () => {
      const options = { ...inherited, ...optionsOf(edits) };
      const write =
        template.kind === "correction"
          ? correct(queue, template.job, text)
          : add(queue, parseDataText(text, source?.original), options);
      const message = await write.catch(explainRejection(queue));
      draft.close();
      onClose();
      return message;
    });
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key === "Escape") {
      event.preventDefault();
      void cancel();
    }
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey))
      (event.target as HTMLTextAreaElement).form!.requestSubmit();
  };
  return (
    <form class="panel job-form" aria-label={titles[template.kind]} onSubmit={submit}>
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
        onKeyDown={onKeyDown}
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
