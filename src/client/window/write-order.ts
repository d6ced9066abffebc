/**
 * Decides how a write that leaves the window travels to the leader. The writes of a burst travel in
 * order. A small write passes the uploads (size.ts) to other keys that are still in transit,
 * unless another small write is traveling among them.
 *
 * The client's core calls these functions in the order of the writes, just before it sends each one.
 */
import { must } from "../../base/assert.ts";
import type { Operation } from "../../store/operations/command.ts";
import type { SendOrder } from "../request.ts";
import type { Call } from "./call.ts";
import { changesOf, KeyCounts } from "./key-counts.ts";
import type { Size } from "./size.ts";

/** How a write has left the window: without a wait, from the front of the line, or past the line. */
export type Exit = "direct" | "front" | "passing";

type Streamed = { readonly call: Call; readonly size: Size; readonly fitsDatagram: boolean };

type Orders = Readonly<Record<Exit, () => SendOrder>>;

export class WriteOrder {
  /** For uploads and places, which small writes may pass. */
  readonly passable: Orders;
  readonly #isSessionFull: () => boolean;
  #uploadCount = 0;
  #smallCount = 0;
  #hasSmallInOrder = false;
  /** What the streamed writes in flight may change: all of them, and those that fit in a datagram. */
  readonly #streamedKeys = { all: new KeyCounts(), fitting: new KeyCounts() };

  /** `isSessionFull` is true if small writes would wait for the uploads even without a window. */
  constructor(hasBacklog: () => boolean, isSessionFull: () => boolean) {
    this.#isSessionFull = isSessionFull;
    this.passable = {
      // The first calls of a burst need no place in the line, but belong to the burst all the same.
      direct: () => (hasBacklog() ? "in-order" : "any"),
      front: () => "in-order",
      passing: () => (this.#hasSmallInOrder ? "in-order" : "any"),
    };
  }

  get hasUploads(): boolean {
    return this.#uploadCount > 0;
  }

  /** Reports that a write that is not tiny is being sent (1), or has its result (-1). */
  countStreamed({ call, size, fitsDatagram }: Streamed, by: 1 | -1): void {
    if (size === "upload") this.#uploadCount += by;
    const changes = changesOf(must(call.operation, "a place is tiny"));
    this.#streamedKeys.all.count(changes, by);
    if (fitsDatagram) this.#streamedKeys.fitting.count(changes, by);
  }

  /** Returns whether the operation may change the same key as a streamed write in flight. */
  conflictsWithStream(operation: Operation, which: "all" | "fitting"): boolean {
    const keys = this.#streamedKeys[which];
    return keys.size > 0 && keys.overlaps(changesOf(operation));
  }

  /** Returns the order of a write that is not an upload. Call `endSmall` when it has its result. */
  addSmall(exit: Exit, canPassUploads: boolean): () => SendOrder {
    this.#smallCount += 1;
    return () => {
      const isFree = canPassUploads && !this.#hasSmallInOrder && this.hasUploads;
      const order = isFree && !this.#isSessionFull() ? "any" : this.passable[exit]();
      this.#hasSmallInOrder ||= order === "in-order";
      return order;
    };
  }

  endSmall(): void {
    this.#smallCount -= 1;
    if (this.#smallCount === 0) this.#hasSmallInOrder = false;
  }
}
