/**
 * Editor for a key's value. Saving succeeds only if the key has not changed since editing began.
 */
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { bytesEqual } from "../../base/bytes.ts";
import {
  getOperation,
  type KeyMetadata,
  noLease,
  type StoredValue,
  storeLimits,
} from "../../operations/command.ts";
import { askForConfirmation } from "../components/confirmation.tsx";
import { Name } from "../components/stored-text.tsx";
import { type Draft, DraftSlot, mayBeApplied } from "../drafts.tsx";
import { formatNumber, upperFirst } from "../format.ts";
import { type Read, request } from "../model/reader.ts";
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
import { CancelButton } from "./controls.tsx";
import { chooseExpiry, describeExpiry, hasSameExpiry } from "./key-expiry.tsx";
import { type LateResult, useSave } from "./saves.tsx";
import { explainReserved, replaceValue, send } from "./store.ts";
import { TextField } from "./text-field.tsx";
import { Difference } from "./value.tsx";

/** An edit in progress. */
type Edit = Editable & {
  /** The version that the edit started from, or null if the key did not exist. */
  readonly base: StoredValue | null;
  /** The last save that got no reply. */
  readonly unconfirmed?: { readonly name: string; readonly value: Uint8Array } | undefined;
  /** The text in the Name field of a new key, and the folder that the field started with. */
  readonly newName?: { readonly typed: string; readonly folder: string };
};

export type KeyDraft = Draft<Edit>;

export const keySlot = (name: string): DraftSlot<Edit> => new DraftSlot("key", name);
export const newKeySlot = (): DraftSlot<Edit> => new DraftSlot("new-key");

export const editOf = (base: StoredValue | null): Edit => ({
  ...toEditable(base?.value ?? new Uint8Array()),
  base,
});

const notationNotes: Readonly<Record<Notation, string>> = {
  text: "",
  crlf: "Lines are saved with \\r\\n, as before.",
  "compact-json": "JSON is saved without the indentation, as before.",
  hex: "Each pair of hexadecimal digits is one byte.",
};

/** Converts a draft to bytes and validates the result. */
function check(draft: Edit, wasJson: boolean) {
  const isMeantAsJson = draft.base === null ? /^\s*[{[]/.test(draft.text) : wasJson;
  const value = fromEditable(draft);
  return {
    value,
    syntaxError: isMeantAsJson && draft.notation !== "hex" ? jsonError(draft.text) : null,
    isChanged: value === null || !bytesEqual(value, draft.base?.value ?? new Uint8Array()),
    isTooLong: value !== null && value.length > storeLimits.valueBytesMax,
  };
}

const typingPauseMs = 300;

/**
 * Hook that returns the draft to validate. Validating a long text would slow down every keystroke,
 * so long drafts are debounced until the user stops typing.
 */
function useSettled(draft: Edit): Edit {
  const [settled, setSettled] = useState(draft);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(draft), typingPauseMs);
    return () => clearTimeout(timer);
  }, [draft]);
  return draft.text.length > partLimits.characters ? settled : draft;
}

async function readKey(read: Read, name: string): Promise<StoredValue | null> {
  const reply = await request(read, getOperation(name), "absent");
  return reply.kind === "found" ? reply : null;
}

/** A draft can outlive its store, and another store can have the key at the same revision. */
const isSameVersion = (a: StoredValue | null, b: StoredValue | null): boolean =>
  a === null || b === null
    ? a === b
    : a.revision === b.revision && a.changedAt === b.changedAt && bytesEqual(a.value, b.value);

const permanent = { lease: noLease } as KeyMetadata;

export function Editor(props: {
  readonly name: string;
  readonly draft: KeyDraft;
  /** The latest version of the key that the web UI has read, or null if the key does not exist. */
  readonly current: StoredValue | null;
  /** When the key was deleted, if that is known. */
  readonly deletedAt?: number | undefined;
  readonly onSaved?: () => void;
  /** Renders the Name field, which has the same shortcuts as the value. */
  readonly children?: (onKeyDown: (event: KeyboardEvent) => void) => ComponentChildren;
}) {
  const { name, draft, current, deletedAt, onSaved } = props;
  const { content: edit, isSaving } = draft;
  const { base, text, notation, unconfirmed, newName } = edit;
  const isNew = newName !== undefined;
  const wasJson = useMemo(() => base !== null && isJson(textOf(base.value) ?? ""), [base]);
  const settled = useSettled(edit);
  const checked = useMemo(() => check(settled, wasJson), [settled]);
  const checkNow = () => (settled === edit ? checked : check(edit, wasJson));
  const { value, syntaxError, isTooLong } = checked;
  const runSave = useSave(draft);
  const isOutdated = !isSaving && !isSameVersion(current, base);
  const refusal = isNew ? explainReserved(name) : null;
  const maySave = ({ value, isTooLong, isChanged }: typeof checked): boolean =>
    value !== null &&
    !isTooLong &&
    name !== "" &&
    refusal === null &&
    !isSaving &&
    (isChanged || base === null);
  const canSave = maySave(checked) || (settled !== edit && !isSaving);
  const hasExpired = (deletedAt ?? Date.now()) >= (base?.expiresAt ?? Number.POSITIVE_INFINITY);
  const finish = (): void => {
    onSaved?.();
    draft.close();
  };
  const isUnconfirmed = (key: StoredValue | null): boolean =>
    key !== null && unconfirmed?.name === name && bytesEqual(key.value, unconfirmed.value);
  const cancel = (): void => void draft.discard(isNew ? {} : { isChanged: checkNow().isChanged });
  const write = async (value: Uint8Array, over: StoredValue | null): Promise<string> => {
    const expiry = await chooseExpiry(name, base ?? permanent, over);
    const written = await replaceValue(name, value, over, expiry).catch((error: unknown) => {
      if (mayBeApplied(error)) draft.edit({ unconfirmed: { name, value } });
      throw error;
    });
    if (written !== null) {
      finish();
      return `Saved at revision ${formatNumber(written)}.`;
    }
    // After a lost reply, the browser or the user repeats the save, which then conflicts with its
    // own first attempt.
    const found = await readKey(send, name);
    const hasWantedExpiry = (key: KeyMetadata): boolean =>
      expiry === undefined
        ? hasSameExpiry(key, over ?? permanent)
        : (key.lease === noLease) === (expiry === null);
    if (found !== null && bytesEqual(found.value, value) && hasWantedExpiry(found)) {
      finish();
      return `The key already has this value, since revision ${formatNumber(found.revision)}.`;
    }
    if (found !== null && over === base && isUnconfirmed(found) && hasWantedExpiry(found))
      return await write(value, found);
    throw new Error(
      isNew
        ? "a key with this name already exists; choose another name, or edit that key"
        : "it was changed by another client before your save arrived, and its editor still has your text",
    );
  };
  const save = async (over: StoredValue | null): Promise<void> => {
    const now = checkNow();
    const { value, syntaxError } = now;
    if (value === null || !maySave(now)) return;
    const question = {
      title: (
        <>
          Save a value that is not JSON in <Name name={name} />?
        </>
      ),
      text: `${wasJson ? "The old value was JSON, but the new one is not" : "The value starts like JSON, but is not valid"}: ${syntaxError}.`,
      action: "Save it",
    };
    if (syntaxError !== null && !(await askForConfirmation(question))) return;
    const findResult = async (read: Read): Promise<LateResult | null> => {
      const found = await readKey(read, name);
      if (found === null || isSameVersion(found, over) || !bytesEqual(found.value, value))
        return null;
      return {
        text: `the key has its value at revision ${formatNumber(found.revision)}`,
        // The name of a new key can still change, so its edit never gets a base.
        onKept: () => isNew || draft.edit({ base: found, unconfirmed: undefined }),
      };
    };
    const subject = { label: "key", name };
    await runSave({ write: () => write(value, over), findResult, close: finish, subject });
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
        isReadOnly={isSaving}
        onKeyDown={onKeyDown}
        onChange={(typed) => draft.edit({ text: typed })}
      />
      {!isOutdated || isUnconfirmed(current) ? null : (
        <div class="notice" data-state="degraded" role="alert">
          <strong>
            {current === null
              ? `The key ${hasExpired ? "expired" : "was deleted"} while you were editing.`
              : `The key was changed while you were editing, at revision ${formatNumber(current.revision)}.`}
          </strong>{" "}
          {unconfirmed === undefined
            ? "Your changes have not been saved."
            : "It is unknown whether your changes were saved before that."}
          {current === null ? null : <OtherChange base={base} current={current} />}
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
        <CancelButton draft={draft} onClick={cancel} />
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
            {formatBytes(value.length)}.{" "}
            {name === "" ? "Enter a name to save the key." : notationNotes[notation]}
          </span>
        )}
      </div>
    </div>
  );
}

/** Shows how another client changed the key's expiry and value since the edit started. */
function OtherChange(props: { readonly base: StoredValue | null; readonly current: StoredValue }) {
  const { base, current } = props;
  const earlier = base === null ? "" : ` instead of ${describeExpiry(base)}`;
  return (
    <>
      {hasSameExpiry(base ?? permanent, current)
        ? null
        : ` The key now has ${describeExpiry(current)}${earlier}.`}
      {base !== null && bytesEqual(base.value, current.value) ? (
        " Its value is the same as before."
      ) : (
        <>
          {" This is the other change to its value:"}
          <Difference before={base?.value ?? null} after={current.value} />
        </>
      )}
    </>
  );
}
