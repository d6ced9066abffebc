/**
 * Saves a form's draft. If a save gets no reply, the web UI keeps looking for its result, and reports
 * that result even if the user has left the form or discarded the draft.
 */
import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { Subject } from "../components/subject.tsx";
import { type Draft, mayBeApplied } from "../drafts.tsx";
import { ownWrites, useLoaded } from "../loading.ts";
import type { Read } from "../model/reader.ts";
import { useAction } from "./controls.tsx";
import { report } from "./messages.tsx";
import { liveCluster } from "./store.ts";

/** What the store shows of a save that has been applied. */
export type LateResult = {
  /** Completes the sentence "The save got no reply, but …". */
  readonly text: string;
  /** Updates the draft, if the user has continued typing. */
  readonly onKept?: () => void;
};

type Save = {
  /** Closes the draft if it succeeds, and returns the message to show. */
  readonly write: () => Promise<string | null>;
  /** Returns null unless the store has what `write` has sent. */
  readonly findResult: (read: Read) => Promise<LateResult | null>;
  /** Closes the draft after a late result. */
  readonly close?: () => void;
  readonly subject?: Subject;
};

type UnconfirmedSave = Required<Omit<Save, "write">> & {
  readonly serial: number;
  readonly draft: Draft<object>;
  readonly content: object;
};

const unconfirmedSaves = signal<readonly UnconfirmedSave[]>([]);
let saveCount = 0;

/** How many saves the web UI looks for at a time, and how often it asks a leader for each of them. */
const limits = { savesMax: 10, readsMax: 120 } as const;

function forget(isObsolete: (save: UnconfirmedSave) => boolean): void {
  unconfirmedSaves.value = unconfirmedSaves.value.filter((save) => !isObsolete(save));
}

/** Hook for the form that shows `draft`. Returns a function that runs a save as an action. */
export function useSave(draft: Draft<object>): (save: Save) => Promise<void> {
  const { run } = useAction();
  useEffect(() => () => draft.closeIfUnedited(), [draft]);
  return async ({ write, findResult, close = () => draft.close(), subject = draft.subject }) => {
    if (draft.isSaving) return;
    const action = async (): Promise<string | null> => {
      try {
        const text = await draft.save(write);
        forget((save) => save.draft === draft);
        return text;
      } catch (error) {
        const { content } = draft;
        const save = { serial: saveCount++, draft, content, findResult, close, subject };
        if (mayBeApplied(error))
          unconfirmedSaves.value = [...unconfirmedSaves.value, save].slice(-limits.savesMax);
        throw error;
      }
    };
    await run(action, subject);
  };
}

/** Looks for the results of the signed-in user's unconfirmed saves. Renders nothing. */
export function UnconfirmedSaves() {
  const saves = unconfirmedSaves.value.filter(({ draft }) => draft.isOwn);
  return (
    <>
      {saves.map((save) => (
        <ResultFinder key={save.serial} save={save} />
      ))}
    </>
  );
}

function ResultFinder({ save }: { readonly save: UnconfirmedSave }) {
  const { draft } = save;
  const { value } = useLoaded<{ readonly result: LateResult | null; readonly reads: number }>(
    async (read, previous) => ({
      result: await save.findResult(read),
      reads: (previous?.reads ?? 0) + (liveCluster().isStale ? 0 : 1),
    }),
    [],
  );
  const { isSaving } = draft;
  useEffect(() => {
    // A retry that is on its way reports the result itself.
    if (value === null || isSaving) return;
    const { result, reads } = value;
    if (reads >= limits.readsMax) forget((other) => other === save);
    if (result === null) return;
    forget((other) => other.draft === draft);
    report(`The save got no reply, but ${result.text}.`, { subject: save.subject });
    draft.confirm();
    if (draft.content === save.content) save.close();
    else result.onKept?.();
    ownWrites.value += 1;
  }, [value, isSaving]);
  return null;
}
