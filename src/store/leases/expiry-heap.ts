/**
 * A binary min-heap of lease deadlines. It tracks each lease's position, so that a deadline can be
 * changed or removed in logarithmic time. The order within the heap is not part of the replicated
 * state.
 */
import { assert, must } from "../../base/assert.ts";
import { type Millis, noDeadline } from "../../base/ids.ts";
import type { LeaseId } from "../../operations/command.ts";

type HeapEntry = { readonly lease: LeaseId; deadline: Millis };

export class ExpiryHeap {
  readonly #heap: HeapEntry[] = [];
  readonly #positions = new Map<LeaseId, number>();

  /** The earliest deadline, or `noDeadline` if the heap is empty. */
  get firstDeadline(): Millis {
    return this.#heap[0]?.deadline ?? noDeadline;
  }

  set(lease: LeaseId, deadline: Millis): void {
    const position = this.#positions.get(lease);
    if (position === undefined) {
      this.#heap.push({ lease, deadline });
      this.#positions.set(lease, this.#heap.length - 1);
      this.#siftUp(this.#heap.length - 1);
      return;
    }
    must(this.#heap[position], "the position is in the heap").deadline = deadline;
    this.#siftUp(position);
    this.#siftDown(must(this.#positions.get(lease), "the lease is in the heap"));
  }

  remove(lease: LeaseId): void {
    const position = this.#positions.get(lease);
    assert(position !== undefined, "a removed lease is in the heap");
    this.#positions.delete(lease);
    const last = must(this.#heap.pop(), "the heap is not empty");
    if (position === this.#heap.length) return;
    this.#put(last, position);
    this.#siftUp(position);
    this.#siftDown(must(this.#positions.get(last.lease), "the moved lease is in the heap"));
  }

  /** Calls `visit` for the expired leases, in no particular order, until it returns "stop". */
  visitExpired(now: Millis, visit: (lease: LeaseId) => "next" | "stop"): void {
    const open = [0];
    for (let position = open.pop(); position !== undefined; position = open.pop()) {
      const entry = this.#heap[position];
      if (entry === undefined || entry.deadline > now) continue;
      if (visit(entry.lease) === "stop") return;
      open.push(2 * position + 1, 2 * position + 2);
    }
  }

  #siftUp(from: number): void {
    let position = from;
    while (position > 0) {
      const parent = (position - 1) >>> 1;
      if (this.#deadlineAt(parent) <= this.#deadlineAt(position)) return;
      this.#swap(position, parent);
      position = parent;
    }
  }

  #siftDown(from: number): void {
    let position = from;
    for (;;) {
      const left = 2 * position + 1;
      if (left >= this.#heap.length) return;
      const right = left + 1;
      const child =
        right < this.#heap.length && this.#deadlineAt(right) < this.#deadlineAt(left)
          ? right
          : left;
      if (this.#deadlineAt(position) <= this.#deadlineAt(child)) return;
      this.#swap(position, child);
      position = child;
    }
  }

  #deadlineAt(position: number): Millis {
    return must(this.#heap[position], "the position is in the heap").deadline;
  }

  #swap(a: number, b: number): void {
    const entry = must(this.#heap[a], "the position is in the heap");
    this.#put(must(this.#heap[b], "the position is in the heap"), a);
    this.#put(entry, b);
  }

  #put(entry: HeapEntry, position: number): void {
    this.#heap[position] = entry;
    this.#positions.set(entry.lease, position);
  }
}
