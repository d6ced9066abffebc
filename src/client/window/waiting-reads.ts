/**
 * Keeps a write from passing a waiting read that was meant to see the older value, as in
 * `Promise.all([boat.get(key), boat.delete(key)])`.
 *
 * A write in a tier (passing.ts) never passes a `get` of its key. It stays behind a read of a range
 * only if both were made in the same turn of the event loop, because a node lets later writes pass
 * a backlog of scans too. The window sends those reads early, so the write does not wait for long.
 */
import type { Operation } from "../../store/operations/command.ts";
import { queuesPrefix } from "../../store/operations/queues/queue-keys.ts";
import { overtakingKeyOf, unwrittenKey, type WrittenKeys } from "./footprint.ts";
import { addToCount, type KeysAndPrefixes, overlapsPrefix } from "./key-counts.ts";
import { OrderedCalls } from "./ordered-calls.ts";

type Waiting = { readonly serial: number; readonly writtenKeys: WrittenKeys };

/** The waiting reads of ranges from one turn. `prefix` is what all their prefixes have in common. */
type Scans<Call> = {
  prefix: string;
  readonly prefixes: Set<string>;
  readonly prefixLengths: Set<number>;
  readonly reads: OrderedCalls<Call>;
};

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
    const scans = this.#scansOfTurn ?? {
      prefix,
      prefixes: new Set(),
      prefixLengths: new Set(),
      reads: new OrderedCalls<Call>(),
    };
    scans.prefixes.add(prefix);
    scans.prefixLengths.add(prefix.length);
    scans.prefix = commonPrefix(prefix, scans.prefix);
    scans.reads.add(read, null);
    this.#scansOfTurn = scans;
    this.#scansOf.set(read, scans);
  }

  addWrite(write: Call, changes: KeysAndPrefixes): void {
    const scans = this.#scansOfTurn;
    if (scans !== null && maySee(scans, changes)) this.#scansOf.set(write, scans);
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

  /** If a write has to wait for earlier reads, this returns the next one to send. */
  nextBefore(write: Call): Call | null {
    const scan = this.#scansOf.get(write)?.reads.first ?? null;
    if (scan !== null && scan.serial < write.serial) return scan;
    const get = this.#gets.first;
    if (get === null || get.serial >= write.serial) return null;
    const keys = write.writtenKeys;
    return keys === "unknown" || keys.some((key) => this.#getCounts.has(key)) ? get : null;
  }
}

/** A deleted range is compared only with the common prefix, to avoid quadratic time in a burst. */
function maySee<Call>(scans: Scans<Call>, changes: KeysAndPrefixes): boolean {
  if (!overlapsPrefix(changes, scans.prefix)) return false;
  if (changes.prefixes.length > 0 || changes.keys.includes(queuesPrefix)) return true;
  for (const length of scans.prefixLengths)
    if (changes.keys.some((key) => scans.prefixes.has(key.slice(0, length)))) return true;
  return false;
}

function commonPrefix(first: string, second: string): string {
  let length = 0;
  while (length < first.length && first[length] === second[length]) length += 1;
  return first.slice(0, length);
}
