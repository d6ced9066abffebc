/**
 * Parses and formats operations, commands and replies as s-expressions. They are used by the
 * interactive prompt, by `inspect`, and for writing transactions.
 *
 * ```
 * (put "k" "v" (if-revision 3) (ttl 5000))  (delete "k")  (cas "k" "old" "new")  (incr "k" -5)
 * (get "k" (at 42))  (list "prefix" (from "a") (to "m") (after "k") (limit 10) (values) (at 42))
 * (if (and (= (revision "k") 3) (exists "l")) (put "k" "v") (do (get "k") (get "l")))
 * (do (put "k" "v") (delete-range "prefix"))
 * (register (nonce 7))  (expire 12 15)
 * (request (session 12) (sequence 3) (acknowledged 2) (put …))
 * ```
 *
 * A condition uses = != < <= > or >= to compare the `revision`, `created`, `version`, `lease`,
 * `count`, `delay` or `value` of a key or of a `(range "prefix" (from "a") (to "m"))`. The other
 * conditions are `(exists "k")`, `(absent "k")`, `(not C)`, `(and C …)` and `(or C …)`.
 *
 * The parser also accepts the CLI's short names (`del`, `ls`) and the commands of the original
 * rusty-boat: `(Set "k" "v")`, `(Get . "k")`, `(Delete "k")` and `(Noop)`. It does not check size
 * limits, because the encoder checks them for all clients.
 */

import { unreachable } from "../base/assert.ts";
import { encodeUtf8, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { formatStoreId, idLimits, noRevision, type Revision } from "../base/ids.ts";
import {
  formatSexp,
  headSymbol,
  type Sexp,
  type SexpInput,
  stringOrBytes,
  symbol,
  tagged,
} from "../base/sexpr.ts";
import type { AccessChange } from "./access-commands.ts";
import type { Author } from "./author-header.ts";
import {
  type Compare,
  type ComparisonOperator,
  comparedFields,
  comparisonOperators,
  derivedFields,
  type HistoryItem,
  type KeyRange,
  type ListedLease,
  listAllKeys,
  noLease,
  type Operation,
  type PutCondition,
  type Reply,
  type StoreCommand,
  storeLimits,
  type TxnOperation,
} from "./command.ts";
import { isTxnOperation } from "./declarations.ts";
import { type IdentityOperation, identityToSexp } from "./identity.ts";
import { splitMessages } from "./joined-messages.ts";
import { leaseTagMax } from "./lease-tags.ts";
import { expiryRange } from "./limits.ts";
import { questionTopics, queueTopics, sweptStates } from "./queues/queue-operations.ts";
import { coalesceModes } from "./queues/timed-steps.ts";
import { admitModes } from "./rate-window.ts";
import type { UserChange } from "./user-commands.ts";

/** Describes how to parse and format the value of one field. */
type Field<Value = unknown> = {
  /** Set if the option takes no value, as in `(values)`. */
  readonly isFlag?: true;
  /**
   * Set if the field collects all remaining values into an array, as in
   * `(leases-keep-alive 12 15)`.
   */
  readonly isRepeated?: true;
  /** Parses the field's value. `where` identifies the enclosing option in error messages. */
  parse(value: Sexp | undefined, where: string): Value;
  /**
   * Formats the field's value, or returns null to leave this option out of the s-expression. For
   * example, a field with a union type has one option per variant, and `format` returns null for
   * every option except the one that matches the value.
   */
  format(value: Value): readonly SexpInput[] | null;
};

/** Formats the key as a string if it is printable UTF-8, otherwise as bytes. */
export const keyToSexp = (key: string): Sexp => stringOrBytes(fromBinaryString(key));

const keyField = (what: string): Field<string> => ({
  parse: (value, where) => toBinaryString(parseBytes(value, `${what}${where}`)),
  format: (key) => [keyToSexp(key)],
});

const bytesField = (what: string): Field<Uint8Array> => ({
  parse: (value, where) => parseBytes(value, `${what}${where}`),
  format: (value) => [stringOrBytes(value)],
});

const integerField = (what: string, min = 0, max: number = idLimits.uint48Max): Field<number> => ({
  parse: (value, where) => {
    if (value?.kind === "integer" && value.value >= min && value.value <= max) return value.value;
    throw new CommandSyntaxError(`has no ${what}${where}`);
  },
  format: (number) => [number],
});

const flagField: Field<boolean> = {
  isFlag: true,
  parse: () => true,
  format: (isSet) => (isSet ? [] : null),
};

/** Creates a flag that sets its field to `choice`. Several such flags can share one field. */
const choiceFlag = (choice: string): Field<string | undefined> => ({
  isFlag: true,
  parse: () => choice,
  format: (value) => (value === choice ? [] : null),
});

const choiceOptions = (name: string, choices: readonly string[]): Syntax["options"] =>
  Object.fromEntries(choices.map((choice) => [choice, [name, choiceFlag(choice)] as const]));

const repeatedField = (field: Field): Field => ({
  isRepeated: true,
  parse: field.parse,
  format: (values) => (values as readonly unknown[]).flatMap((value) => field.format(value) ?? []),
});

/**
 * Creates an s-expression option for one variant of a union-typed field. For example, `(ttl 5000)`
 * stands for `{ kind: "ttl", ttlMs: 5000 }`. The option's name selects the variant, and its
 * argument is the value of the variant's only other property.
 */
const variantField = (kind: string, name: string, field: Field): Field => ({
  ...field,
  parse: (value, where) => ({ kind, [name]: field.parse(value, where) }),
  format: (union) => {
    const fields = union as Readonly<Record<string, unknown>> | null;
    return fields?.["kind"] === kind ? field.format(fields[name]) : null;
  },
});

/** Like `variantField`, but for a variant that has no fields. */
const variantFlag = (kind: string): Field<{ readonly kind: string } | null> => ({
  isFlag: true,
  parse: () => ({ kind }),
  format: (union) => (union?.kind === kind ? [] : null),
});

type Syntax = {
  /** The positional arguments, in order. An argument that has a default can be omitted. */
  readonly values: Readonly<Record<string, Field>>;
  /**
   * The optional arguments, keyed by option name. Each value holds the name and type of the field
   * that the option sets.
   */
  readonly options: Readonly<Record<string, readonly [name: string, field: Field]>>;
  readonly defaults: Readonly<Record<string, unknown>>;
};

const { listKeysMax, leaseMsMin, leaseMsMax } = storeLimits;
const key = keyField("the key");
const prefix = keyField("the prefix");
const revision = integerField("revision");
const lease = integerField("lease id");
const leaseTag = integerField("tag of a lease", 1, leaseTagMax);
const limit = integerField(`limit from 1 to ${listKeysMax}`, 1, listKeysMax);
const ttlMs = integerField(`TTL from ${leaseMsMin} to ${leaseMsMax} ms`, leaseMsMin, leaseMsMax);
const { kind: _, ...listDefaults } = listAllKeys;

/**
 * The upper bound of a range. An empty key is rejected, because the store would treat it as no
 * bound. To get an unbounded range, omit the option.
 */
const rangeEnd: typeof key = {
  ...key,
  parse: (value, where) => {
    const end = key.parse(value, where);
    if (end === "") throw new CommandSyntaxError(`has an empty key${where}`);
    return end;
  },
};

const range: Syntax = {
  values: { prefix },
  options: { from: ["from", key], to: ["to", rangeEnd] },
  defaults: { from: "", to: "" },
};

const tagSyntax: Syntax = { values: {}, options: { tag: ["leaseTag", leaseTag] }, defaults: {} };

const expiresAt = integerField("Unix timestamp in milliseconds", expiryRange.min, expiryRange.max);
const timestampField = variantField("at", "expiresAt", expiresAt);

/** For a fill, the journal shows its log index after the revision. Users cannot type a fill. */
const revisionCondition: Field<PutCondition> = {
  parse: (value, where) => ({
    kind: "revision",
    revision: revision.parse(value, where) as Revision,
  }),
  format(condition) {
    if (condition.kind !== "revision") return null;
    const { unwrittenSince } = condition;
    const since = unwrittenSince === undefined ? [] : [tagged("unwritten-since", unwrittenSince)];
    return [condition.revision, ...since];
  },
};

const putOptions: Syntax["options"] = {
  "if-absent": ["condition", variantFlag("absent")],
  "if-revision": ["condition", revisionCondition],
  ttl: ["expiry", variantField("ttl", "ttlMs", ttlMs)],
  "expires-at": ["expiry", timestampField],
  lease: ["expiry", variantField("lease", "lease", lease)],
};

const scaleFlag = (scale: string): Field<string | undefined> => ({
  isFlag: true,
  parse: () => scale,
  format: (value) => (value === scale ? [] : null),
});

const timeScaleOptions: Syntax["options"] = {
  "real-time": ["time", scaleFlag("real")],
  "cluster-time": ["time", scaleFlag("cluster")],
};

type RestoreStep = Exclude<IdentityOperation, { readonly kind: "identity" }>;

const syntaxes: Readonly<
  Record<
    Exclude<
      Operation["kind"],
      | "txn"
      | "access"
      | "access-read"
      | "cache-check"
      | "tagged-put"
      | "publish"
      | RestoreStep["kind"]
    >,
    Syntax & { readonly usage: string }
  >
> = {
  put: {
    usage:
      '(put "key" "value")  (put "key" "value" (if-absent))  (put "key" "value" (if-revision 3) (ttl 5000))',
    values: { key, value: bytesField("the value") },
    options: putOptions,
    defaults: { condition: { kind: "always" }, expiry: null },
  },
  // If the value is omitted, the key keeps its current value.
  update: {
    usage: '(update "key" "value" (keep-lease))  (update "key" (lease 12))',
    values: { key, value: bytesField("the value") },
    options: { ...putOptions, "keep-lease": ["expiry", variantFlag("keep")] },
    defaults: { value: null, condition: { kind: "always" }, expiry: null },
  },
  delete: { usage: '(delete "key")', values: { key }, options: {}, defaults: {} },
  // The prefix is required, to prevent deleting all keys by accident.
  "delete-range": {
    usage: '(delete-range "prefix")  (delete-range "prefix" (from "a") (to "m") (unbounded))',
    ...range,
    options: { ...range.options, unbounded: ["isUnbounded", flagField] },
  },
  cas: {
    usage: '(cas "key" "expected" "new")',
    values: { key, expected: bytesField("the expected value"), value: bytesField("the new value") },
    options: {},
    defaults: {},
  },
  get: {
    usage: '(get "key")  (get "key" (at 42))',
    values: { key },
    options: { at: ["revision", revision] },
    defaults: { revision: noRevision },
  },
  list: {
    usage:
      '(list)  (list "prefix")  (list "prefix" (from "a") (to "m") (after "key") (limit 10) (values))',
    values: { prefix },
    options: {
      ...range.options,
      after: ["after", key],
      limit: ["limit", limit],
      values: ["includeValues", flagField],
      reverse: ["isReversed", flagField],
      at: ["revision", revision],
    },
    defaults: listDefaults,
  },
  count: {
    usage: '(count)  (count "prefix" (from "a") (to "m") (after "key") (at 42))',
    values: { prefix },
    options: { ...range.options, after: ["after", key], at: ["revision", revision] },
    defaults: { prefix: "", ...range.defaults, after: "", revision: noRevision },
  },
  sizes: {
    usage: '(sizes)  (sizes "prefix" (from "a") (to "m") (after "key"))',
    values: { prefix },
    options: { ...range.options, after: ["after", key] },
    defaults: { prefix: "", ...range.defaults, after: "" },
  },
  history: {
    usage: '(history "key")  (history "key" (before 42) (limit 10))',
    values: { key },
    options: { before: ["before", revision], limit: ["limit", limit] },
    defaults: { before: noRevision, limit: listKeysMax },
  },
  incr: {
    usage: '(incr "key")  (incr "key" -5)  (incr "key" (ttl 5000))',
    values: { key, by: integerField("whole number", Number.MIN_SAFE_INTEGER) },
    options: { ttl: ["ttlMs", ttlMs], "expires-at": ["expiresAt", expiresAt] },
    defaults: { by: 1 },
  },
  schedule: {
    usage: '(schedule "prefix" "clock" "value" (delay 5000) (unique "key"))',
    values: { prefix, clock: keyField("the clock"), value: bytesField("the value") },
    options: {
      delay: ["delayMs", integerField("delay")],
      unique: ["unique", key],
      rank: ["rank", integerField("rank")],
      group: ["group", keyField("the group")],
      ...choiceOptions("coalesce", coalesceModes),
      arrival: ["arrival", keyField("the arrival")],
      ...timeScaleOptions,
      "run-at": ["runAt", integerField("wall-clock time in milliseconds")],
    },
    defaults: { delayMs: 0, unique: "" },
  },
  take: {
    usage: '(take "prefix" "clock" "new prefix" (delay 5000) (limit 10))',
    values: { prefix, clock: keyField("the clock"), into: keyField("the new prefix") },
    options: {
      delay: ["delayMs", integerField("delay")],
      limit: ["limit", integerField("limit")],
      ranked: ["ranked", prefix],
      label: ["label", keyField("the label")],
      "with-groups": ["withGroups", flagField],
      "rate-jobs": ["rateJobs", integerField("number of jobs", 1)],
      "rate-window": ["rateWindowMs", ttlMs],
      "suspect-crashes": ["suspectCrashes", integerField("number of crashes")],
      suspects: ["suspectsMax", integerField("number of jobs")],
      "needs-level-6": ["needsLevel6", flagField],
      "free-slots": ["freeSlots", integerField("number of jobs")],
      ...timeScaleOptions,
    },
    defaults: { delayMs: 0, limit: 1 },
  },
  admit: {
    usage:
      '(admit "key" 100 60000)  (admit "key" 100 60000 (cost 5))  (admit "key" 100 60000 (look))',
    values: { key, limit: integerField("limit", 1), windowMs: ttlMs },
    options: {
      cost: ["cost", integerField("cost", 1)],
      ...choiceOptions("mode", admitModes),
      "claim-age": ["claimAgeMs", integerField("age in milliseconds")],
    },
    defaults: { cost: 1 },
  },
  sweep: {
    usage: '(sweep "queue/mail/:" (delete) (failed) (group "acme") (older-than 60000))',
    values: { prefix },
    options: {
      ...choiceOptions("action", ["count", "delete", "retry", "remove"]),
      ...choiceOptions("state", sweptStates),
      group: ["group", keyField("the group")],
      "older-than": ["olderThanMs", integerField("age in milliseconds")],
      until: ["untilRevision", revision],
      "until-time": ["untilMs", integerField("time in Unix milliseconds")],
      after: ["after", key],
    },
    defaults: { action: "count", after: "" },
  },
  "queue-query": {
    usage: '(queue-query "queue/mail/:" (groups) (limit 10))',
    values: { prefix },
    options: {
      ...choiceOptions("topic", [...queueTopics, ...questionTopics]),
      id: ["id", keyField("the job's ID")],
      revision: ["revision", revision],
      group: ["group", keyField("the group")],
      after: ["after", key],
      limit: ["limit", limit],
    },
    defaults: { topic: "usage", group: "", after: "", limit: listKeysMax },
  },
  identity: { usage: "(identity)", values: {}, options: {}, defaults: {} },
  time: {
    usage: "(time)  (time (shifts))",
    values: {},
    options: { shifts: ["withShifts", flagField] },
    defaults: {},
  },
  noop: { usage: "(noop)", values: {}, options: {}, defaults: {} },
  abort: { usage: '(if (absent "key") (abort))', values: {}, options: {}, defaults: {} },
  "keep-history": {
    usage: "(keep-history 600000)",
    values: { durationMs: integerField("duration in milliseconds") },
    options: {},
    defaults: {},
  },
  compact: { usage: "(compact 42)", values: { revision }, options: {}, defaults: {} },
  jump: {
    usage: "(jump 5000000)  (jump 5000000 (compact))",
    values: { revision },
    options: { compact: ["compactsAlways", flagField] },
    defaults: { compactsAlways: false },
  },
  "lease-grant": {
    usage: "(lease-grant 5000)  (lease-grant 5000 (lease 12))",
    values: { ttlMs },
    options: { lease: ["lease", lease], tag: ["leaseTag", leaseTag] },
    defaults: { lease: noLease },
  },
  "lease-revoke": {
    usage: "(lease-revoke 12)",
    values: { lease },
    options: { until: ["untilRevision", revision] },
    defaults: {},
  },
  "lease-keep-alive": {
    usage: "(lease-keep-alive 12)",
    values: { lease },
    options: {},
    defaults: {},
  },
  "leases-keep-alive": {
    usage: "(leases-keep-alive 12 15)",
    values: { leases: repeatedField(lease) },
    options: {},
    defaults: {},
  },
  "lease-keys": {
    usage: '(lease-keys 12)  (lease-keys 12 (after "key"))',
    values: { lease },
    options: { after: ["after", key] },
    defaults: { after: "" },
  },
  leases: {
    usage: "(leases)  (leases (after 12) (limit 10))",
    values: {},
    options: { after: ["after", lease], limit: ["limit", limit] },
    defaults: { after: 0, limit: listKeysMax },
  },
};

const transactionUsage = {
  if: '(if (= (revision "key") 3) (put "key" "value") (get "key"))  (if (and …) (do … …) (do …))',
  do: '(do (put "a" "1") (put "b" "2"))',
  txn: '(txn (do (put "a" "1") (put "b" "2")))  (txn (do (delete-range "a")) (unbounded))',
};

const otherNames: Readonly<Record<string, string>> = { set: "put", del: "delete", ls: "list" };

/**
 * Thrown by the parsing functions. The message is a phrase to print after the invalid expression,
 * such as "lacks a condition".
 */
class CommandSyntaxError extends Error {}

type ParsedOperation =
  | { readonly kind: "parsed"; readonly operation: Operation }
  /**
   * The expression is invalid. `problem` is a phrase to print after the expression, such as "lacks
   * a condition". `usage` shows the correct syntax.
   */
  | { readonly kind: "refused"; readonly problem: string; readonly usage: string };

export function parseOperation(value: Sexp): ParsedOperation {
  const usages = { ...syntaxes, ...transactionUsage };
  const name = operationName(value);
  const refused = (problem: string, usage: string) =>
    ({ kind: "refused", problem, usage }) as const;
  if (name === null) {
    const problem = "is not an operation: an operation is a list that begins with its name";
    return refused(problem, syntaxes.put.usage);
  }
  if (!isKeyOf(usages, name)) {
    const problem = `is not an operation: the name "${headSymbol(value)}" is unknown`;
    return refused(problem, `valid names are ${Object.keys(usages).join(" ")}`);
  }
  try {
    return { kind: "parsed", operation: parseInner(value) };
  } catch (error) {
    if (!(error instanceof CommandSyntaxError)) throw error;
    const syntax = usages[name];
    return refused(error.message, typeof syntax === "string" ? syntax : syntax.usage);
  }
}

const isKeyOf = <Key extends string>(
  record: Readonly<Record<Key, unknown>>,
  name: string,
): name is Key => Object.hasOwn(record, name);

/**
 * Returns the canonical name of the operation in an expression. The name may be capitalized, as in
 * the original rusty-boat.
 */
function operationName(value: Sexp): string | null {
  const typed = headSymbol(value);
  if (typed === null) return null;
  const name = typed.charAt(0).toLowerCase() + typed.slice(1);
  return isKeyOf(otherNames, name) ? otherNames[name]! : name;
}

/**
 * Parses an operation, which may be nested in a transaction. Throws `CommandSyntaxError` for
 * invalid input. `parseOperation` catches the error and reports it as a problem with the outermost
 * expression.
 */
function parseInner(value: Sexp): Operation {
  const name = operationName(value);
  const parts = argumentsOf(value);
  if (name === "if") return parseIf(parts);
  if (name === "do") {
    const compare = { kind: "and", operands: [] } as const;
    return { kind: "txn", compare, success: parts.map(parseTxnOperation), failure: [] };
  }
  if (name === "txn") return parseTxn(parts);
  if (name !== null && isKeyOf(syntaxes, name))
    return { kind: name, ...parseFields(parts, syntaxes[name]) } as Operation;
  throw new CommandSyntaxError(`has ${formatSexp(value)} instead of an operation`);
}

function parseFields(parts: readonly Sexp[], { values, options, defaults }: Syntax): object {
  const fields: Record<string, unknown> = {};
  let at = 0;
  for (const [name, field] of Object.entries(values)) {
    if (field.isRepeated === true) {
      fields[name] = parts.slice(at).map((part) => field.parse(part, ""));
      at = parts.length;
      continue;
    }
    const value = parts[at];
    if (name in defaults && (value === undefined || value.kind === "list")) continue;
    fields[name] = field.parse(value, "");
    at += 1;
  }
  for (const part of parts.slice(at)) {
    const option = headSymbol(part) ?? "";
    if (!isKeyOf(options, option)) {
      if (Object.keys(options).length === 0) expectAtMost([part], 0);
      throw new CommandSyntaxError(`has ${formatSexp(part)} instead of an option`);
    }
    const [name, field] = options[option]!;
    if (name in fields) expectAtMost([part], 0);
    const arguments_ = argumentsOf(part);
    expectAtMost(arguments_, field.isFlag === true ? 0 : 1);
    fields[name] = field.parse(arguments_[0], ` in ${formatSexp(part)}`);
  }
  return { ...defaults, ...fields };
}

/** Formats an operation's arguments and options, omitting fields that have their default value. */
function formatFields(value: object, { values, options, defaults }: Syntax): readonly SexpInput[] {
  const fields = value as Readonly<Record<string, unknown>>;
  const isGiven = (name: string): boolean => fields[name] !== defaults[name];
  return [
    ...Object.entries(values).flatMap(([name, field]) =>
      isGiven(name) ? (field.format(fields[name]) ?? []) : [],
    ),
    ...Object.entries(options).flatMap(([option, [name, field]]) => {
      const parts = isGiven(name) ? field.format(fields[name]) : null;
      return parts === null ? [] : [tagged(option, ...parts)];
    }),
  ];
}

/**
 * Returns the arguments of an expression. The dotted form `(Get . "k")` is equivalent to
 * `(Get "k")`.
 */
function argumentsOf(value: Sexp): readonly Sexp[] {
  if (value.kind === "list") return value.items.slice(1);
  return value.kind === "dotted" ? [...value.items.slice(1), value.tail] : [];
}

function expectAtMost(parts: readonly Sexp[], count: number): void {
  const surplus = parts[count];
  if (surplus !== undefined)
    throw new CommandSyntaxError(`has an unexpected argument ${formatSexp(surplus)}`);
}

/**
 * Parses a key or value. Only strings and byte literals are accepted, because a symbol or number
 * such as `007` would be ambiguous.
 */
function parseBytes(value: Sexp | undefined, what: string): Uint8Array {
  if (value === undefined) throw new CommandSyntaxError(`lacks ${what}`);
  switch (value.kind) {
    case "string":
      return encodeUtf8(value.text);
    case "bytes":
      return value.bytes.slice();
    case "symbol":
    case "integer":
      throw new CommandSyntaxError(`needs ${what} in double quotes: "${formatSexp(value)}"`);
    case "list":
    case "dotted":
      throw new CommandSyntaxError(`has ${formatSexp(value)} instead of ${what}`);
    default:
      return unreachable(value);
  }
}

type Transaction = Extract<Operation, { kind: "txn" }>;

function parseIf(parts: readonly Sexp[]): Transaction {
  expectAtMost(parts, 3);
  const [compare, success, failure] = parts;
  if (compare === undefined) throw new CommandSyntaxError("is missing a condition");
  if (success === undefined) throw new CommandSyntaxError("is missing an operation");
  return {
    kind: "txn",
    compare: parseCompare(compare),
    success: parseBranch(success),
    failure: failure === undefined ? [] : parseBranch(failure),
  };
}

/**
 * Parses the arguments of `(txn X)` or `(txn X (unbounded))`, where `X` is an `(if …)` or `(do …)`
 * transaction. Without the option, the result is the same as for `X` alone.
 */
function parseTxn(parts: readonly Sexp[]): Operation {
  const [inner, option] = parts;
  const isUnbounded = option !== undefined && formatSexp(option) === "(unbounded)";
  expectAtMost(parts, isUnbounded ? 2 : 1);
  if (inner === undefined) throw new CommandSyntaxError("is missing its operation");
  const operation = parseInner(inner);
  if (operation.kind === "txn") return isUnbounded ? { ...operation, isUnbounded } : operation;
  throw new CommandSyntaxError(`has ${formatSexp(inner)} instead of (if …) or (do …)`);
}

function parseBranch(value: Sexp): readonly TxnOperation[] {
  if (headSymbol(value) !== "do") return [parseTxnOperation(value)];
  return argumentsOf(value).map(parseTxnOperation);
}

function parseTxnOperation(value: Sexp): TxnOperation {
  const operation = parseInner(value);
  const isPut = operation.kind === "put" || operation.kind === "update";
  if (isPut && operation.condition.kind !== "always")
    throw new CommandSyntaxError(
      `has a condition in ${formatSexp(value)}: in a transaction, use (if …)`,
    );
  if (isTxnOperation(operation)) return operation;
  throw new CommandSyntaxError(`has ${formatSexp(value)}, which is not allowed in a transaction`);
}

function parseCompare(value: Sexp): Compare {
  const name = headSymbol(value);
  const parts = argumentsOf(value);
  const relation = comparisonOperators.find((operator) => operator === name);
  if (relation !== undefined) return parseComparison(value, relation);
  if (name === "and" || name === "or") return { kind: name, operands: parts.map(parseCompare) };
  if (name !== "exists" && name !== "absent" && name !== "not")
    throw new CommandSyntaxError(`has ${formatSexp(value)} instead of a comparison`);
  expectAtMost(parts, 1);
  if (name === "not") {
    if (parts[0] === undefined) throw new CommandSyntaxError("has (not) without a condition");
    return { kind: "not", operand: parseCompare(parts[0]) };
  }
  const exists = { kind: "exists", keys: parseSelection(parts[0], value) } as const;
  return name === "exists" ? exists : { kind: "not", operand: exists };
}

function parseComparison(value: Sexp, relation: ComparisonOperator): Compare {
  const [left, right, ...rest] = argumentsOf(value);
  const where = ` in ${formatSexp(value)}`;
  const hasTag = left !== undefined && headSymbol(left) === "lease" && rest.length === 1;
  if (left === undefined || right === undefined || (rest.length > 0 && !hasTag))
    throw new CommandSyntaxError(`does not compare two values${where}`);
  const parts = argumentsOf(left);
  expectAtMost(parts, 1);
  const keys = parseSelection(parts[0], left);
  const name = headSymbol(left);
  if (name === "value")
    return { kind: "value", keys, relation, value: parseBytes(right, `the value${where}`) };
  const field = [...comparedFields, ...derivedFields].find((known) => known === name);
  if (field !== undefined) {
    const operand = integerField(field).parse(right, where);
    return { kind: "number", field, keys, relation, operand, ...parseFields(rest, tagSyntax) };
  }
  const expected = '(revision "key") or (value "key")';
  throw new CommandSyntaxError(`has ${formatSexp(left)} instead of ${expected}`);
}

/**
 * Parses a single key or a `(range "prefix" …)`. `whole` is the enclosing expression, for error
 * messages.
 */
const parseSelection = (value: Sexp | undefined, whole: Sexp): string | KeyRange =>
  value !== undefined && headSymbol(value) === "range"
    ? (parseFields(argumentsOf(value), range) as KeyRange)
    : key.parse(value, ` in ${formatSexp(whole)}`);

export function operationToSexp(operation: Operation): Sexp {
  if (operation.kind === "txn") return transactionToSexp(operation);
  if (operation.kind === "access") return accessToSexp(operation.change);
  if (operation.kind === "access-read") return tagged(operation.kind, symbol(operation.query.kind));
  if (operation.kind === "cache-check") return tagged(operation.kind, keyToSexp(operation.key));
  if (operation.kind === "tagged-put") {
    const fields = formatFields({ ...operation, kind: "put" }, syntaxes.put);
    return tagged(operation.kind, ...fields, tagged("tags", ...operation.tags.map(keyToSexp)));
  }
  if (operation.kind === "publish") {
    const messages = splitMessages(operation.key, operation) ?? [operation.value];
    const keep = operation.keepMs === undefined ? [] : [tagged("keep-ms", operation.keepMs)];
    return tagged(
      operation.kind,
      keyToSexp(operation.key),
      ...messages.map(stringOrBytes),
      ...keep,
    );
  }
  if (operation.kind === "restore-begin" || operation.kind === "restore-end")
    return restoreStepToSexp(operation);
  return tagged(operation.kind, ...formatFields(operation, syntaxes[operation.kind]));
}

/**
 * Formats a restore step for display only. The parser does not accept restore steps, because users
 * must not choose a restore mark or a store ID by hand.
 */
function restoreStepToSexp(step: RestoreStep): Sexp {
  if (step.kind === "restore-end" && step.parent !== undefined)
    return tagged(step.kind, step.mark, tagged("parent", formatStoreId(step.parent)));
  if (step.kind === "restore-end" || step.successor === null) return tagged(step.kind, step.mark);
  const { id, parent, revision: target } = step.successor;
  const ids = [tagged("id", formatStoreId(id)), tagged("parent", formatStoreId(parent))];
  return tagged(step.kind, step.mark, ...ids, tagged("revision", target));
}

/** Formats a transaction, using the short form `(do …)` if it has no condition. */
function transactionToSexp({ isUnbounded, ...transaction }: Transaction): Sexp {
  if (isUnbounded === true)
    return tagged("txn", transactionToSexp(transaction), tagged("unbounded"));
  const { compare, success, failure } = transaction;
  const always = compare.kind === "and" && compare.operands.length === 0;
  if (always && failure.length === 0) return tagged("do", ...success.map(operationToSexp));
  const last = failure.length === 0 ? [] : [branchToSexp(failure)];
  return tagged("if", compareToSexp(compare), branchToSexp(success), ...last);
}

function branchToSexp(operations: readonly TxnOperation[]): Sexp {
  const [only] = operations;
  // A branch with one operation is normally printed without an enclosing `(do …)`. However, a
  // nested transaction needs that wrapper. Without the wrapper, the parser would mistake the nested
  // transaction's own `(do …)` for the branch's list of operations.
  if (only !== undefined && operations.length === 1 && only.kind !== "txn")
    return operationToSexp(only);
  return tagged("do", ...operations.map(operationToSexp));
}

function compareToSexp(compare: Compare): Sexp {
  switch (compare.kind) {
    case "exists":
      return tagged("exists", selectionToSexp(compare.keys));
    case "number": {
      const { relation, field, keys, operand } = compare;
      return tagged(
        relation,
        tagged(field, selectionToSexp(keys)),
        operand,
        ...formatFields(compare, tagSyntax),
      );
    }
    case "value": {
      const { relation, keys, value } = compare;
      return tagged(relation, tagged("value", selectionToSexp(keys)), stringOrBytes(value));
    }
    case "not":
      return tagged("not", compareToSexp(compare.operand));
    case "and":
    case "or":
      return tagged(compare.kind, ...compare.operands.map(compareToSexp));
    default:
      return unreachable(compare);
  }
}

const selectionToSexp = (keys: string | KeyRange): Sexp =>
  typeof keys === "string" ? keyToSexp(keys) : tagged("range", ...formatFields(keys, range));

export function commandToSexp(command: StoreCommand): Sexp {
  switch (command.kind) {
    case "register":
      return tagged("register", tagged("nonce", command.nonce), ...authorToSexp(command.author));
    case "request": {
      const ids = numberFields(command, ["session", "sequence", "acknowledged"]);
      return tagged(
        "request",
        ...ids,
        ...authorToSexp(command.author),
        operationToSexp(command.operation),
      );
    }
    case "expire":
      return tagged("expire", ...command.leases);
    case "client-urls":
      return tagged(
        command.kind,
        ...command.members.map(({ id, urls }) => tagged("node", id, ...urls)),
      );
    case "store-id":
      return tagged(
        command.kind,
        formatStoreId(command.id),
        tagged("leases-above", command.leasesAbove),
        ...(command.isRecovery ? [tagged("recovery")] : []),
      );
    case "time": {
      const doubt = command.doubtMs === 0 ? [] : [tagged("doubt", command.doubtMs)];
      return tagged(command.kind, tagged("unix", command.unixMs), ...doubt);
    }
    case "quota": {
      const { memoryBytes, diskBytes, historyBytes, surchargeBytes } = command.quota;
      const sizes = {
        memory: memoryBytes,
        disk: diskBytes,
        history: historyBytes,
        surcharge: surchargeBytes,
      };
      return tagged("quota", ...numberFields(sizes, Object.keys(sizes)));
    }
    default:
      return unreachable(command);
  }
}

function authorToSexp(author: Author | undefined): readonly Sexp[] {
  if (author === undefined) return [];
  const how = author.isOnBehalf ? ["on-behalf"] : author.child === null ? [] : ["child"];
  return [tagged("author", author.name, ...how.map(symbol))];
}

/** Formats a change to users or roles, omitting any password hash. */
function userChangeToSexp(change: UserChange): Sexp {
  const names = [
    ...("name" in change ? [change.name] : []),
    ...("role" in change ? [change.role] : []),
  ];
  const keys = "permission" in change ? change.permission : "key" in change ? change : null;
  const bounds = keys === null ? [] : [keyToSexp(keys.key), keyToSexp(keys.rangeEnd)];
  const access = "permission" in change ? [symbol(change.permission.access)] : [];
  return tagged(change.kind, ...names, ...access, ...bounds);
}

/**
 * Access changes are formatted for display only, for example `(create-key "billing" (readwrite
 * "billing/" "billing0"))`. The parser does not accept them, because creating a key requires a
 * secret.
 */
function accessToSexp(change: AccessChange): Sexp {
  if (change.kind === "users") return userChangeToSexp(change.change);
  const name = "name" in change ? [change.name] : "id" in change ? [change.id] : [];
  const grants = ("grants" in change ? change.grants : []).map(({ access, from, to }) =>
    tagged(access, keyToSexp(from), keyToSexp(to)),
  );
  const quotaBytes = "quotaBytes" in change ? change.quotaBytes : undefined;
  const quota = quotaBytes === undefined ? [] : [tagged("quota", quotaBytes)];
  return tagged(change.kind, ...name, ...grants, ...quota);
}

/**
 * Formats the named numeric fields that are present in `value`, for example
 * `(session 12) (revision 3)`.
 */
const numberFields = (value: object, names: readonly string[]): readonly Sexp[] =>
  names.flatMap((name) => {
    const number = (value as Readonly<Record<string, unknown>>)[name];
    const isLeftOut = number === 0 && ["created", "version", "lease"].includes(name);
    if (typeof number !== "number" || isLeftOut) return [];
    return [
      tagged(
        name === "ttlMs"
          ? "ttl"
          : name === "leaseTag"
            ? "tag"
            : name === "expiresAt"
              ? "expires-at"
              : name,
        number,
      ),
    ];
  });

const metadataFields = [
  "revision",
  "created",
  "version",
  "lease",
  "leaseTag",
  "expiresAt",
] as const;

const countedStates = ["waiting", "delayed", "running", "failed"] as const;

export function replyToSexp(reply: Reply): Sexp {
  const { kind } = reply;
  switch (kind) {
    case "found": {
      const value = tagged("value", stringOrBytes(reply.value));
      return tagged(kind, ...numberFields(reply, metadataFields), value);
    }
    case "listed":
    case "history":
    case "leases-listed": {
      const items = reply.items.map((item) =>
        "key" in item ? versionToSexp(item) : listedLeaseToSexp(item),
      );
      const hasMore = reply.kind === "listed" ? reply.continueAfter !== null : reply.hasMore;
      const end = symbol(hasMore ? "more" : "end");
      return tagged(kind, ...numberFields(reply, ["now", "revision"]), ...items, end);
    }
    case "sizes-listed": {
      const items = reply.items.map((item) =>
        tagged("prefix", keyToSexp(item.prefix), ...numberFields(item, ["keys", "bytes"])),
      );
      return tagged(kind, ...items, symbol(reply.continueAfter === null ? "end" : "more"));
    }
    case "counted": {
      const end = symbol(reply.continueAfter === null ? "end" : "more");
      return tagged(kind, ...numberFields(reply, ["revision", "keys"]), end);
    }
    case "transacted": {
      const branch = tagged(reply.branch, ...reply.replies.map(replyToSexp));
      return tagged(kind, tagged("revision", reply.revision), branch);
    }
    case "scheduled": {
      const items = reply.items.map((item) => tagged("key", keyToSexp(item.key)));
      const blocked = reply.blockedBy ? [tagged("blocked-by", symbol(reply.blockedBy))] : [];
      return tagged(
        kind,
        ...numberFields(reply, ["revision", "nextMs", "rateRoom"]),
        ...blocked,
        ...items,
      );
    }
    case "swept": {
      const end = symbol(reply.continueAfter === null ? "end" : "more");
      return tagged(kind, ...numberFields(reply, ["revision", "jobs", "keys"]), end);
    }
    case "jobs-listed":
      return replyToSexp({ ...reply, kind: "listed" });
    case "jobs-counted":
    case "queue-summarized":
      return tagged(kind, ...numberFields(reply, countedStates));
    case "groups-listed": {
      const items = reply.items.map((item) =>
        tagged("group", keyToSexp(item.group), ...numberFields(item, countedStates)),
      );
      return tagged(kind, ...items);
    }
    case "groups-measured": {
      const fields = [...countedStates, "bytes"] as const;
      const items = reply.items.map((item) =>
        tagged("group", keyToSexp(item.group), ...numberFields(item, fields)),
      );
      return tagged(kind, ...items);
    }
    case "suspects-listed": {
      const items = reply.items.map((item) =>
        tagged(
          "job",
          keyToSexp(item.queue),
          keyToSexp(item.id),
          ...numberFields(item, ["crashes", "interruptions"]),
        ),
      );
      return tagged(kind, ...numberFields(reply, ["total"]), ...items);
    }
    case "queues-measured": {
      const parts = ["open", "failed", "completed", "other"] as const;
      const items = reply.items.map((item) =>
        tagged("queue", keyToSexp(item.queue), ...numberFields(item, parts)),
      );
      return tagged(kind, ...items);
    }
    case "admitted":
      return tagged(kind, ...numberFields(reply, ["remaining", "retryAfterMs", "resetMs"]));
    case "access":
      return tagged(kind, symbol(reply.answer.kind));
    case "identity":
      return identityToSexp(reply.identity);
    case "time":
      return tagged(
        kind,
        tagged("unix", reply.unixMs),
        tagged("real", reply.realTime),
        ...numberFields(reply, ["shiftedMs"]),
      );
    case "restore-refused":
      return tagged(kind, symbol(reply.reason), identityToSexp(reply.identity));
    case "denied":
      return tagged(kind, reply.denial.name, symbol(reply.denial.kind));
    case "revision-unavailable":
      return tagged(kind, reply.revision);
    case "not-incremented":
      return tagged(kind, symbol(reply.reason), tagged("revision", reply.revision));
    case "txn-refused":
      return tagged(kind, symbol(reply.reason), tagged("operation", reply.operationIndex));
    case "lease-limit":
      return tagged(kind, symbol(reply.of));
    case "store-full":
      return tagged(kind, symbol(reply.resource), tagged("quota", reply.quotaBytes));
    case "leases-renewed":
      return tagged(kind, tagged("unknown", ...reply.unknown));
    case "lease-keys-listed":
      return tagged(kind, ...reply.keys.map(keyToSexp), symbol(reply.hasMore ? "more" : "end"));
    case "expired":
      return tagged(kind, tagged("leases", ...reply.leases), tagged("keys", reply.keys));
    default: {
      const names = ["session", "revision", "lease", "ttlMs", "keys", "value"];
      return tagged(kind, ...numberFields(reply, names));
    }
  }
}

/** Formats a lease, for example `(lease (id 12) (grant) (ttl 5000) (deadline 9000) (keys 2))`. */
const listedLeaseToSexp = ({ lease: id, origin, ...fields }: ListedLease): Sexp =>
  tagged(
    "lease",
    tagged("id", id),
    tagged(origin),
    ...numberFields(fields, ["leaseTag", "ttlMs", "deadline", "keys"]),
  );

/**
 * Formats a key version, for example `(item (key "k") (revision 7) (created 3) (version 2) (value
 * "v"))`.
 */
function versionToSexp({ key: name, value, author, ...metadata }: HistoryItem): Sexp {
  const values = value === null ? [] : [tagged("value", stringOrBytes(value))];
  const fields = numberFields(metadata, metadataFields);
  return tagged(
    "item",
    tagged("key", keyToSexp(name)),
    ...fields,
    ...(author === undefined ? [] : [tagged("author", author)]),
    ...values,
  );
}
