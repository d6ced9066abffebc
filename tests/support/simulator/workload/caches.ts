/**
 * Generates requests for cache entries, alone and mixed with other keys. Some are sent on behalf of
 * a named key, whose quota changes during the run. These runs have small quotas, so they also get
 * the writes to counters, messages, and completed jobs, whose data competes with the entries.
 */
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import { type LogIndex, revision as toRevision } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import { cachePrefixOf, cachesPrefix } from "../../../../src/operations/cache-keys.ts";
import { tagKeyInCache } from "../../../../src/operations/cache-tags.ts";
import { channelKeyOf } from "../../../../src/operations/channel-keys.ts";
import {
  getOperation,
  type KeyExpiry,
  listAllKeys,
  type Operation,
  type PutOperation,
  putOperation,
  type TxnOperation,
} from "../../../../src/operations/command.ts";
import { queueKeysOf } from "../../../../src/operations/queues/queue-keys.ts";
import { prefixGrants } from "../../../../src/operations/rights.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import type { StoreModel } from "../checkers/store-model.ts";
import { drawCounterWrite } from "./counters.ts";

export type CacheRequest = { readonly operation: Operation; readonly onBehalfOf?: string };

const tagNames = ["x", "y", "z"];
const keyName = "tenant";
const tenantPrefix = "tenant/";
const tenantCache = `${tenantPrefix}pages`;
/** Several leases may exist at once, so an ID near the newest index often names one. */
const recentLeases = 8;
/** More than the caches' share in most runs. */
const oversizedBytes = 3000;

export class CacheRequests {
  readonly #model: StoreModel;
  readonly #random: Random;
  readonly #counterRandom: Random;
  /** Null if no jobs are written. */
  readonly #jobRandom: Random | null;
  #valueCount = 0;

  constructor(
    model: StoreModel,
    streams: { readonly caches: Random; readonly counters: Random; readonly jobs: Random | null },
  ) {
    this.#jobRandom = streams.jobs;
    this.#model = model;
    this.#random = streams.caches;
    this.#counterRandom = streams.counters;
  }

  draw(): CacheRequest {
    const random = this.#random;
    const hasKey = this.#model.hasNamedKey(keyName);
    if (random.below(hasKey ? 30 : 4) === 0) return { operation: this.#changeNamedKey(hasKey) };
    if (random.below(4) === 0) return { operation: this.#read() };
    const isNamed = hasKey && this.#model.hasCaches && random.below(2) === 0;
    if (this.#counterRandom.below(5) === 0) {
      const operation = drawCounterWrite(this.#counterRandom, tenantPrefix);
      return isNamed ? { operation, onBehalfOf: keyName } : { operation };
    }
    if (this.#model.hasCaches && this.#jobRandom?.below(5) === 0) {
      const operation = this.#completeJob(isNamed ? tenantCache : pick(random, ["a", tenantCache]));
      return isNamed ? { operation, onBehalfOf: keyName } : { operation };
    }
    return isNamed
      ? { operation: this.#write([tenantCache], true), onBehalfOf: keyName }
      : { operation: this.#write(["a", "a/b", tenantCache], false) };
  }

  /** Returns a put or a fill with tags, or the invalidation of a tag. */
  drawWithTags(): CacheRequest {
    const random = this.#random;
    const sender = random.below(3) === 0 ? { onBehalfOf: keyName } : {};
    const cache = "onBehalfOf" in sender ? tenantCache : pick(random, ["a", tenantCache]);
    const tags = [...new Set([pick(random, tagNames), pick(random, tagNames)])];
    const drawn = random.below(6);
    if (drawn === 0) {
      const key = cachePrefixOf(cache) + tagKeyInCache(tags[0]!);
      return { operation: { kind: "delete", key }, ...sender };
    }
    const fill = this.#fill(this.#entry([cache]));
    const condition = drawn < 3 ? fill.condition : ({ kind: "always" } as const);
    const ttlMs = pick(random, [0, 100, 400, 3000]);
    const expiry = ttlMs === 0 ? null : ({ kind: "ttl", ttlMs } as const);
    return { operation: { ...fill, kind: "tagged-put", condition, expiry, tags }, ...sender };
  }

  /** Writes the record of a completed job, or deletes it to leave space for others. */
  #completeJob(queue: string): Operation {
    const random = this.#random;
    const id = `${random.below(2)}`;
    const key = queueKeysOf(queue).id + id;
    if (random.below(5) === 0) return { kind: "delete", key };
    const end = { finishedAt: 1e12 + ++this.#valueCount };
    const data = "d".repeat(240 + random.below(300));
    const record = { id, failures: 0, expiries: 0, data, end };
    return putOperation(key, encodeUtf8(JSON.stringify(record)));
  }

  #changeNamedKey(exists: boolean): Operation {
    const quotaBytes = 200 + this.#random.below(1600);
    if (exists)
      return { kind: "access", change: { kind: "set-key-quota", name: keyName, quotaBytes } };
    const key = { id: "7".repeat(32), secret: 1, createdAt: 0, expiresAt: null };
    const grants = prefixGrants({ read: [], write: [tenantPrefix] });
    return {
      kind: "access",
      change: { kind: "create-key", name: keyName, grants, key, quotaBytes },
    };
  }

  #read(): Operation {
    const random = this.#random;
    const key = this.#entry(["a", tenantCache]);
    const revision = toRevision(Math.max(0, this.#model.revision - random.below(8)));
    const range = { prefix: pick(random, ["", cachesPrefix]), from: "", to: "" };
    return pick<Operation>(random, [
      getOperation(key),
      getOperation(key, revision),
      this.#model.level >= 10 ? { kind: "cache-check", key, known: revision } : getOperation(key),
      { kind: "history", key, before: toRevision(0), limit: 5 },
      { ...listAllKeys, ...range, revision, includeValues: true },
      { kind: "count", ...range, after: "", revision },
    ]);
  }

  #write(caches: readonly string[], isNamed: boolean): Operation {
    const random = this.#random;
    const drawn = random.below(20);
    if (drawn === 0) {
      const prefix = cachePrefixOf(pick(random, caches));
      return { kind: "delete-range", prefix, from: "", to: "", isUnbounded: true };
    }
    if (drawn === 1) {
      const key = this.#entry(caches);
      const expected = this.#model.versionAt(key, Number.POSITIVE_INFINITY)?.value;
      return { kind: "cas", key, expected: expected ?? this.#value(), value: this.#value() };
    }
    if (drawn === 2) return putOperation(this.#storedEntry(caches), new Uint8Array(oversizedBytes));
    if (drawn > 16 && this.#model.level >= 10) return this.#fill(this.#entry(caches));
    if (drawn > 8) return this.#step(caches, isNamed);
    const steps = Array.from({ length: drawn === 8 ? 0 : 2 + random.below(4) }, () =>
      this.#step(caches, isNamed),
    );
    const success = drawn > 6 ? [...steps, ...this.#message(isNamed)] : steps;
    return { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
  }

  /** Returns the put of a load that began a few log entries ago. */
  #fill(key: string): PutOperation {
    const version = this.#model.versionAt(key, Number.POSITIVE_INFINITY);
    const revision = version?.value == null ? toRevision(0) : version.revision;
    const unwrittenSince = Math.max(0, this.#model.lastIndex - this.#random.below(40)) as LogIndex;
    const condition = { kind: "revision", revision, unwrittenSince } as const;
    return putOperation(key, this.#value(), { condition });
  }

  /** Usually returns a message's steps. Other sequences leave a value in the channel's key. */
  #message(isNamed: boolean): readonly TxnOperation[] {
    const key = channelKeyOf(isNamed ? `${tenantPrefix}news` : "news");
    const put = () => putOperation(key, this.#value(), { expiry: this.#expiry(isNamed) });
    const remove = { kind: "delete", key } as const;
    const drawn = isNamed ? 9 : this.#random.below(10);
    if (drawn === 0) return [put(), remove, put()];
    return drawn === 1 ? [remove, put(), put(), remove] : [put(), remove];
  }

  #step(caches: readonly string[], isNamed: boolean): TxnOperation {
    const random = this.#random;
    const other = `${tenantPrefix}${random.below(3)}`;
    const key = this.#entry(caches);
    switch (random.below(16)) {
      case 0:
      case 1:
        // Larger values would often leave no space for any entry.
        return putOperation(other, this.#value().slice(0, 200));
      case 2:
      case 3:
        return { kind: "delete", key: pick(random, [key, other, other]) };
      case 4:
        return { kind: "incr", key, by: 999 };
      case 5: {
        const put = putOperation(key, this.#value());
        return { ...put, kind: "update", expiry: { kind: "keep" } };
      }
      default:
        return putOperation(key, this.#value(), { expiry: this.#expiry(isNamed) });
    }
  }

  #expiry(isNamed: boolean): KeyExpiry | null {
    const random = this.#random;
    const drawn = random.below(12);
    const leases = this.#model.leases.openIds.slice(-recentLeases);
    // The model does not know which leases a named key may use.
    if (drawn === 0 && !isNamed && leases.length > 0)
      return { kind: "lease", lease: pick(random, leases) };
    return drawn < 4 ? { kind: "ttl", ttlMs: pick(random, [400, 3000]) } : null;
  }

  #entry(caches: readonly string[]): string {
    return cachePrefixOf(pick(this.#random, caches)) + this.#random.below(6);
  }

  /** Picks an entry that exists, if there is one. */
  #storedEntry(caches: readonly string[]): string {
    const prefix = cachePrefixOf(pick(this.#random, caches));
    const isStored = (key: string): boolean =>
      key.startsWith(prefix) && this.#model.versionAt(key, Number.POSITIVE_INFINITY)?.value != null;
    return this.#model.keys.find(isStored) ?? this.#entry(caches);
  }

  /** Generates a value that is unique within the run. A few are too large for a small store. */
  #value(): Uint8Array {
    const name = encodeUtf8(`entry ${++this.#valueCount}`);
    const bytesMax = pick(this.#random, [20, 20, 200, 200, 400, 1000]);
    const value = new Uint8Array(name.length + this.#random.below(bytesMax));
    value.set(name);
    return value;
  }
}
