/** Compares a store that has caches with the simulator's model, which evicts one entry at a time. */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { featureLevel, logIndex, millis, revision, term } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { cacheLevel, latestLevel } from "../../../src/machine/feature-level.ts";
import type { SectionBlock } from "../../../src/machine/state-machine.ts";
import { decodeTagHeader, tagKeysOf } from "../../../src/operations/cache-tags.ts";
import {
  type Operation,
  putOperation,
  type StoreCommand,
} from "../../../src/operations/command.ts";
import { windowKeyOf } from "../../../src/operations/counter-keys.ts";
import { isReadOperation } from "../../../src/operations/declarations.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { limitsAt } from "../../../src/operations/levels.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { type StoreMachine, storeDefinition } from "../../../src/store/machine.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { storeDifference } from "../../support/simulator/checkers/store-checker.ts";
import { repliesEqual, StoreModel } from "../../support/simulator/checkers/store-model.ts";
import { CacheRequests } from "../../support/simulator/workload/caches.ts";

/** Reads a snapshot one block at a time, so that the store can change in between. */
class SlowSnapshot {
  readonly blocks: SectionBlock[] = [];
  readonly #reader: ReturnType<StoreMachine["snapshot"]>;

  constructor(machine: StoreMachine) {
    this.#reader = machine.snapshot(200);
  }

  /** Returns false once the snapshot is complete. */
  advance(): boolean {
    const block = this.#reader.next();
    if (block !== null && block.bytes.length > 0)
      this.blocks.push({ kind: block.kind, bytes: block.bytes.slice() });
    return block !== null;
  }

  finish(): readonly SectionBlock[] {
    while (this.advance());
    return this.blocks;
  }
}

function finishSlices({ pacing }: StoreMachine): void {
  while (pacing.hasWork) pacing.advance();
}

class Run {
  readonly model = new StoreModel(limitsAt(featureLevel(1)));
  readonly #random: Random;
  readonly #requests: CacheRequests;
  /** This replica writes snapshots while commands are applied. */
  readonly #busy = storeDefinition({ sliceKeys: 1 }).create();
  /** This replica writes each snapshot at once, and then restarts from it. */
  #restarted: StoreMachine;
  readonly #restartedDefinition: ReturnType<typeof storeDefinition>;
  #snapshot: { readonly slow: SlowSnapshot; readonly expected: readonly SectionBlock[] } | null =
    null;
  #index = 0;
  #time = 0;

  constructor(seed: number) {
    const hasJobs = seed % 2 === 0;
    // If a put drops the data of more jobs than fit in a slice, the drops follow the put within its
    // revision. Replicas with jobs must therefore have the same slices, as real nodes do.
    this.#restartedDefinition = storeDefinition(hasJobs ? { sliceKeys: 1 } : {});
    this.#restarted = this.#restartedDefinition.create();
    this.#random = seededRandom(seed);
    this.#requests = new CacheRequests(this.model, {
      caches: this.#random,
      counters: this.#random,
      jobs: hasJobs ? this.#random : null,
    });
    this.#raise(8);
    this.#apply({ kind: "register", nonce: 1 });
    // The named key is older than the level, so that the raise has to extend its rights.
    while (!this.model.hasNamedKey("tenant")) {
      const { operation } = this.#requests.draw();
      if (operation.kind === "access") this.#send(operation);
    }
    // The history has an ordinary key under the prefix, which was deleted to allow the raise.
    this.#send(putOperation("~boat-cache/own", new Uint8Array(9)));
    this.#send({ kind: "delete", key: "~boat-cache/own" });
    this.#raise(cacheLevel);
    this.#changeQuota();
  }

  #raise(level: number): void {
    this.model.raiseLevel(logIndex(++this.#index), level, limitsAt(featureLevel(level)));
    for (const machine of [this.#busy, this.#restarted]) {
      machine.setLevel(featureLevel(level));
      finishSlices(machine);
    }
  }

  #apply(command: StoreCommand): void {
    this.#time += this.#random.below(60);
    const at = { index: logIndex(++this.#index), time: millis(this.#time), term: term(1) };
    this.model.apply(at, command);
    for (const machine of [this.#busy, this.#restarted]) {
      const reply = must(machine.apply(encodeCommand(command), at, null), "a known command");
      finishSlices(machine);
      const expected = this.model.outcomeAt(at.index)!.execute;
      if (!repliesEqual(reply, expected)) expect(reply).toEqual(expected);
      expect(storeDifference(machine.store, this.model)).toBeNull();
    }
  }

  #send(operation: Operation, name?: string): void {
    const sequence = this.#index;
    const serial = name && this.#busy.store.access.byName.get(name)!.serial;
    const author = serial ? { author: { serial, name, child: null, isOnBehalf: true } } : {};
    this.#apply({
      kind: "request",
      session: 2,
      sequence,
      acknowledged: sequence,
      operation,
      ...author,
    });
  }

  #changeQuota(): void {
    const memoryBytes = 500 + this.#random.below(4000);
    const historyBytes = pick(this.#random, [600, 4000]);
    this.#apply({ kind: "quota", quota: { memoryBytes, diskBytes: memoryBytes, historyBytes } });
  }

  /**
   * Gives the store or the named key a quota in which window counters outgrow their reserve of 32 KiB,
   * and fills it with ordinary data until only a few entries fit.
   */
  #crowd(): void {
    const random = this.#random;
    const name = random.below(2) === 0 ? "tenant" : undefined;
    const quotaBytes = 175_000 + random.below(20_000);
    const memoryBytes = name === undefined ? quotaBytes : 1e6;
    this.#apply({ kind: "quota", quota: { memoryBytes, diskBytes: 1e9, historyBytes: 4000 } });
    const change = { kind: "set-key-quota", name: "tenant", quotaBytes } as const;
    this.#send({ kind: "access", change });
    for (let at = 0; at < 8; at++) {
      const key = windowKeyOf(`tenant/crowd${at}`.padEnd(at < 4 ? 300 : 3900));
      this.#send({ kind: "incr", key, by: 1, ttlMs: 1e6 }, name);
    }
    const fillerBytes = quotaBytes - 1000 - random.below(6000);
    this.#send(putOperation("tenant/filler", new Uint8Array(fillerBytes)), name);
  }

  /** Returns whether each stored entry with tags is valid, by its key and its revision. */
  #validityOfEntries(): Map<string, boolean> {
    const { keys } = this.#busy.store;
    const validity = new Map<string, boolean>();
    for (const key of keys.keysFrom("")) {
      const header = decodeTagHeader(keys.peek(key)!.value);
      if (header === null) continue;
      const isValid = tagKeysOf({ key, tags: header.tags }).every(
        (tagKey) => (keys.peek(tagKey)?.created ?? Infinity) <= header.revision,
      );
      validity.set(`${key} ${header.revision}`, isValid);
    }
    return validity;
  }

  /** Like `step`, but checks that only an invalidation ends an entry's validity, and for good. */
  stepWithTags(): void {
    while (this.model.level < latestLevel) this.#raise(this.model.level + 1);
    const before = this.#validityOfEntries();
    const request = this.#random.below(2) === 0 ? this.#requests.drawWithTags() : null;
    if (request === null) this.step();
    else this.#send(request.operation, request.onBehalfOf);
    const canInvalidate = request?.operation.kind === "delete";
    for (const [entry, isValid] of this.#validityOfEntries()) {
      const wasValid = before.get(entry) ?? true;
      if (!wasValid || !canInvalidate) expect([entry, isValid]).toEqual([entry, wasValid]);
    }
  }

  step(): void {
    const drawn = this.#random.below(60);
    if (drawn === 0) this.#changeQuota();
    else if ((drawn === 55 || drawn === 56) && this.model.level >= 12) this.#crowd();
    // A snapshot is never written across a change of level.
    else if (drawn > 56 && this.model.level < latestLevel && this.#snapshot === null)
      this.#raise(this.model.level + 1);
    else if (drawn === 1) this.#send({ kind: "lease-grant", ttlMs: 500, lease: 0 });
    else if (drawn === 2)
      this.#send({ kind: "keep-history", durationMs: pick(this.#random, [0, 900]) });
    else if (drawn === 3) this.#apply({ kind: "time", unixMs: 2e12 + this.#time, doubtMs: 0 });
    else if (drawn === 4)
      this.#send({
        kind: "jump",
        revision: revision(this.model.revision + 1),
        compactsAlways: true,
      });
    else if (drawn < 8)
      this.#apply({ kind: "expire", leases: this.model.leases.openIds.toSorted((a, b) => a - b) });
    else {
      const { operation, onBehalfOf } = this.#requests.draw();
      if (isReadOperation(operation)) this.#send(operation);
      else this.#send(operation, onBehalfOf);
    }
    this.#advanceSnapshot();
    if (this.#random.below(10) === 0) this.#busy.pacing.reclaim!();
  }

  #advanceSnapshot(): void {
    if (this.#snapshot === null && this.#random.below(8) === 0) {
      const expected = new SlowSnapshot(this.#restarted).finish();
      this.#snapshot = { slow: new SlowSnapshot(this.#busy), expected };
      const loader = this.#restartedDefinition.restore(featureLevel(this.model.level));
      for (const block of expected) loader.add(block);
      this.#restarted = must(loader.finish(), "the snapshot is valid");
    } else if (this.#snapshot?.slow.advance() === false) {
      expect(this.#snapshot.slow.blocks).toEqual([...this.#snapshot.expected]);
      this.#snapshot = null;
    }
  }

  /** Returns the memory that is held for snapshots after the last one has ended. */
  finish(): number {
    this.#snapshot?.slow.finish();
    const { keys } = this.#busy.store;
    while (keys.canReclaim) keys.reclaim();
    return keys.heldBytes;
  }
}

test("a store with caches and completed jobs follows the model through snapshots, changing quotas, a named key and a new level", () => {
  for (let seed = 1; seed <= sweep({ sample: 10, whole: 150 }); seed++) {
    const run = new Run(seed);
    for (let step = 0; step < 200; step++) run.step();
    expect(run.finish()).toBe(0);
  }
});

test("eviction and expiry neither revive an invalidated entry nor invalidate one that is stored", () => {
  for (let seed = 1; seed <= sweep({ sample: 8, whole: 100 }); seed++) {
    const run = new Run(seed);
    for (let step = 0; step < 200; step++) run.stepWithTags();
    expect(run.finish()).toBe(0);
  }
});
