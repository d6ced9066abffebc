/** Generates random writes and reads of a store, most of which concern queues. */
import { fromBinaryString } from "../../../src/base/bytes.ts";
import type { Random } from "../../../src/base/random.ts";
import { listAllKeys, putOperation } from "../../../src/operations/command.ts";
import { queueKeysOf } from "../../../src/operations/queues/queue-keys.ts";
import { queueTopics, sweptStates } from "../../../src/operations/queues/queue-operations.ts";
import { plainRank } from "../../../src/operations/queues/timed-steps.ts";
import type { Store } from "../../../src/store/store.ts";
import { jobs } from "../../unit/store/job-keys.ts";
import { times } from "../../unit/store/queue-store.ts";

export const leaseIds = [7001, 7002, 7003];
const queueNames = ["q", "q", "q", "q\0", "q/a", "\xff", "long".repeat(20)];
const groupNames = ["a", "a", "a\0", "ab", "b", "\xff", "%schedule:s", "%schedule:t"];

const txn = (success: object[]) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});

export class StoreCommands {
  readonly #random: Random;
  /** Returns the store from which existing keys are picked. */
  readonly #store: () => Store;

  constructor(random: Random, store: () => Store) {
    this.#random = random;
    this.#store = store;
  }

  pick<Item>(...items: Item[]): Item {
    return items[this.#random.below(items.length)]!;
  }

  #queue() {
    return queueKeysOf(this.pick(...queueNames));
  }

  #group(): string {
    return this.pick(...groupNames, `g${this.#random.below(40)}`);
  }

  #fromLevel(level: number, fields: object): object {
    return this.#store().level >= level ? fields : {};
  }

  #existingKey(prefix: string): string {
    const keys = this.#store().keys.keysFrom(prefix).take(30);
    return this.pick(...keys.filter((key) => key.startsWith(prefix)), `${prefix}absent`);
  }

  #schedule(keys = this.#queue()) {
    const id = `${this.#random.below(1e6)}${this.pick("", "", '"')}`;
    const [group, rank] = [this.#group(), plainRank + this.pick(0, 0, 1, -1)];
    // Suspects must be rare, because a full list of them depends on when a node has restarted.
    const counts = [{ expiries: 2 }, { interruptions: 2 }][this.#random.below(40)];
    const record = { id, failures: 0, expiries: 0, ...counts, group };
    const grouped = this.#fromLevel(4, { prefix: keys.grouped, rank, group });
    return {
      kind: "schedule",
      prefix: keys.waiting,
      clock: keys.clock,
      unique: this.pick("", keys.id + id),
      delayMs: this.pick(0, 0, 0, 20, 900),
      value: fromBinaryString(JSON.stringify(record)),
      ...this.pick({}, this.#fromLevel(3, { prefix: keys.ranked, rank }), grouped, grouped),
      ...this.pick({}, this.#fromLevel(3, { time: "real" })),
    };
  }

  #take(keys = this.#queue()) {
    return {
      kind: "take",
      prefix: keys.waiting,
      into: keys.running,
      clock: keys.clock,
      delayMs: 500,
      limit: this.pick(1, 1, 3, 20),
      ...this.#fromLevel(3, { ranked: keys.ranked, label: "0~w" }),
      ...this.#fromLevel(4, { withGroups: true }),
    };
  }

  /** Writes a job's key directly, and sometimes changes one of its characters. */
  #putJob(queue: string) {
    const create = this.pick(...Object.values(jobs));
    const [key, value] = create(this.#random.below(4), queue, this.#group(), plainRank);
    const at = this.#random.below(key.length + 1);
    const damaged = key.slice(0, at) + this.pick("", ..."~-/0g\n") + key.slice(at + 1);
    return putOperation(this.pick(key, key, damaged), fromBinaryString(value));
  }

  #steps(): object[] {
    const keys = this.#queue();
    const remove = (prefix: string) => ({ kind: "delete", key: this.#existingKey(prefix) });
    const put = (key: string, value: unknown, expiry = null) =>
      putOperation(key, fromBinaryString(JSON.stringify(value)), { expiry });
    const key = this.pick("k", `k${this.#random.below(50)}`, keys.pausedGroup + this.#group());
    const lease = { kind: "lease", lease: this.pick(...leaseIds) };
    const limits = {
      runningPerGroup: this.pick(undefined, 1, 2, 200),
      ...this.pick({}, { running: 30 }, { waitingPerGroup: 9 }, { bytesPerGroup: 9000 }),
    };
    return this.pick<() => object[]>(
      () => [this.#schedule(keys)],
      () => times(4, () => this.#schedule(keys)),
      () => [this.#take(keys)],
      () => [remove(keys.anyRunning), this.#take(keys)],
      () => [remove(keys.groupedRunning), this.#schedule(keys)],
      () => times(4, () => remove(keys.anyRunning)),
      () => [remove(this.pick(keys.grouped, keys.pausedGroup, keys.id, keys.failed))],
      () => [this.#putJob(keys.name)],
      () => [this.pick(put(keys.limits, limits), remove(keys.paused))],
      () => [put(key, 1, this.pick(null, lease, { kind: "ttl", ttlMs: 2000 }))],
      () => [
        ...times(3, () => this.pick(put(key, 2), { kind: "delete", key })),
        { kind: "get", key, revision: 0 },
      ],
    )();
  }

  write(): object {
    if (this.#random.below(8) > 0)
      return txn(times(this.pick(1, 1, 2, 6), () => this.#steps()).flat());
    const keys = this.#queue();
    const sweep = { kind: "sweep", prefix: keys.all, after: "" };
    const group = this.pick(undefined, this.#group());
    return this.pick<object>(
      txn([this.#take(keys), { kind: "abort" }]),
      txn([{ ...sweep, action: "delete", state: this.pick(...sweptStates), group }]),
      txn([{ ...sweep, action: "retry", state: "failed", group }]),
      this.pick(txn([{ ...sweep, action: "remove" }]), putOperation(keys.paused, new Uint8Array())),
      { kind: "delete-range", prefix: this.pick(keys.all, keys.anyRunning), from: "", to: "" },
      { kind: "lease-grant", lease: this.pick(...leaseIds), ttlMs: 3000 },
      this.#putJob(keys.name),
    );
  }

  /** Returns a transaction that adds jobs to `count` other queues between two ordinary parts. */
  wideWrite(count: number): object {
    const added = times(count, (at) => this.#schedule(queueKeysOf(`w${at}`)));
    return txn([this.#take(), ...this.#steps(), ...added, ...this.#steps()]);
  }

  read(): object {
    const keys = this.#queue();
    const [topic, limit] = [this.pick(...queueTopics), this.pick(1, 2, 50)];
    const spansQueues = topic === "usage" || topic === "suspects";
    const prefix = spansQueues ? this.pick(keys.all, "queue/", "queue/q") : keys.all;
    const group = spansQueues ? "" : this.pick("", "", this.#group());
    const query = { kind: "queue-query", topic, prefix, group, after: "", limit };
    const list = { ...listAllKeys, prefix, limit, revision: this.#store().keys.revision };
    return this.pick<object>(
      ...times(5, () => query),
      { ...list, revision: Math.max(0, list.revision - 9), isReversed: this.pick(false, true) },
      // Without values, 0.11.0 would answer with keys that it invents for clients of 0.4.0.
      { ...list, prefix: `${keys.turns}${this.pick("open", "full")}/`, includeValues: true },
      { kind: "count", prefix, from: "", to: "", after: "", revision: 0 },
      { kind: "lease-keys", lease: this.pick(...leaseIds), after: "" },
    );
  }
}
