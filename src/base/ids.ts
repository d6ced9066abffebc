/**
 * Branded integer types used by the protocol. They are plain numbers at run time, but the compiler
 * treats them as distinct types. For example, a term cannot be passed in place of a log index. For
 * arithmetic, use the range-checked functions below.
 */
import { assert } from "./assert.ts";

declare const brand: unique symbol;
type Brand<Name extends string> = number & { readonly [brand]: Name };

/** A server's ID within its cluster, starting at 1. */
export type NodeId = Brand<"NodeId">;
/** A Raft term. It is 0 before the first election. */
export type Term = Brand<"Term">;
/** The index of a log entry, starting at 1. Index 0 is the position before the first entry. */
export type LogIndex = Brand<"LogIndex">;
/**
 * A store revision, which increases with every change to the store (operations/command.ts). 0
 * means no revision, as for a key that does not exist.
 */
export type Revision = Brand<"Revision">;
/**
 * A version number, starting at 1, for the set of commands, limits and rules that a cluster uses
 * (machine/feature-level.ts).
 */
export type FeatureLevel = Brand<"FeatureLevel">;
/**
 * A timestamp from a monotonic clock, in milliseconds. Durations, in contrast, are plain numbers
 * whose names end in `Ms`.
 */
export type Millis = Brand<"Millis">;

export const idLimits = {
  nodeIdMax: 0xffff,
  featureLevelMax: 0xffff,
  /** Terms and log indexes are stored in six bytes. */
  uint48Max: 2 ** 48 - 1,
} as const;

/**
 * Returns whether `n` is an unsigned 48-bit integer. The first test is a fast path for 32-bit
 * values, which covers nearly all calls.
 */
const fitsUint48 = (n: number): boolean =>
  n >>> 0 === n || (Number.isInteger(n) && n >= 0 && n <= idLimits.uint48Max);

export function nodeId(n: number): NodeId {
  assert(isNodeId(n), "a node id is an integer from 1 to 65535");
  return n as NodeId;
}

export const isNodeId = (n: unknown): n is NodeId =>
  typeof n === "number" && Number.isInteger(n) && n >= 1 && n <= idLimits.nodeIdMax;

/** Formats a cluster ID as 12 hex digits. */
export const formatClusterId = (cluster: number): string => cluster.toString(16).padStart(12, "0");

/** A store's randomly generated ID (store/identity.ts). */
export type StoreId = number;
/** Placeholder ID for a store below feature level 3, which has no ID yet. */
export const noStore: StoreId = 0;
export const formatStoreId: (store: StoreId) => string = formatClusterId;

/** Formats a state machine's hash as 8 hex digits. */
export const formatHash = (sum: number): string => sum.toString(16).padStart(8, "0");

export function term(n: number): Term {
  assert(fitsUint48(n), "a term is an integer from 0 to 2^48 - 1");
  return n as Term;
}

export function logIndex(n: number): LogIndex {
  if (n >>> 0 !== n) assert(fitsUint48(n), "a log index is an integer from 0 to 2^48 - 1");
  return n as LogIndex;
}

export function revision(n: number): Revision {
  assert(fitsUint48(n), "a revision is an integer from 0 to 2^48 - 1");
  return n as Revision;
}

export function featureLevel(n: number): FeatureLevel {
  const isValid = Number.isInteger(n) && n >= 1 && n <= idLimits.featureLevelMax;
  assert(isValid, "a feature level is an integer from 1 to 65535");
  return n as FeatureLevel;
}

/** Returns whether a received value is a valid term, log index or revision. */
export const isUint48 = (n: unknown): n is Term & LogIndex & Revision =>
  typeof n === "number" && fitsUint48(n);

export function millis(n: number): Millis {
  return n as Millis;
}

export const noTerm = term(0);
export const noIndex = logIndex(0);
export const noRevision = revision(0);

export const nextTerm = (t: Term): Term => term(t + 1);
export const indexAfter = (i: LogIndex): LogIndex => logIndex(i + 1);
export const indexBefore = (i: LogIndex): LogIndex => logIndex(i - 1);
export const addToIndex = (i: LogIndex, count: number): LogIndex => logIndex(i + count);
export const nextRevision = (r: Revision): Revision => revision(r + 1);
export const previousRevision = (r: Revision): Revision => revision(r - 1);
export const minRevision = (a: Revision, b: Revision): Revision => (a < b ? a : b);
export const maxRevision = (a: Revision, b: Revision): Revision => (a > b ? a : b);
export const minIndex = (a: LogIndex, b: LogIndex): LogIndex => (a < b ? a : b);
export const maxIndex = (a: LogIndex, b: LogIndex): LogIndex => (a > b ? a : b);
/** Returns the number of entries in the range `(after, upTo]`. */
export const entryCount = (after: LogIndex, upTo: LogIndex): number => upTo - after;
export const addMs = (time: Millis, ms: number): Millis => (time + ms) as Millis;
export const minTime = (a: Millis, b: Millis): Millis => (a < b ? a : b);
export const maxTime = (a: Millis, b: Millis): Millis => (a > b ? a : b);
/**
 * A timestamp earlier than any other. As the time of the last occurrence of an event, it means
 * "never".
 */
export const distantPast = millis(Number.NEGATIVE_INFINITY);
/** A deadline that is never reached. */
export const noDeadline = millis(Number.POSITIVE_INFINITY);
