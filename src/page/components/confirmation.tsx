/**
 * Dialog that asks before an action that would lose the quorum or delete data, or that can be done
 * in several ways. Both Enter and Escape cancel the action.
 */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

type Prompt = {
  readonly title: ComponentChildren;
  /** Explanation of the action's consequences. */
  readonly text: ComponentChildren;
  /** Label of the button that closes the dialog without acting. Defaults to "Cancel". */
  readonly dismissal?: string;
};

export type Question = Prompt & {
  /** Label of the confirm button. */
  readonly action: string;
};

export type Choice = { readonly label: string };

type OpenPrompt = Prompt & {
  readonly choices: readonly Choice[];
  readonly answer: (chosen: Choice | null) => void;
};

const open = signal<OpenPrompt | null>(null);

function settle(chosen: Choice | null): void {
  open.value?.answer(chosen);
  open.value = null;
}

/** Resolves with the user's choice, or with null if the user cancels. */
export const askToChoose = <Chosen extends Choice>(
  prompt: Prompt,
  choices: readonly Chosen[],
): Promise<Chosen | null> =>
  new Promise((resolve) => {
    settle(null);
    open.value = { ...prompt, choices, answer: (chosen) => resolve(chosen as Chosen | null) };
  });

export const askForConfirmation = async (question: Question): Promise<boolean> =>
  (await askToChoose(question, [{ label: question.action }])) !== null;

/** A question is cancelled when `screen` changes, because its subject is then out of sight. */
export function Confirmation({ screen }: { readonly screen?: unknown }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const prompt = open.value;
  useLayoutEffect(() => dialog.current?.showModal(), [prompt]);
  // This also runs at the end of a sign-in: the next user must not find this user's question.
  useLayoutEffect(() => () => settle(null), [screen]);
  if (prompt === null) return null;
  const close = (chosen: Choice | null): void => {
    dialog.current?.close();
    settle(chosen);
  };
  const { title, text, dismissal = "Cancel", choices } = prompt;
  return (
    <dialog ref={dialog} aria-labelledby="question-title" onCancel={() => close(null)}>
      <h2 id="question-title">{title}</h2>
      <p>{text}</p>
      <div class="actions">
        <button type="button" onClick={() => close(null)}>
          {dismissal}
        </button>
        {choices.map((choice) => (
          <button
            key={choice.label}
            type="button"
            class={choices.length === 1 ? "danger" : undefined}
            onClick={() => close(choice)}
          >
            {choice.label}
          </button>
        ))}
      </div>
    </dialog>
  );
}
