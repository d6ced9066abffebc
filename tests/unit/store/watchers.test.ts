/** Tests the events and other messages that a server sends to watchers. */

import { expect, spyOn, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term, revision as toRevision } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  firstLevelLimits,
  type Operation,
  putOperation,
  type TxnOperation,
} from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import type { WatchRequest } from "../../../src/operations/watch-messages.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { LoneReplica, type ReplicaOutput } from "../../support/harness/lone-replica.ts";
import { sweep } from "../../support/harness/sweep.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const receiveWindow = 1 << 20;

const watch = (next: number, parts: Partial<WatchRequest> = {}): WatchRequest => ({
  ...{ id: 5, next: toRevision(next), receiveWindow, prefix: "" },
  ...parts,
});

/** A follower of n2 whose log consists of the entries that the test adds. */
class Follower extends LoneReplica {
  readonly #log: Entry[] = [];
  #sequence = 0;
  #sent = 0;

  constructor() {
    super();
    this.add(encodeCommand({ kind: "register", nonce: 1 }));
  }

  add(body: Uint8Array): void {
    const index = logIndex(this.#log.length + 1);
    this.#log.push({ index, term: term(1), time: millis(0), kind: "command", body });
  }

  put(key: string, value: Uint8Array): void {
    this.addRequest(putOperation(toBinaryString(encodeUtf8(key)), value));
  }

  addRequest(operation: Operation): void {
    this.#sequence += 1;
    const name = { session: 1, sequence: this.#sequence, acknowledged: this.#sequence };
    this.add(encodeCommand({ kind: "request", ...name, operation }));
  }

  /** Delivers the new entries two at a time, and then a heartbeat with the commit index. */
  append(commit = this.#log.length): ReplicaOutput {
    for (; this.#sent < this.#log.length; this.#sent += 2) {
      const previous = { index: logIndex(this.#sent), term: term(this.#sent === 0 ? 0 : 1) };
      const entries = this.#log.slice(this.#sent, this.#sent + 2);
      const append = { kind: "append-request", from: two, to: one, term: term(1) } as const;
      this.receive({ ...append, previous, entries, commitIndex: logIndex(0) });
      this.finishSyncs();
    }
    this.#sent = this.#log.length;
    const beat = {
      kind: "heartbeat",
      clusterTime: millis(0),
      from: two,
      to: one,
      term: term(1),
      round: 1,
    } as const;
    return this.receive({ ...beat, commitIndex: logIndex(commit) });
  }
}

function withPuts(count: number, bytes = 1): Follower {
  const follower = new Follower();
  for (let at = 0; at < count; at++) follower.put(`key-${at}`, new Uint8Array(bytes));
  return follower;
}

const eventRevisions = ({ batches }: ReplicaOutput): readonly number[] =>
  batches.flatMap(({ events }) => events.map(({ revision }) => revision));

/**
 * Returns the revisions of the events that are sent in `first` and in the turns that immediately
 * follow it.
 */
function nextTurns(follower: Follower, first: ReplicaOutput): readonly number[] {
  const indexes = [...eventRevisions(first)];
  for (let turn = 0; turn < 10; turn++) indexes.push(...eventRevisions(follower.wait(0)));
  return indexes;
}

test("changes are sent as soon as they are committed, along with the range of revisions that they cover", () => {
  const follower = withPuts(3);
  follower.append(2);
  const first = follower.watch(watch(1));
  expect(first.batches).toMatchObject([{ from: 1, to: 2, current: 2 }]);
  expect(eventRevisions(first)).toEqual([2]);
  const second = follower.append(4);
  expect(second.batches).toMatchObject([{ from: 3, to: 4 }]);
  expect(eventRevisions(second)).toEqual([3, 4]);
});

test("only keys with the prefix are sent, and progress without events is sent only on request", () => {
  const follower = withPuts(3);
  follower.append();
  expect(eventRevisions(follower.watch(watch(1, { prefix: "key-1" })))).toEqual([3]);
  follower.watch(watch(5, { prefix: "key-1" }));
  follower.put("other", new Uint8Array(1));
  expect(follower.append().batches).toEqual([]);
  expect(follower.watch(watch(5, { prefix: "key-1" })).batches).toMatchObject([
    { from: 5, to: 5, events: [] },
  ]);
});

test("unacknowledged events are sent again after a timeout", () => {
  const follower = withPuts(3);
  follower.append();
  expect(eventRevisions(follower.watch(watch(1)))).toEqual([2, 3, 4]);
  expect(eventRevisions(follower.wait(watcherLimits.resendMsMin - 1))).toEqual([]);
  expect(eventRevisions(follower.wait(1))).toEqual([2, 3, 4]);
  follower.watch(watch(4));
  // Revisions up to 3 are acknowledged. Revision 4 was in the same batch, so that batch counts as
  // lost.
  expect(eventRevisions(follower.wait(watcherLimits.resendMsMin * 4))).toEqual([4]);
  follower.watch(watch(5));
  expect(eventRevisions(follower.wait(watcherLimits.resendMsMax))).toEqual([]);
  expect(follower.replica.counters.get("watch-resends")).toBe(2);
});

test("a lost progress message is sent again when the watcher asks for it", () => {
  const follower = withPuts(2);
  follower.append();
  const silent = watch(1, { prefix: "nothing" });
  expect(follower.watch(silent).batches).toMatchObject([{ from: 1, to: 3 }]);
  expect(follower.watch(silent).batches).toMatchObject([{ from: 1, to: 3 }]);
});

test("the server sends at most one window of events, and no more than the watcher can receive", () => {
  const follower = withPuts(80, 20_000);
  follower.append();
  const first = nextTurns(follower, follower.watch(watch(1)));
  // The window of 1 MiB is full after 53 of these events.
  expect(first.at(-1)).toBe(54);
  expect(eventRevisions(follower.wait(1))).toEqual([]);
  expect(nextTurns(follower, follower.watch(watch(30))).at(0)).toBe(55);
  const narrow = withPuts(40, 20_000);
  narrow.append();
  expect(eventRevisions(narrow.watch(watch(1, { receiveWindow: 30_000 })))).toEqual([2, 3]);
  expect(eventRevisions(narrow.watch(watch(4, { receiveWindow: 0 })))).toEqual([]);
});

test("all watchers share a limit on the events per turn, and are served round-robin", () => {
  const { changesPerTurn } = watcherLimits;
  const batchChangesMax = 128;
  const follower = withPuts(2 * changesPerTurn);
  follower.append();
  const watchers = 20;
  const events = new Map<number, number>();
  const count = ({ batches }: ReplicaOutput): number => {
    let sum = 0;
    for (const { id, events: sent } of batches) {
      events.set(id, (events.get(id) ?? 0) + sent.length);
      sum += sent.length;
    }
    return sum;
  };
  for (let id = 1; id <= watchers; id++) follower.watch(watch(2 * changesPerTurn + 2, { id }));
  const requests = Array.from({ length: watchers }, (_, at) => watch(1, { id: 100 + at }));
  // The harness runs the next turn immediately if the replica requests it.
  const sent = count(follower.watch(...requests));
  expect(sent).toBeLessThan(2 * (changesPerTurn + batchChangesMax));
  // These turns are enough to send each watcher one batch, but not to send the first watchers
  // everything.
  const turns = Math.ceil((watchers * batchChangesMax) / changesPerTurn) + 1;
  for (let turn = 1; turn < turns; turn++) count(follower.wait(0));
  for (let at = 0; at < watchers; at++) expect(events.get(100 + at)).toBeGreaterThan(0);
});

test("watchers without matching events do not starve the other watchers", () => {
  const { changesPerTurn } = watcherLimits;
  const batchChangesMax = 128;
  const follower = withPuts(2 * changesPerTurn);
  follower.append();
  const others = 20;
  const requests = Array.from({ length: others }, (_, at) =>
    watch(1, { id: 100 + at, prefix: "none" }),
  );
  let served = 0;
  const count = ({ batches }: ReplicaOutput): void => {
    served += batches.filter(({ id }) => id === 5).length;
  };
  count(follower.watch(...requests, watch(1)));
  const turns = Math.ceil(((others + 1) * batchChangesMax) / changesPerTurn) + 1;
  for (let turn = 1; turn < 2 * turns; turn++) count(follower.wait(0));
  expect(served).toBeGreaterThanOrEqual(2);
});

test("a watcher that reuses its ID for another prefix receives all events under the new prefix", () => {
  const follower = withPuts(2);
  follower.append();
  expect(eventRevisions(follower.watch(watch(1, { prefix: "none" })))).toEqual([]);
  expect(eventRevisions(follower.watch(watch(1)))).toEqual([2, 3]);
});

test("after a turn that reached a limit, watchers are paused for three times the duration of that turn", () => {
  const follower = withPuts(3 * watcherLimits.changesPerTurn);
  follower.append();
  expect(eventRevisions(follower.watch(watch(1))).length).toBeGreaterThan(0);
  expect(follower.last?.wakeAt).toBe(follower.replica.state.now);
  // The next turn begins 5 ms later, so the previous turn counts as having taken 5 ms.
  expect(eventRevisions(follower.wait(5))).toEqual([]);
  expect(eventRevisions(follower.wait(14))).toEqual([]);
  expect(eventRevisions(follower.wait(1)).length).toBeGreaterThan(0);
});

test("a watcher's request does not end the pause", () => {
  const follower = withPuts(3 * watcherLimits.changesPerTurn);
  follower.append();
  follower.watch(watch(1));
  expect(eventRevisions(follower.watchAfter(5, watch(1)))).toEqual([]);
});

test("a turn sends as many changes as it has applied, beyond the limits for an idle turn", () => {
  const follower = withPuts(0);
  follower.append();
  follower.watch(watch(2));
  for (let at = 0; at < 20; at++) follower.put("k", new Uint8Array(10_000));
  expect(nextTurns(follower, follower.append(0))).toEqual([]);
  follower.wait(1);
  const outputs = [follower.append()];
  while (follower.replica.applied < 21) outputs.push(follower.wait(1));
  expect(outputs.flatMap(eventRevisions)).toHaveLength(20);
});

test("an event that is larger than a datagram is sent like any other", () => {
  const follower = withPuts(1);
  follower.put("large", new Uint8Array(59_965));
  follower.put("last", new Uint8Array(1));
  follower.append();
  expect(eventRevisions(follower.watch(watch(1)))).toEqual([2, 3, 4]);
});

test("the largest possible range deletion is sent in parts, and the watch continues after it [slow]", () => {
  const follower = new Follower();
  const { rangeKeysMax, deletedKeyBytesMax, txnOperationsMax } = firstLevelLimits;
  const keyBytes = Math.floor(deletedKeyBytesMax / rangeKeysMax);
  const condition = { kind: "always" } as const;
  const puts = Array.from({ length: rangeKeysMax }, (_, at): TxnOperation => {
    return putOperation(`${at}`.padStart(keyBytes, "k"), encodeUtf8(""), { condition });
  });
  const compare = { kind: "and", operands: [] } as const;
  let index = 1;
  for (let at = 0; at < puts.length; at += txnOperationsMax, index++) {
    const success = puts.slice(at, at + txnOperationsMax);
    follower.addRequest({ kind: "txn", compare, success, failure: [] });
  }
  follower.addRequest({ kind: "delete-range", prefix: "", from: "", to: "" });
  follower.put("last", new Uint8Array(1));
  follower.append();
  while (follower.replica.applied < follower.replica.state.commitIndex) follower.handle();
  expect(follower.replica.describe()).toContain("(keys 1)");
  follower.watch(watch(index + 1));
  expect(follower.replica.counters.get("watch-parts")).toBe(1);
  expect(eventRevisions(follower.watch(watch(index + 2)))).toEqual([index + 2]);
});

test("the deletions from a revoked lease are sent in parts if its keys are large", () => {
  const follower = new Follower();
  follower.addRequest({ kind: "lease-grant", ttlMs: 1000, lease: 0 });
  const expiry = { kind: "lease", lease: 2 } as const;
  const keys = 1200;
  for (let at = 0; at < keys; at++) {
    const key = `${at}`.padStart(firstLevelLimits.keyBytesMax, "k");
    follower.addRequest(putOperation(key, encodeUtf8(""), { expiry }));
  }
  follower.addRequest({ kind: "lease-revoke", lease: 2 });
  follower.append();
  while (follower.last.hasWork) follower.wait(0);
  follower.watch(watch(follower.replica.machine.store.keys.revision));
  expect(follower.replica.counters.get("watch-parts")).toBe(1);
});

test("a silent watcher is removed, and can later resume from its own position", () => {
  const follower = withPuts(2);
  follower.append();
  follower.watch(watch(4));
  follower.wait(watcherLimits.expiryMs);
  expect(follower.replica.counters.get("watchers-expired")).toBe(1);
  expect(eventRevisions(follower.watch(watch(3)))).toEqual([3]);
});

test("a watcher that requests a compacted revision is told the first available revision", () => {
  const follower = withPuts(6);
  follower.append();
  follower.replica.machine.store.keys.compact(toRevision(3));
  expect(follower.watch(watch(3)).ends).toEqual([
    { id: 5, reason: "compacted", firstAvailable: toRevision(4) },
  ]);
  expect(eventRevisions(follower.watch(watch(4)))).toEqual([4, 5, 6, 7]);
});

test("a new watcher cannot start at compacted changes that are being kept for another watcher", () => {
  const follower = withPuts(0);
  follower.append();
  follower.watch(watch(2, { prefix: "k", receiveWindow: 0 }));
  const { keys } = follower.replica.machine.store;
  for (const key of ["k", "o", "k"]) {
    keys.put(key, new Uint8Array(1), { revision: toRevision(keys.revision + 1), lease: 0 });
    follower.wait(0);
    keys.compact(keys.revision);
  }
  expect(follower.watch(watch(2, { id: 6 })).ends).toMatchObject([{ id: 6, reason: "compacted" }]);
});

test("a watcher beyond the limit is rejected as busy", () => {
  const follower = withPuts(0);
  follower.append();
  for (let id = 1; id <= watcherLimits.watchersMax; id++) follower.watch(watch(2, { id }));
  expect(follower.watch(watch(2, { id: 9999 })).ends).toMatchObject([{ id: 9999, reason: "busy" }]);
});

const exactly = (...keys: string[]) => keys.map((prefix) => ({ prefix, isExact: true }));

test("filters restrict a watcher to certain keys and prefixes, and stay in effect for later requests", () => {
  const follower = withPuts(12);
  follower.append();
  const filters = [...exactly("key-1", "key-"), { prefix: "key-11", isExact: false }];
  expect(eventRevisions(follower.watchFilters({ request: watch(1), filters }))).toEqual([3, 13]);
  follower.watch(watch(14));
  for (const key of ["key-2", "key-110"]) follower.put(key, new Uint8Array(1));
  expect(eventRevisions(follower.append())).toEqual([15]);
});

test("thousands of filters select the right revisions when they are packed, and can be narrowed later", () => {
  const follower = withPuts(12);
  follower.append();
  const others = exactly(...Array.from({ length: 5000 }, (_, at) => `other-${at}`));
  const filters = [...others, ...exactly("key-1", "key-"), { prefix: "key-11", isExact: false }];
  expect(eventRevisions(follower.watchFilters({ request: watch(1), filters }))).toEqual([3, 13]);
  follower.watchFilters({ request: watch(14), filters: exactly("key-1") });
  for (const key of ["other-7", "key-1"]) follower.put(key, new Uint8Array(1));
  expect(eventRevisions(follower.append())).toEqual([15]);
});

test("filters with long keys are rejected before they exhaust the memory limit [slow]", () => {
  const follower = withPuts(0);
  follower.append();
  const filters = exactly(...Array.from({ length: 500 }, (_, at) => `${at}`.padEnd(1024)));
  let id = 1;
  while (follower.watchFilters({ request: watch(2, { id }), filters }).ends.length === 0) id++;
  expect(id - 1).toBe(Math.floor(watcherLimits.keptBytesMax / (500 * 1024)));
});

test("a new watcher is rejected while the total filter limit is reached, and accepted once others have expired", () => {
  const follower = withPuts(0);
  follower.append();
  const filters = exactly(
    ...Array.from({ length: watcherLimits.filtersMax / 20 }, (_, at) => `${at % 10}`),
  );
  for (let id = 1; id <= 20; id++)
    expect(follower.watchFilters({ request: watch(2, { id }), filters }).ends).toEqual([]);
  expect(follower.watch(watch(2, { id: 21 })).ends).toMatchObject([{ reason: "busy" }]);
  follower.wait(watcherLimits.expiryMs);
  expect(follower.watch(watch(2, { id: 21 })).ends).toEqual([]);
});

test("a watcher receives every revision even if its queue was full", () => {
  const count = 2 * watcherLimits.queueMax + 5;
  const follower = withPuts(0);
  follower.append();
  follower.watch(watch(2, { receiveWindow: 0 }));
  for (let at = 0; at < count; at++) follower.put("k", new Uint8Array(1));
  follower.append();
  const seen: number[] = [];
  for (let turn = 0; turn < 20; turn++)
    seen.push(...nextTurns(follower, follower.watch(watch(seen.length + 2))));
  expect(seen).toEqual(Array.from({ length: count }, (_, at) => at + 2));
});

test("lagging watchers share one scan, and each turn does only a limited part of it [slow]", () => {
  const changes = 10 * watcherLimits.scanStepsPerTurn;
  const follower = new Follower();
  const compare = { kind: "and", operands: [] } as const;
  const success = Array.from({ length: 512 }, (_, at) => putOperation(`${at}`, new Uint8Array(0)));
  for (let at = 0; at < changes; at += 512)
    follower.addRequest({ kind: "txn", compare, success, failure: [] });
  follower.append();
  const reads = spyOn(follower.replica.machine.store.keys, "keyAt");
  const requests = Array.from({ length: 20 }, (_, at) =>
    watch(1, { id: at, prefix: `none-${at}` }),
  );
  const outputs = [follower.watch(...requests)];
  expect(reads.mock.calls.length).toBeLessThan(changes / 2);
  for (let turn = 0; turn < 10; turn++) outputs.push(follower.wait(0));
  expect(reads.mock.calls.length).toBeLessThan(1.2 * changes);
  const current = outputs.flatMap(({ batches }) =>
    batches.filter(({ to, current }) => to === current),
  );
  expect(current).toHaveLength(20);
});

test("the changes that a watcher still needs survive compaction intact, and are freed once it has received them", () => {
  const follower = withPuts(0);
  follower.append();
  follower.watch(watch(2, { prefix: "k", receiveWindow: 0 }));
  for (let at = 0; at < 8; at++) {
    follower.put(at % 2 === 0 ? "k" : "other", new Uint8Array(3000).fill(at));
    follower.addRequest({ kind: "compact", revision: toRevision(at + 2) });
  }
  follower.append();
  const { batches } = follower.watch(watch(2, { prefix: "k" }));
  const values = batches.flatMap(({ events }) => events.map(({ value }) => value![0]));
  expect(values).toEqual([0, 2, 4, 6]);
  follower.watch(watch(10, { prefix: "k" }));
  follower.wait(watcherLimits.checkMsMax);
  expect(follower.replica.describe()).toMatch(/kept-bytes 0/);
});

test.each(["in several turns", "in one turn"])(
  "a watcher is ended if too many of the changes that it needs are compacted %s, and other watchers continue",
  (when) => {
    const follower = withPuts(0);
    follower.append();
    const [stalled, other] = [
      watch(2, { prefix: "k", receiveWindow: 0 }),
      watch(2, { id: 6, prefix: "o" }),
    ];
    follower.watch(stalled, other);
    const { keys } = follower.replica.machine.store;
    const value = new Uint8Array(1 << 20);
    for (let bytes = 0; bytes <= watcherLimits.keptBytesMax; bytes += value.length) {
      keys.put("k", value, { revision: toRevision(keys.revision + 1), lease: 0 });
      if (when === "in several turns") follower.wait(0);
      keys.compact(keys.revision);
    }
    expect(follower.watch(stalled).ends).toMatchObject([{ id: 5, reason: "compacted" }]);
    follower.put("o", new Uint8Array(1));
    expect(eventRevisions(follower.append())).toEqual([keys.revision]);
  },
);

test("batches report their staleness, which is unknown until the first read index arrives", () => {
  const follower = withPuts(1);
  follower.append();
  const first = follower.watch(watch(1));
  expect(first.batches).toMatchObject([{ ageMs: null }]);
  const readIndexRequest = first.messages.find(({ kind }) => kind === "read-index-request");
  const id = readIndexRequest?.kind === "read-index-request" ? readIndexRequest.id : 0;
  follower.wait(30);
  const index: Message = {
    ...{ kind: "read-index-response", from: two, to: one, term: term(1), id },
    index: logIndex(2),
  };
  follower.receive(index);
  follower.watch(watch(3));
  expect(follower.watch(watch(3)).batches).toMatchObject([{ ageMs: 30 }]);
});

/**
 * A simulated client that watches one prefix and requests again any revisions that it has not
 * received.
 */
class RandomWatcher {
  readonly id: number;
  readonly prefix: string;
  readonly first: number;
  readonly seen: string[] = [];
  next: number;

  constructor(id: number, prefix: string, first: number) {
    this.id = id;
    this.prefix = prefix;
    this.first = first;
    this.next = first;
  }

  get request(): WatchRequest {
    return watch(this.next, { id: this.id, prefix: this.prefix, receiveWindow: 50_000 });
  }

  onBatch({ from, to, events }: ReplicaOutput["batches"][number]): void {
    if (from > this.next) return;
    for (const event of events)
      if (event.revision >= this.next) this.seen.push(`${event.revision} ${event.key}`);
    this.next = Math.max(this.next, to + 1);
  }
}

test("each watcher receives every change under its prefix exactly once, despite packet loss [slow]", () => {
  for (let seed = 1; seed <= sweep({ sample: 3, whole: 15 }); seed++) {
    const random = seededRandom(seed);
    const follower = new Follower();
    const keys = ["a", "a1", "a12", "b", "b1", "c"];
    const changes: string[] = [];
    let revision = 1;
    const write = (): void => {
      revision += 1;
      const size = random.below(10) === 0 ? 10_000 : random.below(50);
      const written = keys.filter(() => random.below(4) === 0);
      if (written.length === 0) written.push("c");
      const success = written.map((key) => putOperation(key, new Uint8Array(size)));
      const compare = { kind: "and", operands: [] } as const;
      follower.addRequest({ kind: "txn", compare, success, failure: [] });
      for (const key of written) changes.push(`${revision} ${key}`);
    };
    for (let count = random.below(400); count >= 0; count--) write();
    const watchers = ["", "a", "a1", "b", "c", "none", "a", ""].map(
      (prefix, at) => new RandomWatcher(at + 1, prefix, 1 + random.below(revision + 1)),
    );
    let lossPercent = 40;
    const deliver = ({ batches, ends }: ReplicaOutput): void => {
      expect(ends).toEqual([]);
      for (const batch of batches)
        if (random.below(100) >= lossPercent) watchers[batch.id - 1]!.onBatch(batch);
    };
    follower.append();
    for (let turn = 0; turn < 400; turn++) {
      if (turn === 200) lossPercent = 0;
      if (turn < 200 && random.below(4) === 0) {
        write();
        deliver(follower.append());
      }
      const asking = watchers.filter(() => random.below(100) < 50 - lossPercent);
      if (asking.length > 0) deliver(follower.watch(...asking.map(({ request }) => request)));
      deliver(follower.wait(random.below(300)));
    }
    for (const { id, prefix, first, seen } of watchers) {
      const expected = changes.filter((change) => {
        const [at, key] = change.split(" ") as [string, string];
        return Number(at) >= first && key.startsWith(prefix);
      });
      expect(seen, `seed ${seed}, watcher ${id}`).toEqual(expected);
    }
  }
});
