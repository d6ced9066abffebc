/**
 * Splits a message that is larger than a value of the store into parts, and joins them again.
 *
 * A part has a header of 28 bytes: a signature (8 bytes), the sender's id (12 ASCII characters), the
 * sender's number for the message (32 bits), the part's index and the number of parts (16 bits each).
 * The numbers are big-endian. A message that fits into a value has no header.
 */
import type { Clock } from "../../base/clock.ts";
import { storeLimits } from "../../operations/limits.ts";

/** The first byte is neither valid MessagePack nor valid UTF-8. */
const signature = Buffer.from("\xc1rb-part", "latin1");
const offsets = { sender: 8, number: 20, index: 24, count: 26, body: 28 } as const;
const partBytes = 512 << 10;

/** If a message gets no further part for this long, its sender has given up. */
const idleMsMax = 60_000;

/** @internal */
export function split(
  bytes: Uint8Array,
  message: { readonly sender: string; readonly number: number },
): Uint8Array[] {
  if (bytes.length <= storeLimits.valueBytesMax) return [bytes];
  const count = Math.ceil(bytes.length / partBytes);
  return Array.from({ length: count }, (_, index) => {
    const header = Buffer.alloc(offsets.body);
    signature.copy(header);
    header.write(message.sender, offsets.sender, "latin1");
    header.writeUInt32BE(message.number >>> 0, offsets.number);
    header.writeUInt16BE(index, offsets.index);
    header.writeUInt16BE(count, offsets.count);
    return Buffer.concat([header, bytes.subarray(index * partBytes, (index + 1) * partBytes)]);
  });
}

type Partial = { readonly bodies: Buffer[]; readonly receivedAt: number };

/** @internal */
export class PartJoiner {
  readonly #clock: Pick<Clock, "now">;
  readonly #partials = new Map<string, Partial>();

  constructor(clock: Pick<Clock, "now">) {
    this.#clock = clock;
  }

  /** Returns the message that these bytes complete, or null. Drops a message that lacks a part. */
  add(bytes: Uint8Array): Buffer | null {
    const now = this.#clock.now();
    for (const [id, { receivedAt }] of this.#partials)
      if (now - receivedAt > idleMsMax) this.#partials.delete(id);
    const part = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
    if (!signature.equals(part.subarray(0, signature.length))) return part;
    const id = part.toString("latin1", offsets.sender, offsets.index);
    const bodies = this.#partials.get(id)?.bodies ?? [];
    this.#partials.delete(id);
    if (part.readUInt16BE(offsets.index) !== bodies.length) return null;
    bodies.push(part.subarray(offsets.body));
    if (bodies.length === part.readUInt16BE(offsets.count)) return Buffer.concat(bodies);
    this.#partials.set(id, { bodies, receivedAt: now });
    return null;
  }
}
