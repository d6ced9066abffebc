/**
 * Editor for a key's value. Saving succeeds only if the key has not changed since editing began.
 */
import { useEffect, useMemo, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { bytesEqual } from "../../base/bytes.ts";
import { type StoredValue, storeLimits } from "../../operations/command.ts";
import { askForConfirmation } from "../components/confirmation.tsx";
import { formatNumber } from "../format.ts";
import { partLimits } from "../model/text-parts.ts";
import {
  type Editable,
  fromEditable,
  isJson,
  jsonError,
  type Notation,
  textOf,
  toEditable,
} from "../model/value-text.ts";
import { useAction } from "./controls.tsx";
import { replaceValue } from "./store.ts";
import { TextField } from "./text-field.tsx";
import { Difference } from "./value.tsx";

/**
 * An edit in progress. `base` is the version that the edit started from, or null if the key did not
 * exist.
 */
type Draft = Editable & { readonly base: StoredValue | null };

/**
 * Unsaved edits by key name, kept while the user browses other keys. The draft of a new key is
 * stored under the empty string.
 */
export const drafts = new Map<string, Draft>();

addEventListener("beforeunload", (event) => {
  if (drafts.size > 0) event.preventDefault();
});

const notationNotes: Readonly<Record<Notation, string>> = {
  text: "",
  crlf: "Lines are saved with \\r\\n, as before.",
  "compact-json": "JSON is saved without the indentation, as before.",
  hex: "Each pair of hexadecimal digits is one byte.",
};

/** Converts a draft to bytes and validates the result. */
function check(draft: Draft, wasJson: boolean) {
  const value = fromEditable(draft);
  return {
    value,
    syntaxError: wasJson && draft.notation !== "hex" ? jsonError(draft.text) : null,
    isChanged: value === null || !bytesEqual(value, draft.base?.value ?? new Uint8Array()),
    isTooLong: value !== null && value.length > storeLimits.valueBytesMax,
  };
}

const typingPauseMs = 300;

/**
 * Hook that returns the draft to validate. Validating a long text would slow down every keystroke,
 * so long drafts are debounced until the user stops typing.
 */
function useSettled(draft: Draft): Draft {
  const [settled, setSettled] = useState(draft);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(draft), typingPauseMs);
    return () => clearTimeout(timer);
  }, [draft]);
  return draft.text.length > partLimits.characters ? settled : draft;
}

export function Editor(props: {
  readonly name: string;
  readonly isNew?: boolean;
  /** The latest version of the key that the web UI has read, or null if the key does not exist. */
  readonly current: StoredValue | null;
  readonly onClose: (isSaved: boolean) => void;
}) {
  const { name, isNew = false, current, onClose } = props;
  const draftName = isNew ? "" : name;
  const [draft, setDraft] = useState<Draft>(
    () =>
      drafts.get(draftName) ?? { ...toEditable(current?.value ?? new Uint8Array()), base: current },
  );
  const { base, text, notation } = draft;
  const wasJson = useMemo(() => base !== null && isJson(textOf(base.value) ?? ""), [base]);
  const settled = useSettled(draft);
  const checked = useMemo(() => check(settled, wasJson), [settled]);
  const checkNow = () => (settled === draft ? checked : check(draft, wasJson));
  const { value, syntaxError, isTooLong } = checked;
  const { isBusy, run } = useAction();
  const isOutdated = !isBusy && current?.revision !== base?.revision;
  const maySave = ({ value, isTooLong, isChanged }: typeof checked): boolean =>
    value !== null && !isTooLong && name !== "" && !isBusy && (isChanged || base === null);
  const canSave = maySave(checked) || (settled !== draft && !isBusy);
  const close = (isSaved: boolean): void => {
    drafts.delete(draftName);
    onClose(isSaved);
  };
  const cancel = async (): Promise<void> => {
    const question = {
      title: "Discard your changes?",
      text: "They have not been saved.",
      action: "Discard",
    };
    if (!checkNow().isChanged || (await askForConfirmation(question))) close(false);
  };
  const save = async (over: StoredValue | null): Promise<void> => {
    const now = checkNow();
    const { value, syntaxError } = now;
    if (value === null || !maySave(now)) return;
    const question = {
      title: "Save a value that is not JSON?",
      text: `The old value was JSON, but the new one is not: ${syntaxError}.`,
      action: "Save it",
    };
    if (syntaxError !== null && !(await askForConfirmation(question))) return;
    await run(async () => {
      const revision = await replaceValue(name, value, over);
      if (revision === null && isNew)
        throw new Error(
          "a key with this name already exists; choose another name, or edit that key",
        );
      // The key was changed concurrently. The next refresh loads the newer version, and the editor
      // then shows the conflict.
      if (revision === null) return null;
      close(true);
      return `Saved at revision ${formatNumber(revision)}.`;
    });
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const saves = event.key === "Enter" && (event.ctrlKey || event.metaKey);
    if (!saves && event.key !== "Escape") return;
    event.preventDefault();
    if (saves) save(base);
    else cancel();
  };
  return (
    <div class="editor">
      <TextField
        text={text}
        takesFocus={!isNew}
        onKeyDown={onKeyDown}
        onChange={(typed) => {
          const next = { ...draft, text: typed };
          drafts.set(draftName, next);
          setDraft(next);
        }}
      />
      {!isOutdated ? null : (
        <div class="notice" data-state="degraded" role="alert">
          <strong>
            {current === null
              ? "The key was deleted while you were editing."
              : `The key was changed while you were editing, at revision ${formatNumber(current.revision)}.`}
          </strong>{" "}
          Your changes have not been saved.{current === null ? "" : " This is the other change:"}
          {current === null ? null : (
            <Difference before={base?.value ?? null} after={current.value} />
          )}
        </div>
      )}
      <div class="actions">
        {isOutdated ? (
          <button
            key="overwrite"
            type="button"
            class="danger"
            disabled={!canSave}
            onClick={() => save(current)}
          >
            {current === null ? "Create it again" : "Overwrite that change"}
          </button>
        ) : null}
        <button
          key="save"
          type="button"
          class="primary"
          disabled={!canSave || isOutdated}
          onClick={() => save(base)}
        >
          Save
        </button>
        <button type="button" onClick={cancel}>
          Cancel
        </button>
        {value === null || isTooLong || syntaxError !== null ? (
          <span class="error">
            {value === null
              ? "Enter each byte as two hexadecimal digits."
              : isTooLong
                ? `A value can be at most ${formatNumber(storeLimits.valueBytesMax)} bytes; this one is ${formatNumber(value.length)}.`
                : `Not JSON: ${syntaxError}.`}
          </span>
        ) : (
          <span class="note">
            {formatBytes(value.length)}. {notationNotes[notation]}
          </span>
        )}
      </div>
    </div>
  );
}
