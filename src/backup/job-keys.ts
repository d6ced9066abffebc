/**
 * The names of a queue's keys contain deadlines (store/schedule.ts), which mean something only in their own store. A restore and an
 * import correct them.
 *
 *    running job   Without a clock key, its lease ends at once: its deadline is a cluster time of the saved store.
 *    delayed job   It keeps its time of day. The name changes only if real time and time of day differ in one of the two stores.
 */
import { realTimeMin } from "../store/operations/time.ts";
import { formatDue } from "../store/operations/timed-command.ts";
import type { Destination } from "./destination.ts";

const clockPattern = /^(queue\/.+?\/:)clock$/s;
const stampPattern =
  /^(queue\/.+?\/:)(running|waiting|waiting_ranked\/later|done|recent)\/([0-9a-f]{12})(-.*)$/s;

export class JobKeys {
  readonly #destination: Destination;
  /** Queues of feature level 2. Their clock key carries their cluster time into another store. */
  readonly #withClock = new Set<string>();
  #leadMs: Promise<number> | null = null;

  constructor(destination: Destination) {
    this.#destination = destination;
  }

  /** Returns the new names of the keys that need one. `savedLeadMs`: see `BackupSource.leadMs`. */
  async rename(keys: readonly string[], savedLeadMs: number): Promise<ReadonlyMap<string, string>> {
    const names = new Map<string, string>();
    for (const key of keys.filter((one) => one.startsWith("queue/"))) {
      const withClock = clockPattern.exec(key)?.[1];
      if (withClock !== undefined) this.#withClock.add(withClock);
      const [, queue, state, hex = "", rest] = stampPattern.exec(key) ?? [];
      if (queue === undefined) continue;
      let due = Number.parseInt(hex, 16);
      if (due >= realTimeMin) {
        this.#leadMs ??= this.#destination.source.leadMs();
        due = Math.max(realTimeMin, due - savedLeadMs + (await this.#leadMs));
      } else if (state === "running" && !this.#withClock.has(queue)) due = 0;
      if (formatDue(due) !== hex) names.set(key, `${queue}${state}/${formatDue(due)}${rest}`);
    }
    return names;
  }
}
