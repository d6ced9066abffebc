/**
 * Decodes format 1 commands and replies. Both are flat MessagePack arrays, with keys and values as
 * binary. In format 1, a revision is a log index. The results use the current types, so that
 * `inspect` can print them like any others.
 *
 * COMMAND
 *   register      0, nonce
 *   request       1, session, sequence, acknowledged, OPERATION…
 *   expire        2, lease…
 *
 * OPERATION
 *   put                1, key, value
 *   put if absent      2, key, value
 *   put if revision    3, key, value, revision
 *   delete             4, key
 *   cas                5, key, expected, value
 *   get                6, key
 *   list               7, prefix, after, limit, values
 *   noop               8
 *   txn                9, CONDITION…, count, OPERATION…, count, OPERATION…
 *   incr              10, key, sign, amount
 *   list a range      11, prefix, from, to, after, limit, values, moment, index
 *   put with a TTL    13, key, value, TTL, if, revision      (if: 0 always, 1 absent, 2 revision)
 *   put with a lease  14, key, value, lease, if, revision
 *   lease-grant       15, TTL
 *   lease-revoke      16, lease
 *   lease-keep-alive  17, lease
 *   leases            18, after, limit
 *
 * CONDITION
 *   exists        0, key
 *   revision      1, key, relation, revision
 *   value         2, key, relation, value
 *   not           3, CONDITION…
 *   and           4, count, CONDITION…
 *   or            5, count, CONDITION…
 *
 * For replies, see `readReply`. Snapshots contain only replies to writes.
 *
 * A registration and a plain put are encoded identically in format 2. Every other format 2 command
 * contains a nested array, so no byte sequence means different things in the two formats.
 */
import { toBinaryString } from "../base/bytes.ts";
import { isUint48, noRevision, type Revision, revision } from "../base/ids.ts";
import {
  type Compare,
  getOperation,
  noLease,
  type Operation,
  type PutCondition,
  putOperation,
  type Reply,
  type StoreCommand,
  type TxnOperation,
  type TxnOperationReply,
} from "../operations/command.ts";
import { unpackValue } from "../protocol/messagepack.ts";

export const format1Limits = {
  keyBytesMax: 1024,
  valueBytesMax: 1 << 20,
  compareDepthMax: 8,
  /** Maximum total size of the values that one transaction reads. */
  txnReplyBytesMax: 1 << 20,
  sessionsMax: 10_000,
  sessionWindow: 1024,
  sessionIdleMs: 24 * 60 * 60 * 1000,
  leasesMax: 100_000,
  leaseKeysMax: 10_000,
} as const;

/** Decodes a format 1 command. Returns null if the bytes are malformed, and never throws. */
export const decodeFormat1Command = (bytes: Uint8Array): StoreCommand | null =>
  decodeFields(bytes, readCommand);

/**
 * Decodes a format 1 reply. Returns null if the bytes are malformed. Some replies have a revision
 * field in format 2 but not in format 1. The decoder sets that field to `current`.
 */
export const decodeFormat1Reply = (bytes: Uint8Array, current: Revision): Reply | null =>
  decodeFields(bytes, (fields) => readReply(fields, current));

/**
 * This error is never shown to the user, so one instance is reused to avoid the cost of capturing
 * stack traces.
 */
const malformed = new Error("the fields are malformed");

function decodeFields<T>(bytes: Uint8Array, read: (fields: Fields) => T): T | null {
  const array = unpackValue(bytes);
  if (!Array.isArray(array)) return null;
  const fields = new Fields(array);
  try {
    const value = read(fields);
    return fields.isAtEnd ? value : null;
  } catch (error) {
    if (error === malformed) return null;
    throw error;
  }
}

/**
 * Reads the elements of an array in order. Each method throws `malformed` if the next element has
 * the wrong type or is out of range.
 */
class Fields {
  readonly #array: readonly unknown[];
  #at = 0;

  constructor(array: readonly unknown[]) {
    this.#array = array;
  }

  get isAtEnd(): boolean {
    return this.#at === this.#array.length;
  }

  number(): number {
    const field = this.#array[this.#at++];
    if (typeof field !== "number" || !isUint48(field)) throw malformed;
    return field;
  }

  revision(): Revision {
    return revision(this.number());
  }

  /** Reads a signed integer from two elements: the sign (1 if negative) and the magnitude. */
  signed(): number {
    const sign = this.oneOf([1, -1]);
    const amount = this.#array[this.#at++];
    if (typeof amount !== "number" || !Number.isSafeInteger(amount) || amount < 0) throw malformed;
    return sign * amount;
  }

  oneOf<const T>(values: readonly T[]): T {
    const value = values[this.number()];
    if (value === undefined) throw malformed;
    return value;
  }

  value(bytesMax: number = format1Limits.valueBytesMax): Uint8Array {
    const field = this.#array[this.#at++];
    if (!(field instanceof Uint8Array) || field.length > bytesMax) throw malformed;
    return field;
  }

  /** Reads a prefix or a range bound. Unlike a key, it may be empty. */
  bound(): string {
    return toBinaryString(this.value(format1Limits.keyBytesMax));
  }

  key(): string {
    const key = this.bound();
    if (key === "") throw malformed;
    return key;
  }

  /** Reads a count, followed by that many items. */
  counted<T>(read: () => T): T[] {
    const items: T[] = [];
    for (let count = this.number(); count > 0; count--) items.push(read());
    return items;
  }

  remaining<T>(read: () => T): T[] {
    const items: T[] = [];
    while (!this.isAtEnd) items.push(read());
    return items;
  }
}

function readCommand(fields: Fields): StoreCommand {
  switch (fields.oneOf(["register", "request", "expire"])) {
    case "register":
      return { kind: "register", nonce: fields.number() };
    case "request":
      return {
        kind: "request",
        session: fields.number(),
        sequence: fields.number(),
        acknowledged: fields.number(),
        operation: readOperation(fields, fields.number()),
      };
    case "expire":
      return { kind: "expire", leases: fields.remaining(() => fields.number()) };
  }
}

function readOperation(fields: Fields, code: number): Operation {
  switch (code) {
    case 2:
      return putOperation(fields.key(), fields.value(), { condition: { kind: "absent" } });
    case 3:
      return putOperation(fields.key(), fields.value(), {
        condition: { kind: "revision", revision: fields.revision() },
      });
    case 5:
      return { kind: "cas", key: fields.key(), expected: fields.value(), value: fields.value() };
    case 7:
    case 11:
      return readList(fields, code === 11);
    case 8:
      return { kind: "noop" };
    case 9: {
      const readBranch = () => fields.counted(() => readTxnOperation(fields, fields.number()));
      const compare = readCompare(fields, 1);
      return { kind: "txn", compare, success: readBranch(), failure: readBranch() };
    }
    case 13:
      return putOperation(fields.key(), fields.value(), {
        expiry: { kind: "ttl", ttlMs: fields.number() },
        condition: readPutCondition(fields),
      });
    case 14:
      return putOperation(fields.key(), fields.value(), {
        expiry: { kind: "lease", lease: fields.number() },
        condition: readPutCondition(fields),
      });
    case 15:
      return { kind: "lease-grant", ttlMs: fields.number(), lease: noLease };
    case 16:
      return { kind: "lease-revoke", lease: fields.number() };
    case 17:
      return { kind: "lease-keep-alive", lease: fields.number() };
    case 18:
      return { kind: "leases", after: fields.number(), limit: fields.number() };
    default:
      return readTxnOperation(fields, code);
  }
}

function readTxnOperation(fields: Fields, code: number): TxnOperation {
  switch (code) {
    case 1:
      return putOperation(fields.key(), fields.value());
    case 4:
      return { kind: "delete", key: fields.key() };
    case 6:
      return getOperation(fields.key());
    case 10:
      return { kind: "incr", key: fields.key(), by: fields.signed() };
    default:
      throw malformed;
  }
}

function readList(fields: Fields, isRange: boolean): Operation {
  const list = {
    kind: "list",
    prefix: fields.bound(),
    from: isRange ? fields.bound() : "",
    to: isRange ? fields.bound() : "",
    after: fields.bound(),
    limit: fields.number(),
    includeValues: fields.oneOf([false, true]),
  } as const;
  if (!isRange) return { ...list, revision: noRevision };
  // Validate the `moment` field but ignore its value. The next field already gives the log index to
  // read at. When `moment` is "now" or "hold", that index is 0, which selects the current state.
  fields.oneOf(["now", "hold", "at"]);
  return { ...list, revision: fields.revision() };
}

function readPutCondition(fields: Fields): PutCondition {
  const kind = fields.oneOf(["always", "absent", "revision"]);
  const expected = fields.revision();
  return kind === "revision" ? { kind, revision: expected } : { kind };
}

const relations = ["=", "!=", "<", "<=", ">", ">="] as const;

function readCompare(fields: Fields, depth: number): Compare {
  if (depth > format1Limits.compareDepthMax) throw malformed;
  const kind = fields.oneOf(["exists", "revision", "value", "not", "and", "or"]);
  if (kind === "not") return { kind, operand: readCompare(fields, depth + 1) };
  if (kind === "and" || kind === "or")
    return { kind, operands: fields.counted(() => readCompare(fields, depth + 1)) };
  const keys = fields.key();
  if (kind === "exists") return { kind, keys };
  const relation = fields.oneOf(relations);
  return kind === "value"
    ? { kind, keys, relation, value: fields.value() }
    : { kind: "number", field: "revision", keys, relation, operand: fields.number() };
}

const incrementErrors = ["not-an-integer", "out-of-range"] as const;

function readReply(fields: Fields, current: Revision): Reply {
  const code = fields.number();
  switch (code) {
    case 7:
      fields.revision();
      return { kind: "done" };
    case 8:
      return { kind: "condition-failed", revision: fields.revision() };
    case 13:
      return {
        kind: "not-incremented",
        reason: fields.oneOf(incrementErrors),
        revision: fields.revision(),
      };
    case 14:
      return {
        kind: "transacted",
        revision: fields.revision(),
        branch: fields.oneOf(["then", "else"]),
        replies: fields.remaining(() => readTxnReply(fields, fields.number())),
      };
    case 15:
      return {
        kind: "txn-refused",
        reason: fields.oneOf([...incrementErrors, "reply-too-large"]),
        operationIndex: fields.number(),
      };
    case 20: {
      const lease = fields.number();
      return { kind: "lease-granted", revision: revision(lease), lease };
    }
    case 21:
      return { kind: "lease-renewed", lease: fields.number(), ttlMs: fields.number() };
    case 22:
      return {
        kind: "lease-revoked",
        revision: current,
        lease: fields.number(),
        keys: fields.number(),
      };
    case 23:
      return { kind: "lease-unknown", lease: fields.number() };
    case 24:
      return { kind: "lease-limit", of: fields.oneOf(["leases", "keys"]) };
    default:
      return readTxnReply(fields, code);
  }
}

function readTxnReply(fields: Fields, code: number): TxnOperationReply {
  switch (code) {
    case 2:
      return { kind: "written", revision: fields.revision(), lease: noLease };
    case 3:
      return { kind: "deleted", revision: fields.revision() };
    case 4:
      return { kind: "absent" };
    case 5:
      return foundReply(fields.revision(), fields.value());
    case 12:
      return { kind: "incremented", revision: fields.revision(), value: fields.signed() };
    default:
      throw malformed;
  }
}

/**
 * Builds a "found" reply. Format 1 replies carry no lease and no information about the key's
 * earlier writes, so those fields get defaults.
 */
export const foundReply = (written: Revision, value: Uint8Array): TxnOperationReply => ({
  kind: "found",
  revision: written,
  created: written,
  version: 1,
  lease: noLease,
  value,
});
