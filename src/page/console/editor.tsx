/**
 * Editor for a key's value. Saving succeeds only if the key has not changed since editing began.
 */
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { bytesEqual } from "../../base/bytes.ts";
import type { Revision } from "../../base/ids.ts";
import { BoatError } from "../../library/errors.ts";
import { getOperation, noLease, type StoredValue, storeLimits } from "../../operations/command.ts";
import { askForConfirmation } from "../components/confirmation.tsx";
import { formatNumber, upperFirst } from "../format.ts";
import { expectReply } from "../model/reader.ts";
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
import { report, useAction } from "./controls.tsx";
import { chooseExpiry } from "./key-expiry.tsx";
import { explainReserved, replaceValue, send } from "./store.ts";
import { TextField } from "./text-field.tsx";
import { Difference } from "./value.tsx";

/**
 * An edit in progress. `base` is the version that the edit started from, or null if the key did not
 * exist. `typedName` is the text in the Name field of a new key.
 */
type Draft = Editable & {
  readonly base: StoredValue | null;
  readonly typedName?: string | undefined;
};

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

const describeSave = (revision: Revision): string => `Saved at revision ${formatNumber(revision)}.`;

/**
 * Returns the key's revision if the key has the value and the kind of expiry that a save would have
 * given it, and otherwise null. After a lost reply, the browser or the user repeats the save, which
 * then conflicts with its own first attempt.
 */
async function revisionIfSaved(
  name: string,
  { value, expires }: { readonly value: Uint8Array; readonly expires: boolean },
): Promise<Revision | null> {
  const reply = expectReply(await send(getOperation(name)), "found", "absent");
  if (reply.kind !== "found" || !bytesEqual(reply.value, value)) return null;
  return (reply.lease !== noLease) === expires ? reply.revision : null;
}

export function Editor(props: {
  readonly name: string;
  /** The state of the Name field. Present only for a new key. */
  readonly newName?: { readonly typed: string; readonly isChanged: boolean };
  /** The latest version of the key that the web UI has read, or null if the key does not exist. */
  readonly current: StoredValue | null;
  /** When the key was deleted, if that is known. */
  readonly deletedAt?: number | undefined;
  readonly onClose: (isSaved: boolean) => void;
  /** Renders the Name field, which has the same shortcuts as the value. */
  readonly children?: (onKeyDown: (event: KeyboardEvent) => void) => ComponentChildren;
}) {
  const { name, newName, current, deletedAt, onClose } = props;
  const isNew = newName !== undefined;
  const draftName = isNew ? "" : name;
  const [draft, setDraft] = useState<Draft>(
    () =>
      drafts.get(draftName) ?? { ...toEditable(current?.value ?? new Uint8Array()), base: current },
  );
  const { base, text, notation } = draft;
  useEffect(() => {
    if (newName?.isChanged) drafts.set(draftName, { ...draft, typedName: newName.typed });
  }, [newName?.typed]);
  /** The value of the last save that got no reply. */
  const [unconfirmed, setUnconfirmed] = useState<Uint8Array | null>(null);
  const wasJson = useMemo(() => base !== null && isJson(textOf(base.value) ?? ""), [base]);
  const settled = useSettled(draft);
  const checked = useMemo(() => check(settled, wasJson), [settled]);
  const checkNow = () => (settled === draft ? checked : check(draft, wasJson));
  const { value, syntaxError, isTooLong } = checked;
  const { isBusy, run } = useAction();
  const isOutdated = !isBusy && current?.revision !== base?.revision;
  const refusal = isNew ? explainReserved(name) : null;
  const maySave = ({ value, isTooLong, isChanged }: typeof checked): boolean =>
    value !== null &&
    !isTooLong &&
    name !== "" &&
    refusal === null &&
    !isBusy &&
    (isChanged || base === null);
  const canSave = maySave(checked) || (settled !== draft && !isBusy);
  const changeDraft = (changes: Partial<Draft>): void => {
    const next = { ...draft, ...changes, typedName: newName?.typed };
    drafts.set(draftName, next);
    setDraft(next);
  };
  const hasExpired = (deletedAt ?? Date.now()) >= (base?.expiresAt ?? Number.POSITIVE_INFINITY);
  const close = (isSaved: boolean): void => {
    drafts.delete(draftName);
    onClose(isSaved);
  };
  const isOwnWrite =
    isOutdated &&
    current !== null &&
    unconfirmed !== null &&
    bytesEqual(current.value, unconfirmed);
  useEffect(() => {
    if (!isOwnWrite) return;
    report(describeSave(current.revision));
    // The user may have continued typing in the meantime.
    if (bytesEqual(current.value, checkNow().value ?? new Uint8Array())) close(true);
    else changeDraft({ base: current });
  }, [isOwnWrite]);
  const cancel = async (): Promise<void> => {
    const question = {
      title: "Discard your changes?",
      text: "They have not been saved.",
      action: "Discard",
    };
    const isChanged = checkNow().isChanged || newName?.isChanged === true;
    if (!isChanged || (await askForConfirmation(question))) close(false);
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
      const expiry = over === null && base !== null ? await chooseExpiry(base, null) : undefined;
      const written = await replaceValue(name, value, over, expiry).catch((error: unknown) => {
        if (error instanceof BoatError && error.applied === "unknown") setUnconfirmed(value);
        throw error;
      });
      const expires = expiry === undefined ? (over?.lease ?? noLease) !== noLease : expiry !== null;
      const revision = written ?? (await revisionIfSaved(name, { value, expires }));
      if (revision === null && isNew)
        throw new Error(
          "a key with this name already exists; choose another name, or edit that key",
        );
      // The key was changed concurrently. The next refresh loads the newer version, and the editor
      // then shows the conflict.
      if (revision === null) return null;
      close(true);
      return describeSave(revision);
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
      {props.children?.(onKeyDown)}
      {refusal === null ? null : (
        <p class="error" role="alert">
          {upperFirst(refusal)}.
        </p>
      )}
      <TextField
        text={text}
        takesFocus={!isNew}
        onKeyDown={onKeyDown}
        onChange={(typed) => changeDraft({ text: typed })}
      />
      {!isOutdated || isOwnWrite ? null : (
        <div class="notice" data-state="degraded" role="alert">
          <strong>
            {current === null
              ? `The key ${hasExpired ? "expired" : "was deleted"} while you were editing.`
              : `The key was changed while you were editing, at revision ${formatNumber(current.revision)}.`}
          </strong>{" "}
          {unconfirmed === null
            ? "Your changes have not been saved."
            : "It is unknown whether your changes were saved before that."}
          {current === null ? "" : " This is the other change:"}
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
