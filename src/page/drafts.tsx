/**
 * The text in the web UI's open forms. A draft outlives the component that shows it, so it survives
 * a look at another view and a new sign-in. Each user sees only their own drafts.
 */
import { type Signal, signal } from "@preact/signals";
import { assert } from "../base/assert.ts";
import { BoatError } from "../library/errors.ts";
import { askForConfirmation } from "./components/confirmation.tsx";
import { type Subject, SubjectName } from "./components/subject.tsx";

/**
 * - "unedited": the form holds nothing that could be lost.
 * - "edited": the form holds text that has not been saved.
 * - "saving": the form can be neither edited nor discarded until the save ends.
 * - "unconfirmed": like "edited", but a save got no reply, so it may have been applied.
 */
type DraftState = "unedited" | "edited" | "saving" | "unconfirmed";

const forms = {
  key: { label: "key", owner: "key" },
  ttl: { label: "the TTL of key", owner: "key" },
  job: { label: "the job for queue", owner: "queue" },
  limits: { label: "the limits of queue", owner: "queue" },
  "new-key": { label: "the new key", owner: null },
  put: { label: "the “Put” form", owner: null },
} as const;

type Form = keyof typeof forms;
type Place = { readonly user: string; readonly form: Form; readonly name: string };

const drafts = signal<ReadonlyMap<string, Draft<object>>>(new Map());
let user = "";

/** Selects whose drafts are shown. The drafts of other users are kept until they sign in again. */
export function showDraftsOf(name: string): void {
  user = name;
}

export function discardAllDrafts(): void {
  drafts.value = new Map();
}

export const hasUnsavedDrafts = (): boolean =>
  [...drafts.value.values()].some((draft) => draft.state !== "unedited");

/** Returns the signed-in user's drafts that hold unsaved text. */
export const ownUnsavedDrafts = (): Draft<object>[] =>
  [...drafts.value.values()].filter((draft) => draft.isOwn && draft.state !== "unedited");

/** Returns the names of the keys or queues for which the user has unsaved text. */
export const unsavedNames = (owner: "key" | "queue"): string[] => [
  ...new Set(
    ownUnsavedDrafts()
      .filter(({ form }) => forms[form].owner === owner)
      .map(({ subject }) => subject.name),
  ),
];

export const mayBeApplied = (error: unknown): boolean =>
  error instanceof BoatError && error.applied === "unknown";

/** The place of one form's draft. The form is open while the slot has a draft. */
export class DraftSlot<Content extends object> {
  readonly #place: Place;
  readonly #id: string;

  /** `name` is that of the form's key or queue, as a binary string. */
  constructor(form: Form, name = "") {
    this.#place = { user, form, name };
    this.#id = JSON.stringify(this.#place);
  }

  get draft(): Draft<Content> | undefined {
    return drafts.value.get(this.#id) as Draft<Content> | undefined;
  }

  /** Returns the slot's draft. If the slot is empty, it gets a draft with `content`. */
  open(content: Content): Draft<Content> {
    const draft = this.draft ?? new Draft(this.#place, content);
    drafts.value = new Map(drafts.value).set(this.#id, draft);
    return draft;
  }
}

let draftCount = 0;

export class Draft<Content extends object> {
  /** Distinguishes this draft from earlier drafts in the same slot. */
  readonly serial = draftCount++;
  readonly form: Form;
  readonly subject: Subject;
  readonly #user: string;
  readonly #content: Signal<Content>;
  readonly #state = signal<DraftState>("unedited");

  constructor(place: Place, content: Content) {
    this.form = place.form;
    this.subject = { label: forms[place.form].label, name: place.name };
    this.#user = place.user;
    this.#content = signal(content);
  }

  /** Whether the draft belongs to the user who is signed in. */
  get isOwn(): boolean {
    return this.#user === user;
  }

  get content(): Content {
    return this.#content.value;
  }

  get state(): DraftState {
    return this.#state.value;
  }

  get isSaving(): boolean {
    return this.state === "saving";
  }

  edit(changes: Partial<Content>): void {
    this.#content.value = { ...this.content, ...changes };
    if (this.state === "unedited") this.#state.value = "edited";
  }

  /** Runs `write`, which closes the draft if it succeeds. */
  async save<Result>(write: () => Promise<Result>): Promise<Result> {
    assert(!this.isSaving, "a draft has one save at a time");
    let next = this.state;
    this.#state.value = "saving";
    try {
      return await write();
    } catch (error) {
      if (mayBeApplied(error)) next = "unconfirmed";
      throw error;
    } finally {
      this.#state.value = next;
    }
  }

  /** Records that a save without a reply has turned out to be applied. */
  confirm(): void {
    if (this.state === "unconfirmed") this.#state.value = "edited";
  }

  /** Records that the content has been written, for a form that stays open afterward. */
  markSaved(): void {
    this.#state.value = "unedited";
  }

  /** Closes the draft, after a question if text would be lost. Returns false if it stays open. */
  async discard({ isChanged = this.state !== "unedited" } = {}): Promise<boolean> {
    if (this.isSaving) return false;
    const isUnconfirmed = this.state === "unconfirmed";
    const question = {
      title: (
        <>
          Discard your changes to <SubjectName subject={this.subject} />?
        </>
      ),
      text: isUnconfirmed
        ? "A save got no reply, so it may have been applied, or may still be. Discarding does not undo it."
        : "They have not been saved.",
      action: "Discard",
    };
    if ((isChanged || isUnconfirmed) && !(await askForConfirmation(question))) return false;
    this.close();
    return true;
  }

  close(): void {
    const others = [...drafts.value].filter(([, draft]) => draft !== this);
    drafts.value = new Map(others);
  }

  /** Called when the form leaves the screen. */
  closeIfUnedited(): void {
    if (this.state === "unedited") this.close();
  }
}
