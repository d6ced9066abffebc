/**
 * Encodes and decodes batches. A batch is a message that carries several requests or replies, each
 * encoded separately.
 */

import { headerBytesMax, packer, unpacker } from "./messagepack.ts";
import { uint } from "./schema.ts";

const batchLimits = { elementsMax: 4096 } as const;

/**
 * Packs the elements, in order, into as few message bodies as possible. Each body normally holds at
 * most `bodyBytesMax` bytes. `trailer` is an optional, already encoded element that is appended to
 * every body.
 *
 * Elements that exceed `bodyBytesMax` are packed into separate bodies of up to `largeBodyBytes`. An
 * element that exceeds even `largeBodyBytes` gets a body of its own. The caller must send these
 * large bodies through the channel's stream.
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
 * Called with the ID of each batch element that is well-formed but unknown to this release. The
 * element is then left out of the decoded batch. If no callback is given, such an element causes
 * the whole batch to be rejected as malformed.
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

/** Skips the element that begins at `from`. Returns its ID, or null if it is not well-formed. */
function skipElement(from: number): number | null {
  unpacker.seek(from);
  const element = unpacker.value();
  return Array.isArray(element) ? (uint.fromField(element[0]) ?? null) : null;
}
