/**
 * Confirmation dialog for actions that would lose the quorum or delete data. Both Enter and Escape
 * cancel the action.
 */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

export type Question = {
  readonly title: ComponentChildren;
  /** Explanation of the action's consequences. */
  readonly text: ComponentChildren;
  /** Label of the confirm button. */
  readonly action: string;
  /** Label of the button that closes the dialog without acting. Defaults to "Cancel". */
  readonly dismissal?: string;
};

const open = signal<(Question & { readonly answer: (isConfirmed: boolean) => void }) | null>(null);

export const askForConfirmation = (question: Question): Promise<boolean> =>
  new Promise((answer) => {
    open.value?.answer(false);
    open.value = { ...question, answer };
  });

export function Confirmation() {
  const dialog = useRef<HTMLDialogElement>(null);
  const question = open.value;
  useLayoutEffect(() => dialog.current?.showModal(), [question]);
  if (question === null) return null;
  const close = (isConfirmed: boolean): void => {
    dialog.current?.close();
    open.value = null;
    question.answer(isConfirmed);
  };
  return (
    <dialog ref={dialog} aria-labelledby="question-title" onCancel={() => close(false)}>
      <h2 id="question-title">{question.title}</h2>
      <p>{question.text}</p>
      <div class="actions">
        <button type="button" onClick={() => close(false)}>
          {question.dismissal ?? "Cancel"}
        </button>
        <button type="button" class="danger" onClick={() => close(true)}>
          {question.action}
        </button>
      </div>
    </dialog>
  );
}
