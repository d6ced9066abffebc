/**
 * The store's in-memory metadata about queues: the size of each queue, its group index
 * (job-index.ts), and the completed jobs whose data can be dropped (droppable-jobs.ts). The store updates
 * this metadata on every key change at every feature level, so raising the level requires no
 * conversion.
 */
import type { KeyTable } from "../keys/key-table.ts";
import {
  droppableBytesIn,
  finishedAtOf,
  isCompletedRecord,
  RecordFields,
} from "../operations/job-record.ts";
import { itemBytes } from "../operations/limits.ts";
import {
  formatGroup,
  isLaterKey,
  nameEnd,
  parseRunning,
  parseWaiting,
  type QueueKeyKind,
  queueKindOf,
  queueNameOf,
  queuesPrefix,
  timedNameKey,
} from "../operations/queue-keys.ts";
import type { QueueUsage } from "../operations/queue-operations.ts";
import { queueRulesAt } from "../operations/queue-rules.ts";
import { DroppableJobs } from "./droppable-jobs.ts";
import { JobIndex, type Turns } from "./job-index.ts";

type Usage = { -readonly [Part in keyof QueueUsage]: number };

export type Queue = Usage & {
  readonly name: string;
  /** The prefix shared by all of the queue's keys. */
  readonly prefix: string;
  keyCount: number;
  /**
   * Number of keys left over from the old group index. At feature level 4, that index was stored as
   * ordinary keys.
   */
  oldIndexKeys: number;
  /** The queue's job index, or null while it has no groups and no ranked jobs. */
  index: JobIndex | null;
};

/**
 * Maximum number of changed groups that may be waiting for `JobIndex.refresh`. If there are more,
 * the index is refreshed immediately. Without this limit, a single "take" step could have too many
 * groups to refresh.
 */
const staleGroupsMax = 1000;

const usageParts: Partial<Record<QueueKeyKind, keyof Usage>> = {
  waiting: "open",
  ranked: "open",
  grouped: "open",
  running: "open",
  groupedRunning: "open",
  id: "open",
  failed: "failed",
  failure: "failed",
  done: "completed",
  recent: "completed",
};

export const oldIndexKinds = ["group", "place", "lastTurns", "turns"] as const;

export class QueueTable {
  readonly byName = new Map<string, Queue>();
  readonly droppable: DroppableJobs;
  /**
   * Round-robin state read from a snapshot, held here until the snapshot's keys have been loaded
   * (turn-blocks.ts).
   */
  readonly loadedTurns: (Turns & { readonly queue: string })[] = [];
  readonly #table: KeyTable;
  /**
   * The most recently changed queue. It is cached because consecutive changes usually affect the
   * same queue.
   */
  #last: Queue | null = null;

  constructor(table: KeyTable) {
    this.#table = table;
    this.droppable = new DroppableJobs(table.sizes);
  }

  /** Frees the metadata that only lower feature levels need. */
  setLevel(level: number): void {
    if (queueRulesAt(level).dropsData === "on-demand") this.droppable.byKey = null;
  }

  indexOf(queue: string): JobIndex | null {
    return this.byName.get(queue)?.index ?? null;
  }

  /**
   * Updates the metadata for a write, or for a deletion if `value` is null. Must be called before
   * the key table is changed.
   */
  beforeWrite(key: string, value: Uint8Array | null): void {
    if (!key.startsWith(queuesPrefix)) return;
    const index = this.#last?.index;
    if (index != null && index.staleCount > staleGroupsMax) index.refresh();
    const stored = this.#table.valueViewOf(key);
    if (stored !== undefined) this.count(key, stored, -1);
    if (value !== null) this.count(key, value, 1);
  }

  /**
   * Accounts for a key that is added (`by` is 1) or removed (`by` is -1). This method does not read
   * the key table, so it is safe to call while a snapshot is loading.
   */
  count(key: string, value: Uint8Array, by: 1 | -1): void {
    const queue = this.#queueOf(key);
    if (queue === null) return;
    const kind = queueKindOf(key, queue.prefix.length);
    const isCompleted = kind === "id" && isCompletedRecord(value);
    const part = isCompleted ? "completed" : ((kind && usageParts[kind]) ?? "other");
    queue[part] += by * itemBytes(key.length, value.length);
    queue.keyCount += by;
    if (isCompleted) this.#countCompleted(key, value, by);
    else if (kind !== null) this.#updateIndex(queue, { kind, key, value }, by);
    if (queue.index?.groups.size === 0) queue.index = null;
    if (queue.keyCount > 0) return;
    this.byName.delete(queue.name);
    this.#last = null;
  }

  #queueOf(key: string): Queue | null {
    if (this.#last !== null && key.startsWith(this.#last.prefix)) return this.#last;
    const name = queueNameOf(key);
    if (name === undefined) return null;
    let queue = this.byName.get(name);
    if (queue === undefined) {
      const prefix = queuesPrefix + name + nameEnd;
      const usage = { open: 0, failed: 0, completed: 0, other: 0 };
      queue = { name, prefix, ...usage, keyCount: 0, oldIndexKeys: 0, index: null };
      this.byName.set(name, queue);
    }
    this.#last = queue;
    return queue;
  }

  #countCompleted(key: string, value: Uint8Array, by: 1 | -1): void {
    const record = new RecordFields(value);
    const bytes = droppableBytesIn(record);
    if (bytes > 0) this.droppable.count({ key, record, bytes }, by);
  }

  #indexFor(queue: Queue): JobIndex {
    queue.index ??= new JobIndex(this.#table, queue.name);
    return queue.index;
  }

  #updateIndex(
    queue: Queue,
    { kind, key, value }: { kind: QueueKeyKind; key: string; value: Uint8Array },
    by: number,
  ): void {
    if (kind === "ranked" || kind === "grouped") {
      const index = this.#indexFor(queue);
      const position = parseWaiting(index.keys, key);
      const part = isLaterKey(index.keys, key) ? "later" : "ready";
      if (position !== null) index.countQueued(position, part, by);
    } else if (kind === "groupedRunning") {
      const index = this.#indexFor(queue);
      const { group } = parseRunning(index.keys, key);
      if (group !== undefined) index.countRunning(group, by);
    } else if (kind === "failed") {
      const record = new RecordFields(value);
      const group = record.text("group");
      if (!group) return;
      const index = this.#indexFor(queue);
      const id = key.slice(index.keys.failed.length);
      index.countFailed(formatGroup(group), timedNameKey("", finishedAtOf(record) ?? 0, id), by);
    } else if (kind === "pausedGroup") {
      const index = this.#indexFor(queue);
      const group = key.slice(index.keys.pausedGroup.length);
      if (group !== "" && !group.includes("~")) index.setPaused(group, by > 0);
    } else if ((oldIndexKinds as readonly string[]).includes(kind)) queue.oldIndexKeys += by;
  }
}
