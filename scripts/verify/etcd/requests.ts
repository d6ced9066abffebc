/**
 * Random requests of etcd's API, as JSON: the bytes in base64, as the gateway and the protobuf library take them. Few keys are used, so
 * that requests meet each other. Revisions in requests are near the current one.
 */
import { between, type Random, seededRandom } from "../../../src/base/random.ts";

export type Fields = { readonly [name: string]: unknown };

export type Method =
  | "Range"
  | "Put"
  | "DeleteRange"
  | "Txn"
  | "Compact"
  | "LeaseGrant"
  | "LeaseRevoke"
  | "LeaseTimeToLive"
  | "LeaseLeases"
  | "LeaseKeepAlive";

export type EtcdRequest = { readonly method: Method; readonly fields: Fields };

/** etcd sorts more than twelve results with an unstable algorithm, so there are at most twelve keys. */
const keys = ["a", "a/", "a/1", "a/1/x", "a/2", "a0", "b", "b\0", "b\xff", "c", "\0", "\xff\xff"];
const rangeEnds = [...keys, "\0", "\0", "a0", "b\x01"];
const leaseIds = ["1", "2", "3", "4", "281474976710655"];

export const base64 = (text: string): string => Buffer.from(text, "latin1").toString("base64");

class RequestGenerator {
  readonly #random: Random;
  readonly #revision: number;

  constructor(random: Random, revision: number) {
    this.#random = random;
    this.#revision = revision;
  }

  #pick<T>(values: readonly T[]): T {
    return values[this.#random.below(values.length)]!;
  }

  #isOneOf(count: number): boolean {
    return this.#random.below(count) === 0;
  }

  /** Includes the field in one of `count` requests. */
  #sometimes(count: number, name: string, value: () => unknown): Fields {
    return this.#isOneOf(count) ? { [name]: value() } : {};
  }

  #key(): string {
    return this.#isOneOf(100) ? "" : base64(this.#pick(keys));
  }

  /** Mostly a recent revision. `ahead` is how far it may be in the future. */
  #nearRevision(ahead = 3): string {
    const isNear = !this.#isOneOf(10);
    const distance = isNear
      ? this.#random.below(20)
      : between(this.#random, { min: -ahead, max: 200 });
    return `${Math.max(0, this.#revision - distance)}`;
  }

  #lease(): string {
    return this.#pick(leaseIds);
  }

  #range(): Fields {
    return {
      key: this.#key(),
      ...this.#sometimes(2, "range_end", () => base64(this.#pick(rangeEnds))),
    };
  }

  rangeRequest(): Fields {
    return {
      ...this.#range(),
      ...this.#sometimes(4, "limit", () => `${between(this.#random, { min: -1, max: 5 })}`),
      ...this.#sometimes(4, "revision", () => this.#nearRevision()),
      ...this.#sometimes(4, "sort_order", () => this.#random.below(this.#isOneOf(20) ? 5 : 3)),
      ...this.#sometimes(4, "sort_target", () => this.#random.below(this.#isOneOf(20) ? 7 : 5)),
      ...this.#sometimes(8, "serializable", () => true),
      ...this.#sometimes(8, "keys_only", () => true),
      ...this.#sometimes(8, "count_only", () => true),
      ...this.#sometimes(12, "min_mod_revision", () => this.#nearRevision()),
      ...this.#sometimes(12, "max_mod_revision", () => this.#nearRevision()),
      ...this.#sometimes(12, "min_create_revision", () => this.#nearRevision()),
      ...this.#sometimes(12, "max_create_revision", () => this.#nearRevision()),
    };
  }

  putRequest(): Fields {
    return {
      key: this.#key(),
      ...(this.#isOneOf(15)
        ? { ignore_value: true }
        : { value: base64(`${this.#random.below(10)}`) }),
      ...this.#sometimes(200, "ignore_value", () => true),
      ...this.#sometimes(6, "lease", () => this.#lease()),
      ...this.#sometimes(15, "ignore_lease", () => true),
      ...this.#sometimes(4, "prev_kv", () => true),
    };
  }

  deleteRequest(): Fields {
    return { ...this.#range(), ...this.#sometimes(2, "prev_kv", () => true) };
  }

  /**
   * If a transaction deletes all keys from one on, etcd allows it to put one of them before. rusty-boat does not, as for other ranges.
   */
  #deleteWithoutPut(): Fields {
    const request = this.deleteRequest();
    return request["range_end"] === base64("\0") ? { ...request, range_end: "" } : request;
  }

  #compare(): Fields {
    const target = this.#random.below(5);
    const value = (): Fields => {
      if (target === 0) return { version: `${this.#random.below(4)}` };
      if (target === 1) return { create_revision: this.#isOneOf(2) ? "0" : this.#nearRevision() };
      if (target === 2) return { mod_revision: this.#nearRevision() };
      if (target === 3) return { value: base64(`${this.#random.below(10)}`) };
      return { lease: this.#isOneOf(2) ? "0" : this.#lease() };
    };
    return { ...this.#range(), result: this.#random.below(4), target, ...value() };
  }

  #list(countMax: number, item: () => Fields): readonly Fields[] {
    return Array.from({ length: this.#random.below(countMax + 1) }, item);
  }

  /**
   * If one inner transaction puts a key and a later one deletes it, etcd allows that, and reports both changes at one revision. rusty-boat
   * does not, so only the first inner transaction deletes keys.
   */
  txnRequest(depth = 0, canDelete = true): Fields {
    let hasInner = false;
    const operation = (): Fields => {
      const kind = this.#random.below(10);
      if (kind < 4) return { request_put: this.putRequest() };
      if (kind < 7) return { request_range: this.rangeRequest() };
      if (kind < 9 || depth === 2)
        return canDelete
          ? { request_delete_range: this.#deleteWithoutPut() }
          : { request_range: this.rangeRequest() };
      const canInnerDelete = canDelete && !hasInner;
      hasInner = true;
      return { request_txn: this.txnRequest(depth + 1, canInnerDelete) };
    };
    return {
      compare: this.#list(2, () => this.#compare()),
      success: this.#list(4, operation),
      failure: this.#list(3, operation),
    };
  }

  requests(): readonly EtcdRequest[] {
    return [this.#request()];
  }

  #request(): EtcdRequest {
    const kind = this.#random.below(1000);
    if (kind < 350) return { method: "Put", fields: this.putRequest() };
    if (kind < 650) return { method: "Range", fields: this.rangeRequest() };
    if (kind < 730) return { method: "DeleteRange", fields: this.deleteRequest() };
    if (kind < 930) return { method: "Txn", fields: this.txnRequest() };
    if (kind < 935) {
      const physical = this.#sometimes(2, "physical", () => true);
      return { method: "Compact", fields: { revision: this.#nearRevision(), ...physical } };
    }
    if (kind === 935) return { method: "LeaseLeases", fields: {} };
    const ID = this.#lease();
    if (kind < 955)
      return { method: "LeaseGrant", fields: { ID, TTL: this.#pick(["100000", "200000"]) } };
    if (kind < 965) return { method: "LeaseRevoke", fields: { ID } };
    if (kind < 985) return { method: "LeaseTimeToLive", fields: { ID, keys: this.#isOneOf(2) } };
    return { method: "LeaseKeepAlive", fields: { ID } };
  }

  /** Requests that end some of the open watches, and requests that create new ones. */
  watchRequests(open: readonly string[]): readonly Fields[] {
    return [
      ...open.filter(() => this.#isOneOf(2)).map((watch_id) => ({ cancel_request: { watch_id } })),
      ...this.#list(3, () => ({ create_request: this.#watch() })),
    ];
  }

  isJson(): boolean {
    return this.#isOneOf(10);
  }

  #watch(): Fields {
    return {
      ...this.#range(),
      ...this.#sometimes(2, "start_revision", () => this.#nearRevision(0)),
      ...this.#sometimes(2, "prev_kv", () => true),
      ...this.#sometimes(4, "filters", () => [this.#random.below(2)]),
      ...this.#sometimes(4, "fragment", () => true),
      ...this.#sometimes(4, "watch_id", () => `${this.#random.below(4)}`),
    };
  }
}

/** Generates request `index` of the sequence that belongs to the seed. `revision` is the current one. */
export const requestGenerator = (seed: number, index: number, revision: number): RequestGenerator =>
  new RequestGenerator(seededRandom(seed * 2 ** 24 + index), revision);
