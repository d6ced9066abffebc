/**
 * Decodes the commands and replies of format 1. Both are flat MessagePack arrays; keys and values are binary. A revision
 * is a log index. The results have today's types, so that `inspect` prints them like all others.
 *
 * COMMAND     0, nonce: register     1, session, sequence, acknowledged, OPERATION…: request     2, lease…: expire
 * OPERATION    1, key, value: put             2, key, value: put if absent      3, key, value, revision: put if revision
 *              4, key: delete                 5, key, expected, value: cas      6, key: get
 *              7, prefix, after, limit, values: list                            8: noop
 *              9, CONDITION…, count, OPERATION…, count, OPERATION…: txn         10, key, sign, amount: incr
 *             11, prefix, from, to, after, limit, values, moment, index: list of a range
 *             13, key, value, TTL, if, revision: put with a TTL; `if`: 0 always, 1 absent, 2 revision
 *             14, key, value, lease, if, revision: put with a lease
 *             15, TTL: lease-grant     16, lease: lease-revoke     17, lease: lease-keep-alive     18, after, limit: leases
 * CONDITION   0, key: exists     1, key, relation, revision     2, key, relation, value     3, CONDITION…: not
 *             4, count, CONDITION…: and     5, count, CONDITION…: or
 * REPLY       see `readReply`. A snapshot contains only replies to writes.
 *
 * A registration and a plain put have the same bytes in format 2. All other commands of format 2 contain an inner array,
 * so no bytes have a different meaning in the two formats.
 */
import { toBinaryString } from "../base/bytes.ts";
import { isUint48, noRevision, type Revision, revision } from "../base/ids.ts";
import { unpackValue } from "../protocol/messagepack.ts";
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
} from "../store/operations/command.ts";

export const format1Limits = {
  keyBytesMax: 1024,
  valueBytesMax: 1 << 20,
  compareDepthMax: 8,
  /** Bytes of the values that one transaction reads. */
  txnReplyBytesMax: 1 << 20,
  sessionsMax: 10_000,
  sessionWindow: 1024,
  sessionIdleMs: 24 * 60 * 60 * 1000,
  leasesMax: 100_000,
  leaseKeysMax: 10_000,
} as const;

/** Returns null if the bytes are malformed. Never throws. */
export const decodeFormat1Command = (bytes: Uint8Array): StoreCommand | null =>
  decodeFields(bytes, readCommand);

/** `current` is the revision for replies that have one today and had none in format 1. */
export const decodeFormat1Reply = (bytes: Uint8Array, current: Revision): Reply | null =>
  decodeFields(bytes, (fields) => readReply(fields, current));

/** One object, because a stack trace is expensive and never shown. */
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

/** Reads the elements of an array in order. Each method throws `malformed` if the next one has another type. */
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

  /** Two elements: 1 if negative, and the amount. */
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

  /** A prefix or the bound of a range: it can be empty. */
  bound(): string {
    return toBinaryString(this.value(format1Limits.keyBytesMax));
  }

  key(): string {
    const key = this.bound();
    if (key === "") throw malformed;
    return key;
  }

  /** A count, and as many items. */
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
  // The index is 0 unless the moment is "at".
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

/** A reply of format 1 has no lease, and nothing about the earlier writes of the key. */
export const foundReply = (written: Revision, value: Uint8Array): TxnOperationReply => ({
  kind: "found",
  revision: written,
  created: written,
  version: 1,
  lease: noLease,
  value,
});
