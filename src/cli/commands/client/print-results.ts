/**
 * Prints replies as text and JSON. Scripts rely on these formats, which are documented in
 * docs/reference/client.md.
 */

import { unreachable } from "../../../base/assert.ts";
import { bytesJson, keyJson } from "../../../base/bytes.ts";
import { formatDuration } from "../../../base/duration.ts";
import type { Revision } from "../../../base/ids.ts";
import { formatSexp } from "../../../base/sexpr.ts";
import { formatRequestId } from "../../../client/request.ts";
import {
  type KeyMetadata,
  type KeyVersion,
  type ListedLease,
  noLease,
  type Operation,
  type Reply,
  storeLimits,
} from "../../../operations/command.ts";
import { formatIdentity, identityJson } from "../../../operations/identity.ts";
import { keyToSexp, replyToSexp } from "../../../operations/sexpr.ts";
import {
  escapeControl,
  formatForTerminal,
  formatKey,
  formatValue,
  pluralize,
  roundMs,
} from "../../output/format-values.ts";
import type { Colors, Messages } from "../../output/output.ts";
import type { Committed, OperationRequest } from "./context.ts";
import { clientOf, type OperationScope } from "./context.ts";
import { describeExpiry, formatItem, KeyLines } from "./key-lines.ts";
import { failedWithoutElse } from "./request-errors.ts";

/**
 * Prints the reply to a successful operation. If the reply is anything else, prints nothing and
 * returns false.
 */
export async function printReply(
  scope: OperationScope,
  { operation, retryOf = null, hidesValue = false }: OperationRequest,
  { reply, ms, ageMs }: Committed,
): Promise<boolean> {
  const { output } = scope.context;
  if (operation.kind === "get" && reply.kind === "found") {
    await printValue(scope, operation.key, reply, ageMs);
    return true;
  }
  if (operation.kind === "list" && reply.kind === "listed") {
    const { prefix, limit } = operation;
    const truncatedBy = limit < storeLimits.listKeysMax ? "by-limit" : "by-page";
    const hasMore = reply.continueAfter !== null;
    await printList(scope, { ...reply, hasMore, prefix, truncatedBy, ageMs });
    return true;
  }
  if (operation.kind === "history" && reply.kind === "history") {
    await printHistory(scope, operation.key, reply);
    return true;
  }
  if (operation.kind === "leases" && reply.kind === "leases-listed") {
    await printLeases(scope, reply);
    return true;
  }
  const isComplete = operation.kind !== "txn" || !failedWithoutElse(operation, reply);
  const effect = isComplete ? effectOf(operation, reply, output.colors, { hidesValue }) : null;
  if (effect === null) return false;
  // Replies to lease operations include a revision only for the benefit of etcd clients, so it is
  // not shown.
  const hasRevision = "revision" in reply && !reply.kind.startsWith("lease-");
  const revision = hasRevision ? reply.revision : undefined;
  const [change = "", ...results] = effect.lines;
  const text =
    retryOf === null
      ? change
      : `${effect.isKnownFromReply ? `${change}, ` : ""}request ${formatRequestId(retryOf)} was applied`;
  const { green, dim } = output.colors;
  const details = `${revision === undefined ? "" : `revision ${revision}, `}${roundMs(ms).toFixed(1)} ms`;
  await output.print({
    text: () =>
      [`${green("ok")}  ${text}  ${dim(`(${details})`)}`, ...results.map(indent)].join("\n"),
    json: () => ({ ok: true, ...effect.data, revision, ms: roundMs(ms) }),
  });
  return true;
}

const indent = (line: string): string => `  ${line}`;

/**
 * The printable description of what an operation changed or, within a transaction, what it read.
 */
type Effect = {
  readonly lines: readonly string[];
  readonly data: object;
  /**
   * Set if the description is based on the store's reply rather than on the operation that was
   * sent. The difference matters for a retry. The store answers a retry by repeating the reply to
   * the original request, and the original request may have contained a different operation.
   */
  readonly isKnownFromReply?: true;
};

/**
 * Describes the effect of an operation. Returns null unless `reply` shows that `operation`
 * succeeded.
 */
function effectOf(
  operation: Operation,
  reply: Reply,
  colors: Colors,
  { hidesValue = false } = {},
): Effect | null {
  const isKnownFromReply = true;
  const name = "key" in operation ? formatKey(operation.key) : "";
  const key = "key" in operation ? keyJson(operation.key) : "";
  switch (operation.kind) {
    case "put":
    case "update":
    case "cas": {
      if (reply.kind !== "written") return null;
      const { value } = operation;
      const describe = (bytes: Uint8Array): string =>
        hidesValue ? `(${pluralize(bytes.length, "byte")})` : formatValue(bytes);
      const text = value === null ? `${name} keeps its value` : `${name} = ${describe(value)}`;
      if (operation.kind === "cas")
        return { lines: [`${text}, was ${formatValue(operation.expected)}`], data: { key } };
      const { expiry } = operation;
      const { lease } = reply;
      if (expiry === null || lease === noLease) return { lines: [text], data: { key } };
      if (expiry.kind === "at") {
        const expiresAt = new Date(expiry.expiresAt).toISOString();
        const verb =
          expiry.expiresAt > Date.now() ? "expires at" : "expires immediately: it is after";
        return { lines: [`${text}, ${verb} ${expiresAt}`], data: { key, lease, expiresAt } };
      }
      if (expiry.kind !== "ttl")
        return { lines: [`${text}, with lease ${lease}`], data: { key, lease } };
      const { ttlMs } = expiry;
      const lines = [`${text}, expires in ${formatDuration(ttlMs)}`];
      return { lines, data: { key, lease, ttlMs } };
    }
    case "delete":
      return reply.kind === "deleted" ? { lines: [`${name} deleted`], data: { key } } : null;
    case "delete-range": {
      if (reply.kind !== "range-deleted") return null;
      const { keys } = reply;
      return { lines: [`${pluralize(keys, "key")} deleted`], data: { keys }, isKnownFromReply };
    }
    case "noop":
      return reply.kind === "done" ? { lines: ["noop"], data: {} } : null;
    case "keep-history":
      return reply.kind === "history-kept" ? { lines: ["history kept"], data: {} } : null;
    case "abort":
      return null;
    case "compact":
      return reply.kind === "compacted"
        ? { lines: ["compacted"], data: {}, isKnownFromReply }
        : null;
    case "jump":
      return reply.kind === "jumped" ? { lines: ["jumped"], data: {}, isKnownFromReply } : null;
    case "incr": {
      if (reply.kind !== "incremented") return null;
      const { value } = reply;
      return { lines: [`${name} = ${value}`], data: { key, value }, isKnownFromReply };
    }
    case "txn": {
      const results = reply.kind === "transacted" ? resultsOf(operation, reply, colors) : null;
      if (reply.kind !== "transacted" || results === null) return null;
      const { branch } = reply;
      const lines = [branch, ...results.flatMap((result) => result.lines.map(indent))];
      const data = { branch, results: results.map((result) => result.data) };
      return { lines, data, isKnownFromReply };
    }
    case "lease-grant": {
      if (reply.kind !== "lease-granted") return null;
      const { ttlMs } = operation;
      const { lease } = reply;
      const lines = [`lease ${lease} granted, expires in ${formatDuration(ttlMs)}`];
      return { lines, data: { lease, ttlMs } };
    }
    case "lease-keep-alive": {
      if (reply.kind !== "lease-renewed") return null;
      const { lease, ttlMs } = reply;
      const lines = [`lease ${lease} renewed, expires in ${formatDuration(ttlMs)}`];
      return { lines, data: { lease, ttlMs } };
    }
    case "leases-keep-alive": {
      if (reply.kind !== "leases-renewed") return null;
      const { unknown } = reply;
      const renewed = `${pluralize(operation.leases.length - unknown.length, "lease")} renewed`;
      const rest = unknown.length === 0 ? "" : `, unknown: ${unknown.join(" ")}`;
      return { lines: [`${renewed}${rest}`], data: { unknown } };
    }
    case "lease-revoke": {
      if (reply.kind !== "lease-revoked") return null;
      const { lease, keys } = reply;
      const lines = [`lease ${lease} revoked, ${pluralize(keys, "key")} deleted`];
      return { lines, data: { lease, keys } };
    }
    case "get": {
      if (reply.kind !== "found") return null;
      const revision = colors.dim(`(revision ${reply.revision})`);
      const lines = [`${name} = ${formatValue(reply.value)}  ${revision}`];
      return { lines, data: { key, ...storedJson(reply) } };
    }
    case "list": {
      if (reply.kind !== "listed") return null;
      const { items, continueAfter } = reply;
      const lines = items.map((item) => formatItem(item, colors));
      if (continueAfter !== null)
        lines.push(colors.dim('there are more keys; continue with (after "KEY")'));
      return { lines, data: { items: items.map(itemJson), more: continueAfter !== null } };
    }
    case "count": {
      if (reply.kind !== "counted") return null;
      const { keys: count, continueAfter: after } = reply;
      const lines = [pluralize(count, "key")];
      if (after !== null)
        lines.push(colors.dim(`continue with (after ${formatSexp(keyToSexp(after))})`));
      return { lines, data: { count, more: after !== null } };
    }
    case "sizes": {
      if (reply.kind !== "sizes-listed") return null;
      const { items, continueAfter: after } = reply;
      const lines = items.map(
        ({ prefix, keys, bytes }) =>
          `${formatKey(prefix)}: ${pluralize(keys, "key")}, ${bytes} bytes`,
      );
      if (after !== null)
        lines.push(colors.dim(`continue with (after ${formatSexp(keyToSexp(after))})`));
      const prefixes = items.map((item) => ({ ...item, prefix: keyJson(item.prefix) }));
      return { lines, data: { prefixes, more: after !== null } };
    }
    case "lease-keys": {
      if (reply.kind !== "lease-keys-listed") return null;
      const lines = reply.keys.map((one) => formatKey(one));
      if (reply.hasMore) lines.push(colors.dim('there are more keys; continue with (after "KEY")'));
      return { lines, data: { keys: reply.keys.map(keyJson), more: reply.hasMore } };
    }
    case "schedule":
    case "take":
    case "admit": {
      // The store wraps a standalone `schedule`, `take` or `admit` operation in a transaction, so
      // its result is the first reply of that transaction.
      const result = reply.kind === "transacted" ? reply.replies[0] : reply;
      if (result?.kind === "admitted") {
        const { remaining, retryAfterMs } = result;
        const outcome =
          retryAfterMs === 0 ? `${remaining} left` : `retry after ${formatDuration(retryAfterMs)}`;
        return { lines: [`${name}: ${outcome}`], data: { key, remaining, retryAfterMs } };
      }
      if (result?.kind !== "scheduled") return null;
      const keys = result.items.map((item) => item.key);
      const lines = [`${pluralize(keys.length, "key")} scheduled`, ...keys.map(formatKey)];
      return { lines, data: { keys: keys.map(keyJson), nextMs: result.nextMs } };
    }
    case "sweep":
    case "queue-query": {
      // Replies to `sweep` and `queue-query` operations are printed as raw s-expressions. Users who
      // want readable output can run the `client queue` commands instead.
      const result = reply.kind === "transacted" ? reply.replies[0] : reply;
      const kinds = [
        "swept",
        "listed",
        "groups-listed",
        "groups-measured",
        "queues-measured",
        "suspects-listed",
        "jobs-listed",
        "jobs-counted",
        "queue-summarized",
      ];
      if (result === undefined || !kinds.includes(result.kind)) return null;
      const text = formatSexp(replyToSexp(result));
      return { lines: [text], data: { reply: text } };
    }
    case "time": {
      if (reply.kind !== "time") return null;
      const time = new Date(reply.unixMs).toISOString();
      return { lines: [time], data: { time } };
    }
    case "identity":
      if (reply.kind !== "identity") return null;
      return { lines: [formatIdentity(reply.identity)], data: identityJson(reply.identity) };
    case "cache-check":
    case "tagged-put":
    case "publish":
    case "restore-begin":
    case "restore-end":
    case "history":
    case "leases":
    case "access":
    case "access-read":
      return null;
    default:
      return unreachable(operation);
  }
}

/**
 * Describes the result of each operation in a transaction. Returns null if the reply does not match
 * the transaction's operations.
 */
function resultsOf(
  { success, failure }: Extract<Operation, { kind: "txn" }>,
  { branch, replies }: Extract<Reply, { kind: "transacted" }>,
  colors: Colors,
): readonly Effect[] | null {
  const operations = branch === "then" ? success : failure;
  const results = operations.flatMap((operation, at): readonly Effect[] => {
    const { kind: op } = operation;
    const reply = replies[at];
    if (reply?.kind === "absent" && (op === "get" || op === "delete")) {
      const data = { op, key: keyJson(operation.key), value: null };
      return [{ lines: [`${formatKey(operation.key)} does not exist`], data }];
    }
    const effect = reply === undefined ? null : effectOf(operation, reply, colors);
    if (effect === null) return [];
    const prefix = "prefix" in operation ? { prefix: keyJson(operation.prefix) } : {};
    return [{ lines: effect.lines, data: { op, ...prefix, ...effect.data } }];
  });
  return results.length === operations.length && results.length === replies.length ? results : null;
}

const formatIsoTime = (unixMs: number | undefined): string | undefined =>
  unixMs === undefined ? undefined : new Date(unixMs).toISOString();

const metadataJson = ({ revision, created, version, lease, expiresAt }: KeyMetadata) => ({
  revision,
  created,
  version,
  lease: lease === noLease ? undefined : lease,
  expiresAt: formatIsoTime(expiresAt),
});

const storedJson = ({ value, ...metadata }: KeyMetadata & { readonly value: Uint8Array }) => ({
  value: bytesJson(value),
  ...metadataJson(metadata),
});

const itemJson = ({ key, value, ...metadata }: KeyVersion) => ({
  key: keyJson(key),
  ...metadataJson(metadata),
  value: value === null ? undefined : bytesJson(value),
});

/**
 * An upper bound on the staleness of a stale read, in milliseconds. Null if the bound is unknown,
 * and undefined for other kinds of read.
 */
type AgeMs = number | null | undefined;

/**
 * Prints a key's value. In text format, the exact bytes are written if stdout is a pipe, and
 * control characters are escaped if it is a terminal.
 */
async function printValue(
  { context }: OperationScope,
  key: string,
  stored: Extract<Reply, { kind: "found" }>,
  ageMs: AgeMs,
): Promise<void> {
  const { output, messages } = context;
  const { value } = stored;
  if (output.format !== "text") {
    const data = { ok: true, key: keyJson(key), ...storedJson(stored) };
    return output.print({ text: () => "", json: () => ({ ...data, maxAgeMs: ageMs }) });
  }
  const text = output.isTerminal ? formatForTerminal(value) : null;
  await output.write(text ?? value);
  if (output.isTerminal || clientOf({ context }).alwaysEndsWithNewline) await output.write("\n");
  if (text !== null && typeof bytesJson(value) !== "string" && messages.isTerminal) {
    await messages.printLine(
      "the value is not text; redirect stdout to a file or pipe to get its exact bytes",
    );
  }
  const expiry = output.isTerminal && messages.isTerminal ? describeExpiry(stored) : null;
  if (expiry !== null) await messages.printLine(messages.colors.dim(`(${expiry})`));
  await printStaleness(messages, ageMs);
}

async function printStaleness(messages: Messages, ageMs: AgeMs): Promise<void> {
  if (ageMs === undefined || !messages.isTerminal) return;
  await messages.printLine(
    ageMs === null
      ? "stale read: the node does not yet know how old its data is"
      : `stale read: writes from the last ${formatDuration(ageMs)} may be missing`,
  );
}

export type ListResult = {
  readonly prefix: string;
  readonly items: readonly KeyVersion[];
  readonly hasMore: boolean;
  /** The revision at which the list was read, or null if each page was read at its own revision. */
  readonly revision: Revision | null;
  /** The reason why the list was cut short. Relevant only if `hasMore` is true. */
  readonly truncatedBy: "by-limit" | "by-page";
  readonly ageMs: AgeMs;
  /**
   * Set if the list is incomplete because the client's credential (a named key) grants read access
   * to only part of the requested range.
   */
  readonly partial?: true | undefined;
};

export async function printList(
  { context: { output, messages } }: OperationScope,
  list: ListResult,
  /** Formatting state, passed in when a list is printed one page at a time. */
  { lines = new KeyLines(output, list.prefix), isLast = true } = {},
): Promise<void> {
  const { items, hasMore, truncatedBy } = list;
  await output.print({
    text: () => lines.format(items, { isLast }),
    json: () => listJson(list),
  });
  if (output.format !== "text" || !hasMore) return;
  // A list has no default limit, so a script that passes one has got what it asked for.
  if (truncatedBy === "by-limit" && !messages.isTerminal) return;
  const hint =
    truncatedBy === "by-limit" ? "raise the limit" : 'continue with (list (after "KEY"))';
  await messages.printLine(`there are more keys; ${hint}`);
}

export const listJson = ({ items, hasMore, prefix, revision, ageMs, partial }: ListResult) => ({
  ok: true,
  prefix: keyJson(prefix),
  revision: revision ?? undefined,
  items: items.map(itemJson),
  more: hasMore,
  partial,
  maxAgeMs: ageMs,
});

/** Prints the revision and value of each version of a key, newest first. */
export async function printHistory(
  { context: { output, messages } }: OperationScope,
  key: string,
  { items, hasMore, compacted, revision }: Omit<Extract<Reply, { kind: "history" }>, "kind">,
): Promise<void> {
  const { dim } = output.colors;
  const hasTimes = items.some(({ changedAt }) => changedAt !== undefined);
  const authorWidth = items.reduce((width, { author }) => Math.max(width, author?.length ?? 0), 0);
  await output.print({
    text: () =>
      items
        .map(({ revision: at, value, changedAt, author = "-" }) => {
          const text = value === null ? dim("(deleted)") : formatValue(value);
          const by = authorWidth === 0 ? "" : `${dim(escapeControl(author).padEnd(authorWidth))}  `;
          const when = hasTimes ? `${dim((formatIsoTime(changedAt) ?? "-").padEnd(24))}  ` : "";
          return `${dim(String(at))}  ${when}${by}${text}`;
        })
        .join("\n"),
    json: () => ({
      ok: true,
      key: keyJson(key),
      compacted,
      revision,
      more: hasMore,
      versions: items.map(({ value, author, ...metadata }) => ({
        ...(value === null
          ? { revision: metadata.revision, value: null }
          : storedJson({ ...metadata, value })),
        changedAt: formatIsoTime(metadata.changedAt),
        ...(author === undefined ? {} : { author }),
      })),
    }),
  });
  if (output.format === "text" && hasMore)
    await messages.printLine("there are more versions; raise the limit");
}

type LeaseList = Pick<Extract<Reply, { kind: "leases-listed" }>, "now" | "items" | "hasMore">;

export async function printLeases(
  { context: { output, messages } }: OperationScope,
  { now, items, hasMore }: LeaseList,
): Promise<void> {
  // The remaining time is clamped to 0, because an expired lease stays listed until the log entry
  // that removes it is applied.
  const remainingMs = ({ deadline }: ListedLease): number => Math.max(0, deadline - now);
  await output.print({
    text: () =>
      items
        .map((item) => {
          const origin = item.origin === "put" ? ", from put --ttl" : "";
          const remaining = (remainingMs(item) / 1000).toFixed(1);
          const time = `(${remaining} s of ${formatDuration(item.ttlMs)} left)`;
          return `${item.lease}  ${pluralize(item.keys, "key")}${origin}  ${output.colors.dim(time)}`;
        })
        .join("\n"),
    json: () => ({
      ok: true,
      items: items.map((item) => ({
        lease: item.lease,
        origin: item.origin,
        ttlMs: item.ttlMs,
        remainingMs: remainingMs(item),
        keys: item.keys,
      })),
      more: hasMore,
    }),
  });
  if (output.format === "text" && hasMore)
    await messages.printLine("there are more leases; `lease ls` prints all of them");
}
