/** Derives from an operation what the window must know: its work, its memory and its keys. */
import { noRevision } from "../../base/ids.ts";
import type { Compare, Operation } from "../../store/operations/command.ts";
import { canChangeStore, isReadOperation } from "../../store/operations/declarations.ts";
import { queuesPrefix } from "../../store/operations/queues/queue-keys.ts";
import { operandsOf } from "../../store/operations/validation.ts";

/**
 * Rough costs in microseconds, which only have to weigh calls against each other. The window's size
 * corrects for their error (window-size.ts). The store's own prices (store/work.ts) are of no use
 * here, because they depend on the number of keys in a range.
 */
const prices = {
  request: 25,
  lookup: 5,
  change: 20,
  queueChange: 50,
  bytesPerUs: 100,
  /** A step that may touch any number of keys. */
  range: 1000,
} as const;

/** The approximate memory of a waiting call with its promises, and of each of its steps. */
const overheadBytes = { call: 600, step: 200 } as const;

export const estimateWorkUs = (operation: Operation): number => prices.request + stepUs(operation);

function stepUs(step: Operation): number {
  switch (step.kind) {
    case "txn":
      return compareUs(step.compare) + sumOf(step.success, stepUs) + sumOf(step.failure, stepUs);
    case "get":
      return prices.lookup;
    case "list":
    case "history":
      return Math.min(step.limit * prices.lookup, prices.range);
    case "take":
      return Math.min(step.limit * prices.queueChange, prices.range);
    case "schedule":
      return prices.queueChange + valueUs(step);
    case "count":
    case "sizes":
    case "queue-query":
    case "delete-range":
    case "sweep":
      return prices.range;
    default:
      return prices.change + valueUs(step);
  }
}

function compareUs(compare: Compare): number {
  if (!("keys" in compare)) return sumOf(operandsOf(compare), compareUs);
  const isLookup = typeof compare.keys === "string" || compare.kind === "exists";
  return (isLookup ? prices.lookup : prices.range) + valueUs(compare);
}

const valueBytes = (part: Operation | Compare): number =>
  "value" in part ? (part.value?.length ?? 0) : 0;

const valueUs = (part: Operation | Compare): number =>
  Math.floor(valueBytes(part) / prices.bytesPerUs);

/** Estimates the memory of a waiting call. `operation` is null if it has not been built yet. */
export const estimateBytes = (operation: Operation | null): number =>
  overheadBytes.call + (operation === null ? 0 : stepBytes(operation));

function stepBytes(step: Operation): number {
  if (step.kind !== "txn") return overheadBytes.step + payloadBytes(step);
  const { compare, success, failure } = step;
  return compareBytes(compare) + sumOf(success, stepBytes) + sumOf(failure, stepBytes);
}

const compareBytes = (compare: Compare): number =>
  "keys" in compare
    ? overheadBytes.step + valueBytes(compare)
    : sumOf(operandsOf(compare), compareBytes);

/** Returns the size of the keys and values in an operation's steps. */
export const payloadBytes = (step: Operation): number =>
  step.kind === "txn"
    ? sumOf(step.success, payloadBytes) + sumOf(step.failure, payloadBytes)
    : ("key" in step ? step.key.length : 0) + valueBytes(step);

function sumOf<Part>(parts: readonly Part[], measure: (part: Part) => number): number {
  let sum = 0;
  for (const part of parts) sum += measure(part);
  return sum;
}

/** The keys that a call may change. All keys of queues count as the one key `queue/`. */
export type WrittenKeys = readonly string[] | "unknown";

export const noKeys: readonly string[] = [];
/** No call can write this key, so a read that waits under it can overtake every write. */
export const unwrittenKey = "";
export const keysOfQueues: WrittenKeys = [queuesPrefix];

const isInQueue = (key: string): boolean => key.startsWith(queuesPrefix);
const countedKey = (key: string): string => (isInQueue(key) ? queuesPrefix : key);

export function keysWrittenBy(operation: Operation): WrittenKeys {
  if (isReadOperation(operation)) return noKeys;
  if ("key" in operation) return [countedKey(operation.key)];
  switch (operation.kind) {
    case "txn":
      return keysWrittenByAll(operation.success.concat(operation.failure));
    case "schedule":
    case "take":
    case "sweep":
    case "delete-range":
      return isInQueue(operation.prefix) ? keysOfQueues : "unknown";
    case "lease-grant":
    case "noop":
      return noKeys;
    default:
      return canChangeStore(operation) ? "unknown" : noKeys;
  }
}

function keysWrittenByAll(steps: readonly Operation[]): WrittenKeys {
  if (steps.length === 1) return keysWrittenBy(steps[0]!);
  const all: string[] = [];
  for (const step of steps) {
    const keys = keysWrittenBy(step);
    if (keys === "unknown") return keys;
    for (const key of keys) if (key !== all.at(-1)) all.push(key);
  }
  return all;
}

/**
 * Returns the key of a `get` or `rateLimit` call, or null for any other call.
 *
 * A read at a fixed revision overtakes too. Its result does not depend on its order, and a burst
 * ahead of it could compact the revision.
 */
export function overtakingKeyOf(operation: Operation): string | null {
  if (isReadOperation(operation) && "revision" in operation && operation.revision !== noRevision)
    return unwrittenKey;
  if (operation.kind === "get") return countedKey(operation.key);
  if (operation.kind !== "txn" || operation.success.length !== 1) return null;
  const { compare, success } = operation;
  const isUnconditional = compare.kind === "and" && compare.operands.length === 0;
  return isUnconditional && success[0]!.kind === "admit" ? countedKey(success[0]!.key) : null;
}
