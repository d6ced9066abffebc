/**
 * The `client` commands that write: `put`, `expire`, `del`, `cas`, `incr`, `mput`, `txn` and
 * `compact`. This file also defines `client outcome`, which determines whether an unanswered write
 * was applied.
 */

import { concat, emptyBytes } from "../../../base/bytes.ts";
import { errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import { noRevision } from "../../../base/ids.ts";
import { formatSexp, parseSexp, SexpError } from "../../../base/sexpr.ts";
import { formatRequestId } from "../../../client/request.ts";
import { deleteInParts } from "../../../connection/pages.ts";
import { removeQueueInSteps } from "../../../connection/queue-removal.ts";
import {
  type KeyRange,
  type ListOperation,
  type Operation,
  putOperation,
  type Reply,
  storeLimits,
} from "../../../operations/command.ts";
import { isAppliedReply } from "../../../operations/declarations.ts";
import { operationToSexp, parseOperation } from "../../../operations/sexpr.ts";
import { streamInputFile } from "../../../platform/input-file.ts";
import {
  argument,
  duration,
  encodeArgument,
  filePath,
  flag,
  keyType,
  leaseId,
  moment,
  option,
  optionalArgument,
  rangeEndType,
  requestIdType,
  revisionType,
  text,
  type ValueType,
  valueType,
} from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { usageError } from "../../args/usage-errors.ts";
import { command } from "../../command.ts";
import { yesArg } from "../../confirm.ts";
import { pluralize, quoteKey, roundMs } from "../../output/format-values.ts";
import { clientArgs, type OperationScope, stdinOf, withConnection, writeArgs } from "./context.ts";
import { libraryCallsOf, toCommandError } from "./library-calls.ts";
import { checkCanConfirm, removeQueueIfUnchanged, sendIfUnchanged } from "./open-range.ts";
import { replyError } from "./request-errors.ts";
import { confirmDeletion, execute, readResult, runOperation } from "./run-operation.ts";

const keyDescription = "Key of 1 byte to 1.5 MiB";

export const putCommand = command({
  description: "Write a key.",
  args: {
    key: argument(keyDescription, keyType),
    value: optionalArgument("Value of up to 1.5 MiB", valueType),
    stdin: flag("Read the value from standard input"),
    file: option("Read the value from a file", filePath()),
    "if-absent": flag("Write only if the key does not exist"),
    "if-revision": option(
      "Write only if the key has this revision; 0 means that it must not exist",
      revisionType,
    ),
    ttl: option("Delete the key after this time, like 30s", duration),
    "expires-at": option("Delete the key at this time, like 2030-01-31T17:00Z", moment),
    lease: option("Delete the key when this lease expires", leaseId),
    "keep-value": flag("Change only the TTL or lease of an existing key"),
    "keep-lease": flag("Change only the value of an existing key"),
    ...writeArgs,
  },
  examples: {
    "rusty-boat client put color blue": "",
    "rusty-boat client put color red --if-revision 42":
      "fail if the key has changed since revision 42",
    "rusty-boat client put color blue --ttl 30s": "delete the key after 30 s",
    "rusty-boat client put color red --keep-lease": "keep the key's current expiry",
    "rusty-boat client put photo --file boat.jpg": "write the contents of a file",
    "rusty-boat client put -- -k -v": "a key and value that start with -",
  },
  async run(call) {
    const { key, value, file, "if-revision": revision, ttl, lease } = call.args;
    const condition = pickExclusive(call, ["--if-absent", "--if-revision"]);
    const expiry = pickExclusive(call, ["--ttl", "--expires-at", "--lease", "--keep-lease"]);
    const source = pickExclusive(call, ["VALUE", "--file", "--stdin", "--keep-value"]);
    for (const name of ["--keep-value", "--keep-lease"]) pickExclusive(call, ["--if-absent", name]);
    if (source === null) throw missingValueError();
    const content =
      source === "--file"
        ? await readValue(streamInputFile(file!), file!)
        : source === "--stdin"
          ? await readValue(stdinOf(call, "--stdin"), "standard input")
          : (value ?? null);
    const put = putOperation(key, content ?? emptyBytes, {
      condition:
        condition === "--if-revision"
          ? { kind: "revision", revision: revision! }
          : { kind: condition === null ? "always" : "absent" },
      expiry:
        expiry === "--expires-at"
          ? { kind: "at", expiresAt: call.args["expires-at"]! }
          : ttl !== undefined
            ? { kind: "ttl", ttlMs: ttl }
            : lease === undefined
              ? null
              : { kind: "lease", lease },
    });
    const keepsLease = expiry === "--keep-lease";
    const operation: Operation =
      content !== null && !keepsLease
        ? put
        : {
            ...put,
            kind: "update",
            value: content,
            expiry: keepsLease ? { kind: "keep" } : put.expiry,
          };
    // A value is often passed this way to keep it out of logs.
    return runOperation(call, { operation, hidesValue: source !== "VALUE" });
  },
});

const missingValueError = (): OperatorError =>
  usageError({
    code: "missing-argument",
    message: "rusty-boat client put needs VALUE",
    reason: "the value must be given as an argument, with --stdin, or with --file FILE",
    suggestions: [{ command: "client put KEY VALUE" }, { command: "client put KEY --file FILE" }],
  });

export const expireCommand = command({
  description: "Replace a key's TTL or lease with a new TTL. Exit 1 if the key does not exist.",
  args: {
    key: argument(keyDescription, keyType),
    ttl: option("Delete the key after this time, like 30s", duration),
    "expires-at": option("Delete the key at this time, like 2030-01-31T17:00Z", moment),
    ...writeArgs,
  },
  examples: { "rusty-boat client expire color --ttl 30m": "delete the key in 30 minutes" },
  async run(call) {
    const { key, ttl, "expires-at": expiresAt } = call.args;
    const given = pickExclusive(call, ["--ttl", "--expires-at"]);
    if (given === null) throw missingExpiryError();
    const operation: Operation = {
      kind: "update",
      key,
      value: null,
      condition: { kind: "always" },
      expiry:
        given === "--ttl" ? { kind: "ttl", ttlMs: ttl! } : { kind: "at", expiresAt: expiresAt! },
    };
    return runOperation(call, { name: `expire ${quoteKey(key)}`, operation });
  },
});

const missingExpiryError = (): OperatorError =>
  usageError({
    code: "missing-argument",
    message: "rusty-boat client expire needs --ttl or --expires-at",
    reason: "the command sets a new TTL; to remove a TTL instead, use put with --keep-value",
    suggestions: [
      { command: "client expire KEY --ttl 30m" },
      { command: "client put KEY --keep-value" },
    ],
  });

export const deleteCommand = command({
  description: "Delete a key, or all keys with a prefix. Exit 1 if the key does not exist.",
  args: {
    key: optionalArgument(keyDescription, keyType),
    prefix: option(
      `Atomically delete all keys with this prefix (at most ${storeLimits.rangeKeysMax})`,
      { ...keyType, valueHint: "prefix" },
    ),
    from: option("With --prefix: first key", keyType),
    to: option("With --prefix: end (exclusive)", rangeEndType),
    "in-parts": flag("With --prefix: delete any number of keys, in several steps if necessary"),
    yes: yesArg,
    ...writeArgs,
  },
  examples: {
    "rusty-boat client del color": "",
    "rusty-boat client del --prefix user/": "delete all users",
    "rusty-boat client del --prefix cache/ --in-parts": "delete a large prefix, not atomically",
    "rusty-boat client del --prefix log/ --to log/2026": "delete all keys from log/ up to log/2026",
  },
  async run(call) {
    const { key, prefix, from = "", to = "" } = call.args;
    if (key !== undefined) {
      for (const name of ["--prefix", "--from", "--to", "--in-parts"])
        pickExclusive(call, ["KEY", name]);
      return runOperation(call, { operation: { kind: "delete", key } });
    }
    // Deleting a range requires --prefix, so that accidentally omitting KEY never deletes anything.
    if (prefix === undefined) throw missingKeyError();
    const operation = { kind: "delete-range", prefix, from, to } as const;
    if (pickExclusive(call, ["--in-parts", "--request-id"]) !== "--in-parts")
      return runOperation(call, { operation });
    await checkCanConfirm(call.context, operation);
    return withConnection(call, (scope) => deleteLargeRange(scope, { prefix, from, to }));
  },
});

const progressKeys = 50_000;

async function deleteLargeRange(scope: OperationScope, range: KeyRange): Promise<void> {
  const { output, messages } = scope.context;
  const covered = await confirmDeletion(scope, { kind: "delete-range", ...range });
  const startedAt = scope.connection.cluster.client.now;
  let revision = noRevision;
  const send = (operation: Operation) => execute(scope, { operation });
  const remove = async (operation: Operation): Promise<number | null> => {
    const { reply, requestId } = await (covered === null
      ? send(operation)
      : sendIfUnchanged(send, operation, covered));
    if (reply.kind === "range-too-large") return null;
    if (reply.kind !== "range-deleted") throw replyError({ operation, ...scope }, requestId, reply);
    ({ revision } = reply);
    return reply.keys;
  };
  const list = (operation: ListOperation) => readResult(scope, { operation });
  const removeQueue = async function* (queue: string): AsyncGenerator<number, void> {
    if (covered !== null) return yield await removeQueueIfUnchanged(send, queue, covered);
    for await (const step of removeQueueInSteps(
      libraryCallsOf((request) => execute(scope, request)).removalRequests(),
      queue,
    )) {
      ({ revision } = step);
      yield step.keys;
    }
  };
  let keys = 0;
  try {
    for await (const part of deleteInParts({ remove, list, removeQueue }, range)) {
      keys += part;
      if (messages.isTerminal && keys % progressKeys < part)
        await messages.printLine(`${keys} keys deleted so far`);
    }
  } catch (thrown) {
    const error = toCommandError(thrown);
    if (keys === 0) throw error;
    const effect = `${pluralize(keys, "key")} already deleted in earlier steps; run the same command again to delete the rest`;
    if (error instanceof OperatorError)
      throw new OperatorError({ ...error.details, applied: "yes", effect });
    await messages.printLine(effect);
    throw error;
  }
  const ms = roundMs(scope.connection.cluster.client.now - startedAt);
  const { green, dim } = output.colors;
  await output.print({
    text: () =>
      `${green("ok")}  ${pluralize(keys, "key")} deleted  ${dim(`(revision ${revision}, ${ms.toFixed(1)} ms)`)}`,
    json: () => ({ ok: true, keys, revision, ms }),
  });
}

const missingKeyError = (): OperatorError =>
  usageError({
    code: "missing-argument",
    message: "rusty-boat client del needs KEY or --prefix",
    reason: "--from and --to select keys with the prefix; an empty prefix selects all keys",
    suggestions: [{ command: "client del KEY" }, { command: "client del --prefix PREFIX" }],
  });

export const casCommand = command({
  description: "Compare and swap: write a key only if its value is OLD. Exit 1 otherwise.",
  args: {
    key: argument(keyDescription, keyType),
    old: argument("Expected value", valueType),
    new: argument("New value", valueType),
    ...writeArgs,
  },
  examples: { "rusty-boat client cas color blue red": "replace blue with red" },
  run(call) {
    const { key, old: expected, new: value } = call.args;
    return runOperation(call, { operation: { kind: "cas", key, expected, value } });
  },
});

const increment: ValueType<number> = {
  ...text(),
  parse: (word) => {
    const amount = /^[+-]?\d{1,15}$/.test(word) ? Number(word) : Number.NaN;
    return Math.abs(amount) <= storeLimits.incrementMax ? amount : null;
  },
  expected: `an integer from -${storeLimits.incrementMax} to ${storeLimits.incrementMax}`,
  example: "rusty-boat client incr visits 5",
};

export const incrCommand = command({
  description: "Increment an integer. Exit 1 if the key's value is not a decimal integer.",
  args: {
    key: argument(keyDescription, keyType),
    by: optionalArgument("Increment (default: 1)", increment),
    ttl: option("If the key has no expiry or lease, delete it after this time, like 1m", duration),
    "expires-at": option("If the key has no expiry or lease, delete it at this time", moment),
    ...writeArgs,
  },
  examples: {
    "rusty-boat client incr visits": "add 1; a key that does not exist counts as 0",
    "rusty-boat client incr balance -5": "subtract 5",
    "rusty-boat client incr calls/ann --ttl 1m": "reset the count a minute after the first call",
  },
  run(call) {
    const { key, by = 1, ttl: ttlMs } = call.args;
    pickExclusive(call, ["--ttl", "--expires-at"]);
    const expiry = ttlMs === undefined ? { expiresAt: call.args["expires-at"] } : { ttlMs };
    return runOperation(call, { operation: { kind: "incr", key, by, ...expiry } });
  },
});

export const mputCommand = command({
  description: "Write several keys atomically.",
  args: writeArgs,
  rest: { name: "key value", description: "Alternating keys and values", min: 1, isPairs: true },
  examples: { "rusty-boat client mput color blue size large": "write two keys" },
  async run(call) {
    const { rest } = call;
    if (rest.length % 2 !== 0) throw keyWithoutValueError(rest[rest.length - 1] ?? "");
    const success = rest.flatMap((word, at) => {
      if (at % 2 !== 0) return [];
      return [putOperation(keyType.parse(word)!, encodeArgument(rest[at + 1]!, "the value"))];
    });
    const compare = { kind: "and", operands: [] } as const;
    return runOperation(call, { operation: { kind: "txn", compare, success, failure: [] } });
  },
});

const keyWithoutValueError = (key: string): OperatorError =>
  usageError({
    code: "missing-argument",
    message: "rusty-boat client mput needs a value for each key",
    reason: `the key ${JSON.stringify(key)} has no value`,
    suggestions: [{ command: "client mput KEY VALUE KEY VALUE" }],
  });

export const txnCommand = command({
  description: "Run a transaction. Exit 1 if its comparison is false and it has no else branch.",
  args: {
    expression: argument("An s-expression", { ...text(), parse: parseTransaction }),
    yes: yesArg,
    ...writeArgs,
  },
  examples: {
    [`rusty-boat client txn '(if (= (revision "k") 3) (put "k" "v") (get "k"))'`]:
      "write if the key has revision 3, otherwise read",
    [`rusty-boat client txn '(if (and (exists "a") (< (value "b") "m")) (do (delete "a") (incr "n")))'`]:
      "compare and change several keys",
    [`rusty-boat client txn '(do (put "a" "1") (put "b" "2"))'`]: "without a comparison",
  },
  run: (call) => runOperation(call, { operation: call.args.expression }),
});

/**
 * Parses a transaction from an s-expression. A single operation is also accepted, and is wrapped in
 * a transaction.
 */
function parseTransaction(word: string): Operation {
  const parsed = parseOperation(readExpression(word));
  if (parsed.kind === "refused") throw invalidTransactionError(parsed.problem, parsed.usage);
  const { operation } = parsed;
  if (operation.kind === "txn") return operation;
  const wrapped = parseOperation(parseSexp(`(do ${formatSexp(operationToSexp(operation))})`));
  if (wrapped.kind === "parsed") return wrapped.operation;
  throw invalidTransactionError(wrapped.problem, wrapped.usage);
}

function readExpression(word: string) {
  try {
    return parseSexp(word);
  } catch (error) {
    if (!(error instanceof SexpError)) throw error;
    throw invalidTransactionError(`cannot be parsed, at ${error.message}`, '(do (put "a" "1"))');
  }
}

const invalidTransactionError = (problem: string, usage: string): OperatorError =>
  usageError({
    code: "bad-expression",
    message: "the transaction is invalid",
    reason: `the expression ${problem}`,
    suggestions: [usage],
  });

export const compactCommand = command({
  description:
    "Delete old versions of all keys up to a revision, which becomes the oldest readable revision.",
  args: {
    revision: argument("Oldest revision that remains readable", revisionType),
    ...writeArgs,
  },
  examples: { "rusty-boat client compact 1200": "" },
  run(call) {
    const { revision } = call.args;
    return runOperation(call, { operation: { kind: "compact", revision } });
  },
});

/**
 * Reads a value from a stream, returning at most `valueBytesMax` + 1 bytes. The extra byte lets
 * validation detect that the value is too large.
 */
async function readValue(input: AsyncIterable<Uint8Array>, source: string): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let length = 0;
  try {
    for await (const chunk of input) {
      chunks.push(chunk);
      length += chunk.length;
      if (length > storeLimits.valueBytesMax) break;
    }
  } catch (error) {
    throw new OperatorError({
      code: "unreadable-value",
      message: `cannot read the value from ${source}`,
      reason: errorMessage(error),
      suggestions: ["check the path and its permissions"],
      exitCode: exitCodes.environment,
      effect: "nothing was sent",
    });
  }
  return concat(chunks).subarray(0, storeLimits.valueBytesMax + 1);
}

/** The reply kinds for a write that reached the store but changed nothing. */
const repliesWithoutChange: readonly Reply["kind"][] = [
  ...(["condition-failed", "absent", "not-incremented", "txn-refused", "range-too-large"] as const),
  ...(["revision-unavailable", "lease-exists", "lease-unknown", "lease-limit"] as const),
  "store-full",
];

/**
 * `client outcome ID`: determines what happened to a request that received no response.
 *
 * The command sends a no-op with the same request ID. If the original request was applied, the
 * cluster returns the cached reply to that request. Otherwise the no-op uses up the ID, so the
 * original request can never be applied later. Either way, the result is final.
 *
 * The command also reports "not applied" if the ID was never used, or if the original request was
 * itself a no-op.
 */
export const outcomeCommand = command({
  description:
    "Determine whether a request was applied, and cancel it if it was not. Exit 0 if it was applied, 1 if it was not.",
  args: {
    id: argument("Request id from the error message, like 12-3", requestIdType),
    ...clientArgs,
  },
  examples: { "rusty-boat client outcome 12-3": "print the outcome of request 12-3" },
  onlyLists: true,
  run: (call) =>
    withConnection(call, async (scope) => {
      const { id } = call.args;
      const name = `request ${formatRequestId(id)}`;
      const request = { name, operation: { kind: "noop" }, retryOf: id } as const;
      const { reply } = await execute(scope, request);
      const { kind } = reply;
      const isApplied = isAppliedReply(reply);
      const isCancelled = kind === "done";
      // A reply of any unexpected kind is an error, because it does not reveal whether the write
      // was applied.
      if (!isApplied && !isCancelled && !repliesWithoutChange.includes(kind))
        throw replyError({ ...request, ...scope }, id, reply);
      const revision = "revision" in reply ? reply.revision : undefined;
      const reason = "reason" in reply ? reply.reason : undefined;
      const outcome = isApplied ? "applied" : isCancelled ? "not-applied" : kind;
      const position = revision === undefined ? "" : ` at revision ${revision}`;
      await scope.context.output.print({
        text: () => {
          if (isApplied) return `${name} was applied${position}`;
          return `${name} was not applied${isCancelled ? " and is now cancelled" : `: ${reason ?? kind}`}`;
        },
        json: () => ({ ok: isApplied, requestId: formatRequestId(id), outcome, revision, reason }),
      });
      return isApplied ? exitCodes.ok : exitCodes.negative;
    }),
});
