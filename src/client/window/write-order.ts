/**
 * Decides how a write that leaves the window travels to the leader. The writes of a burst travel in
 * order. A write that has passed the line also passes the uploads (passing.ts) that are still in
 * transit, unless another small write is traveling among them.
 *
 * The client's core calls these functions in the order of the writes, just before it sends each one.
 */
import type { Operation } from "../../store/operations/command.ts";
import type { SendOrder } from "../request.ts";
import { countKeys, mayWriteAny, type WrittenKeys } from "./footprint.ts";

/** How a write has left the window: without a wait, from the front of the line, or past the line. */
export type Exit = "direct" | "front" | "passing";

type Orders = Readonly<Record<Exit, () => SendOrder>>;

export class WriteOrder {
  /** For uploads and places, which small writes may pass. */
  readonly passable: Orders;
  readonly #small: Orders;
  #smallCount = 0;
  #hasSmallInOrder = false;
  /** For each key, the number of uploads in flight. Uploads to unknown keys are counted apart. */
  readonly #uploadKeys = new Map<string, number>();
  #unknownUploadCount = 0;

  constructor(hasBacklog: () => boolean) {
    this.passable = {
      // The first calls of a burst need no place in the line, but belong to the burst all the same.
      direct: () => (hasBacklog() ? "in-order" : "any"),
      front: () => "in-order",
      passing: () => (this.#hasSmallInOrder ? "in-order" : "any"),
    };
    const noted = (exit: Exit) => (): SendOrder => {
      const order = this.passable[exit]();
      this.#hasSmallInOrder ||= order === "in-order";
      return order;
    };
    this.#small = { direct: noted("direct"), front: noted("front"), passing: noted("passing") };
  }

  get hasUploads(): boolean {
    return this.#uploadKeys.size + this.#unknownUploadCount > 0;
  }

  /** Reports that an upload is being sent (1), or that it has its result (-1). */
  countUpload(keys: WrittenKeys, by: 1 | -1): void {
    if (keys === "unknown") this.#unknownUploadCount += by;
    else countKeys(this.#uploadKeys, keys, by);
  }

  /** Returns whether the operation may change the same key as an upload in flight. */
  conflictsWithUpload(operation: Operation): boolean {
    return this.#unknownUploadCount > 0 || mayWriteAny(operation, this.#uploadKeys);
  }

  /** Returns the order of a write that is not an upload. Call `endSmall` when it has its result. */
  addSmall(exit: Exit): () => SendOrder {
    this.#smallCount += 1;
    return this.#small[exit];
  }

  endSmall(): void {
    this.#smallCount -= 1;
    if (this.#smallCount === 0) this.#hasSmallInOrder = false;
  }
}
