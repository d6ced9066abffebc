/**
 * The fast path of a plain put: one without a condition, TTL or lease, the most frequent command. It is encoded, decoded
 * and applied by hand, several times as fast, with the same bytes and results as on the general path.
 *
 * It is the MessagePack array: 1 (request), session, sequence, acknowledged, 1 (put), key, value.
 */

import { emptyBytes, toBinaryString } from "../../base/bytes.ts";
import type { SessionId } from "../../machine/sessions.ts";
import { packer, unpacker } from "../../protocol/messagepack.ts";
import { firstLevelLimits, type StoreCommand } from "./command.ts";

/** A larger put needs a higher feature level, and has the general encoding. */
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
 * Returns the positions of key and value in an encoded put, without copying them, or null if the bytes are not a
 * plain put. The result is a shared object, valid until the next call.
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
 * A put without a condition, as offsets into its encoded command. Nearly all writes are such puts, and this form avoids
 * creating an object for each part.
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

/** Returns a copy. */
export const decodePutValue = ({ bytes, valueFrom, valueTo }: EncodedPut): Uint8Array =>
  bytes.slice(valueFrom, valueTo);
