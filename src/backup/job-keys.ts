/**
 * The names of a queue's keys contain deadlines (store/schedule.ts), which mean something only in their own store. A restore and an
 * import correct them.
 *
 *    running job   Without a clock key, its lease ends at once: its deadline is a cluster time of the saved store.
 *    any job       It keeps its time of day. The name changes only if real time and time of day differ in one of the two stores.
 *    id of a job   Its value is the stamp by which the job is found, so it changes with the name.
 */

import { emptyBytes, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { firstLevelLimits, putOperation, type TxnOperation } from "../store/operations/command.ts";
import {
  cutAtTimes,
  formatPointer,
  isRunningKind,
  parsePointer,
  parseQueueKey,
  pointerBytesMax,
  type QueueKey,
  type QueueKeyKind,
  queueKeysOf,
  timeOfStamp,
  withTime,
} from "../store/operations/queue-keys.ts";
import { realTimeMin } from "../store/operations/time.ts";
import { formatDue } from "../store/operations/timed-command.ts";
import type { Destination } from "./destination.ts";
import { canRunLimits, canWakeWorkers } from "./older-levels.ts";

/** A worker watches only the jobs that wait. */
const unwatchedKinds: readonly QueueKeyKind[] = [
  "running",
  "groupedRunning",
  "trigger",
  "groupedTrigger",
];

const fourthLevelKinds: readonly QueueKeyKind[] = [
  "limits",
  "grouped",
  "groupedRunning",
  "groupedTrigger",
];

type Change = { readonly key: string; readonly value: Uint8Array | null };

export class JobKeys {
  /** Whether a job of a group was written or deleted. */
  hasChangedGroups = false;
  readonly #destination: Destination;
  /** Queues of feature level 2. The clock key carries cluster time into another store. */
  readonly #withClock = new Set<string>();
  readonly #unwatched = new Set<string>();
  /** A written queue that has limits or groups, if any. */
  #withLimits: string | undefined;
  #isLevelTooLow = false;
  #leadMs: Promise<number> | null = null;

  constructor(destination: Destination) {
    this.#destination = destination;
  }

  /** Returns the changes with their new values, and the new names of the keys that need one. `savedLeadMs`: see `BackupSource.leadMs`. */
  async correct<Item extends Change>(
    given: readonly Item[],
    savedLeadMs: number,
  ): Promise<{ readonly changes: readonly Item[]; readonly names: ReadonlyMap<string, string> }> {
    const changes = [...given];
    const names = new Map<string, string>();
    for (const [at, change] of given.entries()) {
      const { key, value } = change;
      const parsed = parseQueueKey(key);
      if (value === null || parsed === null) continue;
      const name = await this.#nameOf(key, parsed, savedLeadMs);
      if (name !== key) names.set(key, name);
      if (parsed.kind !== "id" || value.length > pointerBytesMax) continue;
      const position = parsePointer(toBinaryString(value));
      if (position === null) continue;
      const due = await this.#shift(timeOfStamp(position.stamp), savedLeadMs);
      const pointer = formatPointer({ ...position, stamp: withTime(position.stamp, due) });
      changes[at] = { ...change, value: fromBinaryString(pointer) };
    }
    return { changes, names };
  }

  get warnings(): readonly string[] {
    if (!this.#isLevelTooLow) return [];
    return [
      "below feature level 4, the limits of queues do not apply, and no job of a group starts; run `cluster upgrade`",
    ];
  }

  onWritten(changes: readonly Change[]): void {
    for (const { key, value } of changes) {
      const parsed = parseQueueKey(key);
      if (parsed === null) continue;
      const { kind, queue } = parsed;
      if (kind === "grouped" || kind === "groupedRunning") this.hasChangedGroups = true;
      if (value === null) continue;
      if (unwatchedKinds.includes(kind)) this.#unwatched.add(queue);
      if (fourthLevelKinds.includes(kind)) this.#withLimits = queue;
    }
  }

  /** Finds out whether the cluster can run the queues that were written. It writes nothing. */
  async checkLevel(): Promise<void> {
    if (this.#withLimits === undefined) return;
    this.#isLevelTooLow = !(await canRunLimits(this.#destination, this.#withLimits));
  }

  /** Tells idle workers that their queue has got schedules or running jobs. The signal key is deleted again, so the store equals its input. */
  async wakeWorkers(): Promise<void> {
    if (!canWakeWorkers(this.#destination)) return;
    const send = (success: TxnOperation[]) =>
      this.#destination.expect(
        { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] },
        "transacted",
      );
    const keys = Array.from(this.#unwatched, (queue) => queueKeysOf(queue).restored);
    while (keys.length > 0) {
      const part = keys.splice(0, firstLevelLimits.txnOperationsMax);
      await send(part.map((key) => putOperation(key, emptyBytes)));
      await send(part.map((key) => ({ kind: "delete", key })));
    }
  }

  async #nameOf(key: string, parsed: QueueKey, savedLeadMs: number): Promise<string> {
    const { queue, kind } = parsed;
    if (kind === "clock") this.#withClock.add(queue);
    const times = cutAtTimes(key, parsed);
    if (times === null) return key;
    const { head, due, middle, earlierDue, tail } = times;
    const shifted = async (time: string): Promise<string> =>
      time && formatDue(await this.#shift(timeOfStamp(time), savedLeadMs));
    const endsNow =
      isRunningKind(kind) && timeOfStamp(due) < realTimeMin && !this.#withClock.has(queue);
    const newDue = endsNow ? formatDue(0) : await shifted(due);
    return head + newDue + middle + (await shifted(earlierDue)) + tail;
  }

  /** A deadline in cluster time is not shifted. */
  async #shift(due: number, savedLeadMs: number): Promise<number> {
    if (due < realTimeMin) return due;
    this.#leadMs ??= this.#destination.source.leadMs();
    return Math.max(realTimeMin, due - savedLeadMs + (await this.#leadMs));
  }
}
