/**
 * Key expiry in the web UI: the form that sets or removes a TTL, and the choice of expiry when an
 * old version is restored.
 */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { explainDuration, parseDuration } from "../../base/duration.ts";
import {
  type KeyExpiry,
  type KeyMetadata,
  noLease,
  type StoredValue,
} from "../../operations/command.ts";
import { isValidTtl } from "../../operations/validation.ts";
import { askForConfirmation } from "../components/confirmation.tsx";
import { formatDateTime, formatSpan } from "../format.ts";
import { remainingMsOf } from "../model/lock-list.ts";
import { expectReply } from "../model/reader.ts";
import { useAction } from "./controls.tsx";
import { concurrentChangeError, replaceValue, send } from "./store.ts";

export function TtlForm(props: {
  readonly name: string;
  readonly current: StoredValue;
  readonly onClose: () => void;
}) {
  const { name, current, onClose } = props;
  const [text, setText] = useState("");
  const { isBusy, run } = useAction();
  const field = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => field.current!.focus(), []);
  const ttlMs = parseDuration(text) ?? 0;
  const problem = explainDuration(text);
  const save = async (expiry: KeyExpiry | null): Promise<void> => {
    const question = {
      title: `Detach the key from lease ${current.lease}?`,
      text: "A process is renewing that lease. The key will no longer expire when that process stops, and if it belongs to a lock, the holder will lose the lock.",
      action: "Change the expiry",
    };
    const hasOwner = current.lease !== noLease && current.expiresAt === undefined;
    if (hasOwner && !(await askForConfirmation(question))) return;
    await run(async () => {
      if ((await replaceValue(name, current.value, current, expiry)) === null)
        throw concurrentChangeError();
      onClose();
      return expiry === null
        ? "The key will be kept until it is deleted."
        : `The key expires in ${text.trim()}.`;
    });
  };
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    if (isValidTtl(ttlMs) && !isBusy) void save({ kind: "ttl", ttlMs });
  };
  return (
    <form
      class="actions"
      onSubmit={onSubmit}
      onKeyDown={(event) => event.key === "Escape" && onClose()}
    >
      <input
        ref={field}
        type="text"
        aria-label="Time to live"
        placeholder="30s, 15m, 7d"
        size={14}
        autocapitalize="off"
        spellcheck={false}
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <button type="submit" class="primary" disabled={isBusy || !isValidTtl(ttlMs)}>
        Set the TTL
      </button>
      {current.lease === noLease ? null : (
        <button type="button" disabled={isBusy} onClick={() => save(null)}>
          Remove the TTL
        </button>
      )}
      <button type="button" onClick={onClose}>
        Cancel
      </button>
      {text.trim() === "" || isValidTtl(ttlMs) ? null : (
        <span class="note">
          {problem === null
            ? "Enter a duration with a unit, at least 100ms."
            : `No duration: ${problem}.`}
        </span>
      )}
    </form>
  );
}

/**
 * Returns the expiry to use when restoring an old version of a key, or null for no expiry. Normally
 * the version keeps its original lease or deadline. If that lease or deadline has expired, the user
 * is asked whether to restore the version without an expiry. Returns "cancelled" if the user
 * declines.
 */
export async function expiryToRestore(
  version: KeyMetadata,
): Promise<KeyExpiry | null | "cancelled"> {
  const { lease, expiresAt } = version;
  if (lease === noLease) return null;
  if ((await remainingMsOf(send, lease)) !== null) return { kind: "lease", lease };
  let question = {
    title: "Restore it without a lease?",
    text: "This value had a lease, so it would have expired. The restored key will be kept until it is deleted. If it belonged to a lock, it will block that lock.",
  };
  if (expiresAt !== undefined) {
    const agoMs = expectReply(await send({ kind: "time" }), "time").unixMs - expiresAt;
    if (agoMs < 0) return { kind: "at", expiresAt };
    question = {
      title: "Restore it without its TTL?",
      text: `This value's TTL expired ${formatSpan(agoMs)} ago. The restored key will be kept until it is deleted.`,
    };
  }
  return (await askForConfirmation({ ...question, action: "Restore it" })) ? null : "cancelled";
}

export const hasSameExpiry = (a: KeyMetadata, b: KeyMetadata): boolean =>
  a.lease === b.lease || (a.expiresAt !== undefined && a.expiresAt === b.expiresAt);

/**
 * Describes how `version` changed the key's expiry, for display in the history. Returns an empty
 * string if the expiry did not change.
 */
export function describeExpiryChange(
  version: KeyMetadata,
  earlier: KeyMetadata | undefined,
): string {
  if (earlier === undefined ? version.lease === noLease : hasSameExpiry(version, earlier))
    return "";
  if (version.lease === noLease) return "; no longer expires";
  if (version.expiresAt === undefined) return `; with lease ${version.lease}`;
  return `; expires at ${formatDateTime(version.expiresAt)}`;
}
