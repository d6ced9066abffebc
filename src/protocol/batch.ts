/** A batch: the requests or replies that share one message, each of which is encoded by itself. */

import { headerBytesMax, packer, unpacker } from "./messagepack.ts";
import { uint } from "./schema.ts";

const batchLimits = { elementsMax: 4096 } as const;

/**
 * Packs the elements, in order, into as few bodies of up to `bodyBytesMax` as possible. Elements that are larger than
 * that are packed into bodies of up to `largeBodyBytes`, or into one of their own if they are larger still. The
 * caller sends such bodies through the stream, or in chunks. `trailer` is an encoded element with which each body ends.
 */
export function packBatch<Element>(
  elements: readonly Element[],
  write: (element: Element) => void,
  bodyBytesMax: number,
  largeBodyBytes = bodyBytesMax,
  trailer: Uint8Array | null = null,
): readonly Uint8Array[] {
  const bodyBytes = bodyBytesMax - (trailer?.length ?? 0);
  const elementsMax = batchLimits.elementsMax - (trailer === null ? 0 : 1);
  const bodies: Uint8Array[] = [];
  let count = 0;
  let hasLargeElements = false;
  packer.beginBatch();
  for (let at = 0; at < elements.length; at++) {
    const from = packer.offset();
    write(elements[at]!);
    const to = packer.offset();
    const isLarge = headerBytesMax.array + to - from > bodyBytes;
    const isFull = to > (isLarge ? largeBodyBytes : bodyBytes) || count === elementsMax;
    if (count > 0 && (isFull || isLarge !== hasLargeElements)) {
      bodies.push(packer.endBatch(count, from, trailer));
      count = 0;
    }
    count += 1;
    hasLargeElements = isLarge;
  }
  if (count > 0) bodies.push(packer.endBatch(count, packer.offset(), trailer));
  return bodies;
}

/**
 * Called with the id of each element that is well-formed, but that this release cannot decode. Such an element is left out
 * of the batch. Without this function, it makes the batch malformed.
 */
export type OnUnknown = (id: number) => void;

export function decodeBatch<Element>(
  body: Uint8Array,
  read: () => Element | null,
  onUnknown: OnUnknown | undefined,
): readonly Element[] | null {
  const count = unpacker.begin(body);
  if (count === null || count === 0 || count > batchLimits.elementsMax) return null;
  const elements: Element[] = [];
  const unknownIds: number[] = [];
  for (let at = 0; at < count; at++) {
    const from = unpacker.offset();
    const element = read();
    const id = element === null && onUnknown !== undefined ? skipElement(from) : null;
    if (element !== null) elements.push(element);
    else if (id !== null) unknownIds.push(id);
    else return null;
  }
  if (!unpacker.isAtEnd()) return null;
  for (let at = 0; at < unknownIds.length; at++) onUnknown?.(unknownIds[at]!);
  return elements;
}

/** Moves to the end of the element that begins at `from`. Returns its id, or null if it is not well-formed. */
function skipElement(from: number): number | null {
  unpacker.seek(from);
  const element = unpacker.value();
  return Array.isArray(element) ? (uint.fromField(element[0]) ?? null) : null;
}
