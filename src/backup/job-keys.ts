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
import { realTimeMin } from "../store/operations/time.ts";
import { formatDue } from "../store/operations/timed-command.ts";
import type { Destination } from "./destination.ts";

const clockPattern = /^(queue\/.+?\/:)clock$/s;
const stampPattern =
  /^(queue\/.+?\/:)(running\/|waiting\/|waiting_ranked\/(?:later\/|ready\/[0-9a-f]{8}-)|done\/|recent\/)([0-9a-f]{12})(-.*)$/s;
/** The rest of a running job's stamp has the time at which the job was due. */
const labelPattern = /^(-[0-9a-f]{12}-[0-9a-f]{4}~)([0-9a-f]{12})(~.*)$/s;
/** A worker watches only the jobs that wait. */
const unwatchedPattern = /^(queue\/.+?\/:)(?:running|tick)\//s;
const idKeyPattern = /^queue\/.+?\/:id\//s;
const pointerPattern = /^([0-9a-f]{12})(-[0-9a-f]{12}-[0-9a-f]{4}(?:-[0-9a-f]{8})?)$/;
const pointerBytesMax = 39;

type Change = { readonly key: string; readonly value: Uint8Array | null };

export class JobKeys {
  readonly #destination: Destination;
  /** Queues of feature level 2. Their clock key carries their cluster time into another store. */
  readonly #withClock = new Set<string>();
  readonly #unwatched = new Set<string>();
  #leadMs: Promise<number> | null = null;

  constructor(destination: Destination) {
    this.#destination = destination;
  }

  /** Returns the changes with their new values, and the new names of the keys that need one. `savedLeadMs`: see `BackupSource.leadMs`. */
  async correct<Item extends Change>(
    given: readonly Item[],
    savedLeadMs: number,
  ): Promise<{ readonly changes: readonly Item[]; readonly names: ReadonlyMap<string, string> }> {
    const [changes, names] = [[...given], new Map<string, string>()];
    for (const [at, change] of given.entries()) {
      const { key, value } = change;
      if (value === null || !key.startsWith("queue/")) continue;
      const name = await this.#nameOf(key, savedLeadMs);
      if (name !== key) names.set(key, name);
      if (!idKeyPattern.test(key) || value.length > pointerBytesMax) continue;
      const [, due, rest] = pointerPattern.exec(toBinaryString(value)) ?? [];
      if (due === undefined) continue;
      const pointer = (await this.#shift(due, savedLeadMs)) + rest;
      changes[at] = { ...change, value: fromBinaryString(pointer) };
    }
    return { changes, names };
  }

  onWritten(changes: readonly Change[]): void {
    for (const { key, value } of changes) {
      const queue = value === null ? undefined : unwatchedPattern.exec(key)?.[1];
      if (queue !== undefined) this.#unwatched.add(queue);
    }
  }

  /** Tells idle workers that their queue has got schedules or running jobs. The key does not stay, so the store equals its input. */
  async wakeWorkers(): Promise<void> {
    if (!this.#destination.connection.supports("ranked-jobs")) return;
    const send = (success: TxnOperation[]) =>
      this.#destination.expect(
        { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] },
        "transacted",
      );
    const keys = Array.from(this.#unwatched, (queue) => `${queue}signal/restored`);
    while (keys.length > 0) {
      const part = keys.splice(0, firstLevelLimits.txnOperationsMax);
      await send(part.map((key) => putOperation(key, emptyBytes)));
      await send(part.map((key) => ({ kind: "delete", key })));
    }
  }

  async #nameOf(key: string, savedLeadMs: number): Promise<string> {
    const withClock = clockPattern.exec(key)?.[1];
    if (withClock !== undefined) this.#withClock.add(withClock);
    const [, queue, state, due = "", rest = ""] = stampPattern.exec(key) ?? [];
    if (queue === undefined) return key;
    const isRunning = state === "running/";
    const endsNow =
      isRunning && Number.parseInt(due, 16) < realTimeMin && !this.#withClock.has(queue);
    const start = queue + state + (endsNow ? formatDue(0) : await this.#shift(due, savedLeadMs));
    const [, arrival, earlierDue, label] = (isRunning && labelPattern.exec(rest)) || [];
    if (earlierDue === undefined) return start + rest;
    return start + arrival + (await this.#shift(earlierDue, savedLeadMs)) + label;
  }

  /** Cluster time stays as it is. */
  async #shift(hex: string, savedLeadMs: number): Promise<string> {
    const due = Number.parseInt(hex, 16);
    if (due < realTimeMin) return hex;
    this.#leadMs ??= this.#destination.source.leadMs();
    return formatDue(Math.max(realTimeMin, due - savedLeadMs + (await this.#leadMs)));
  }
}
