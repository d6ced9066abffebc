/**
 * Generates random etcd API requests as JSON, with bytes in base64, which both the gateway and the
 * protobuf library accept. The key space is small so that requests interact, and revisions are
 * chosen close to the current one.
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

/** The keys to use. There are only twelve, because etcd's sort is unstable for longer results. */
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

  /** Returns the field with a probability of 1 in `count`, and an empty object otherwise. */
  #sometimes(count: number, name: string, value: () => unknown): Fields {
    return this.#isOneOf(count) ? { [name]: value() } : {};
  }

  #key(): string {
    return this.#isOneOf(100) ? "" : base64(this.#pick(keys));
  }

  /** Picks a revision, usually a recent one. It can be up to `ahead` revisions in the future. */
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
   * Returns a delete whose range is not open-ended. etcd lets a transaction put a key and then
   * delete an open-ended range that contains it. rusty-boat rejects that, as it does for other
   * ranges.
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
   * Returns a random transaction, in which only the first nested transaction may delete keys.
   *
   * etcd lets one nested transaction put a key and a later one delete it, and reports both changes
   * at the same revision. rusty-boat rejects that.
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

  /** Returns requests that cancel some of the open watches and create new ones. */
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

/** Returns the generator for request `index` of a seed's sequence, given the current revision. */
export const requestGenerator = (seed: number, index: number, revision: number): RequestGenerator =>
  new RequestGenerator(seededRandom(seed * 2 ** 24 + index), revision);
