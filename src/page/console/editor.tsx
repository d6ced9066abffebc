/** The editor of a value. It saves only if the key still has the version with which the editing began. */
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { bytesEqual } from "../../base/bytes.ts";
import { type StoredValue, storeLimits } from "../../store/operations/command.ts";
import { askFirst } from "../components/confirmation.tsx";
import { formatNumber } from "../format.ts";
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
import { Difference } from "./value.tsx";

/** `base` null: the key did not exist. */
type Draft = Editable & { readonly base: StoredValue | null };

/** Changes that are not saved, by key. They stay while the user looks at other keys; "" is that of a new key. */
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

export function Editor(props: {
  readonly name: string;
  readonly isNew?: boolean;
  /** The newest version that the page knows. */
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
  const value = useMemo(() => fromEditable(draft), [draft]);
  const syntaxError = useMemo(() => {
    const wasJson = base !== null && isJson(textOf(base.value) ?? "");
    return wasJson && notation !== "hex" ? jsonError(text) : null;
  }, [draft]);
  const { isBusy, run } = useAction();
  const field = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    if (isNew) return;
    field.current!.setSelectionRange(0, 0);
    field.current!.focus();
  }, []);
  const isOutdated = !isBusy && current?.revision !== base?.revision;
  const isChanged = value === null || !bytesEqual(value, base?.value ?? new Uint8Array());
  const isTooLong = value !== null && value.length > storeLimits.valueBytesMax;
  const canSave =
    value !== null && !isTooLong && name !== "" && !isBusy && (isChanged || base === null);
  const close = (isSaved: boolean): void => {
    drafts.delete(draftName);
    onClose(isSaved);
  };
  const cancel = async (): Promise<void> => {
    const question = {
      title: "Discard your changes?",
      text: "They are not saved.",
      action: "Discard",
    };
    if (!isChanged || (await askFirst(question))) close(false);
  };
  const save = async (over: StoredValue | null): Promise<void> => {
    if (!canSave) return;
    const question = {
      title: "Save a value that is not JSON?",
      text: `The value was JSON, and the new one is not: ${syntaxError}.`,
      action: "Save it",
    };
    if (syntaxError !== null && !(await askFirst(question))) return;
    await run(async () => {
      const revision = await replaceValue(name, value, over);
      if (revision === null && isNew)
        throw new Error("a key with this name exists: choose another name, or edit that key");
      // The next reading brings the newer version, which the editor then shows.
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
      <textarea
        ref={field}
        aria-label="Value"
        spellcheck={false}
        autocapitalize="off"
        rows={Math.min(20, Math.max(5, text.split("\n", 20).length + 1))}
        value={text}
        onKeyDown={onKeyDown}
        onInput={(event) => {
          const next = { ...draft, text: event.currentTarget.value };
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
          Your text is not saved.{current === null ? "" : " This is the other change:"}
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
              ? "Write each byte as two hexadecimal digits."
              : isTooLong
                ? `A value has at most ${formatNumber(storeLimits.valueBytesMax)} bytes; this one has ${formatNumber(value.length)}.`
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
