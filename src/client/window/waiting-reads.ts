/**
 * Keeps a write from passing a waiting read that was meant to see the older value, as in
 * `Promise.all([boat.get(key), boat.delete(key)])`.
 *
 * A write in a tier (passing.ts) never passes a `get` of its key. It stays behind a read of a range
 * only if both were made in the same turn of the event loop, because a node lets later writes pass
 * a backlog of scans too.
 */
import type { Operation } from "../../store/operations/command.ts";
import { overtakingKeyOf, unwrittenKey, type WrittenKeys } from "./footprint.ts";
import { addToCount, type KeysAndPrefixes, overlapsPrefix } from "./key-counts.ts";
import { OrderedCalls } from "./ordered-calls.ts";

type Waiting = { readonly serial: number; readonly writtenKeys: WrittenKeys };

/** The waiting reads of ranges from one turn, and the prefix that their ranges have in common. */
type Scans<Call> = { prefix: string; readonly reads: OrderedCalls<Call> };

export class WaitingReads<Call extends Waiting> {
  /** The waiting `get` calls with their keys, and the number of them for each key. */
  readonly #gets = new OrderedCalls<Call, string>();
  readonly #getCounts = new Map<string, number>();
  #scansOfTurn: Scans<Call> | null = null;
  /** The scans to which a waiting read belongs, or which a waiting write must follow. */
  readonly #scansOf = new Map<Call, Scans<Call>>();

  addRead(read: Call, operation: Operation): void {
    const key = overtakingKeyOf(operation);
    if (key === unwrittenKey) return;
    if (key !== null) {
      this.#gets.add(read, key);
      return addToCount(this.#getCounts, key, 1);
    }
    const prefix = "prefix" in operation ? operation.prefix : "";
    const scans = this.#scansOfTurn ?? { prefix, reads: new OrderedCalls<Call>() };
    scans.prefix = commonPrefix(prefix, scans.prefix);
    scans.reads.add(read, null);
    this.#scansOfTurn = scans;
    this.#scansOf.set(read, scans);
  }

  addWrite(write: Call, changes: KeysAndPrefixes): void {
    const scans = this.#scansOfTurn;
    if (scans !== null && overlapsPrefix(changes, scans.prefix)) this.#scansOf.set(write, scans);
  }

  remove(call: Call): void {
    const key = this.#gets.remove(call);
    if (key !== undefined) addToCount(this.#getCounts, key, -1);
    this.#scansOf.get(call)?.reads.remove(call);
    this.#scansOf.delete(call);
  }

  endTurn(): void {
    this.#scansOfTurn = null;
  }

  /** Returns whether a write has to wait for an earlier read. */
  holdsBack(write: Call): boolean {
    const isEarlier = (read: Call | null): boolean => read !== null && read.serial < write.serial;
    if (isEarlier(this.#scansOf.get(write)?.reads.first ?? null)) return true;
    if (!isEarlier(this.#gets.first)) return false;
    const keys = write.writtenKeys;
    return keys === "unknown" || keys.some((key) => this.#getCounts.has(key));
  }
}

function commonPrefix(first: string, second: string): string {
  let length = 0;
  while (length < first.length && first[length] === second[length]) length += 1;
  return first.slice(0, length);
}
