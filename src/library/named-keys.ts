/**
 * Manages named keys, which are credentials with rights to specific prefixes. See
 * docs/operations/access.md.
 */

import { describeValue } from "../base/describe-value.ts";
import { explainDenial } from "../client/denial.ts";
import { realMachine } from "../connection/client.ts";
import * as keys from "../connection/named-keys.ts";
import { accessLimits, areKeyGrants } from "../operations/access-commands.ts";
import { keysDenial } from "../operations/denial.ts";
import { findExcess, type Grant, prefixGrants, rightsOf } from "../operations/rights.ts";
import { wellKnownKeys } from "../protocol/encryption.ts";
import { isKeyName, keyNameRule } from "../protocol/named-keys.ts";
import {
  argumentError,
  checkArgument,
  checkFlag,
  checkOptions,
  checkTtl,
  fieldError,
} from "./arguments.ts";
import { withStack } from "./call-stack.ts";
import { type CallOptions, type Calls, callOptions, type Requests } from "./calls.ts";
import { decodeKey, encodeBound } from "./entry.ts";
import { invalidOperationError } from "./errors.ts";

/**
 * Options for `createKey` and `childKey`. Access to a prefix also covers any lock, election,
 * semaphore, queue, cache, channel or rate limit whose name starts with that prefix.
 */
export type KeyOptions = CallOptions & {
  /** The key prefixes that the credential may read and watch. Use `""` for all keys. */
  readonly read?: string | readonly string[];
  /** The key prefixes that the credential may read and write. */
  readonly write?: string | readonly string[];
  /** Milliseconds until the credential expires. `undefined` is an error. */
  readonly ttlMs?: number;
  /**
   * Accepts every prefix as it is written. By default, the call fails with `invalid-argument` if a
   * prefix ends in a letter or digit, because `users/1` also covers `users/12`. It also fails for a
   * pattern such as `users/*`, and for a prefix such as `queue/`, which covers all queues.
   */
  readonly widePrefixes?: boolean;
};

/** Options for `createKey`. */
export type NewKeyOptions = KeyOptions & {
  /**
   * The maximum number of bytes stored under the `write` prefixes. If a write by this named key or
   * one of its child keys would exceed the quota, the write fails with `store-full`. Default: no
   * limit.
   */
  readonly quotaBytes?: number;
};

/** The access rights of a credential. */
export type KeyRights = {
  /** The prefixes to which the credential has read-only access. */
  readonly read: string[];
  /** The prefixes to which the credential has read and write access. */
  readonly write: string[];
  /** When the credential expires, or null if it never does. */
  readonly expiresAt: Date | null;
};

/** A named key, as returned by `namedKeys`. */
export type NamedKey = KeyRights & {
  readonly name: string;
  readonly createdAt: Date;
  /** The named key's storage quota in bytes. Absent if it has no quota. */
  readonly quotaBytes?: number;
  /** Bytes stored under the named key's `write` prefixes. Absent if the named key has no quota. */
  readonly usedBytes?: number;
};

/** The result of `identity`. */
export type Identity = KeyRights & {
  /** The kind of credential that the client uses. The cluster secret is reported as "operator". */
  readonly role: "operator" | "client" | "reader" | "named" | "child";
  /**
   * The credential's name. For a child key, this is the name of its parent key. Null for a role
   * key.
   */
  readonly name: string | null;
};

/** A client and its namespace prefix. */
type Scope = { readonly calls: Calls; readonly prefix: string };

const sender =
  (calls: Requests, { signal, timeoutMs }: CallOptions): keys.SendAccess =>
  async (operation) => {
    const limits = { ...(signal && { signal }), ...(timeoutMs !== undefined && { timeoutMs }) };
    return (await withStack(calls.send(operation, limits))).reply;
  };

function toRights(grants: readonly Grant[], expiresAt: number | null): KeyRights {
  const prefixes = (isRead: boolean): string[] =>
    grants
      .filter(({ access }) => (access === "read") === isRead)
      .map(({ from }) => decodeKey(from));
  const expiry = expiresAt === null ? null : new Date(expiresAt);
  return { read: prefixes(true), write: prefixes(false), expiresAt: expiry };
}

function checkKeyOptions({ calls, prefix }: Scope, options: KeyOptions, call: string) {
  const more = call === "createKey" ? (["quotaBytes"] as const) : [];
  checkOptions(options, ["read", "write", "ttlMs", ...more, "widePrefixes", ...callOptions], call);
  checkFlag(options.widePrefixes, { call, name: "widePrefixes" });
  const prefixesOf = (name: "read" | "write"): readonly string[] => {
    const given = options[name] ?? [];
    if (Array.isArray(given) && given.length > accessLimits.grantsMax)
      throw invalidOperationError("invalid-access");
    return [given]
      .flat()
      .map((one) => encodeBound(prefix, { call, name }) + encodeBound(one, { call, name }));
  };
  const grants = prefixGrants({ read: prefixesOf("read"), write: prefixesOf("write") });
  checkArgument(
    grants.length > 0,
    '`read` or `write` must specify a prefix; "" means all keys',
    call,
  );
  if (!areKeyGrants(grants)) throw invalidOperationError("invalid-access");
  if (options.widePrefixes !== true) checkPrefixes(grants, call);
  const ttlMs = checkTtl(options.ttlMs, { call, name: "ttlMs" }) ?? null;
  const { unixMs = Date.now, random } = calls.machine;
  return { grants, ttlMs, unixMs: unixMs(), random: random() };
}

function checkPrefixes(grants: readonly Grant[], call: string): void {
  for (const { from } of grants) {
    const problem = keys.findPrefixProblem(decodeKey(from), "`widePrefixes: true`");
    if (problem !== null) throw argumentError(`${problem.reason}; ${problem.advice}`, call);
  }
}

function checkName(name: string, call: string): void {
  if (typeof name !== "string" || !isKeyName(name))
    throw fieldError({ call, name: "name" }, `a name, not ${describeValue(name)}: ${keyNameRule}`);
}

/** A test cluster, which runs on a simulated clock, cannot have a secret and needs none. */
const lacksSecret = (calls: Calls): boolean =>
  calls.currentTarget().keys === wellKnownKeys && calls.machine.clock === realMachine.clock;

/** @internal */
export async function createKey(
  scope: Scope & { readonly context: Requests },
  name: string,
  options: NewKeyOptions,
): Promise<string> {
  const call = "createKey";
  checkName(name, call);
  const key = { name, ...checkKeyOptions(scope, options, call) };
  const { quotaBytes } = options;
  if (quotaBytes !== undefined) {
    if (!Number.isInteger(quotaBytes) || quotaBytes < 1 || quotaBytes > accessLimits.quotaBytesMax)
      throw fieldError(
        { call, name: "quotaBytes" },
        `a whole number from 1 to 2^44, not ${describeValue(quotaBytes)}`,
      );
    checkArgument(
      key.grants.some(({ access }) => access !== "read"),
      "`quotaBytes` needs `write`",
      call,
    );
  }
  if (lacksSecret(scope.calls))
    throw argumentError(
      `${keys.unprotectedKeyReason}; ${keys.secretAdvice}`,
      call,
      "not-permitted",
    );
  const result = await keys.createNamedKey(sender(scope.context, options), { ...key, quotaBytes });
  if (result.kind === "created") return result.text;
  if (result.kind === "exists")
    throw argumentError(`the key "${name}" already exists; revoke it first`, call, "key-exists");
  const limit = `the cluster has reached the limit of ${accessLimits.principalsMax} named keys`;
  throw argumentError(limit, call, "too-many-named-keys");
}

/** @internal */
export async function revokeKey(
  calls: Calls,
  name: string,
  options: CallOptions,
): Promise<boolean> {
  checkName(name, "revokeKey");
  checkOptions(options, callOptions, "revokeKey");
  return keys.revokeNamedKey(sender(calls, options), name);
}

/** @internal */
export async function namedKeys(calls: Calls, options: CallOptions): Promise<NamedKey[]> {
  checkOptions(options, callOptions, "namedKeys");
  return (await keys.readPrincipals(sender(calls, options))).flatMap(
    ({ name, grants, key, quota }) =>
      key === null
        ? []
        : [
            {
              name,
              ...toRights(grants, key.expiresAt),
              createdAt: new Date(key.createdAt),
              ...(quota && { quotaBytes: quota.bytes, usedBytes: quota.usedBytes }),
            },
          ],
  );
}

/** @internal */
export async function identity(calls: Calls, options: CallOptions): Promise<Identity> {
  checkOptions(options, callOptions, "identity");
  const { role, name, grants, expiresAt } = await keys.readSelf(sender(calls, options));
  return { role, name, ...toRights(grants, expiresAt) };
}

/**
 * @internal Returns the implementation of `Host.writablePrefixes`. It caches the first successful
 * result, because a named key's rights never change.
 */
export function writablePrefixes(calls: Calls): () => Promise<readonly string[]> {
  let known: Promise<readonly string[]> | null = null;
  const ask = async (): Promise<readonly string[]> =>
    calls.currentTarget().keys.of("named").length === 0 ? [""] : (await identity(calls, {})).write;
  return () =>
    (known ??= ask().catch(() => {
      known = null;
      return [];
    }));
}

/** @internal */
export async function childKey(scope: Scope, options: KeyOptions): Promise<string> {
  const call = "childKey";
  const { ttlMs, ...child } = checkKeyOptions(scope, options, call);
  checkArgument(ttlMs !== null, "`ttlMs` is required", call);
  const parents = scope.calls.currentTarget().keys.of("named");
  if (parents[0]?.keyInfo?.child !== null) {
    const rule =
      "only a named key can have child keys; connect with a key from `rusty-boat cluster key create NAME --write PREFIX --nodes HOST:PORT --secret-file OPERATOR_KEY_FILE`";
    throw argumentError(rule, call, "not-permitted");
  }
  const { name, grants } = await keys.readSelf(sender(scope.calls, options));
  const excess = findExcess(rightsOf(grants), child.grants);
  if (excess !== null)
    throw argumentError(explainDenial(keysDenial(name ?? "", excess)), call, "not-permitted");
  const text = keys.makeChildKey(parents, { ...child, ttlMs });
  checkArgument(
    text !== null,
    "the prefixes are too long; their total length is limited to about 350 bytes",
    call,
  );
  return text;
}
