/**
 * Components and hooks shared by all views of the web UI: links, paging, loading and error states,
 * actions and keyboard shortcuts.
 */
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { errorMessage } from "../../base/error.ts";
import { hasCode } from "../../library/errors.ts";
import { partialChangeOf } from "../../library/running-calls.ts";
import { askForConfirmation, type Question } from "../components/confirmation.tsx";
import { WithCommands } from "../components/stored-text.tsx";
import type { Subject } from "../components/subject.tsx";
import { type Draft, mayBeApplied } from "../drafts.tsx";
import { upperFirst } from "../format.ts";
import { type Loaded, ownWrites } from "../loading.ts";
import { report } from "./messages.tsx";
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

/** Describes why an action has failed, and what it has changed. */
function describeFailure(error: unknown): string {
  const partial = partialChangeOf(error);
  const reason = upperFirst(errorMessage(partial?.stoppedBy ?? error));
  if (partial?.hasChanged === true)
    return `${reason}. The action stopped partway: ${partial.done}. Check the result before you try again.`;
  return mayBeApplied(error)
    ? `${reason}. The change may have been applied, or may still be.`
    : `${reason}. Nothing was changed.`;
}

/**
 * Hook that runs one action at a time. The action's result message or error is shown as a
 * notification.
 */
export function useAction() {
  const [isBusy, setIsBusy] = useState(false);
  const run = async (action: () => Promise<string | null>, subject?: Subject): Promise<void> => {
    if (isBusy) return;
    setIsBusy(true);
    try {
      const text = await action();
      if (text !== null) report(text, { subject });
    } catch (error) {
      if (!(error instanceof Declined)) report(describeFailure(error), { isError: true, subject });
    }
    setIsBusy(false);
    ownWrites.value += 1;
  };
  return { isBusy, run };
}

export const UnsavedMark = () => <span class="unsaved">unsaved</span>;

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
