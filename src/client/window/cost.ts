/** Estimates what an operation costs: its work in the cluster, its size, and its memory. */
import { unreachable } from "../../base/assert.ts";
import { tagHeaderBytes } from "../../operations/cache-tags.ts";
import type { Compare, Operation } from "../../operations/command.ts";
import { operandsOf } from "../../operations/validation.ts";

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

/** The number of keys that a node usually reads to find a job by its ID. */
const jobLookups = 4;

/**
 * The heap that a waiting call occupies with its promises, as measured on Node.js 24. A transaction
 * passes through more layers of the library, as do `add` and `rateLimit`.
 */
const overheadBytes = { call: 1700, transaction: 2300, step: 300, message: 900 } as const;

/** The work that a group of reads may send before the next group has its turn (lanes.ts). */
export const turnWorkUs = prices.range;

export const estimateWorkUs = (operation: Operation): number => prices.request + stepUs(operation);

function stepUs(step: Operation): number {
  switch (step.kind) {
    case "txn":
      return compareUs(step.compare) + sumOf(step.success, stepUs) + sumOf(step.failure, stepUs);
    case "get":
    case "cache-check":
      return prices.lookup;
    case "list":
    case "history":
      return Math.min(step.limit * prices.lookup, prices.range);
    case "take":
      return Math.min(step.limit * prices.queueChange, prices.range);
    case "schedule":
      return prices.queueChange + valueUs(step);
    case "tagged-put":
      return (1 + step.tags.length) * prices.change + valueUs(step);
    case "publish":
      return (step.keepMs === undefined ? 2 : 3) * prices.change + valueUs(step);
    case "queue-query":
      return step.topic === "job" ? jobLookups * prices.lookup : prices.range;
    case "count":
    case "sizes":
    case "delete-range":
    case "sweep":
      return prices.range;
    case "leases":
    case "lease-keys":
    case "access-read":
    case "identity":
    case "time":
    case "put":
    case "update":
    case "cas":
    case "incr":
    case "delete":
    case "abort":
    case "admit":
    case "lease-grant":
    case "lease-revoke":
    case "lease-keep-alive":
    case "leases-keep-alive":
    case "access":
    case "compact":
    case "jump":
    case "keep-history":
    case "restore-begin":
    case "restore-end":
    case "noop":
      return prices.change + valueUs(step);
    default:
      return unreachable(step);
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

const callersBytesOf = (part: Operation | Compare): number =>
  part.kind === "publish" ? part.count * overheadBytes.message : 0;

/** Estimates the heap that a waiting call occupies, which does not include its values. */
export function estimateHeapBytes(operation: Operation): number {
  const layersBytes = operation.kind === "txn" ? overheadBytes.transaction : 0;
  const callersBytes = sumOverParts(operation, callersBytesOf);
  return overheadBytes.call + layersBytes + callersBytes + sumOverParts(operation, heapBytesOf);
}

/** Returns the size of the keys and values in an operation. */
export const payloadBytes = (operation: Operation): number =>
  operation.kind === "put"
    ? operation.key.length + operation.value.length
    : sumOverParts(operation, bytesOf);

type Part = Operation | Compare;

function keyBytes(part: Part): number {
  if ("tags" in part) return part.key.length + tagHeaderBytes(part.tags);
  if ("key" in part) return part.key.length;
  if ("prefix" in part) return part.prefix.length;
  return "keys" in part && typeof part.keys === "string" ? part.keys.length : 0;
}

const heapBytesOf = (part: Part): number => overheadBytes.step + keyBytes(part);
const bytesOf = (part: Part): number => keyBytes(part) + valueBytes(part);

/** Adds up a measure over all steps and comparisons of an operation. */
function sumOverParts(step: Operation, measure: (part: Part) => number): number {
  if (step.kind !== "txn") return measure(step);
  let sum = sumOverCompare(step.compare, measure);
  for (const inner of step.success) sum += sumOverParts(inner, measure);
  for (const inner of step.failure) sum += sumOverParts(inner, measure);
  return sum;
}

const sumOverCompare = (compare: Compare, measure: (part: Part) => number): number =>
  "keys" in compare
    ? measure(compare)
    : sumOf(operandsOf(compare), (operand) => sumOverCompare(operand, measure));

function sumOf<Item>(parts: readonly Item[], measure: (part: Item) => number): number {
  let sum = 0;
  for (const part of parts) sum += measure(part);
  return sum;
}
