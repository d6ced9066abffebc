/**
 * Simulated client processes that each run several watches. A watch must deliver exactly the
 * changes in the committed log, once each and in order. It may omit a put of a cache entry whose
 * value has left the history.
 *
 * A consumer stops at random changes, even in the middle of a transaction, and resumes from its
 * cursor in the same process or a new one. A mirror lists its keys and then watches them, and must
 * match the store at every revision. Some watches take joined messages whole, as subscribers do, and
 * the others ask for them one by one, as plain watches do.
 */

import { must } from "../../../../src/base/assert.ts";
import {
  nextRevision,
  noStore,
  type Revision,
  revision as toRevision,
} from "../../../../src/base/ids.ts";
import { between, type Random } from "../../../../src/base/random.ts";
import { nextPage } from "../../../../src/client/pages.ts";
import type { KnownStore } from "../../../../src/client/stores/known-store.ts";
import type { WatchEnded } from "../../../../src/client/watches/watch.ts";
import {
  type CursorChange,
  parseCursor,
  toRevisions,
  type WatchStart,
} from "../../../../src/client/watches/watch-cursor.ts";
import {
  type KeyVersion,
  type ListOperation,
  listAllKeys,
} from "../../../../src/operations/command.ts";
import type { KeyFilter } from "../../../../src/operations/key-filter.ts";
import { withoutTimes } from "../../../../src/operations/key-timestamps.ts";
import type { SimClient, SimWatch } from "../../../../src/simulator/client.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { Violation } from "../checkers/invariants.ts";
import { splitJoined, valuesEqual } from "../checkers/store-model.ts";
import type { StoreWorld } from "../store-world.ts";

type Process = { client: SimClient; readonly consumers: Consumer[] };

type Consumer = {
  readonly name: string;
  readonly owner: Process;
  readonly filter: KeyFilter;
  readonly readDelayMs: number;
  readonly takesJoined: boolean;
  /** The current watch, or null while a mirror is listing its keys. */
  watch: SimWatch | null;
  /** The position at which the consumer's next watch starts. */
  start: WatchStart;
  /** The changes from revision `start.from` that have already been consumed. */
  consumed: readonly KeyVersion[];
  /** True if the watch was opened at a future revision and has not received anything yet. */
  startsLater: boolean;
  /** The store that the client was using when the current watch first made progress. */
  store: KnownStore | null;
  /** A mirror's own keys, and the model's keys at the same revision. Null for a plain watch. */
  readonly mirror: { readonly own: Keys; readonly model: Keys } | null;
};

type Keys = Map<string, KeyVersion>;

const filters: readonly KeyFilter[] = [
  ...["", "key-", "key-", "key-0", "count-", "nothing"].map((prefix) => ({
    prefix,
    isExact: false,
  })),
  ...["key-1", "count-1", "key-"].map((prefix) => ({ prefix, isExact: true })),
];

const channelFilters: readonly KeyFilter[] = [
  { prefix: "~boat-channel/", isExact: false },
  { prefix: "~boat-channel/news/", isExact: true },
];

export class WatchWorkload {
  readonly #world: StoreWorld;
  readonly #random: Random;
  readonly #messageRandom: Random;
  readonly #processes: Process[] = [];

  constructor(world: StoreWorld) {
    this.#world = world;
    this.#random = world.randomStream("watchers");
    this.#messageRandom = world.randomStream("watchers of messages");
    for (let count = this.#random.below(3); count > 0; count--) {
      const owner: Process = { client: world.cluster.client(), consumers: [] };
      this.#processes.push(owner);
      for (let more = this.#random.below(4); more >= 0; more--) this.#add(owner);
    }
  }

  clients(): readonly SimClient[] {
    return this.#processes.map(({ client }) => client);
  }

  /** Stops a random process and resumes its watches in a new one. */
  restartOne(random: Random): void {
    if (this.#processes.length === 0) return;
    const owner = pick(random, this.#processes);
    const old = owner.client;
    this.#world.coverage.add("watch-restarts");
    this.#addCounts(owner);
    owner.client = this.#world.cluster.client();
    old.close();
    for (const consumer of owner.consumers) if (consumer.watch !== null) this.#open(consumer);
  }

  /**
   * Describes a watch that has not received all committed changes, or returns null if all have
   * caught up.
   */
  progressProblem(): string | null {
    const { revision } = this.#world.storeModel;
    const behind = this.#processes
      .flatMap(({ consumers }) => consumers)
      .find(({ start, watch }) => watch === null || start.from <= revision);
    if (behind === undefined) return null;
    return `${behind.name} has received the changes up to revision ${behind.start.from - 1} of ${revision}`;
  }

  collectCounts(): void {
    for (const owner of this.#processes) this.#addCounts(owner);
  }

  #add(owner: Process): void {
    const random = this.#random;
    const drawn = pick(random, filters);
    const filter = pick(this.#messageRandom, [drawn, drawn, drawn, ...channelFilters]);
    const from = toRevision(random.below(2) === 0 ? 1 : between(random, { min: 1, max: 60 }));
    const isMirror = !filter.isExact && random.below(3) === 0;
    const consumer: Consumer = {
      name: `${isMirror ? "mirror" : "watch"} ${this.#processes.length}.${owner.consumers.length + 1} of "${filter.prefix}"`,
      owner,
      filter,
      readDelayMs: random.below(3) === 0 ? between(random, { min: 1, max: 3000 }) : 0,
      takesJoined: this.#messageRandom.below(2) === 0,
      watch: null,
      start: { from, seen: null },
      consumed: [],
      startsLater: false,
      store: null,
      mirror: isMirror ? { own: new Map(), model: new Map() } : null,
    };
    owner.consumers.push(consumer);
    if (isMirror) this.#listLater(consumer);
    else this.#open(consumer);
  }

  #open(consumer: Consumer): void {
    const { filter, readDelayMs, takesJoined, start } = consumer;
    consumer.startsLater = start.from - 1 > this.#world.storeModel.revision;
    consumer.store = null;
    consumer.watch = consumer.owner.client.watch(
      { ...filter, from: start.from, reportsProgress: true, takesJoined },
      {
        readDelayMs,
        onEvents: (events, next) => {
          consumer.store ??= consumer.owner.client.store;
          this.#onEvents(consumer, takesJoined ? this.#split(events) : events, next);
        },
        onEnded: (ended) => this.#onEnded(consumer, ended),
      },
    );
  }

  #split(events: readonly KeyVersion[]): readonly KeyVersion[] {
    return events.flatMap((event) => {
      const count = event.created === event.revision ? event.version : 1;
      if (count > 1) this.#world.coverage.add("joined-writes-watched");
      return splitJoined(event, count);
    });
  }

  #listLater(consumer: Consumer): void {
    const first = { ...listAllKeys, prefix: consumer.filter.prefix, includeValues: true };
    consumer.watch = null;
    consumer.mirror?.own.clear();
    this.#world.cluster.clock.after(between(this.#random, { min: 1, max: 500 }), () =>
      this.#list(consumer, { ...first, limit: pick(this.#random, [3, first.limit]) }),
    );
  }

  #list(consumer: Consumer, operation: ListOperation): void {
    const { own, model } = must(consumer.mirror, "only a mirror lists");
    consumer.owner.client.submit(operation, {
      timeoutMs: 1000,
      onResult: (result) => {
        if (result.kind !== "committed" || result.reply.kind !== "listed")
          return this.#listLater(consumer);
        const { items, revision } = result.reply;
        apply(own, items);
        const next = nextPage(operation, result.reply);
        if (next !== null) return this.#list(consumer, next);
        model.clear();
        apply(model, this.#committed(consumer, { from: 1, to: revision }));
        this.#checkMirror(consumer, revision);
        consumer.start = { from: nextRevision(revision), seen: null };
        this.#open(consumer);
      },
    });
  }

  /**
   * Handles a watch that has ended. If its next revision was compacted, a plain watch resumes at
   * the first available revision, and a mirror lists its keys again.
   */
  #onEnded(consumer: Consumer, ended: WatchEnded): void {
    const { name, start } = consumer;
    if (ended.kind !== "compacted") {
      if (ended.kind === "replaced" && consumer.startsLater) return this.#open(consumer);
      // A store without an ID looks like a different store once all nodes that the client has heard
      // from have new data folders (docs/internals/protocol.md). This requires at least two wiped
      // nodes. The store may get its ID before the client hears from it again.
      const isUnnamed =
        ended.kind === "replaced" &&
        ended.by.kind === "other-store" &&
        (ended.by.id === noStore || consumer.store?.id === noStore);
      if (isUnnamed && this.#world.coverage.get("disks-wiped") >= 2) return this.#open(consumer);
      throw new Violation(
        "I25",
        `${name} at revision ${start.from} ended: ${JSON.stringify(ended)}`,
      );
    }
    if (ended.first <= start.from) {
      const what = `${name} received "compacted" for revision ${start.from}`;
      throw new Violation("I25", `${what}, but revision ${ended.first} is available`);
    }
    this.#world.coverage.add("watches-compacted");
    if (consumer.mirror !== null) return this.#listLater(consumer);
    consumer.start = { from: ended.first, seen: null };
    consumer.consumed = [];
    this.#open(consumer);
  }

  #onEvents(consumer: Consumer, events: readonly KeyVersion[], next: Revision): void {
    const { start, name, consumed } = consumer;
    if (next === start.from && events.length === 0) return;
    const { coverage, storeModel } = this.#world;
    if (next - 1 > storeModel.revision) {
      const what = `${name} received revision ${next - 1}`;
      throw new Violation("I25", `${what}, but the last committed one is ${storeModel.revision}`);
    }
    const revisions = toRevisions(events, start);
    const received = [...consumed, ...revisions.flat().map(withoutCursor)];
    const committed = this.#committed(consumer, { from: start.from, to: next - 1 });
    const expected = committed.filter(
      (change) =>
        !storeModel.isForgotten(change) ||
        received.some((one) => byRevisionAndKey(one, change) === 0),
    );
    checkChanges(name, received, expected);
    coverage.add("watch-puts-omitted", committed.length - expected.length);
    coverage.add("watch-events", events.length);
    coverage.add("watch-deletions", events.filter(({ value }) => value === null).length);
    consumer.startsLater = false;
    consumer.start = { from: next, seen: null };
    consumer.consumed = [];
    for (const changes of revisions) {
      const { revision } = changes[0]!;
      if (consumer.mirror !== null) {
        apply(consumer.mirror.own, changes.map(withoutCursor));
        apply(
          consumer.mirror.model,
          expected.filter((change) => change.revision === revision),
        );
        this.#checkMirror(consumer, revision);
      } else if (this.#canStopIn(changes) && this.#random.below(changes.length > 1 ? 4 : 100) === 0)
        return this.#stopIn(consumer, changes, revision === start.from ? consumed : []);
    }
  }

  /** A resumed watch repeats the whole revision if it omits a put that came before the cursor. */
  #canStopIn(changes: readonly KeyVersion[]): boolean {
    return !changes.some(({ key, value }) => value !== null && this.#world.storeModel.isEntry(key));
  }

  /**
   * Stops the watch after a random change within one revision, and resumes from that change's
   * cursor. `earlier` holds the changes from this revision that a previous watch delivered.
   */
  #stopIn(
    consumer: Consumer,
    changes: readonly CursorChange[],
    earlier: readonly KeyVersion[],
  ): void {
    const read = changes.slice(0, 1 + this.#random.below(changes.length));
    const isInside = read.length < changes.length;
    if (isInside) this.#world.coverage.add("watches-resumed-in-a-revision");
    if (isInside && changes.filter(({ key }) => key === read.at(-1)!.key).length > 2)
      this.#world.coverage.add("watches-resumed-in-a-joined-write");
    consumer.start = must(parseCursor(read.at(-1)!.cursor), "a cursor is valid");
    consumer.consumed = isInside ? [...earlier, ...read.map(withoutCursor)] : [];
    consumer.watch?.close();
    this.#open(consumer);
  }

  #checkMirror({ name, mirror }: Consumer, revision: Revision): void {
    const { own, model } = must(mirror, "it is a mirror");
    const keys = new Set([...own.keys(), ...model.keys()]);
    // We ignore timestamps, because a renewal changes the expiry time in a list but produces no
    // watch event.
    const timeless = (version: KeyVersion | undefined) => version && withoutTimes(version);
    // A list leaves out an entry that has changed since the list's revision.
    const isLeftOut = (key: string): boolean =>
      !own.has(key) && this.#world.storeModel.isForgotten(model.get(key)!);
    const wrong = [...keys].find(
      (key) => !isLeftOut(key) && !valuesEqual(timeless(own.get(key)), timeless(model.get(key))),
    );
    this.#world.coverage.add("mirror-revisions");
    if (wrong === undefined) return;
    const what = `${formatChange(own.get(wrong))} instead of ${formatChange(model.get(wrong))}`;
    throw new Violation("I25", `${name} has ${what}, at revision ${revision}`);
  }

  #committed({ filter }: Consumer, range: { from: number; to: number }): readonly KeyVersion[] {
    const changes = this.#world.storeModel.changesIn(filter.prefix, range);
    return filter.isExact ? changes.filter(({ key }) => key === filter.prefix) : changes;
  }

  #addCounts({ client }: Process): void {
    const { nodeSwitches, gaps, duplicates, merges } = client.watchCounters;
    const { coverage } = this.#world;
    coverage.add("watch-moves", nodeSwitches);
    coverage.add("watch-gaps", gaps);
    coverage.add("watch-repeats", duplicates);
    coverage.add("watch-merges", merges);
  }
}

function checkChanges(
  name: string,
  changes: readonly KeyVersion[],
  expected: readonly KeyVersion[],
): void {
  if (changes.some(({ revision }, at) => revision < (changes[at - 1]?.revision ?? 0)))
    throw new Violation("I25", `${name} received revisions out of order`);
  const actual = changes.toSorted(byRevisionAndKey);
  for (let at = 0; at < Math.max(expected.length, actual.length); at++) {
    const [is, should] = [actual[at], expected[at]];
    if (!valuesEqual(is, should))
      throw new Violation(
        "I25",
        `${name} received ${formatChange(is)} instead of ${formatChange(should)}`,
      );
  }
}

function apply(keys: Keys, changes: readonly KeyVersion[]): void {
  for (const change of changes) {
    if (change.value === null) keys.delete(change.key);
    else keys.set(change.key, change);
  }
}

const withoutCursor = ({ cursor: _, ...change }: CursorChange): KeyVersion => change;

/**
 * Orders changes by revision and then by key, because the model does not know the order of the keys
 * within a revision.
 */
const byRevisionAndKey = (a: KeyVersion, b: KeyVersion): number =>
  a.revision - b.revision || (a.key < b.key ? -1 : a.key > b.key ? 1 : 0);

const formatChange = (change: KeyVersion | undefined): string =>
  change === undefined
    ? "nothing"
    : `${change.value === null ? "a deletion" : `${change.value.length} bytes`} of "${change.key}" at ${change.revision}`;
