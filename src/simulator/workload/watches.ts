/**
 * Watchers with random prefixes. Their events must be exactly the changes in the committed log:
 * each change once, in order, and nothing else. A watcher that stops is continued by another
 * process.
 */

import { type Revision, revision as toRevision } from "../../base/ids.ts";
import { between, type Random } from "../../base/random.ts";
import type { WatchEnded } from "../../client/watch-client.ts";
import type { KeyVersion } from "../../store/command.ts";
import { Violation } from "../checkers/invariants.ts";
import { valuesEqual } from "../checkers/store-model.ts";
import type { SimWatcher } from "../client.ts";
import { pick } from "../distributions.ts";
import type { StoreWorld } from "../store-world.ts";

type WatchState = {
  readonly number: number;
  readonly prefix: string;
  readonly readDelayMs: number;
  watcher: SimWatcher;
  /** All events before this revision were delivered. */
  next: Revision;
  /** The watcher was opened after the current revision, and nothing has arrived yet. */
  startsLater: boolean;
};

const prefixes = ["", "key-", "key-0", "count-", "nothing"];

export class WatchWorkload {
  readonly #world: StoreWorld;
  readonly #watches: WatchState[] = [];

  constructor(world: StoreWorld) {
    this.#world = world;
    const random = world.randomStream("watchers");
    const count = random.below(4);
    for (let number = 1; number <= count; number++) this.#add(number, random);
  }

  #add(number: number, random: Random): void {
    const prefix = pick(random, prefixes);
    const readDelayMs = random.below(3) === 0 ? between(random, { min: 1, max: 3000 }) : 0;
    const next = toRevision(random.below(2) === 0 ? 1 : between(random, { min: 1, max: 60 }));
    const watcher = this.#world.cluster.watcher({ prefix, readDelayMs, from: next });
    const watch = { number, prefix, readDelayMs, next, watcher, startsLater: this.#isLater(next) };
    this.#watches.push(watch);
    this.#attachHandlers(watch);
  }

  #attachHandlers(watch: WatchState): void {
    watch.watcher.onEvents = (events, next) => this.#onEvents(watch, events, next);
    watch.watcher.onEnded = (ended) => this.#onEnded(watch, ended);
  }

  /** A watcher whose next revision is compacted continues at the first available one. */
  #onEnded(watch: WatchState, ended: WatchEnded): void {
    if (ended.kind === "replaced") {
      if (watch.startsLater) return this.#reopen(watch);
      const what = `watcher ${watch.number} at revision ${watch.next} found another store`;
      throw new Violation("I25", `${what}: ${JSON.stringify(ended.by)}`);
    }
    const { first } = ended;
    if (first <= watch.next) {
      const what = `watcher ${watch.number} received "compacted" for revision ${watch.next}`;
      throw new Violation("I25", `${what}, but revision ${first} is available`);
    }
    this.#world.coverage.add("watches-compacted");
    watch.next = first;
    this.#reopen(watch);
  }

  #reopen(watch: WatchState): void {
    this.#addCounts(watch);
    watch.watcher.close();
    const { prefix, readDelayMs, next } = watch;
    watch.watcher = this.#world.cluster.watcher({ prefix, readDelayMs, from: next });
    watch.startsLater = this.#isLater(next);
    this.#attachHandlers(watch);
  }

  #isLater(next: Revision): boolean {
    return next - 1 > this.#world.storeModel.revision;
  }

  clients(): readonly SimWatcher[] {
    return this.#watches.map(({ watcher }) => watcher);
  }

  /** Stops one watcher and continues it in another process. */
  restartOne(random: Random): void {
    if (this.#watches.length === 0) return;
    const watch = pick(random, this.#watches);
    this.#world.coverage.add("watch-restarts");
    this.#reopen(watch);
  }

  /** Describes a watcher that has not received all committed changes, or null. */
  progressProblem(): string | null {
    const { revision } = this.#world.storeModel;
    const behind = this.#watches.find(({ next }) => next <= revision);
    if (behind === undefined) return null;
    return `watcher ${behind.number} has received the changes up to revision ${behind.next - 1} of ${revision}`;
  }

  collectCounts(): void {
    for (const watch of this.#watches) this.#addCounts(watch);
  }

  #addCounts({ watcher }: WatchState): void {
    const { nodeSwitches, gaps, duplicates } = watcher.core.counters;
    const { coverage } = this.#world;
    coverage.add("watch-moves", nodeSwitches);
    coverage.add("watch-gaps", gaps);
    coverage.add("watch-repeats", duplicates);
  }

  #onEvents(watch: WatchState, events: readonly KeyVersion[], next: Revision): void {
    const { storeModel } = this.#world;
    const from = watch.next;
    // An empty batch without progress.
    if (next === from && events.length === 0) return;
    const { revision } = storeModel;
    if (next - 1 > revision) {
      const what = `watcher ${watch.number} received revision ${next - 1}`;
      throw new Violation("I25", `${what}, but the last committed one is ${revision}`);
    }
    const expected = storeModel.changesIn(watch.prefix, { from, to: next - 1 });
    const actual = events.toSorted(byRevisionAndKey);
    for (let at = 0; at < Math.max(expected.length, actual.length); at++) {
      const [is, should] = [actual[at], expected[at]];
      if (valuesEqual(is, should)) continue;
      const what = `watcher ${watch.number} of "${watch.prefix}", revisions ${from} to ${next - 1}`;
      throw new Violation(
        "I25",
        `${what}: received ${formatChange(is)} instead of ${formatChange(should)}`,
      );
    }
    if (events.some(({ revision }, at) => revision < (events[at - 1]?.revision ?? 0)))
      throw new Violation("I25", `watcher ${watch.number} received revisions out of order`);
    watch.next = next;
    watch.startsLater = false;
    const deletions = events.filter(({ value }) => value === null).length;
    this.#world.coverage.add("watch-events", events.length);
    this.#world.coverage.add("watch-deletions", deletions);
  }
}

/** The order of keys within one revision is not specified. */
const byRevisionAndKey = (a: KeyVersion, b: KeyVersion): number =>
  a.revision - b.revision || (a.key < b.key ? -1 : a.key > b.key ? 1 : 0);

const formatChange = (change: KeyVersion | undefined): string =>
  change === undefined
    ? "nothing"
    : `${change.value === null ? "a deletion" : `${change.value.length} bytes`} of "${change.key}" at ${change.revision}`;
