/**
 * Decides how a write that leaves the window travels to the leader. The writes of a burst travel in
 * order, with two exceptions that follow the tiers (passing.ts). A small write passes the uploads to
 * other keys that are still in transit, unless another small write is traveling among them. A light
 * write also passes more than 1 MiB of medium writes, unless a tiny write is traveling among those.
 *
 * The client's core calls these functions in the order of the writes, just before it sends each one.
 */
import { must } from "../../base/assert.ts";
import type { Operation } from "../../store/operations/command.ts";
import type { SendOrder } from "../request.ts";
import type { Call } from "./call.ts";
import { payloadBytes } from "./footprint.ts";
import { changesOf, KeyCounts } from "./key-counts.ts";
import { promptBytesMax, type Size } from "./size.ts";

/** How a write has left the window: without a wait, from the front of the line, or past the line. */
export type Exit = "direct" | "front" | "passing";

type Write = {
  readonly call: Call;
  readonly size: Size;
  readonly serial: number;
  readonly fitsDatagram: boolean;
  readonly isLight: boolean;
};

export type WriteOrderHost = {
  readonly hasBacklog: boolean;
  readonly orderedBytes: number;
  /** True if small writes would wait for the larger ones even without a window. */
  readonly isSessionFull: () => boolean;
};

type Orders = Readonly<Record<Exit, () => SendOrder>>;

export class WriteOrder {
  /** For uploads and places, which small writes may pass. */
  readonly #passable: Orders;
  readonly #host: WriteOrderHost;
  #uploadCount = 0;
  #smallCount = 0;
  #hasSmallInOrder = false;
  #tinyCount = 0;
  #hasTinyInOrder = false;
  /** The bytes in flight of the writes that are neither tiny nor uploads, and the last of those. */
  #mediumBytes = 0;
  #lastMediumSerial = -1;
  /** What the streamed writes in flight may change: all of them, and those that fit in a datagram. */
  readonly #streamedKeys = { all: new KeyCounts(), fitting: new KeyCounts() };

  constructor(host: WriteOrderHost) {
    this.#host = host;
    this.#passable = {
      // The first calls of a burst need no place in the line, but belong to the burst all the same.
      direct: () => (host.hasBacklog ? "in-order" : "any"),
      front: () => "in-order",
      passing: () => (this.#hasSmallInOrder ? "in-order" : "any"),
    };
  }

  get hasUploads(): boolean {
    return this.#uploadCount > 0;
  }

  get #canPassMedium(): boolean {
    if (this.#mediumBytes <= promptBytesMax || this.#hasTinyInOrder) return false;
    return !this.#host.isSessionFull();
  }

  /** Reports that a write that is not tiny is being sent (1), or has its result (-1). */
  countStreamed({ call, size, serial, fitsDatagram }: Write, by: 1 | -1): void {
    const operation = must(call.operation, "a place is tiny");
    if (size === "upload") this.#uploadCount += by;
    else {
      const bytes = payloadBytes(operation);
      if (bytes > this.#host.orderedBytes) this.#mediumBytes += by * bytes;
      this.#lastMediumSerial = Math.max(this.#lastMediumSerial, serial);
    }
    const changes = changesOf(operation);
    this.#streamedKeys.all.count(changes, by);
    if (fitsDatagram) this.#streamedKeys.fitting.count(changes, by);
  }

  /** Returns whether the operation may change the same key as a streamed write in flight. */
  conflictsWithStream(operation: Operation, which: "all" | "fitting"): boolean {
    const keys = this.#streamedKeys[which];
    return keys.size > 0 && keys.overlaps(changesOf(operation));
  }

  /** The end of a lock or job follows the medium writes since the serial number `guardedFrom`. */
  orderOfPlace(exit: Exit, guardedFrom: number): () => SendOrder {
    return this.#passableOrder(exit, guardedFrom > this.#lastMediumSerial);
  }

  orderOfUpload({ isLight }: Write, exit: Exit, canPassUploads: boolean): () => SendOrder {
    return this.#passableOrder(exit, isLight && canPassUploads);
  }

  #passableOrder(exit: Exit, mayPassMedium: boolean): () => SendOrder {
    const order = this.#passable[exit];
    return mayPassMedium ? () => (this.#canPassMedium ? "any" : order()) : order;
  }

  /** Returns the order of a write that is not an upload. Call `endSmall` when it has its result. */
  addSmall({ size, isLight }: Write, exit: Exit, canPassUploads: boolean): () => SendOrder {
    this.#smallCount += 1;
    if (size === "tiny") this.#tinyCount += 1;
    return () => {
      if (canPassUploads && isLight && this.#canPassMedium) return "any";
      const isFree = canPassUploads && !this.#hasSmallInOrder && this.hasUploads;
      const order = isFree && !this.#host.isSessionFull() ? "any" : this.#passable[exit]();
      this.#hasSmallInOrder ||= order === "in-order";
      this.#hasTinyInOrder ||= order === "in-order" && size === "tiny";
      return order;
    };
  }

  endSmall({ size }: Write): void {
    if (--this.#smallCount === 0) this.#hasSmallInOrder = false;
    if (size === "tiny" && --this.#tinyCount === 0) this.#hasTinyInOrder = false;
  }
}
