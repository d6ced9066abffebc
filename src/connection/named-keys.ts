/**
 * Creates, lists and revokes named keys, and makes child keys: for the library, the command line and the page. Each of them passes
 * its own function that sends an operation, and throws its own error if the request fails or is denied.
 */

import { assert, must } from "../base/assert.ts";
import type { Random } from "../base/random.ts";
import { formatSecret } from "../platform/secret-text.ts";
import type { NamedSecret, RoleKey } from "../protocol/encryption.ts";
import { deriveChildKey, seedBytes } from "../protocol/named-keys.ts";
import {
  type AccessAnswer,
  childSchema,
  isChildSize,
  type ListedPrincipal,
} from "../store/operations/access-commands.ts";
import type { Operation, Reply } from "../store/operations/command.ts";
import type { Grant } from "../store/operations/rights.ts";
import type { ListedUser } from "../store/operations/user-commands.ts";
import { askForPrincipals, orNoNamedKeys } from "./older-levels.ts";

export type SendAccess = (
  operation: Extract<Operation, { kind: "access" | "access-read" }>,
) => Promise<Reply>;

/** Who the caller is. `rightsOf(grants)` and `covers` (store/operations/rights.ts) tell whether it may read or write a key. */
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

/** Returns null if the node is of a release without named keys. */
export const readSelfIfKnown = (send: SendAccess): Promise<Self | null> =>
  orNoNamedKeys(readSelf(send));

/** The principals whose names are greater than `after`. For operators. */
export async function readPrincipalsPage(
  send: (operation: Extract<Operation, { kind: "access-read" }>) => Promise<Reply>,
  after: string,
): Promise<Extract<AccessAnswer, { kind: "principals" }>> {
  return expect(await askForPrincipals(send, after), "principals");
}

/** All principals, by name. Those with a `key` are the named keys. For operators. */
export async function readPrincipals(send: SendAccess): Promise<readonly ListedPrincipal[]> {
  const all: ListedPrincipal[] = [];
  for (;;) {
    const { items, hasMore } = await readPrincipalsPage(send, all.at(-1)?.name ?? "");
    all.push(...items);
    if (!hasMore) return all;
  }
}

/** The users of etcd's API, by name. */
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

/** Says why a prefix probably permits less than its author expects; otherwise null. Such a prefix is valid, because keys can contain any bytes. */
export function findPrefixMistake(prefix: string): string | null {
  const literal = `the prefix ${JSON.stringify(prefix)} covers only keys that begin with exactly these characters`;
  if (/[*?{[]|^\^|%$/.test(prefix)) return `${literal}: a prefix is no pattern`;
  if (/[,;|\s]/.test(prefix)) return `${literal}: it is not a list`;
  return /^["']/.test(prefix) ? `${literal}: the quotes are part of it` : null;
}

export type NewKey = {
  readonly name: string;
  /** See `prefixGrants` (store/operations/rights.ts). */
  readonly grants: readonly Grant[];
  /** null: it does not expire. */
  readonly ttlMs: number | null;
  /** For the keys that it may write. Needs feature level 3. */
  readonly quotaBytes?: number | undefined;
  /** The time of day. */
  readonly unixMs: number;
  /** Must be unpredictable. */
  readonly random: Random;
};

/** Returns the content of the key file, which cannot be retrieved later; or why no key was created. For operators. */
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

/** Returns false if no key has this name. For operators. */
export async function revokeNamedKey(send: SendAccess, name: string): Promise<boolean> {
  const reply = await send({ kind: "access", change: { kind: "revoke-key", name } });
  return expect(reply, "changed", "missing").kind === "changed";
}

/**
 * `parents`: the named key, from each secret that it has. Returns the text of the child, or null if its rights are too long. A node
 * refuses a child with a right that its parent lacks (`findExcess`).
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
