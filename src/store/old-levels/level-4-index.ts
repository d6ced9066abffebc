/**
 * The stored index of a queue's groups, used only at feature level 4. Each group with a due job has
 * one key under `turn/`. The groups with a free slot are sorted by the rank of their first job and
 * then by round-robin position. "take" can therefore find the next job without scanning past full
 * groups.
 *
 * The store updates the index in every transaction that writes or deletes a job's key. As a result,
 * a worker can finish a job with a plain delete, and no client can forget to update the index. The
 * index consists of ordinary keys, so snapshots and backups include it. "take" verifies each index
 * key before relying on that key.
 *
 * Only old data needs this file: a node replays each log entry with the rules of the entry's level.
 * Its behavior must never change (tests/unit/store/released-rules.test.ts).
 */
import { emptyBytes, fromBinaryString, toBinaryString } from "../../base/bytes.ts";
import { noLease } from "../../operations/command.ts";
import { queueNameOf } from "../../operations/queues/names-in-keys.ts";
import {
  formatTurn,
  type GroupTurn,
  isGroupOfSchedule,
  type JobPosition,
  parseTurn,
  parseWaiting,
  placePrefix,
  positionOfRunning,
  type QueueKeys,
  queueKeysOf,
  readyPrefix,
} from "../../operations/queues/queue-keys.ts";
import { decodeLimits, type QueueLimits } from "../../operations/queues/queue-limits.ts";
import { formatDue, rankedLater, rankMax } from "../../operations/queues/timed-steps.ts";
import type { QueueView } from "../queues/queue-view.ts";

export type ReadyJob = JobPosition & {
  readonly key: string;
  readonly value: Uint8Array;
  readonly rank: number;
};

/**
 * A queue's round-robin counters. A *turn* is a sequence number that orders the groups in the round
 * robin. `last` is the most recently assigned turn, and `plain` is the turn of the ungrouped jobs.
 */
export type LastTurns = { last: number; plain: number };

const turnsPattern = /^([0-9a-f]{12}) ([0-9a-f]{12})$/;
const turnBytesMax = 1024;

export class GroupIndex {
  readonly keys: QueueKeys;
  readonly limits: QueueLimits;
  readonly #view: QueueView;

  constructor(view: QueueView, queue: string) {
    this.#view = view;
    this.keys = queueKeysOf(queue);
    this.limits = decodeLimits(view.peek(this.keys.limits)?.value);
  }

  /**
   * The `order` value to store for a group that has reached its concurrency limit. The value is the
   * current limit itself. If a group's stored `order` is lower, the limit has been raised since the
   * group reached it.
   */
  get fullOrder(): number {
    return this.limits.runningPerGroup ?? rankMax;
  }

  /** Returns the number of free slots in a group. It can be negative after the limit is lowered. */
  freeSlotsOf(group: string): number {
    const limit = isGroupOfSchedule(group) ? 1 : this.limits.runningPerGroup;
    if (limit === undefined) return Number.POSITIVE_INFINITY;
    return limit - this.#view.countBelow(placePrefix(this.keys, group));
  }

  /** Yields a group's due jobs in the order in which they should start. */
  *jobsOf(group: string): Generator<ReadyJob, undefined> {
    const prefix = readyPrefix(this.keys, group);
    for (const key of this.#view.keysFrom(prefix)) {
      if (!key.startsWith(prefix)) return;
      const value = this.#view.peek(key)?.value;
      const position = value && parseWaiting(this.keys, key);
      if (position) yield { stamp: position.stamp, rank: position.rank!, group, key, value };
    }
  }

  /** Returns a group's index entry, or null if the group has no key under `turn/`. */
  turnOf(group: string): GroupTurn | null {
    const rest = this.#textOf(this.keys.group + group);
    const turn = parseTurn(rest);
    return turn?.group === group && this.#view.peek(this.keys.turns + rest) ? turn : null;
  }

  readTurns(): LastTurns {
    const [, last = "0", plain = "0"] = turnsPattern.exec(this.#textOf(this.keys.lastTurns)) ?? [];
    return { last: Number.parseInt(last, 16), plain: Number.parseInt(plain, 16) };
  }

  writeTurns({ last, plain }: LastTurns): void {
    this.#put(this.keys.lastTurns, `${formatDue(last)} ${formatDue(plain)}`);
  }

  /**
   * Brings one group's index keys up to date. The group keeps its round-robin turn unless `newTurn`
   * is given.
   */
  update(group: string, newTurn?: number): void {
    const { keys } = this;
    const before = this.turnOf(group);
    const first = this.jobsOf(group).next().value;
    const turn = first && (newTurn ?? before?.turn ?? this.#nextTurn());
    const after = first && this.#entryOf(group, { rank: first.rank, turn: turn! });
    const rest = after && formatTurn(after);
    if (before !== null && formatTurn(before) === rest) return;
    if (before !== null) this.#view.delete(keys.turns + formatTurn(before));
    if (rest === undefined) {
      this.#deleteIfPresent(keys.group + group);
      return;
    }
    this.#put(keys.turns + rest, "");
    this.#put(keys.group + group, rest);
    if (before?.state === "full" && after?.state === "open") this.#put(keys.wake, "");
  }

  /** Fixes or deletes a key under `turn/` that is outdated or invalid. */
  repair(key: string): void {
    const rest = key.slice(this.keys.turns.length);
    const group = parseTurn(rest)?.group;
    if (group !== undefined) this.update(group);
    if (group === undefined || this.#textOf(this.keys.group + group) !== rest)
      this.#deleteIfPresent(key);
  }

  /**
   * Updates the index after job keys have changed. `changed` lists the affected keys of this queue.
   * `newTurns` holds the new round-robin position of each group that has started a job.
   */
  onJobsChanged(changed: readonly string[], newTurns?: ReadonlyMap<string, number>): void {
    const view = this.#view;
    const { keys } = this;
    const groups = new Set<string>();
    // Renewing a job deletes one key and writes another, but the job keeps its concurrency slot.
    // The changes are therefore collected per slot and not per key.
    const places = new Map<string, { readonly group: string; readonly isHeld: boolean }>();
    for (const key of changed) {
      const isRunning = key.startsWith(keys.groupedRunning);
      if (!isRunning && !key.startsWith(keys.grouped)) continue;
      const position = isRunning ? positionOfRunning(keys, key) : parseWaiting(keys, key);
      if (position?.group === undefined) continue;
      const { group, stamp } = position;
      // If a schedule forbids overlapping runs, its job keeps its concurrency slot while it waits
      // for a retry.
      if (!isRunning && !key.startsWith(keys.grouped + rankedLater)) groups.add(group);
      else if (isRunning || isGroupOfSchedule(group)) {
        const place = placePrefix(keys, group) + stamp;
        const isHeld = places.get(place)?.isHeld === true || view.peek(key) !== undefined;
        places.set(place, { group, isHeld });
      }
    }
    for (const [place, { group, isHeld }] of places) {
      // If the key that marks the slot as occupied already exists, the group needs no update. This
      // happens when a job is renewed, or when an import has already written that key.
      if (isHeld && view.peek(place) !== undefined) continue;
      if (isHeld) this.#put(place, "");
      else this.#deleteIfPresent(place);
      groups.add(group);
    }
    for (const group of groups) this.update(group, newTurns?.get(group));
    const { running } = this.limits;
    const wasFull = running !== undefined && view.countCommitted(keys.anyRunning) >= running;
    if (wasFull && view.countBelow(keys.anyRunning) < running) this.#put(keys.wake, "");
  }

  #entryOf(group: string, { rank, turn }: Readonly<Record<"rank" | "turn", number>>): GroupTurn {
    if (this.freeSlotsOf(group) > 0) return { state: "open", order: rank, turn, group };
    const order = isGroupOfSchedule(group) ? rankMax : this.fullOrder;
    return { state: "full", order, turn, group };
  }

  #nextTurn(): number {
    const turns = this.readTurns();
    turns.last += 1;
    this.writeTurns(turns);
    return turns.last;
  }

  #textOf(key: string): string {
    const value = this.#view.peek(key)?.value;
    return value === undefined || value.length > turnBytesMax ? "" : toBinaryString(value);
  }

  #put(key: string, text: string): void {
    this.#view.put(key, text === "" ? emptyBytes : fromBinaryString(text), noLease);
  }

  #deleteIfPresent(key: string): void {
    if (this.#view.peek(key) !== undefined) this.#view.delete(key);
  }
}

/** Updates the indexes of the queues whose jobs the transaction has changed so far. */
export function updateQueues(view: QueueView): void {
  const changed = view.jobKeys.splice(0);
  if (changed.length === 0) return;
  const byQueue = new Map<string, string[]>();
  for (const key of changed) {
    const queue = queueNameOf(key)!;
    if (!byQueue.has(queue)) byQueue.set(queue, []);
    byQueue.get(queue)!.push(key);
  }
  for (const [queue, keys] of byQueue) new GroupIndex(view, queue).onJobsChanged(keys);
}
