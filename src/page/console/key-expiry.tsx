/**
 * Key expiry in the web UI: the form that sets or removes a TTL, and the choice of expiry when an
 * old version is restored or a deleted key is created again.
 */
import { useLayoutEffect, useRef } from "preact/hooks";
import { explainDuration, parseDuration } from "../../base/duration.ts";
import {
  getOperation,
  type KeyExpiry,
  type KeyMetadata,
  noLease,
  type StoredValue,
  storeLimits,
} from "../../operations/command.ts";
import { isValidTtl } from "../../operations/validation.ts";
import { askForConfirmation, askToChoose, type Choice } from "../components/confirmation.tsx";
import { Name } from "../components/stored-text.tsx";
import { type Draft, DraftSlot } from "../drafts.tsx";
import { formatDateTime, formatSpan } from "../format.ts";
import { remainingMsOf } from "../model/lock-list.ts";
import { type Read, request } from "../model/reader.ts";
import { CancelButton, Declined } from "./controls.tsx";
import { type LateResult, useSave } from "./saves.tsx";
import { canReadAll, concurrentChangeError, replaceValue, send } from "./store.ts";

type TypedTtl = { readonly text: string };

export const ttlSlot = (name: string): DraftSlot<TypedTtl> => new DraftSlot("ttl", name);

/** Explains why `text` is not a valid TTL. */
function explainTtl(text: string): string {
  if ((parseDuration(text) ?? 0) > storeLimits.leaseMsMax)
    return `A TTL can be at most ${formatSpan(storeLimits.leaseMsMax)}.`;
  const problem = explainDuration(text);
  return problem === null
    ? `Enter a duration with a unit, from 100ms to ${formatSpan(storeLimits.leaseMsMax)}.`
    : `No duration: ${problem}.`;
}

export function TtlForm(props: {
  readonly name: string;
  readonly current: StoredValue;
  readonly draft: Draft<TypedTtl>;
}) {
  const { name, current, draft } = props;
  const { text } = draft.content;
  const { isSaving } = draft;
  const run = useSave(draft);
  const field = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => field.current!.focus(), []);
  const ttlMs = parseDuration(text) ?? 0;
  const save = async (expiry: KeyExpiry | null): Promise<void> => {
    const question = {
      title: (
        <>
          Detach <Name name={name} /> from lease {current.lease}?
        </>
      ),
      text: "A process is renewing that lease. The key will no longer expire when that process stops, and if it belongs to a lock, the holder will lose the lock.",
      action: "Change the expiry",
    };
    const hasOwner = current.lease !== noLease && current.expiresAt === undefined;
    if (hasOwner && !(await askForConfirmation(question))) return;
    const write = async (): Promise<string> => {
      if ((await replaceValue(name, current.value, current, expiry)) === null)
        throw concurrentChangeError();
      draft.close();
      return expiry === null
        ? "The key will be kept until it is deleted."
        : `The key expires in ${text.trim()}.`;
    };
    const findResult = async (read: Read): Promise<LateResult | null> => {
      const found = await request(read, getOperation(name), "absent");
      if (found.kind !== "found" || hasSameExpiry(found, current)) return null;
      if ((found.lease === noLease) !== (expiry === null)) return null;
      return { text: `the key now has ${describeExpiry(found)}` };
    };
    await run({ write, findResult });
  };
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    if (isValidTtl(ttlMs) && !isSaving) void save({ kind: "ttl", ttlMs });
  };
  return (
    <form
      class="actions"
      onSubmit={onSubmit}
      onKeyDown={(event) => {
        if (event.key !== "Escape") return;
        event.preventDefault();
        void draft.discard();
      }}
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
        readOnly={isSaving}
        onInput={(event) => draft.edit({ text: event.currentTarget.value })}
      />
      <button type="submit" class="primary" disabled={isSaving || !isValidTtl(ttlMs)}>
        Set the TTL
      </button>
      {current.lease === noLease ? null : (
        <button type="button" disabled={isSaving} onClick={() => save(null)}>
          Remove the TTL
        </button>
      )}
      <CancelButton draft={draft} onClick={() => draft.discard()} />
      {text.trim() === "" || isValidTtl(ttlMs) ? null : (
        <span class="note">{explainTtl(text)}</span>
      )}
    </form>
  );
}

/** `expiry` is the last argument of `replaceValue`. */
type ExpiryChoice = Choice & { readonly expiry: KeyExpiry | null | undefined };

const noExpiry: ExpiryChoice = { label: "Never expire", expiry: null };

export const describeExpiry = ({ lease, expiresAt }: KeyMetadata): string => {
  if (lease === noLease) return "no expiry";
  return expiresAt === undefined ? `lease ${lease}` : `a TTL until ${formatDateTime(expiresAt)}`;
};

/** Returns the choice of an old version's lease or deadline, or null if that has passed. */
async function oldExpiryOf({ lease, expiresAt }: KeyMetadata): Promise<ExpiryChoice | null> {
  const choiceOf = (expiry: KeyExpiry, remainingMs: number): ExpiryChoice => ({
    label: `Expire in ${formatSpan(remainingMs)}, as it did`,
    expiry,
  });
  if (lease === noLease) return null;
  const leaseMs = await remainingMsOf(send, lease);
  if (leaseMs !== null) return choiceOf({ kind: "lease", lease }, leaseMs);
  if (expiresAt === undefined) return null;
  const remainingMs = expiresAt - (await request(send, { kind: "time" })).unixMs;
  return remainingMs > 0 ? choiceOf({ kind: "at", expiresAt }, remainingMs) : null;
}

/** Returns the choice of starting an old version's TTL again, or null if it had no TTL. */
function renewedTtlOf({ expiresAt, changedAt }: KeyMetadata): ExpiryChoice | null {
  if (expiresAt === undefined || changedAt === undefined) return null;
  const ttlMs = Math.max(1, Math.round((expiresAt - changedAt) / 1000)) * 1000;
  return { label: `Expire in ${formatSpan(ttlMs)}`, expiry: { kind: "ttl", ttlMs } };
}

/**
 * Returns the expiry for a write that brings back an old version of a key, or undefined to keep the
 * current one. Unless the two are the same, the user decides.
 */
export async function chooseExpiry(
  name: string,
  version: KeyMetadata,
  current: KeyMetadata | null,
): Promise<KeyExpiry | null | undefined> {
  if (current === null ? version.lease === noLease : hasSameExpiry(version, current))
    return undefined;
  const old = await oldExpiryOf(version);
  const hasExpired = old === null && version.lease !== noLease;
  // The nodes do not report a lease that also holds a key that the user may not read.
  const isKnown = version.expiresAt !== undefined || canReadAll("");
  const fate = isKnown ? "has expired" : "has expired or also holds keys that you cannot read";
  const kept = { label: "Keep the current expiry", expiry: undefined };
  const choices = [
    current === null || current.lease === noLease ? null : kept,
    old ?? renewedTtlOf(version),
    noExpiry,
  ].filter((choice) => choice !== null);
  const text = [
    `The earlier value had ${describeExpiry(version)}${hasExpired ? `, which ${fate}` : ""}.`,
    current === null ? "" : `The key now has ${describeExpiry(current)}.`,
    version.lease !== noLease && version.expiresAt === undefined
      ? "If the key belongs to a lock and never expires, it blocks that lock."
      : "",
  ];
  const chosen = await askToChoose(
    {
      title: (
        <>
          When should <Name name={name} /> expire?
        </>
      ),
      text: text.join(" "),
    },
    choices,
  );
  if (chosen === null) throw new Declined();
  return chosen.expiry;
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
