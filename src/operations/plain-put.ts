/**
 * The fast path for plain puts, which are puts without a condition, TTL or lease. Plain puts are
 * the most frequent command, so specialized code encodes, decodes and applies them. This code is
 * several times faster than the general path and produces identical bytes and results.
 *
 * A plain put is the MessagePack array `[1 (request), session, sequence, acknowledged, 1 (put),
 * key, value]`.
 */

import { emptyBytes, toBinaryString } from "../base/bytes.ts";
import type { SessionId } from "../machine/sessions.ts";
import { packer, unpacker } from "../protocol/messagepack.ts";
import { firstLevelLimits, type StoreCommand } from "./command.ts";

/**
 * Size limits for a plain put. A larger put requires a higher feature level and uses the general
 * encoding.
 */
const { keyBytesMax, valueBytesMax } = firstLevelLimits;

export type PlainPut = Extract<StoreCommand, { readonly kind: "request" }> & {
  readonly operation: {
    readonly kind: "put";
    readonly condition: { readonly kind: "always" };
    readonly expiry: null;
  };
};

const putFieldCount = 7;
const requestCode = 1;
const putCode = 1;

export const isPlainPut = (some: StoreCommand): some is PlainPut =>
  some.kind === "request" &&
  some.operation.kind === "put" &&
  some.operation.condition.kind === "always" &&
  some.operation.expiry === null &&
  some.operation.key.length <= keyBytesMax &&
  some.operation.value.length <= valueBytesMax;

/** Writes the command with `packer` (messagepack.ts). The caller has validated the operation. */
export function writePut({ session, sequence, acknowledged, operation }: PlainPut): void {
  packer.array(putFieldCount, [requestCode, session, sequence, acknowledged, putCode]);
  packer.byteString(operation.key);
  packer.binary(operation.value);
}

/**
 * Locates the key and value in an encoded put without copying them. Returns null if the bytes are
 * not a plain put. The result is a shared object that is valid only until the next call.
 */
export function viewPlainPut(encoded: Uint8Array, from = 0): EncodedPut | null {
  if (unpacker.begin(encoded, from) !== putFieldCount || unpacker.uint48() !== requestCode)
    return null;
  const session = unpacker.uint48();
  const sequence = unpacker.uint48();
  const acknowledged = unpacker.uint48();
  if (unpacker.uint48() !== putCode) return null;
  const keyFrom = unpacker.skipBinary();
  const keyTo = unpacker.offset();
  const valueFrom = unpacker.skipBinary();
  if (!session || !sequence || acknowledged === null) return null;
  if (keyFrom === null || valueFrom === null || !unpacker.isAtEnd()) return null;
  if (keyTo === keyFrom || keyTo - keyFrom > keyBytesMax) return null;
  if (encoded.length - valueFrom > valueBytesMax) return null;
  sharedView.session = session;
  sharedView.sequence = sequence;
  sharedView.acknowledged = acknowledged;
  sharedView.bytes = unpacker.bytes();
  sharedView.keyFrom = keyFrom;
  sharedView.keyTo = keyTo;
  sharedView.valueFrom = valueFrom;
  sharedView.valueTo = encoded.length;
  return sharedView;
}

/** Reads the request ID with which every request begins. Returns null for any other command. */
export function viewRequestId(
  encoded: Uint8Array,
): { session: SessionId; sequence: number } | null {
  if (!unpacker.begin(encoded, 0) || unpacker.uint48() !== requestCode) return null;
  const session = unpacker.uint48();
  const sequence = unpacker.uint48();
  return session && sequence ? { session, sequence } : null;
}

const sharedView: EncodedPut = {
  session: 0,
  sequence: 0,
  acknowledged: 0,
  bytes: emptyBytes,
  keyFrom: 0,
  keyTo: 0,
  valueFrom: 0,
  valueTo: 0,
};

/**
 * A plain put, represented as offsets into its encoded command. Nearly all writes are plain puts,
 * and this form avoids allocating separate objects for the key, the value and the operation.
 */
export type EncodedPut = {
  session: SessionId;
  sequence: number;
  acknowledged: number;
  bytes: Uint8Array;
  keyFrom: number;
  keyTo: number;
  valueFrom: number;
  valueTo: number;
};

export const decodePutKey = ({ bytes, keyFrom, keyTo }: EncodedPut): string =>
  toBinaryString(bytes, keyFrom, keyTo);

/** Returns a copy of the put's value. */
export const decodePutValue = ({ bytes, valueFrom, valueTo }: EncodedPut): Uint8Array =>
  bytes.slice(valueFrom, valueTo);
