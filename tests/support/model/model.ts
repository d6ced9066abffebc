/**
 * Checks the committed log of a concurrent run (world.ts). It applies the log to its own store, and
 * after each entry it checks that the keys satisfy the recipes' guarantees at that entry's time. It
 * depends on the stored format of jobs, but uses no code from the recipes.
 */
import { previousRevision } from "../../../src/base/ids.ts";
import { parseRestoreMark } from "../../../src/client/restore-mark.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { limitsOf } from "../../../src/simulator/server.ts";
import { StoreMachine } from "../../../src/store/machine.ts";
import { createStore } from "../../../src/store/store.ts";
import { realTime } from "../../../src/store/time/clock.ts";
import type { MachineModel } from "../simulator/checkers/committed-log.ts";
import { splitJoined } from "../simulator/checkers/store-model.ts";
import type { SimulationPlan } from "../simulator/plan.ts";
import { check, isJobKey, JobsModel, queuePrefix } from "./jobs-model.ts";

export { check };

/** One version of a key. `text` is null if the key was deleted. */
type Version = {
  readonly key: string;
  readonly revision: number;
  readonly text: string | null;
  /** The TTL of the key's lease, or 0 if it has no lease. */
  readonly ttlMs: number;
};

/** A published message. Its ID is the publisher's name and a number that grows with each message. */
export type LoggedMessage = {
  readonly channel: string;
  readonly id: string;
  readonly revision: number;
  readonly hasKeepMs: boolean;
};

export const lockPattern = /^(lock|elect|semaphore)\//;

export const rate = { limit: 3, windowMs: 700 };

export class RecipesModel implements MachineModel {
  /** The history of the account balances, as one string per revision. */
  readonly banks = [{ revision: 0, text: "" }];
  /** The IDs of the `transact` calls that have committed. */
  readonly commits = new Set<string>();
  readonly messages: LoggedMessage[] = [];
  readonly jobs = new JobsModel();
  readonly admissions: number[] = [];
  readonly counts = { audits: 0, reservations: 0 };
  /**
   * Incremented when a full restore starts and again when it finishes, so it is odd during a
   * restore.
   */
  epoch = 0;
  readonly #machine: StoreMachine;
  /** The model of the store whose backup is restored into this store, if any. */
  readonly #saved: RecipesModel | null;
  readonly #versions: Version[] = [];
  readonly #current = new Map<string, Version>();
  /** The lock entries that were created in this store rather than restored from a backup. */
  readonly #native = new Set<string>();
  /** The latest fencing token written under each lock. */
  readonly #tokens = new Map<string, number>();
  /**
   * Index of the first admission that counts toward the rate limit. A restore replaces the
   * limiter's state, so earlier admissions do not count.
   */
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
    this.#readMessages();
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

  get hasChannels(): boolean {
    return this.#machine.store.level >= 9;
  }

  /** Records the latest revision's messages, if it has any. */
  #readMessages(): void {
    const { keys } = this.#machine.store;
    for (let at = keys.findChange(previousRevision(keys.revision)); at < keys.changesEnd; at++) {
      const key = keys.keyAt(at);
      const channel = /^~boat-channel\/app\/(.*)\/$/.exec(key)?.[1];
      if (channel === undefined || keys.isDeletionAt(at)) continue;
      check(!keys.has(key), `a message has left the key ${key} behind`);
      const put = keys.changeAt(at);
      for (const { value } of splitJoined(put, put.version))
        if (value !== null)
          this.#addMessage({
            channel,
            id: new TextDecoder().decode(value).trim(),
            revision: put.revision,
            hasKeepMs: put.lease !== 0,
          });
    }
  }

  /** Returns true if the store has the entry that keeps a message. */
  keeps({ channel, revision }: LoggedMessage): boolean {
    const prefix = `~boat-cache/app/${channel}/\xff${revision.toString(16).padStart(12, "0")}`;
    return this.#machine.store.keys.countBetween(prefix, `${prefix}g`) > 0;
  }

  #addMessage(message: LoggedMessage): void {
    const { channel, id } = message;
    const [publisher, number] = id.split(" ");
    const isSame = (one: LoggedMessage) =>
      one.channel === channel && one.id.startsWith(`${publisher} `);
    const before = this.messages.findLast(isSame)?.id.split(" ")[1] ?? 0;
    check(Number(number) > Number(before), `message ${id} is committed after message ${before}`);
    check(this.#saved?.messages.some((one) => one.id === id) !== true, `message ${id} is restored`);
    this.messages.push(message);
  }

  get identity() {
    return this.#machine.store.identity;
  }

  /**
   * Records writes that commit during a restore. If the leader accepts a write before it applies
   * the restore mark, the write follows the mark in the log, and the restore then overwrites it.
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
   * Checks that the restored store equals the backed-up store, except for keys that may have
   * expired in the meantime and the leases of running jobs, which a restore ends. Then resets the
   * job model.
   */
  #onRestored(mark: string): void {
    const { revision } = parseRestoreMark(mark)!;
    // A completed job that is kept for minutes or less may expire before the restore.
    const isBrief = ({ key, ttlMs }: Version): boolean =>
      /:(id|done|recent)\//.test(key) && ttlMs > 0 && ttlMs <= 300_000;
    const lasting = (keys: string[]) =>
      new Set(
        keys
          .filter((key) => !lockPattern.test(key) && !/^rate-limit\/|:(limit|result)\//.test(key))
          .map((key) => key.replace(/\/:running\/\w{12}/, "/:running/")),
      );
    const restored = lasting(this.keysAt(Number.POSITIVE_INFINITY));
    const [wrong] = [
      ...restored.difference(lasting(this.#saved!.keysAt(revision))),
      ...lasting(this.#saved!.keysAt(revision, (version) => !isBrief(version))).difference(
        restored,
      ),
    ];
    check(wrong === undefined, `the restore of revision ${revision} differs in ${wrong}`);
    this.#tokens.clear();
    this.#windowStart = this.admissions.length;
    this.jobs.onRestored(this.#current);
  }

  /**
   * Returns the changes made by the latest revision. It scans all keys, because the store may
   * already have compacted its history.
   */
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

  /**
   * Whether the quota is below 1 MB. A member that is down holds the quota at the size it last
   * reported.
   */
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

  /**
   * Returns the key of a running job, or undefined if the job is not running. Every lease renewal
   * replaces this key.
   */
  runningKeyOf(job: string): string | undefined {
    const keys = this.keys(`${queuePrefix}running/`);
    return keys.find((key) => JSON.parse(this.textOf(key)).data.name === job);
  }

  /**
   * Returns one string for each key at `revision`, containing the key, its value and whether it has
   * a lease.
   */
  keysAt(revision: number, isWanted = (_: Version): boolean => true): string[] {
    const versions = this.#versions.filter((version) => version.revision <= revision);
    return [...new Map(versions.map((version) => [version.key, version])).values()]
      .filter((version) => version.text !== null && isWanted(version))
      .filter(({ key }) => !key.startsWith("~boat-cache/"))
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
   * Checks that a deleted ID key is not still in use. As long as a job or its completion record has
   * that ID, the queue must reject another job with the same ID.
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
