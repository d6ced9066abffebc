/**
 * Creates, lists and revokes named keys, and derives child keys. Shared by the library, the CLI and
 * the web UI.
 *
 * Each caller passes in its own function for sending an operation. That function throws the
 * caller's own error type if the request fails or is denied.
 */

import { assert, must } from "../base/assert.ts";
import type { Random } from "../base/random.ts";
import {
  type AccessAnswer,
  childSchema,
  type ListedPrincipal,
} from "../operations/access-commands.ts";
import type { Operation, Reply } from "../operations/command.ts";
import { type Grant, namePrefixes, reservedPrefixes } from "../operations/rights.ts";
import type { ListedUser } from "../operations/user-commands.ts";
import { formatSecret } from "../platform/secret-text.ts";
import type { NamedSecret, RoleKey } from "../protocol/encryption.ts";
import { deriveChildKey, isChildSize, seedBytes } from "../protocol/named-keys.ts";

export type SendAccess = (
  operation: Extract<Operation, { kind: "access" | "access-read" }>,
) => Promise<Reply>;

/**
 * The caller's identity and rights. Use `rightsOf(grants)` and `covers`
 * (operations/rights.ts) to check whether it may read or write a key.
 */
export type Self = Extract<AccessAnswer, { kind: "self" }>;

function expect<Kind extends AccessAnswer["kind"]>(reply: Reply, ...kinds: readonly Kind[]) {
  const answer = reply.kind === "access" ? reply.answer : undefined;
  const isExpected = kinds.some((kind) => kind === answer?.kind);
  return must(isExpected ? answer : undefined, "the answer belongs to the operation") as Extract<
    AccessAnswer,
    { kind: Kind }
  >;
}

export const readSelf = async (send: SendAccess): Promise<Self> =>
  expect(await send({ kind: "access-read", query: { kind: "self" } }), "self");

/** Reads one page of principals whose names sort after `after`. Requires the operator role. */
export async function readPrincipalsPage(
  send: (operation: Extract<Operation, { kind: "access-read" }>) => Promise<Reply>,
  after: string,
): Promise<Extract<AccessAnswer, { kind: "principals" }>> {
  const query = { kind: "principals", after, withQuotas: true } as const;
  return expect(await send({ kind: "access-read", query }), "principals");
}

/**
 * Reads all principals, sorted by name. The ones that have a `key` are named keys. Requires the
 * operator role.
 */
export async function readPrincipals(send: SendAccess): Promise<readonly ListedPrincipal[]> {
  const all: ListedPrincipal[] = [];
  for (;;) {
    const { items, hasMore } = await readPrincipalsPage(send, all.at(-1)?.name ?? "");
    all.push(...items);
    if (!hasMore) return all;
  }
}

/** Reads all users of the etcd API, sorted by name. */
export async function readUsers(send: SendAccess): Promise<readonly ListedUser[]> {
  const all: ListedUser[] = [];
  for (;;) {
    const query = { kind: "users", after: all.at(-1)?.name ?? "" } as const;
    const reply = await send({ kind: "access-read", query: { kind: "users", query } });
    const { answer } = expect(reply, "users");
    assert(answer.kind === "users", "the answer belongs to the query");
    all.push(...answer.items);
    if (!answer.hasMore) return all;
  }
}

/**
 * Returns whether a prefix ends in a letter or digit. Such a prefix also covers its neighbors, as
 * `tenant/1` covers `tenant/12`. An accent counts as a part of its letter.
 */
export const isWidePrefix = (prefix: string): boolean => /[\p{L}\p{M}\p{N}]$/u.test(prefix);

/**
 * Explains why a prefix looks like a pattern, a list or a quoted string, and so probably grants less
 * than intended. Returns null for any other prefix.
 */
export function findPrefixMistake(prefix: string): string | null {
  const literal = `the prefix ${JSON.stringify(prefix)} covers only keys that start with exactly these characters`;
  if (/\*|\{.*,.*\}|^\^|[%?]$/.test(prefix)) return `${literal}: a prefix is not a pattern`;
  if (/[/:][,;|\s]/.test(prefix)) return `${literal}: it is not a list`;
  return /^["']/.test(prefix) ? `${literal}: the quotes are part of it` : null;
}

/** Why a prefix needs the caller's consent, and how to proceed. */
export type PrefixProblem = { readonly reason: string; readonly advice: string };

/**
 * Returns the reason to refuse a new key with this prefix, or null if there is none. `consent` is the
 * caller's option that accepts any prefix as it is written.
 */
export function findPrefixProblem(prefix: string, consent: string): PrefixProblem | null {
  const mistake = findPrefixMistake(prefix);
  if (mistake !== null)
    return {
      reason: mistake,
      advice: `give each prefix separately and without wildcards, such as "billing/", or pass ${consent} if your keys start with these characters`,
    };
  const subject = `the prefix ${JSON.stringify(prefix)} also covers`;
  const reserved = [...namePrefixes, ...reservedPrefixes].find(
    (one) => prefix !== "" && one.startsWith(prefix),
  );
  if (reserved !== undefined)
    return {
      reason: `${subject} the keys that rusty-boat keeps under "${reserved}" for all applications`,
      advice: `choose another prefix, or pass ${consent} if you mean it`,
    };
  if (!isWidePrefix(prefix)) return null;
  return {
    reason: `${subject} ${JSON.stringify(`${prefix}2/`)} and every other key, lock or queue that starts with these characters`,
    advice: `to grant only the names below it, use ${JSON.stringify(`${prefix}/`)}; for a single key, lock or queue, keep the prefix, start no other name with it, and pass ${consent}`,
  };
}

export type NewKey = {
  readonly name: string;
  /** The key's access rights. See `prefixGrants` in operations/rights.ts. */
  readonly grants: readonly Grant[];
  /** The key's lifetime, or null if it never expires. */
  readonly ttlMs: number | null;
  /** A storage quota for the data that this key may write. */
  readonly quotaBytes?: number | undefined;
  /** The current wall-clock time. */
  readonly unixMs: number;
  /** The source of randomness for the key, which must be cryptographically secure. */
  readonly random: Random;
};

/**
 * Creates a named key and returns the contents of the key file. The contents cannot be retrieved
 * later. If no key was created, the result gives the reason instead. Requires the operator role.
 */
export async function createNamedKey(
  send: SendAccess,
  { name, grants, ttlMs, quotaBytes, unixMs, random }: NewKey,
): Promise<
  { readonly kind: "created"; readonly text: string } | { readonly kind: "exists" | "full" }
> {
  const seed = Uint8Array.from({ length: seedBytes }, () => random.below(256));
  const issued = await send({ kind: "access-read", query: { kind: "issue", seed } });
  const { id, bytes, secret } = expect(issued, "issued");
  const createdAt = Math.floor(unixMs);
  const key = { id, secret, createdAt, expiresAt: ttlMs === null ? null : createdAt + ttlMs };
  const change = { kind: "create-key", name, grants, key, quotaBytes } as const;
  const reply = await send({ kind: "access", change });
  const { kind } = expect(reply, "changed", "exists", "full");
  if (kind !== "changed") return { kind };
  const text = formatSecret({ kind: "named", bytes, keyInfo: { id, name, child: null } });
  return { kind: "created", text };
}

/**
 * Revokes a named key. Returns false if there is no key with this name. Requires the operator role.
 */
export async function revokeNamedKey(send: SendAccess, name: string): Promise<boolean> {
  const reply = await send({ kind: "access", change: { kind: "revoke-key", name } });
  return expect(reply, "changed", "missing").kind === "changed";
}

/** Like `revokeNamedKey`, but leaves a newer key with the same name alone. */
export async function revokeNamedKeyById(send: SendAccess, id: string): Promise<boolean> {
  const reply = await send({ kind: "access", change: { kind: "revoke-key-by-id", id } });
  return expect(reply, "changed", "missing").kind === "changed";
}

/**
 * Derives a child key and returns the key as text. Returns null if the grants are too large to
 * encode. `parents` holds the parent named key, with one entry per cluster secret.
 *
 * This function does not check the grants. The nodes reject any child key that has more rights than
 * its parent (`findExcess`).
 */
export function makeChildKey(
  parents: readonly RoleKey[],
  { grants, ttlMs, unixMs, random }: Omit<NewKey, "name"> & { readonly ttlMs: number },
): string | null {
  const expiresAt = Math.floor(unixMs) + ttlMs;
  const child = childSchema.encode({ nonce: random.below(2 ** 48), expiresAt, grants });
  if (!isChildSize(child)) return null;
  const toChild = ({ bytes, keyInfo }: RoleKey): NamedSecret => ({
    kind: "named",
    bytes: deriveChildKey(bytes, child),
    keyInfo: { ...must(keyInfo, "the parent is a named key"), child },
  });
  return parents.map(toChild).map(formatSecret).join("\n");
}

/** The reason to refuse a named key in a store without a secret. */
export const unprotectedKeyReason =
  "the store has no secret, so a named key would protect nothing: a client without any key has full access";

export const secretAdvice =
  "give the store a secret first (`secretFile` in `open`, or `node --secret-file`)";
