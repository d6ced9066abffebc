/**
 * What the committed log of a run with recipes (world.ts) must show. It applies the log to a store,
 * and checks the promises of the recipes on the keys after each entry, with the entry's time. It
 * knows the values of jobs, but no code of the recipes.
 */
import { parseRestoreMark } from "../../src/client/restore-mark.ts";
import type { Entry } from "../../src/raft/types.ts";
import { limitsOf } from "../../src/simulator/server.ts";
import { StoreMachine } from "../../src/store/machine.ts";
import { createStore } from "../../src/store/store.ts";
import { realTime } from "../../src/store/time/clock.ts";
import type { MachineModel } from "../simulator/checkers/committed-log.ts";
import type { SimulationPlan } from "../simulator/plan.ts";
import { check, isJobKey, JobsModel, queuePrefix } from "./jobs-model.ts";

export { check };

/** `text` null: the key was deleted. */
type Version = {
  readonly key: string;
  readonly revision: number;
  readonly text: string | null;
  /** 0: the key has no lease. */
  readonly ttlMs: number;
};

export const lockPattern = /^(lock|elect|semaphore)\//;

export const rate = { limit: 3, windowMs: 700 };

export class RecipesModel implements MachineModel {
  /** The accounts as text, from each revision on. */
  readonly banks = [{ revision: 0, text: "" }];
  /** The ids of the calls of `transact` that have committed. */
  readonly commits = new Set<string>();
  readonly jobs = new JobsModel();
  readonly admissions: number[] = [];
  readonly counts = { audits: 0, reservations: 0 };
  /** Grows when a restore of all keys begins, and when it ends. */
  epoch = 0;
  readonly #machine: StoreMachine;
  /** The store whose backup is restored into this one. */
  readonly #saved: RecipesModel | null;
  readonly #versions: Version[] = [];
  readonly #current = new Map<string, Version>();
  /** The entries of the locks that began in this store. */
  readonly #native = new Set<string>();
  /** The last token that was written under each lock. */
  readonly #tokens = new Map<string, number>();
  /** A restore replaces the rate limit, so earlier admissions do not count. */
  #windowStart = 0;
  readonly #hashes = [{ index: 0, hash: 0 }];

  constructor(plan: SimulationPlan, saved: RecipesModel | null) {
    this.#saved = saved;
    this.#machine = new StoreMachine(createStore(plan.storeLimits), { limitsAt: limitsOf(plan) });
    this.#hashes[0]!.hash = this.#machine.hash;
  }

  onCommitted(entry: Entry): void {
    const { keys } = this.#machine.store;
    const before = keys.revision;
    const markBefore = this.identity.restoreMark;
    if (entry.kind === "level") this.#machine.setLevel(entry.body);
    if (entry.kind === "command") this.#machine.apply(entry.body, entry, null);
    const mark = this.identity.restoreMark;
    if (mark !== markBefore) this.epoch += 1;
    if (mark === null && markBefore !== null) this.#onRestored(markBefore);
    const { hash } = this.#machine;
    if (hash !== this.#hashes.at(-1)!.hash) this.#hashes.push({ index: entry.index, hash });
    if (keys.revision === before) return;
    const changes = this.#readChanges();
    const accounts = this.keys("app/bank/").map((key) => [key.slice(4), this.textOf(key)]);
    const text = accounts.map((account) => account.join("=")).join();
    this.banks.push({ revision: keys.revision, text });
    if (mark !== null) return this.#onWhileRestoring(changes);
    check(
      accounts.reduce((sum, [, value]) => sum + Number(value), 0) === 0,
      `the sum of ${text} is not 0`,
    );
    const real = realTime(this.#machine.store.clock, entry.time);
    for (const { key, text } of changes) {
      if (text !== null) this.#onWrite(key, text, real);
      else if (key.startsWith(`${queuePrefix}id/`)) this.#checkUnused(key);
    }
    this.jobs.onEntry(this.#current, { cluster: entry.time, real });
  }

  get identity() {
    return this.#machine.store.identity;
  }

  /**
   * A write that the leader has accepted before it applied the mark follows the mark in the log.
   * The restore then replaces it.
   */
  #onWhileRestoring(changes: readonly Version[]): void {
    for (const { key, text } of changes) {
      if (text === null) continue;
      if (key === "app/commit" && !this.#saved!.commits.has(text)) this.commits.add(text);
      if (key === "rate-limit/app/calls" && changes.length === 1) this.admissions.push(0);
      if (isJobKey(key)) this.jobs.added.add(JSON.parse(text).data.name);
    }
  }

  /**
   * The store must equal the saved one, except for keys that expire meanwhile. Its jobs begin anew,
   * and the leases of running ones end.
   */
  #onRestored(mark: string): void {
    const { revision } = parseRestoreMark(mark)!;
    const lasting = (keys: string[]) =>
      new Set(
        keys
          .filter((key) => !lockPattern.test(key) && !/^rate-limit\/|:(limit|result)\//.test(key))
          .map((key) => key.replace(/\/:running\/\w{12}/, "/:running/")),
      );
    const [wrong] = lasting(this.keysAt(Number.POSITIVE_INFINITY)).symmetricDifference(
      lasting(this.#saved!.keysAt(revision)),
    );
    check(wrong === undefined, `the restore of revision ${revision} differs in ${wrong}`);
    this.#tokens.clear();
    this.#windowStart = this.admissions.length;
    this.jobs.onRestored(this.#current);
  }

  /** Compares all keys, because the store can have compacted the changes already. */
  #readChanges(): readonly Version[] {
    const { keys, leases } = this.#machine.store;
    const { revision } = keys;
    const changes: Version[] = [];
    for (const key of this.#current.keys())
      if (keys.revisionOf(key) === 0) changes.push({ key, revision, text: null, ttlMs: 0 });
    for (const key of keys.keysFrom("")) {
      if (keys.revisionOf(key) !== revision) continue;
      const { value, lease } = keys.peek(key)!;
      const ttlMs = (leases.byId.get(lease) ?? leases.ttls.get(lease))?.ttlMs ?? 0;
      changes.push({ key, revision, text: new TextDecoder().decode(value), ttlMs });
    }
    for (const change of changes) {
      this.#versions.push(change);
      if (change.text === null) this.#current.delete(change.key);
      else this.#current.set(change.key, change);
    }
    return changes;
  }

  differenceOf({ hash }: StoreMachine, index: number): string | null {
    return this.#hashes.findLast((one) => one.index <= index)!.hash === hash
      ? null
      : "has other keys";
  }

  /** A member that is down keeps the quota at its last size. */
  get hasLowQuota(): boolean {
    const { memoryBytes = Number.POSITIVE_INFINITY, diskBytes = memoryBytes } =
      this.#machine.store.quota ?? {};
    return Math.min(memoryBytes, diskBytes) < 1e6;
  }

  keys(prefix: string): string[] {
    return [...this.#current.keys()].filter((key) => key.startsWith(prefix)).sort();
  }

  revisionOf(key: string): number {
    return this.#current.get(key)?.revision ?? 0;
  }

  /** Each renewal replaces this key. */
  runningKeyOf(job: string): string | undefined {
    const keys = this.keys(`${queuePrefix}running/`);
    return keys.find((key) => JSON.parse(this.textOf(key)).data.name === job);
  }

  /** The keys with their values, and whether they have a lease. */
  keysAt(revision: number): string[] {
    const versions = this.#versions.filter((version) => version.revision <= revision);
    return [...new Map(versions.map((version) => [version.key, version])).values()]
      .filter(({ text }) => text !== null)
      .map(({ key, text, ttlMs }) => `${key}=${text} ${ttlMs > 0}`);
  }

  isNative(jobOrEntry: string): boolean {
    return this.#native.has(jobOrEntry) || this.jobs.native.has(jobOrEntry);
  }

  bankAt(revision: number): string {
    return this.banks.findLast((bank) => bank.revision <= revision)!.text;
  }

  textOf(key: string): string {
    return this.#current.get(key)!.text!;
  }

  /**
   * While a job or the note of its completion has an id, a second job with that id must be refused.
   */
  #checkUnused(idKey: string): void {
    const id = idKey.slice(`${queuePrefix}id/`.length);
    for (const { key, text } of this.#current.values()) {
      const isDone = key.includes(":recent/")
        ? text!.includes(JSON.stringify(id))
        : key.includes(":done/") && text === id;
      const isJob = isJobKey(key) && JSON.parse(text!).id === id;
      check(!isDone && !isJob, `the id ${id} is deleted, but ${key} has it`);
    }
  }

  #onWrite(key: string, value: string, time: number): void {
    if (key === "app/commit") {
      check(!this.commits.has(value), `transaction ${value} is committed twice`);
      this.commits.add(value);
    } else if (key === "app/audit") {
      this.counts.audits += 1;
      check(
        value === this.banks.at(-1)!.text,
        `an audit has seen ${value}, but commits at ${this.banks.at(-1)!.text}`,
      );
    } else if (key.startsWith("app/completed/")) {
      this.jobs.onCompleted(value);
    } else if (key === "rate-limit/app/calls") {
      this.admissions.push(time);
      const inWindow = this.admissions
        .slice(this.#windowStart)
        .filter((at) => at > time - rate.windowMs).length;
      check(inWindow <= rate.limit, `${inWindow} calls are allowed in one window`);
    } else if (key.startsWith("app/fenced/")) {
      const last = this.#tokens.get(key) ?? 0;
      check(Number(value) >= last, `${key} gets the token ${value} after ${last}`);
      this.#tokens.set(key, Number(value));
    } else if (lockPattern.test(key)) {
      this.#native.add(key);
      if (key.includes(":transact")) this.counts.reservations += 1;
    }
  }
}
