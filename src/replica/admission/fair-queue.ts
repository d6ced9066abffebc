/**
 * A queue that divides a server's time equally among its clients (weighted fair queuing; Demers,
 * Keshav and Shenker, 1989). Each client has a *flow*, whose items keep their order.
 *
 * The next item is the one that would finish first if all flows were served at once. A small
 * request therefore passes the large requests of any number of other clients, and a large request
 * is never starved. Round robin would make the small request wait for one item of every flow.
 */
import { must } from "../../base/assert.ts";
import type { Millis } from "../../base/ids.ts";

type Link<Item> = { item: Item; next: Link<Item> | null };

type Flow<Item> = {
  first: Link<Item> | null;
  last: Link<Item> | null;
  /** The virtual time up to which the flow has been served. */
  servedUs: number;
  /** The virtual time at which the first item would finish. */
  finishUs: number;
  /** The flow has not been empty since this time. */
  waitingSince: Millis;
};

export class FairQueue<Item extends { readonly workUs: number }> {
  /** The flows that have items, and the empty flows that have been served ahead of the others. */
  #flows = new Map<string, Flow<Item>>();
  /** The flows that have items, in descending order of `finishUs`. */
  readonly #waiting: Flow<Item>[] = [];
  /** The work that each flow would have received if all flows were served at once. */
  #virtualUs = 0;

  get isEmpty(): boolean {
    return this.#waiting.length === 0;
  }

  /** The item to serve next, or null if the queue is empty. */
  get next(): Item | null {
    return this.#waiting.at(-1)?.first?.item ?? null;
  }

  /** Returns true if a flow has been served ahead of the others, so its next item must wait. */
  isAhead(name: string): boolean {
    return (this.#flows.get(name)?.servedUs ?? 0) > this.#virtualUs;
  }

  /** Returns the newest item of a flow, or null if the flow is empty. */
  lastOf(name: string): Item | null {
    return this.#flows.get(name)?.last?.item ?? null;
  }

  add(name: string, item: Item, now: Millis): void {
    const link = { item, next: null };
    const known = this.#flows.get(name);
    if (known !== undefined && known.last !== null) {
      known.last.next = link;
      known.last = link;
      return;
    }
    const servedUs = Math.max(known?.servedUs ?? 0, this.#virtualUs);
    const flow = { first: link, last: link, servedUs, finishUs: 0, waitingSince: now };
    this.#flows.set(name, flow);
    this.#schedule(flow, item);
  }

  /**
   * Puts an item before the first item of its flow that `isLater` selects. The flow keeps its
   * length, so the method returns the newest item, which no longer fits.
   */
  displace(name: string, item: Item, isLater: (other: Item) => boolean): Item {
    let link = this.#flows.get(name)?.first ?? null;
    while (link !== null && !isLater(link.item)) link = link.next;
    let displaced = item;
    for (; link !== null; link = link.next) [link.item, displaced] = [displaced, link.item];
    return displaced;
  }

  /** Removes `next`, and charges its flow with the work that the item has caused. */
  removeNext(workUs: number): void {
    const flow = must(this.#waiting.pop(), "the queue has an item");
    const link = must(flow.first, "a waiting flow has an item");
    flow.first = link.next;
    // A link in the old generation would keep all later items alive until a full collection.
    link.next = null;
    flow.servedUs += workUs;
    this.#virtualUs += workUs / this.#flows.size;
    if (flow.first === null) flow.last = null;
    else this.#schedule(flow, flow.first.item);
    if (!this.isEmpty) return;
    this.#flows = new Map();
    this.#virtualUs = 0;
  }

  /**
   * Forgets the empty flows that are no longer ahead. Such flows have not used their share, so the
   * virtual time also catches up with the waiting flows. Otherwise, a new flow could start so far
   * behind that it would be served alone.
   */
  endTurn(): void {
    if (this.isEmpty) return;
    let servedUsMin = Number.POSITIVE_INFINITY;
    for (const { servedUs } of this.#waiting) servedUsMin = Math.min(servedUsMin, servedUs);
    this.#virtualUs = Math.max(this.#virtualUs, servedUsMin);
    for (const [name, { first, servedUs }] of this.#flows)
      if (first === null && servedUs <= this.#virtualUs) this.#flows.delete(name);
  }

  /** Returns the first item of each flow that has been waiting since `time` or longer. */
  waitingSince(time: Millis): readonly Item[] {
    return this.#waiting
      .filter((flow) => flow.waitingSince <= time)
      .map(({ first }) => first!.item);
  }

  #schedule(flow: Flow<Item>, first: Item): void {
    const waiting = this.#waiting;
    flow.finishUs = flow.servedUs + first.workUs;
    let low = 0;
    let high = waiting.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (waiting[middle]!.finishUs > flow.finishUs) low = middle + 1;
      else high = middle;
    }
    if (low === waiting.length) waiting.push(flow);
    else waiting.splice(low, 0, flow);
  }
}
