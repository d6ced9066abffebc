/**
 * A test store with a single queue whose jobs are numbers. Each command advances the time by 1 ms.
 */
import { expect } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { queueKeysOf } from "../../../src/operations/queues/queue-keys.ts";
import { SessionStore } from "./session-store.ts";

export const keys = queueKeysOf("q");
export const plainRank = 2 ** 31;
export const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

export type Job = { id: number; group?: string; priority?: number; delayMs?: number };

export class Queue extends SessionStore {
  run(...success) {
    const compare = { kind: "and", operands: [] };
    const reply = this.write({ kind: "txn", compare, success, failure: [] });
    while (this.store.slices.hasWork) this.store.slices.advance();
    expect(reply.kind).toBe("transacted");
    return reply.replies;
  }

  /** Adds the jobs to the queue and returns their keys. */
  add(jobs: Job[]): string[] {
    const steps = jobs.map(({ id, group, priority = 0, delayMs = 0 }) => {
      const isPlain = group === undefined && priority === 0;
      const prefix = group === undefined ? (isPlain ? keys.waiting : keys.ranked) : keys.grouped;
      const rank = isPlain ? undefined : plainRank + priority;
      const value = encodeUtf8(String(id));
      return {
        kind: "schedule",
        prefix,
        clock: keys.clock,
        unique: "",
        delayMs,
        value,
        rank,
        group,
      };
    });
    const added: string[] = [];
    while (steps.length > 0)
      for (const { items } of this.run(...steps.splice(0, 2000))) added.push(items[0].key);
    return added;
  }

  setLimits(limits: object): void {
    this.write(putOperation(keys.limits, encodeUtf8(JSON.stringify(limits))));
  }

  setLevel(level: number): void {
    this.machine.setLevel(level);
  }

  takeStep(
    limit: number,
    fields: object = { ranked: keys.ranked, label: "0~w", withGroups: true },
  ) {
    const step = { kind: "take", prefix: keys.waiting, into: keys.running, clock: keys.clock };
    return { ...step, delayMs: 9e6, limit, ...fields };
  }

  take(limit: number, fields?: object) {
    const [reply] = this.run(this.takeStep(limit, fields));
    return { ...reply, ids: reply.items.map(({ value }) => Number(toBinaryString(value))) };
  }

  keysBelow(prefix: string): string[] {
    return [...this.store.keys.keysFrom(prefix)].filter((key) => key.startsWith(prefix));
  }
}
