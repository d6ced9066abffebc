/**
 * The metadata of all queues, by name. A store can have a queue for each of its jobs. With an object
 * for each queue, a garbage collection would pause the node for long enough to cause an election.
 * Only the queues that were used recently are therefore objects, and all others are packed
 * (packed-entries.ts):
 *
 * ```
 * NAME
 * COUNTS   `open`, `failed`, `completed`, `other`, `keyCount` and `oldIndexKeys`
 * INDEX    the result of `JobIndex.pack`, if the queue has an index
 * ```
 *
 * Which queues are packed differs between replicas, and affects no result.
 */
import { ownString } from "../../base/bytes.ts";
import type { QueueUsage } from "../../operations/queues/queue-operations.ts";
import type { KeyTable } from "../keys/key-table.ts";
import { OrderedKeys } from "../keys/ordered-keys.ts";
import type { IndexSets } from "./index-sets.ts";
import { JobIndex } from "./job-index.ts";
import { EntryCursor, EntryReader, packCounts, packName, unpackedMax } from "./packed-entries.ts";

export type Queue = { -readonly [Part in keyof QueueUsage]: number } & {
  readonly name: string;
  keyCount: number;
  /**
   * Number of keys left over from the old group index. At feature level 4, that index was stored as
   * ordinary keys.
   */
  oldIndexKeys: number;
  /** The queue's job index, or null while it has no groups and no ranked jobs. */
  index: JobIndex | null;
  /**
   * The size of each group's completed jobs (`jobBytes`), or null if no completed job has a group.
   * These jobs do not keep a group in the index.
   */
  completedGroups: Map<string, number> | null;
};

/** What a scan knows about a queue without unpacking it. The object is reused. */
type QueueOutline = { readonly bytes: number; readonly hasTurns: boolean };

export class QueueSet {
  size = 0;
  /** See `GroupTable.onWork`. */
  onWork: ((bytes: number) => void) | undefined;
  readonly #unpacked = new Map<string, Queue>();
  readonly #packed = new OrderedKeys();
  /** The `completedGroups` of the packed queues that have them. */
  readonly #completedGroups = new Map<string, Map<string, number>>();
  readonly #table: KeyTable;
  readonly #sets: IndexSets;

  constructor(table: KeyTable, sets: IndexSets) {
    this.#table = table;
    this.#sets = sets;
  }

  /**
   * Returns a queue. The queue and its index may be changed until the next `inOrder`, or the next
   * `get` or `add` of another queue.
   */
  get(name: string): Queue | undefined {
    const found = this.#unpacked.get(name);
    if (found !== undefined) return found;
    const entry = this.#packed.firstWithPrefix(packName(name));
    if (entry === undefined) return undefined;
    this.onWork?.(entry.length);
    const queue = { ...this.#unpack(entry) };
    this.#packed.remove(entry);
    this.#completedGroups.delete(name);
    return this.#keep(queue);
  }

  /** Adds a queue without keys, and returns it as `get` does. */
  add(name: string): Queue {
    this.size += 1;
    return this.#keep({
      name: ownString(name),
      open: 0,
      failed: 0,
      completed: 0,
      other: 0,
      keyCount: 0,
      oldIndexKeys: 0,
      index: null,
      completedGroups: null,
    });
  }

  remove({ name }: Queue): void {
    this.size -= 1;
    this.#unpacked.delete(name);
  }

  /**
   * Yields copies of the wanted queues in name order. The set must not be used meanwhile. Names are
   * tested separately, because creating a string for each would double the time of a scan.
   */
  *inOrder(
    isWanted: (queue: QueueOutline) => boolean = () => true,
    isNameWanted: (name: string) => boolean = () => true,
  ): Generator<Queue, undefined> {
    this.#packAll();
    const cursor = new EntryCursor();
    const outline = { bytes: 0, hasTurns: false };
    const entries = this.#packed.select("", (block, from, to) => {
      this.onWork?.(to - from);
      cursor.moveTo(block, from).skipName();
      outline.bytes = cursor.count() + cursor.count() + cursor.count() + cursor.count();
      cursor.count(); // keyCount
      cursor.count(); // oldIndexKeys
      outline.hasTurns = cursor.at < to && cursor.count() === 1;
      return isWanted(outline) && isNameWanted(cursor.moveTo(block, from).name());
    });
    for (const entry of entries) yield this.#unpack(entry);
  }

  #keep(queue: Queue): Queue {
    if (this.#unpacked.size >= unpackedMax) this.#packAll();
    this.#unpacked.set(queue.name, queue);
    return queue;
  }

  #packAll(): void {
    for (const queue of this.#unpacked.values()) {
      const { name, open, failed, completed, other, keyCount, oldIndexKeys } = queue;
      const counts = packCounts([open, failed, completed, other, keyCount, oldIndexKeys]);
      this.#packed.add(packName(name) + counts + (queue.index?.pack() ?? ""));
      if (queue.completedGroups !== null)
        this.#completedGroups.set(ownString(name), queue.completedGroups);
    }
    this.#unpacked.clear();
  }

  /** Returns a temporary object, for the same reason as `unpack` in group-table.ts. */
  #unpack(entry: string): Queue {
    const reader = new EntryReader(entry, 0);
    const name = reader.name();
    // The order of the fields matters, because each call reads on from the previous one.
    return {
      name,
      open: reader.count(),
      failed: reader.count(),
      completed: reader.count(),
      other: reader.count(),
      keyCount: reader.count(),
      oldIndexKeys: reader.count(),
      index: reader.at < entry.length ? new JobIndex(this.#table, this.#sets, name, reader) : null,
      completedGroups: this.#completedGroups.get(name) ?? null,
    };
  }
}
