/**
 * `cluster key`: manages a cluster's named keys, which are credentials with rights to certain
 * prefixes. See docs/operations/access.md.
 */

import { formatBytes } from "../../../base/byte-size.ts";
import {
  decodeUtf8,
  encodeUtf8,
  fromBinaryString,
  keyJson,
  toBinaryString,
} from "../../../base/bytes.ts";
import {
  exitCodes,
  OperatorError,
  type OperatorErrorDetails,
  type Suggestion,
} from "../../../base/error.ts";
import { formatSexp } from "../../../base/sexpr.ts";
import {
  createNamedKey,
  findPrefixProblem,
  readPrincipals,
  readUsers,
  revokeNamedKey,
  type SendAccess,
  secretAdvice,
  unprotectedKeyReason,
} from "../../../connection/named-keys.ts";
import { hasResponse, queryPatiently } from "../../../connection/node-client.ts";
import { Patience } from "../../../connection/patience.ts";
import {
  accessLimits,
  type ListedPrincipal,
  type NamedKey,
} from "../../../operations/access-commands.ts";
import { storeLimits } from "../../../operations/command.ts";
import { type Grant, prefixGrants } from "../../../operations/rights.ts";
import { keyToSexp } from "../../../operations/sexpr.ts";
import { readPeerSecrets } from "../../../platform/secret-file.ts";
import { formatSecret } from "../../../platform/secret-text.ts";
import { systemRandom } from "../../../platform/system.ts";
import { formatKeyId, keysOf } from "../../../protocol/encryption.ts";
import { deriveNamedKey, isKeyName, keyNameRule } from "../../../protocol/named-keys.ts";
import {
  argument,
  durationIn,
  flag,
  keyType,
  option,
  repeated,
  sizeIn,
  text,
  type ValueType,
} from "../../args/flag-values.ts";
import { resolveTarget } from "../../args/target.ts";
import { usageError } from "../../args/usage-errors.ts";
import { command, group } from "../../command.ts";
import { formatKey, shellQuote } from "../../output/format-values.ts";
import { columnsOf, formatColumns } from "../../output/layout.ts";
import { outputError } from "../../output/output.ts";
import { clientArgs, type OperationScope, withConnection } from "../client/context.ts";
import { execute } from "../client/run-operation.ts";
import { secretFileOf } from "./secret-commands.ts";

const keyName: ValueType<string> = {
  ...text("name"),
  parse: (name) => (isKeyName(name) ? name : null),
  expected: `a name: ${keyNameRule}`,
  example: "billing",
};

/**
 * The value type of `--read` and `--write`. An empty prefix is rejected so that `--write "$UNSET"`
 * cannot grant access to all keys.
 */
const prefixes = repeated({
  valueHint: "prefix",
  parse: (word) => (word === "*" ? "" : keyType.parse(word) || null),
  expected: "a prefix, or '*' for all keys",
  example: "billing/",
});

const quotaSize = sizeIn({ min: 1024, max: accessLimits.quotaBytesMax, example: 100 << 20 });

const nameArgs = { name: argument("Name of the key", keyName), ...clientArgs } as const;

const sender =
  (scope: OperationScope, name: string): SendAccess =>
  async (operation) =>
    (await execute(scope, { name, operation })).reply;

const createCommand = command({
  description: "Create a key with access to some prefixes, and print it.",
  args: {
    ...nameArgs,
    write: option("Allow reading and writing keys with this prefix; can be repeated", prefixes),
    read: option("Allow reading and watching keys with this prefix; can be repeated", prefixes),
    ttl: option(
      "The key expires after this time (default: never)",
      durationIn({ min: 1000, max: storeLimits.leaseMsMax, example: 90 * 86_400_000 }),
    ),
    quota: option(
      "Reject the key's writes if its --write prefixes would hold more than this (default: no limit)",
      quotaSize,
    ),
    "wide-prefixes": flag(
      "Accept every prefix as written, even one such as users/1, which also covers users/12",
    ),
  },
  examples: {
    "(umask 077; rusty-boat cluster key create billing --write billing/ --read config/ --ttl 90d > billing.key)":
      "also covers locks and queues whose names start with billing/",
    "(umask 077; rusty-boat cluster key create web --write web/ --quota 100MiB > web.key)":
      "cannot fill the store",
    "(umask 077; rusty-boat cluster key create dashboard --read '*' > dashboard.key)":
      "may read all keys",
  },
  refusedVariables: ["ttl", "quota"],
  run(call) {
    const { name, read = [], write = [], ttl = null, quota: quotaBytes } = call.args;
    const grants = prefixGrants({ read, write });
    if (grants.length === 0) throw noRightsError();
    if (quotaBytes !== undefined && write.length === 0)
      throw usageError({
        code: "missing-argument",
        message: "--quota needs --write",
        reason: "a read-only key stores nothing",
        suggestions: ["add --write PREFIX, or omit --quota"],
      });
    if (call.args["wide-prefixes"] !== true) checkPrefixes(name, grants);
    return withConnection(call, async (scope) => {
      const { secretFile } = await resolveTarget(call.args);
      if (secretFile === null)
        throw negativeError(
          {
            code: "no-secret",
            message: `cannot create the key "${name}"`,
            reason: unprotectedKeyReason,
          },
          secretAdvice,
        );
      const key = {
        name,
        grants,
        ttlMs: ttl,
        quotaBytes,
        unixMs: Date.now(),
        random: systemRandom(),
      };
      const result = await createNamedKey(sender(scope, `the creation of the key "${name}"`), key);
      if (result.kind !== "created") throw notCreatedError(name, result.kind);
      await printKey(scope, name, result.text);
    });
  },
});

function checkPrefixes(name: string, grants: readonly Grant[]): void {
  for (const { from } of grants) {
    const problem = findPrefixProblem(textOf(from), "--wide-prefixes");
    if (problem !== null)
      throw usageError({
        code: "wide-prefix",
        message: `cannot create the key "${name}"`,
        reason: problem.reason,
        suggestions: [problem.advice],
      });
  }
}

/**
 * Returns the text of a prefix to check for mistakes. A prefix that contains invalid UTF-8 is not
 * checked, because the user must have entered those bytes on purpose.
 */
const textOf = (prefix: string): string => decodeUtf8(fromBinaryString(prefix)) ?? "";

async function printKey(
  { context: { output } }: OperationScope,
  name: string,
  secret: string,
): Promise<void> {
  try {
    await output.print({ text: () => secret, json: () => ({ ok: true, name, secret }) });
    await output.flush();
  } catch (error) {
    const { details } = error instanceof OperatorError ? error : outputError(error);
    throw new OperatorError({
      ...details,
      message: `cannot write the key "${name}" to stdout`,
      suggestions: [
        `print it again with the cluster secret: rusty-boat cluster key reissue ${shellQuote(name)} --secret-file FILE`,
        {
          purpose: "revoke it, and then create it again",
          command: "cluster key revoke",
          args: [name],
        },
      ],
      applied: "yes",
      effect: "the key exists, but it was not delivered",
    });
  }
}

/**
 * The initial timeout for asking the nodes which cluster secrets they accept. The timeout can be
 * short because a response from any one node is enough.
 */
const firstAttemptMs = 500;

const listCommand = command({
  description: "List the named keys with their permissions, and the etcd users with their roles.",
  args: clientArgs,
  examples: { "rusty-boat cluster key list": "" },
  onlyLists: true,
  run: (call) =>
    withConnection(call, async (scope) => {
      const principals = await readPrincipals(sender(scope, "the list of named keys"));
      const patience = new Patience({ timeoutMs: scope.timeoutMs, firstAttemptMs });
      const { nodes } = await queryPatiently(await resolveTarget(call.args), patience, hasResponse);
      const secrets = nodes.flatMap(({ status }) => status?.secrets ?? []);
      const keys = principals.flatMap(({ name, grants, key, quota }) =>
        key === null ? [] : [{ name, grants, key, quota, state: stateOf(key, secrets) }],
      );
      const hasQuotas = keys.some(({ quota }) => quota !== undefined);
      const rows = keys.map(({ name, grants, key, quota, state }) => [
        name,
        ...[false, true].map((isRead) => formatPrefixes(prefixesOf(grants, isRead))),
        formatTime(key.createdAt),
        key.expiresAt === null ? "never" : formatTime(key.expiresAt),
        state,
        ...(hasQuotas
          ? [quota ? `${formatBytes(quota.usedBytes)} of ${formatBytes(quota.bytes)}` : "-"]
          : []),
      ]);
      const titles = [
        "NAME",
        "WRITE",
        "READ",
        "CREATED",
        "EXPIRES",
        "STATE",
        ...(hasQuotas ? ["QUOTA"] : []),
      ];
      const hasUsers = principals.length > keys.length;
      const users = hasUsers ? await readUsers(sender(scope, "the list of users")) : [];
      const userRows = users.map(({ name, roles, hasPassword }) => [
        formatName(name),
        roles.map(formatName).join(" ") || "-",
        hasPassword ? "yes" : "no",
      ]);
      const tables = [
        [titles, ...rows],
        [["ETCD USER", "ROLES", "PASSWORD"], ...userRows],
      ].filter(({ length }) => length > 1);
      const { output, messages } = call.context;
      const columns = columnsOf(call.context, output);
      await output.print({
        text: () => tables.map((table) => formatColumns(table, columns).join("\n")).join("\n\n"),
        json: () => ({
          ok: true,
          keys: keys.map(({ name, grants, key, quota, state }) => ({
            name,
            write: prefixesOf(grants, false).map(keyJson),
            read: prefixesOf(grants, true).map(keyJson),
            created: new Date(key.createdAt).toISOString(),
            expires: key.expiresAt === null ? null : new Date(key.expiresAt).toISOString(),
            state,
            ...(quota && { quotaBytes: quota.bytes, usedBytes: quota.usedBytes }),
          })),
          users,
        }),
      });
      if (tables.length === 0 && output.format === "text")
        await messages.printLine("the cluster has no named keys");
    }),
});

/**
 * Returns the state of a named key, as shown by `cluster key list`. `secrets` holds the IDs of the
 * cluster secrets that the nodes accept, starting with the current secret.
 */
function stateOf({ expiresAt, secret }: NamedKey, secrets: readonly string[]): string {
  if (expiresAt !== null && expiresAt <= Date.now()) return "expired";
  const id = formatKeyId({ id: secret });
  if (secrets.length === 0 || id === secrets[0]) return "valid";
  return secrets.includes(id) ? "old-secret" : "secret-replaced";
}

const prefixesOf = (grants: readonly Grant[], isRead: boolean): readonly string[] =>
  grants.filter(({ access }) => (access === "read") === isRead).map(({ from }) => from);

const formatPrefixes = (some: readonly string[]): string => some.map(formatPrefix).join(" ") || "-";

/**
 * Formats a prefix for the key list, adding quotes if the bare prefix would be ambiguous. In that
 * list, an unquoted `*` means all keys, `-` means no keys, and spaces separate prefixes.
 */
function formatPrefix(prefix: string): string {
  if (prefix === "") return "*";
  const isAmbiguous = prefix === "-" || /[*,\s]|^["']/.test(textOf(prefix));
  return isAmbiguous ? formatSexp(keyToSexp(prefix)) : formatKey(prefix);
}

/** Formats a user or role name. It is escaped like a key because it can contain any character. */
const formatName = (name: string): string => formatKey(toBinaryString(encodeUtf8(name)));

const formatTime = (unixMs: number): string => `${new Date(unixMs).toISOString().slice(0, 16)}Z`;

const quotaOrNone: ValueType<number | "none"> = {
  ...quotaSize,
  parse: (word) => (word === "none" ? word : quotaSize.parse(word)),
  expected: `${quotaSize.expected}, or none`,
};

const quotaCommand = command({
  description: "Set, change or remove the quota of a named key. The key stays valid.",
  args: {
    name: nameArgs.name,
    size: argument("Maximum size of the data under its --write prefixes, or none", quotaOrNone),
    ...clientArgs,
  },
  examples: {
    "rusty-boat cluster key quota web 200MiB": "",
    "rusty-boat cluster key quota web none": "only the store's quota applies",
  },
  run: (call) =>
    withConnection(call, async (scope) => {
      const { name, size } = call.args;
      const send = sender(scope, `the quota change for the key "${name}"`);
      const read = async () => (await readPrincipals(send)).find((one) => one.name === name);
      const before = await read();
      if (before?.key == null) throw missingError(name);
      const quotaBytes = size === "none" ? undefined : size;
      if (quotaBytes !== undefined && prefixesOf(before.grants, false).length === 0)
        throw usageError({
          code: "invalid-argument",
          message: `the key "${name}" cannot have a quota`,
          reason: "a read-only key stores nothing",
          suggestions: [{ purpose: "see which keys may write", command: "cluster key list" }],
        });
      const reply = await send({
        kind: "access",
        change: { kind: "set-key-quota", name, quotaBytes },
      });
      if (reply.kind !== "access" || reply.answer.kind !== "changed") throw missingError(name);
      const quota = (await read())?.quota;
      await call.context.output.print({
        text: () => formatQuota(name, quota),
        json: () => ({
          ok: true,
          name,
          ...(quota && { quotaBytes: quota.bytes, usedBytes: quota.usedBytes }),
        }),
      });
    }),
});

function formatQuota(name: string, quota: ListedPrincipal["quota"]): string {
  if (quota === undefined) return `the key "${name}" has no quota`;
  const use = `the key "${name}" uses ${formatBytes(quota.usedBytes)} of its quota of ${formatBytes(quota.bytes)}`;
  return quota.usedBytes < quota.bytes ? use : `${use}; its writes are rejected if they add data`;
}

const revokeCommand = command({
  description: "Revoke a named key and its child keys. Exit 1 if it does not exist.",
  args: nameArgs,
  examples: { "rusty-boat cluster key revoke billing": "" },
  run: (call) =>
    withConnection(call, async (scope) => {
      const { name } = call.args;
      const send = sender(scope, `the revocation of the key "${name}"`);
      if (!(await revokeNamedKey(send, name))) throw missingError(name);
      await call.context.output.print({
        text: () => `revoked the key "${name}"`,
        json: () => ({ ok: true, name }),
      });
    }),
});

const reissueCommand = command({
  description:
    "Print a named key again, derived from the current cluster secret. Requires that secret.",
  args: nameArgs,
  examples: {
    "(umask 077; rusty-boat cluster key reissue billing > billing.key)":
      "between the two steps of rotate-secret, or after it",
  },
  async run(call) {
    const { name } = call.args;
    const peerKeys = keysOf(...readPeerSecrets(await secretFileOf(call.args))).of("peer");
    return withConnection(call, async (scope) => {
      const send = sender(scope, `the reissue of the key "${name}"`);
      const id = (await readPrincipals(send)).find((one) => one.name === name)?.key?.id;
      if (id === undefined) throw missingError(name);
      const change = { kind: "reissue-key", id, secret: peerKeys[0]!.id } as const;
      const reply = await send({ kind: "access", change });
      if (reply.kind !== "access" || reply.answer.kind !== "changed") throw missingError(name);
      const keyInfo = { id, name, child: null };
      const lines = peerKeys.map((key) =>
        formatSecret({ kind: "named", bytes: deriveNamedKey(key, id), keyInfo }),
      );
      await printKey(scope, name, lines.join("\n"));
    });
  },
});

export const keyCommand = group({
  description: "Give each application its own key, with access to some prefixes.",
  examples: {
    "(umask 077; rusty-boat cluster key create billing --write billing/ > billing.key)":
      "use the file with --secret-file",
    "rusty-boat cluster key list": "",
    "rusty-boat cluster key revoke billing": "",
  },
  commands: {
    create: async () => createCommand,
    list: async () => listCommand,
    quota: async () => quotaCommand,
    revoke: async () => revokeCommand,
    reissue: async () => reissueCommand,
  },
});

const noRightsError = (): OperatorError =>
  usageError({
    code: "missing-argument",
    message: "the key would have no permissions",
    reason: "neither --write nor --read was given",
    suggestions: ["add --write PREFIX or --read PREFIX; '*' means all keys"],
  });

const negativeError = (
  details: Pick<OperatorErrorDetails, "code" | "message" | "reason">,
  suggestion: Suggestion,
): OperatorError =>
  new OperatorError({
    ...details,
    suggestions: [suggestion],
    exitCode: exitCodes.negative,
    effect: "nothing was changed",
  });

function notCreatedError(name: string, kind: "exists" | "full"): OperatorError {
  const message = `cannot create the key "${name}"`;
  if (kind === "exists")
    return negativeError(
      { code: "key-exists", message, reason: "this name is already in use" },
      { purpose: "choose another name, or first", command: "cluster key revoke", args: [name] },
    );
  const reason = `the cluster has reached the limit of ${accessLimits.principalsMax} named keys`;
  return negativeError(
    { code: "too-many-named-keys", message, reason },
    { purpose: "revoke expired keys", command: "cluster key list" },
  );
}

const missingError = (name: string): OperatorError =>
  negativeError(
    {
      code: "no-such-named-key",
      message: `the key "${name}" does not exist`,
      reason: "it was revoked, or never created",
    },
    { command: "cluster key list" },
  );
