/**
 * Components and hooks shared by all views of the web UI: links, paging, loading and error states,
 * notifications and keyboard shortcuts.
 */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { errorMessage } from "../../base/error.ts";
import { BoatError, hasCode } from "../../library/errors.ts";
import { askForConfirmation, type Question } from "../components/confirmation.tsx";
import { WithCommands } from "../components/stored-text.tsx";
import type { Draft } from "../drafts.ts";
import { upperFirst } from "../format.ts";
import { type Loaded, ownWrites } from "../loading.ts";
import { formatRoute, navigate, type Route } from "./route.ts";

export function Link(props: {
  readonly to: Route;
  readonly class?: string;
  readonly isCurrent?: boolean;
  readonly children: ComponentChildren;
}) {
  const open = (event: MouseEvent): void => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    navigate(props.to);
  };
  return (
    <a
      href={formatRoute(props.to)}
      class={props.class}
      aria-current={props.isCurrent ? "true" : undefined}
      onClick={open}
    >
      {props.children}
    </a>
  );
}

/**
 * The current page of a list that can only be read forward. `earlier` holds the start positions of
 * the previous pages, so that the user can go back.
 */
export type Paging<Position> = { readonly from: Position; readonly earlier: readonly Position[] };

/** Hook that holds the paging state. It resets to the first page whenever `filter` changes. */
export function usePaging(filter: string): [Paging<string>, (paging: Paging<string>) => void] {
  const first = { from: "", earlier: [], filter };
  const [chosen, setChosen] = useState<Paging<string> & { readonly filter: string }>(first);
  return [chosen.filter === filter ? chosen : first, (paging) => setChosen({ ...paging, filter })];
}

export function Pager<Position>(props: {
  readonly paging: Paging<Position>;
  readonly first: Position;
  readonly next: Position | null;
  readonly onChange: (paging: Paging<Position>) => void;
}) {
  const { paging, first, next, onChange } = props;
  const { from, earlier } = paging;
  if (from === first && next === null) return null;
  return (
    <span class="actions">
      <button
        type="button"
        data-repeats
        disabled={from === first}
        onClick={() => onChange({ from: earlier.at(-1) ?? first, earlier: earlier.slice(0, -1) })}
      >
        {from !== first && earlier.length === 0 ? "First page" : "Previous"}
      </button>
      <button
        type="button"
        data-repeats
        disabled={next === null}
        onClick={() => next !== null && onChange({ from: next, earlier: [...earlier, from] })}
      >
        Next
      </button>
    </span>
  );
}

/**
 * Shows a loading indicator or the error from a failed read. Renders nothing once the data has
 * loaded successfully.
 */
export function ReadingState({ loaded }: { readonly loaded: Loaded<unknown> }) {
  const { value, error } = loaded;
  if (error === null) return value === null ? <p class="empty">Reading …</p> : null;
  return (
    <p class="notice" data-state="broken" role="alert">
      <strong>{value === null ? "This could not be loaded." : "This may be out of date."}</strong>{" "}
      <WithCommands text={upperFirst(error)} />.
      {loaded.isRejected === true ? "" : " Retrying automatically."}
    </p>
  );
}

// Notifications.

const message = signal<{ readonly text: string; readonly isError: boolean } | null>(null);
const messageMs = 5000;

export function report(text: string, { isError = false } = {}): void {
  const shown = { text, isError };
  message.value = shown;
  if (isError) return;
  setTimeout(() => {
    if (message.value === shown) message.value = null;
  }, messageMs);
}

/** Notification with the result of the user's last action. Errors stay visible until dismissed. */
export function Message() {
  const { value } = message;
  const close = (): void => {
    message.value = null;
  };
  // The next user must not find this user's message.
  useEffect(() => close, []);
  return (
    <div class="message" role="status">
      {value === null ? null : (
        <p class="notice" data-state={value.isError ? "broken" : "well"}>
          <span>{value.isError ? <WithCommands text={value.text} /> : value.text}</span>
          {value.isError ? (
            <button type="button" onClick={close}>
              Close
            </button>
          ) : null}
        </p>
      )}
    </div>
  );
}

/** Ends an action without a message, because the user has cancelled it. */
export class Declined extends Error {}

/** Asks a question in the middle of an action. If the user cancels, the action ends there. */
export async function requireConfirmation(question: Question): Promise<void> {
  if (!(await askForConfirmation(question))) throw new Declined();
}

/** Returns a rejection handler that names the command to use if the feature level is too low. */
export const suggestBelowLevel =
  (command: string) =>
  (error: unknown): never => {
    if (!hasCode(error, "level-too-low")) throw error;
    throw new Error(
      `at the cluster's feature level, the store cannot check that this is still as it was shown; run \`${command}\` instead, or raise the level with \`rusty-boat cluster upgrade\``,
    );
  };

/**
 * Hook that runs one action at a time. The action's result message or error is shown as a
 * notification.
 */
export function useAction() {
  const [isBusy, setIsBusy] = useState(false);
  const run = async (action: () => Promise<string | null>): Promise<void> => {
    if (isBusy) return;
    setIsBusy(true);
    try {
      const text = await action();
      if (text !== null) report(text);
    } catch (error) {
      const isUnknown = error instanceof BoatError && error.applied === "unknown";
      const effect = isUnknown ? "Check the result before you try again." : "Nothing was changed.";
      if (!(error instanceof Declined))
        report(`${upperFirst(errorMessage(error))}. ${effect}`, { isError: true });
    }
    setIsBusy(false);
    ownWrites.value += 1;
  };
  return { isBusy, run };
}

/** Hook for the form that shows `draft`. Returns a function that runs a save as an action. */
export function useSave(draft: Draft<object>) {
  const { run } = useAction();
  useEffect(() => () => draft.closeIfUnedited(), [draft]);
  return async (write: () => Promise<string | null>): Promise<void> => {
    if (!draft.isSaving) await run(() => draft.save(write));
  };
}

/** The "Cancel" button of a form. During a save, it is disabled, and a note says why. */
export function CancelButton(props: {
  readonly draft: Draft<object>;
  readonly onClick: () => void;
}) {
  const { isSaving } = props.draft;
  return (
    <>
      <button type="button" disabled={isSaving} onClick={props.onClick}>
        Cancel
      </button>
      {isSaving ? <strong role="status">Saving …</strong> : null}
    </>
  );
}

/**
 * Hook that registers single-key shortcuts. They are ignored while a form field or dialog has
 * focus.
 */
export function useShortcuts(shortcuts: Readonly<Record<string, (() => void) | undefined>>): void {
  const current = useRef(shortcuts);
  current.current = shortcuts;
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent): void => {
      const action = current.current[event.key];
      const isTyped = (event.target as Element).closest("input, textarea, select, dialog") !== null;
      if (action === undefined || isTyped || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      action();
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
}

export const columnHeader = (title: string): ComponentChildren => (
  <th key={title} scope="col">
    {title}
  </th>
);
