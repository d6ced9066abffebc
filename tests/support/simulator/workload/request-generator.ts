/**
 * Generates random client requests. The generator learns from replies, so that conditions often
 * hold and lease IDs are often valid.
 */

import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import { noRevision, type Revision, revision as toRevision } from "../../../../src/base/ids.ts";
import { between, type Random } from "../../../../src/base/random.ts";
import type { ReadConsistency } from "../../../../src/client/request.ts";
import {
  type Compare,
  comparedFields,
  comparisonOperators,
  getOperation,
  type KeyExpiry,
  type LeaseId,
  type LeaseTag,
  type ListOperation,
  listAllKeys,
  noLease,
  type Operation,
  type PutCondition,
  type PutOperation,
  putOperation,
  type TxnOperation,
} from "../../../../src/operations/command.ts";
import { isReadOperation } from "../../../../src/operations/declarations.ts";
import { formatDue } from "../../../../src/operations/queues/timed-steps.ts";
import { chooseJump } from "../../../../src/operations/revision-jump.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { bernoulli, pickWeighted, randomFraction } from "../chance.ts";
import type { RequestRecord } from "../checkers/oracle.ts";
import type { StoreWorld } from "../store-world.ts";
import { CacheRequests } from "./caches.ts";
import { drawPublication } from "./messages.ts";
import { drawJobMove, drawQuestion } from "./queue-questions.ts";

export type DrawnRequest = {
  readonly operation: Operation;
  readonly consistency: ReadConsistency;
  readonly ageMsMax?: number | null;
  /** The named key that the request is sent for. */
  readonly onBehalfOf?: string | undefined;
};

/** The information that one client has gathered from its replies. */
export type ClientKnowledge = {
  /** The last known value and revision of each key. */
  readonly values: Map<string, { readonly value: Uint8Array; readonly revision: Revision }>;
  /** The request for the next page of the client's last list, at the same revision, or null. */
  nextPage: DrawnRequest | null;
};

/**
 * The prefix of the keys used for `incr`. Some writes store a non-integer there so that `incr` is
 * rejected. The single-key linearizability checker skips these keys.
 */
const incrKeyPrefix = "tally-";
const incrKeyCount = 3;
/** Values that are near the limits of the supported integer range, or are not valid integers. */
const edgeCaseIntegers = ["9007199254740990", "-9007199254740989", "many", "007", ""];

const leasedKeyPrefix = "leased-";
/**
 * The number of leased keys. It is small so that each key is overwritten with different leases and
 * with no lease.
 */
const leasedKeyCount = 4;
const knownLeasesMax = 12;
const compareDepthMax = 3;

const jobPrefix = "queue/q/:waiting/";
const jobKeyOf = (due: number): string => `${jobPrefix}${formatDue(due)}-000000000001-0000`;

export class RequestGenerator {
  readonly #world: StoreWorld;
  readonly #random: Random;
  /** The leases that the clients have seen recently, newest last. */
  readonly #leases: LeaseId[] = [];
  #valueCount = 0;
  /** The random stream that decides which requests use operations from feature level 2. */
  readonly #updateRandom: Random;
  /**
   * The random stream that decides which requests use the store features that support the etcd API.
   */
  readonly #etcdRandom: Random;
  /** The random stream for the writes of imports and restores. */
  readonly #importRandom: Random;
  readonly #cacheRandom: Random;
  readonly #caches: CacheRequests;
  readonly #delayRandom: Random;
  readonly #messageRandom: Random;
  /** Null in the runs that ask no questions about a queue. */
  readonly #questionRandom: Random | null;
  /** The key of the latest delayed job. */
  #jobKey = jobKeyOf(0);

  constructor(world: StoreWorld, random: Random) {
    this.#world = world;
    this.#random = random;
    this.#updateRandom = world.randomStream("updates");
    this.#etcdRandom = world.randomStream("etcd");
    this.#importRandom = world.randomStream("imports");
    this.#cacheRandom = world.randomStream("caches");
    this.#delayRandom = world.randomStream("delays");
    this.#messageRandom = world.randomStream("messages");
    const questionRandom = world.randomStream("questions");
    this.#questionRandom = questionRandom.below(4) === 0 ? questionRandom : null;
    this.#caches = new CacheRequests(world.storeModel, {
      caches: this.#cacheRandom,
      jobs: world.randomStream("completed jobs"),
      counters: world.randomStream("counters"),
    });
  }

  learn(client: ClientKnowledge, { operation, consistency, reply }: RequestRecord): void {
    if (reply === null) return;
    if (reply.kind === "lease-granted" || (reply.kind === "written" && reply.lease !== noLease)) {
      this.#leases.push(reply.lease);
      if (this.#leases.length > knownLeasesMax) this.#leases.shift();
    }
    if (operation.kind === "get" && reply.kind === "found") client.values.set(operation.key, reply);
    if ((operation.kind === "put" || operation.kind === "cas") && reply.kind === "written")
      client.values.set(operation.key, { value: operation.value, revision: reply.revision });
    if (operation.kind === "txn" && reply.kind === "transacted") {
      for (const [at, answer] of reply.replies.entries()) {
        const step = (reply.branch === "then" ? operation.success : operation.failure)[at];
        if (step?.kind === "get" && answer.kind === "found") client.values.set(step.key, answer);
      }
    }
    if (operation.kind !== "list") return;
    client.nextPage = null;
    if (reply.kind !== "listed" || reply.continueAfter === null) return;
    const { revision, continueAfter: after } = reply;
    client.nextPage = { operation: { ...operation, after, revision }, consistency };
  }

  draw(client: ClientKnowledge): DrawnRequest {
    const random = this.#random;
    const { caches, leases, mix, timing } = this.#world.plan;
    const linearizable = (operation: Operation) =>
      ({ operation, consistency: "linearizable" }) as const;
    if (this.#world.storeModel.level >= 11 && this.#messageRandom.below(12) === 0)
      return linearizable(drawPublication(this.#messageRandom, this.#world.storeModel.level));
    if (this.#world.storeModel.level >= 12 && this.#questionRandom?.below(3) === 0) {
      const own = this.#questionRandom;
      if (own.below(2) === 0) return linearizable(drawJobMove(own));
      const consistency = pick(own, ["linearizable", "anywhere", "logged"] as const);
      return { operation: drawQuestion(own, this.#revision()), consistency };
    }
    const usesCaches = caches.startsEarly || this.#world.storeModel.hasCaches;
    if (usesCaches && this.#cacheRandom.below(100) < caches.percent) {
      const consistency = pick(this.#cacheRandom, ["linearizable", "anywhere"] as const);
      const request = this.#caches.draw();
      return {
        ...request,
        consistency: isReadOperation(request.operation) ? consistency : "linearizable",
      };
    }
    if (leases.percent > 0 && random.below(100) < leases.percent) {
      if (this.#importRandom.below(5) === 0) return linearizable(this.#importWrite());
      const operation = this.#leaseOperation();
      if (operation.kind !== "leases") return linearizable(operation);
      return { operation, consistency: pick(random, ["linearizable", "stale", "logged"] as const) };
    }
    const kind = pickWeighted(random, Object.entries(mix) as [keyof typeof mix, number][]);
    const key = this.#key();
    switch (kind) {
      case "put":
        return linearizable(
          putOperation(key, this.#value(), { condition: this.#condition(client, key) }),
        );
      case "cas": {
        const expected = client.values.get(key)?.value ?? encodeUtf8("?");
        return linearizable({ kind, key, expected, value: this.#value() });
      }
      case "delete":
        return linearizable({ kind, key });
      case "noop":
        if (random.below(3) > 0) return linearizable(this.#noopOrJump());
        return linearizable({ kind: "compact", revision: this.#revision() });
      case "incr":
        return linearizable(this.#incr());
      case "txn":
        if (this.#world.storeModel.level >= 11 && this.#delayRandom.below(5) === 0)
          return linearizable(this.#delayTransaction());
        return linearizable(this.#transaction(client));
      case "get":
        return linearizable(this.#get(key));
      case "stale": {
        const operation = this.#get(key);
        const ageMsMax = random.below(2) === 0 ? null : random.below(2 * timing.electionMsMax);
        return { operation, consistency: kind, ageMsMax };
      }
      case "logged":
      case "anywhere":
        return { operation: this.#get(key), consistency: kind };
      case "list": {
        if (client.nextPage !== null && random.below(3) > 0) return client.nextPage;
        const consistencies = ["linearizable", "anywhere", "stale", "logged"] as const;
        return { operation: this.#listOrCount(), consistency: pick(random, consistencies) };
      }
    }
  }

  /**
   * Generates a no-op, a `keep-history` request or a revision jump. A jump's target can be below
   * the current revision or exceed 32 bits.
   */
  #noopOrJump(): Operation {
    const random = this.#updateRandom;
    if (this.#etcdRandom.below(3) === 0)
      return { kind: "keep-history", durationMs: pick(this.#etcdRandom, [0, 300, 3000]) };
    if (random.below(4) === 0) return { kind: "noop" };
    const revision = toRevision(this.#world.storeModel.revision + pick(random, [-1, 7, 2 ** 33]));
    return { kind: "jump", revision, compactsAlways: random.below(4) === 0 };
  }

  /**
   * Generates a read of one key. Most reads use the current revision, but some request an explicit
   * revision or the key's history.
   */
  #get(key: string): Operation {
    const drawn = this.#random.below(12);
    if (drawn === 0) return getOperation(key, this.#revision());
    if (drawn > 1) return getOperation(key);
    const before = this.#random.below(2) === 0 ? noRevision : this.#revision();
    return { kind: "history", key, before, limit: 1 + this.#random.below(5) };
  }

  #listOrCount(): Operation {
    const list = this.#list();
    const drawn = this.#updateRandom.below(5);
    if (drawn > 0) return drawn === 1 ? { ...list, isReversed: true } : list;
    const { prefix, from, to, after } = list;
    const revision = toRevision(
      this.#updateRandom.below(2) * this.#updateRandom.below(this.#world.storeModel.revision + 2),
    );
    return { kind: "count", prefix, from, to, after, revision };
  }

  #list(): ListOperation {
    const random = this.#random;
    return {
      ...listAllKeys,
      after: random.below(2) === 0 ? "" : `key-${random.below(4)}`,
      prefix: random.below(2) === 0 ? "" : "key-",
      from: random.below(4) === 0 ? "key-1" : "",
      to: random.below(4) === 0 ? `key-${2 + random.below(4)}` : "",
      limit: between(random, { min: 1, max: 6 }),
      includeValues: random.below(2) !== 0,
    };
  }

  #condition(client: ClientKnowledge, key: string): PutCondition {
    const drawn = this.#random.below(6);
    if (drawn === 0) return { kind: "absent" };
    const revision = client.values.get(key)?.revision ?? noRevision;
    return drawn === 1 ? { kind: "revision", revision } : { kind: "always" };
  }

  #incr(): TxnOperation {
    const incr = {
      kind: "incr",
      key: this.#incrKey(),
      by: between(this.#random, { min: -3, max: 5 }),
    } as const;
    const ttlMs = this.#optionalTtl(6);
    return ttlMs === undefined ? incr : { ...incr, ttlMs };
  }

  /**
   * Returns a TTL for one in `odds` calls if the run uses leases, and otherwise undefined. There
   * are only two values, so that keys in the same transaction often share a lease.
   */
  #optionalTtl(odds: number): number | undefined {
    if (this.#world.plan.leases.percent === 0 || this.#updateRandom.below(odds) > 0)
      return undefined;
    return pick(this.#updateRandom, [100, 400]);
  }

  #transaction(client: ClientKnowledge): TxnOperation {
    const branch = () =>
      Array.from({ length: this.#random.below(5) }, () => this.#txnOperation(client));
    const parts = { compare: this.#compare(client, 1), success: branch(), failure: branch() };
    const drawn = this.#etcdRandom.below(20);
    if (drawn === 0) parts.failure.push({ kind: "abort" });
    return drawn === 1 ? { kind: "txn", ...parts, isUnbounded: true } : { kind: "txn", ...parts };
  }

  /** Replaces the delayed job with another one, or compares a delay. Only the job's key has one. */
  #delayTransaction(): TxnOperation {
    const random = this.#delayRandom;
    const key = this.#jobKey;
    const compare: Compare = {
      kind: "number",
      field: "delay",
      keys: pick(random, [key, key, key, "key-0", { prefix: key, from: "", to: "" }]),
      relation: pick(random, comparisonOperators),
      operand: pick(random, [0, 0, 100, 1000]),
    };
    if (random.below(3) > 0) return { kind: "txn", compare, success: [], failure: [] };
    this.#jobKey = jobKeyOf(this.#world.storeModel.lastTransactionTime + random.below(3000));
    const steps: TxnOperation[] = [
      { kind: "delete-range", prefix: jobPrefix, from: "", to: "" },
      putOperation(this.#jobKey, encodeUtf8("{}")),
    ];
    return { kind: "txn", compare, success: steps, failure: steps };
  }

  /** Sometimes generates a lease tag. */
  #leaseTag(): LeaseTag {
    if (this.#etcdRandom.below(3) > 0) return {};
    return { leaseTag: pick(this.#etcdRandom, [1, 0x7fff, 0xffff]) };
  }

  #txnOperation(client: ClientKnowledge): TxnOperation {
    const random = this.#random;
    const key = random.below(3) === 0 ? this.#incrKey() : this.#key();
    switch (random.below(12)) {
      case 0:
        return { kind: "delete", key };
      case 1:
      case 2:
        return getOperation(key);
      case 3:
      case 4:
        return this.#incr();
      case 5:
        return this.#putOrUpdate(
          putOperation(this.#incrKey(), encodeUtf8(pick(random, edgeCaseIntegers))),
        );
      case 6:
        return { ...listAllKeys, prefix: "key-", limit: 1 + random.below(4), includeValues: true };
      case 7:
        // We avoid the "key-" prefix, because the register model does not support range deletes.
        return { kind: "delete-range", prefix: incrKeyPrefix, from: this.#incrKey(), to: "" };
      case 8: {
        const [lease, ttlMs] = [this.#lease(), this.#optionalTtl(2)];
        const expiry: KeyExpiry =
          ttlMs === undefined ? { kind: "lease", lease } : { kind: "ttl", ttlMs };
        return this.#putOrUpdate(putOperation(this.#leasedKey(), this.#value(), { expiry }));
      }
      case 9:
        return this.#transaction(client);
      default:
        return putOperation(this.#key(), this.#value());
    }
  }

  #compare(client: ClientKnowledge, depth: number): Compare {
    const random = this.#random;
    const drawn = random.below(depth === compareDepthMax ? 3 : 6);
    const key = this.#key();
    const known = client.values.get(key);
    const isRange = random.below(4) === 0;
    const keys = isRange ? { prefix: "key-", from: key, to: "" } : key;
    const relation = pick(random, comparisonOperators);
    const nested = () => this.#compare(client, depth + 1);
    switch (drawn) {
      case 0:
        return { kind: "exists", keys };
      case 1: {
        const field = random.below(2) === 0 ? "revision" : pick(random, comparedFields);
        const operand = field === "revision" ? (known?.revision ?? 0) : random.below(4);
        return { kind: "number", field, keys, relation, operand };
      }
      case 2:
        return { kind: "value", keys, relation, value: known?.value ?? encodeUtf8("?") };
      case 3:
        return { kind: "not", operand: nested() };
      default: {
        const operands = Array.from({ length: random.below(3) }, nested);
        return { kind: drawn === 4 ? "and" : "or", operands };
      }
    }
  }

  /** Every third lease is revoked only if its keys are older than a recent revision. */
  #leaseRevocation(lease: number): Operation {
    const { level, revision } = this.#world.storeModel;
    if (level < 11 || lease % 3 !== 0) return { kind: "lease-revoke", lease };
    const untilRevision = toRevision(Math.max(1, revision - (lease % 7)));
    return { kind: "lease-revoke", lease, untilRevision };
  }

  #leaseOperation(): Operation {
    const random = this.#random;
    const { ttlMsMax } = this.#world.plan.leases;
    const ttlMs = 100 + Math.floor(randomFraction(random) * (ttlMsMax - 100));
    const lease = this.#lease();
    const key = this.#leasedKey();
    switch (random.below(12)) {
      case 0:
      case 1: {
        const ids = [noLease, lease, random.below(200)];
        const id = pick(random, ids);
        return {
          kind: "lease-grant",
          ttlMs,
          lease: id,
          ...(id === noLease ? {} : this.#leaseTag()),
        };
      }
      case 2:
        if (random.below(3) > 0) return this.#leaseRevocation(lease);
        return { kind: "delete-range", prefix: leasedKeyPrefix, from: key, to: "" };
      case 3:
      case 4:
      case 5: {
        if (this.#updateRandom.below(4) > 0) return { kind: "lease-keep-alive", lease };
        const leases = this.#leases.filter(() => this.#updateRandom.below(3) === 0);
        return { kind: "leases-keep-alive", leases };
      }
      case 6:
        return { kind: "leases", after: random.below(2) * lease, limit: 1 + random.below(20) };
      case 7:
        return this.#putOrUpdate(putOperation(key, this.#value()));
      case 8:
        if (this.#updateRandom.below(4) > 0) return getOperation(key);
        return { kind: "lease-keys", lease, after: this.#updateRandom.below(2) === 0 ? "" : key };
      default: {
        const expiry = pick(random, [
          ttlMs % 4 > 0
            ? ({ kind: "ttl", ttlMs } as const)
            : ({
                kind: "at",
                expiresAt: Math.floor(this.#world.cluster.clock.unixMs()) + ttlMs - 200,
              } as const),
          { kind: "lease", lease },
        ] as const);
        const condition = { kind: pick(random, ["always", "always", "absent"] as const) };
        return this.#putOrUpdate(putOperation(key, this.#value(), { condition, expiry }));
      }
    }
  }

  /** Generates a write in one of the forms that backup/batch-writer.ts and live-keys.ts send. */
  #importWrite(): Operation {
    const random = this.#importRandom;
    const { cluster, coverage, plan, storeModel } = this.#world;
    coverage.add("import-writes");
    const unixMs = Math.floor(cluster.clock.unixMs());
    if (random.below(12) === 0) return chooseJump({ unixMs, knownRevision: storeModel.revision });
    // A key keeps its expiry time, which may have passed, and its TTL for later renewals.
    const ttlMs = 100 + random.below(plan.leases.ttlMsMax);
    const expiresAt = unixMs + random.below(ttlMs) - 50;
    const saved: KeyExpiry = pick(random, [
      { kind: "at", expiresAt, ttlMs },
      { kind: "at", expiresAt },
    ] as const);
    const onlyAdds = random.below(2) === 0;
    if (random.below(3) === 0) {
      const condition = { kind: onlyAdds ? "absent" : "always" } as const;
      return putOperation(this.#leasedKey(), this.#value(), { condition, expiry: saved });
    }
    const keys = [...new Set(Array.from({ length: 3 }, () => this.#leasedKey()))];
    const success = keys.map((key): TxnOperation => {
      if (!onlyAdds && random.below(4) === 0) return { kind: "delete", key };
      if (random.below(3) === 0) return putOperation(key, this.#value());
      const expiry = pick(random, [saved, { kind: "lease", lease: this.#lease() }] as const);
      return putOperation(key, this.#value(), { expiry });
    });
    const operands = keys.map((key): Compare => ({ kind: "exists", keys: key }));
    const compare: Compare = onlyAdds
      ? { kind: "not", operand: { kind: "or", operands } }
      : { kind: "and", operands: [] };
    return { kind: "txn", compare, success, failure: [] };
  }

  /**
   * Sometimes turns a put into an update. Clients send updates at every feature level, and at the
   * first level they must be rejected.
   */
  #putOrUpdate(put: PutOperation): TxnOperation {
    const drawn = this.#updateRandom.below(8);
    if (drawn > 2) return put;
    const value = drawn === 0 ? put.value : null;
    return { ...put, kind: "update", value, expiry: drawn === 1 ? put.expiry : { kind: "keep" } };
  }

  #key(): string {
    return `key-${this.#random.below(this.#world.plan.keys)}`;
  }

  #incrKey(): string {
    return `${incrKeyPrefix}${this.#random.below(incrKeyCount)}`;
  }

  #leasedKey(): string {
    return `${leasedKeyPrefix}${this.#random.below(leasedKeyCount)}`;
  }

  #lease(): LeaseId {
    return this.#leases.length === 0 ? 1 : pick(this.#random, this.#leases);
  }

  /** Picks a recent revision. It may be a future revision for the node that answers. */
  #revision(): Revision {
    const { revision } = this.#world.storeModel;
    return toRevision(Math.max(1, revision + 1 - this.#random.below(20)));
  }

  /** Generates a value that is unique within the run. */
  #value(): Uint8Array {
    this.#valueCount += 1;
    const name = encodeUtf8(`value ${this.#valueCount}`);
    const { largeValueFraction, largeValueBytesMax } = this.#world.plan;
    const isLarge = bernoulli(this.#random, largeValueFraction);
    const length = this.#random.below(isLarge ? largeValueBytesMax : 40);
    const value = new Uint8Array(Math.max(length, name.length));
    value.fill(this.#random.below(256));
    value.set(name);
    return value;
  }
}
