/**
 * Builds test values for keys that have been written once, in the form that lists, watches and
 * replies use.
 */
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { revision as toRevision } from "../../../src/base/ids.ts";
import type { KeyVersion, Reply, StoredValue } from "../../../src/operations/command.ts";

export const storedValue = (revision: number, value: string): StoredValue => ({
  ...{ revision: toRevision(revision), created: toRevision(revision), version: 1, lease: 0 },
  value: encodeUtf8(value),
});

/** Builds a key version. A null `value` means that the key was deleted. */
export const keyVersion = (key: string, revision: number, value: string | null): KeyVersion => ({
  ...storedValue(revision, ""),
  ...(value === null ? { created: toRevision(0), version: 0 } : {}),
  ...{ key, value: value === null ? null : encodeUtf8(value) },
});

export const foundReply = (revision: number, value: string): Reply => ({
  ...{ kind: "found", ...storedValue(revision, value) },
});

export const listedReply = (items: readonly KeyVersion[], hasMore = false): Reply => ({
  ...{ kind: "listed", revision: toRevision(items.at(-1)?.revision ?? 1), items },
  continueAfter: hasMore ? (items.at(-1)?.key ?? null) : null,
});
