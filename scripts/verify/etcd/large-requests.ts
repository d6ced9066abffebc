/**
 * Generates random requests with sizes up to and just beyond etcd's default limits.
 *
 * It avoids two areas where behavior is unspecified: the order of ties in a sorted range, and sizes
 * just below the request limit, where etcd also counts a variable-length header.
 */
import { between, type Random, seededRandom } from "../../../src/base/random.ts";
import { base64, type EtcdRequest, type Fields, type Method } from "./requests.ts";

const requestBytesMax = 1536 * 1024;
/** gRPC rejects messages larger than this before etcd sees them. */
const messageBytesMax = requestBytesMax + 512 * 1024;
const operationsMax = 128;
/** An upper bound on the bytes that an operation's encoding or a request header adds. */
const overheadBytes = 32;

const requestBytes = [
  ...[70_000, 700_000, 1 << 20, (1 << 20) + 1, 1_200_000],
  ...[requestBytesMax, requestBytesMax, requestBytesMax + 1, messageBytesMax + 1],
];
const longKeyBytes = [1024, 1025, 4096, 65_535, 65_536, 700_000];
const leaseIds = [
  ...[1n, 2n ** 48n, 2n ** 53n, 2n ** 53n + 1n, 7_587_869_753_233_410_309n, 2n ** 63n - 1n],
  ...[-1n, -(2n ** 63n)],
].map(String);
/**
 * Lease TTLs in seconds, including values above one year, 2^31 and 2^32. The valid ones are
 * multiples of 100,000, because `EtcdSession` rounds remaining times up to such a multiple.
 */
const ttls = [100_000, 31_600_000, 2_200_000_000, 4_300_000_000, 9e9, 9e9 + 1].map(String);
const manyKeys = [
  { transactions: 2, keyBytes: 10 },
  { transactions: 12, keyBytes: 1000 },
  { transactions: 90, keyBytes: 10 },
  { transactions: 210, keyBytes: 10 },
];

/** The key prefixes for large values, long keys, keys written in one transaction, and bulk keys. */
const folders = ["large/", "long/", "row/", "many/"] as const;
type Folder = (typeof folders)[number];

const allOf = (folder: Folder): Fields => ({
  key: base64(folder),
  range_end: base64(`${folder.slice(0, -1)}0`),
});
const row = (at: number): string => base64(`row/${at}`);
const times = <T>(length: number, item: (at: number) => T): T[] =>
  Array.from({ length }, (_, at) => item(at));
const one = (method: Method, fields: Fields): readonly EtcdRequest[] => [{ method, fields }];

/** The kinds of steps. Each function returns the requests for one step. */
const kinds = {
  "large-put": (draw) => {
    const key = draw.largeKey();
    const value = draw.bytes(draw.payloadBytes(1) - atob(key).length);
    return one("Put", { key, value, ...draw.putOptions() });
  },
  "large-swap": (draw) => {
    const [key, bytes] = [draw.largeKey(), draw.payloadBytes(4) >> 1];
    const [before, after] = [draw.bytes(bytes), draw.bytes(bytes)];
    const compare = [{ key, target: 3, result: draw.pick([0, 0, 1, 2, 3]), value: before }];
    const success = [{ request_put: { key, value: after, prev_kv: draw.isOneOf(2) } }];
    return [
      ...one("Put", { key, value: before }),
      ...one("Txn", { compare, success, failure: [{ request_range: { key } }] }),
    ];
  },
  "long-key": (draw) => {
    const key = draw.longKey();
    return draw.pick([
      one("Put", { key, value: draw.bytes(5), ...draw.putOptions() }),
      one("Put", { key, value: draw.bytes(5) }),
      one("Range", { key, ...draw.sometimes("range_end", draw.longKey()) }),
      one("DeleteRange", { key, prev_kv: true, ...draw.sometimes("range_end", draw.longKey()) }),
      one("Txn", {
        compare: [{ key, version: "0" }],
        success: [{ request_put: { key } }],
        failure: [{ request_range: { key } }],
      }),
    ]);
  },
  "longest-key": (draw) => {
    const key = base64("long/".padEnd(draw.payloadBytes(1), "k"));
    return [...one("Put", { key }), ...one("Range", { key }), ...one("DeleteRange", { key })];
  },
  "many-puts": (draw) => {
    const count = draw.operations();
    const bytes = draw.isOneOf(3) ? 5 : Math.ceil(draw.payloadBytes(count + 1) / count);
    const prev_kv = draw.isOneOf(2);
    const put = (at: number): Fields => ({ key: row(at), value: draw.bytes(bytes), prev_kv });
    return one("Txn", { success: times(count, (at) => ({ request_put: put(at) })) });
  },
  "many-operations": (draw) => {
    const compare = (at: number): Fields => ({ key: row(at), target: 3, result: 3, value: "AA==" });
    const operations = [
      (key: string) => ({ request_put: { key, value: draw.bytes(5), prev_kv: true } }),
      (key: string) => ({ request_put: { key, ignore_value: true, ignore_lease: true } }),
      (key: string) => ({ request_range: { key } }),
      (key: string) => ({ request_delete_range: { key, prev_kv: true } }),
    ];
    const branch = (): readonly Fields[] => {
      const only = draw.isOneOf(2) ? draw.pick(operations) : null;
      return times(draw.operations(), (at) => (only ?? draw.pick(operations))(row(at)));
    };
    const compares = draw.isOneOf(3) ? 0 : draw.operations();
    return one("Txn", { compare: times(compares, compare), success: branch(), failure: branch() });
  },
  /**
   * Nested transactions. Each level's operations count against the limit for the levels inside it.
   */
  nesting: (draw) => {
    const width = draw.pick([1, 1, 2, 32]);
    const depthMax = operationsMax / width;
    const depth = draw.pick([Math.min(9, depthMax), depthMax >> 2, depthMax, depthMax + 1]);
    let inner: Fields = { request_put: { key: row(0), value: draw.bytes(5), prev_kv: true } };
    for (let level = 0; level < depth; level++) {
      const reads = times(width - 1, (at) => ({
        request_range: { key: row(at), keys_only: true },
      }));
      const compare = draw.isOneOf(2) ? [{ key: base64("absent"), version: "0" }] : [];
      inner = { request_txn: { compare, success: [...reads, inner] } };
    }
    return one("Txn", inner["request_txn"] as Fields);
  },
  grant: (draw) => one("LeaseGrant", { ID: draw.lease(), TTL: draw.pick(ttls) }),
  lease: (draw) => {
    const [ID, key] = [draw.lease(), row(draw.pick([0, 1]))];
    const compare = [{ key, target: 4, result: draw.pick([0, 1, 2, 3]), lease: draw.lease() }];
    return draw.pick([
      [...one("Put", { key, lease: ID }), ...one("Range", { key }), ...one("Txn", { compare })],
      one("LeaseTimeToLive", { ID, keys: true }),
      one("LeaseKeepAlive", { ID }),
      one("LeaseRevoke", { ID }),
      one("LeaseLeases", {}),
    ]);
  },
  "many-keys": (draw) => {
    const { transactions, keyBytes } = draw.pick(manyKeys);
    const ID = draw.lease();
    const lease = draw.isOneOf(3) ? "0" : ID;
    const put = (at: number): Fields => ({
      request_put: { key: base64(`many/${at}`.padEnd(keyBytes, "k")), value: "MQ==", lease },
    });
    const puts = times(transactions, (number) =>
      one("Txn", { success: times(operationsMax, (at) => put(number * operationsMax + at)) }),
    );
    const deleteAll = { ...allOf("many/"), prev_kv: draw.isOneOf(2) };
    const end = draw.pick([
      [],
      one("DeleteRange", deleteAll),
      one("Txn", { success: [{ request_delete_range: deleteAll }] }),
      [...one("LeaseTimeToLive", { ID, keys: true }), ...one("LeaseRevoke", { ID })],
    ]);
    return [...one("LeaseGrant", { ID, TTL: ttls[0] }), ...puts.flat(), ...end];
  },
  range: (draw) => one("Range", { ...draw.range(), ...draw.sometimes("revision", draw.recent()) }),
  /** A put between two range reads. It must be visible to the second read but not to the first. */
  "ranges-in-transaction": (draw) => {
    const folder = draw.pick(folders);
    const read = (): Fields => ({ request_range: draw.range(folder) });
    const put = { request_put: { key: base64(`${folder}~`), value: draw.bytes(5) } };
    const compare = [{ ...allOf(folder), target: 2, result: 2, mod_revision: draw.recent() }];
    return one("Txn", { compare, success: [read(), put, read()], failure: [read(), put] });
  },
  delete: (draw) => {
    const request = { ...allOf(draw.pick(folders)), prev_kv: draw.isOneOf(2) };
    if (draw.isOneOf(2)) return one("DeleteRange", request);
    return one("Txn", { success: [{ request_delete_range: request }] });
  },
  compact: (draw) => one("Compact", { revision: draw.recent(), physical: true }),
} satisfies Record<string, (draw: LargeRequestGenerator) => readonly EtcdRequest[]>;

export type LargeKind = keyof typeof kinds;
export const largeKinds = Object.keys(kinds) as readonly LargeKind[];

class LargeRequestGenerator {
  readonly #random: Random;
  readonly #revision: number;
  readonly #kinds: readonly LargeKind[];

  constructor(random: Random, revision: number, chosen: readonly LargeKind[]) {
    this.#random = random;
    this.#revision = revision;
    this.#kinds = chosen;
  }

  requests(): readonly EtcdRequest[] {
    return kinds[this.pick(this.#kinds)](this);
  }

  /**
   * Cancels all open watches before creating new ones, because each adds to the data to compare.
   */
  watchRequests(open: readonly string[]): readonly Fields[] {
    const watch = (): Fields => ({
      ...(this.isOneOf(5) ? { key: this.longKey() } : allOf(this.pick(folders))),
      ...this.sometimes("start_revision", this.recent()),
      ...{ prev_kv: this.isOneOf(2), fragment: this.isOneOf(2) },
    });
    return [
      ...open.map((watch_id) => ({ cancel_request: { watch_id } })),
      ...times(3, () => ({ create_request: watch() })),
    ];
  }

  isJson(): boolean {
    return this.isOneOf(10);
  }

  pick<T>(values: readonly T[]): T {
    return values[this.#random.below(values.length)]!;
  }

  isOneOf(count: number): boolean {
    return this.#random.below(count) === 0;
  }

  sometimes(name: string, value: unknown): Fields {
    return this.isOneOf(3) ? { [name]: value } : {};
  }

  /**
   * Returns `length` bytes in base64. The pattern repeats with a prime period, so that reordered
   * chunks are detected.
   */
  bytes(length: number): string {
    const period = Buffer.from(times(Math.min(length, 251), () => this.#random.below(256)));
    return Buffer.alloc(length, period).toString("base64");
  }

  /** Picks the total size of the keys and values for a request with this many operations. */
  payloadBytes(operations: number): number {
    const bytes = this.pick(requestBytes);
    return bytes === requestBytesMax ? bytes - overheadBytes * (operations + 1) : bytes;
  }

  operations(): number {
    return operationsMax + this.pick([-1, 0, 0, 0, 0, 0, 0, 1]);
  }

  largeKey(): string {
    return base64(`large/${this.#random.below(4)}`);
  }

  /** Picks a long key. There are two keys of each length, which differ only in their last byte. */
  longKey(): string {
    return base64("long/".padEnd(this.pick(longKeyBytes) - 1, "k") + this.pick(["a", "z"]));
  }

  lease(): string {
    return this.pick(leaseIds);
  }

  /**
   * Picks a very recent revision, because rusty-boat limits the size of its history and etcd does
   * not.
   */
  recent(): string {
    return `${Math.max(1, this.#revision - this.#random.below(3))}`;
  }

  putOptions(): Fields {
    return { prev_kv: this.isOneOf(2), ...this.sometimes("lease", this.lease()) };
  }

  range(folder = this.pick(folders)): Fields {
    return {
      ...allOf(folder),
      ...this.sometimes("limit", `${between(this.#random, { min: 1, max: 3000 })}`),
      ...this.pick([{}, {}, { keys_only: true }, { count_only: true }, { sort_order: 2 }]),
    };
  }
}

/** Like `requestGenerator`, but generates large requests of the chosen kinds. */
export const largeRequestGenerator =
  (chosen: readonly LargeKind[]) =>
  (seed: number, index: number, revision: number): LargeRequestGenerator =>
    new LargeRequestGenerator(seededRandom(seed * 2 ** 24 + index), revision, chosen);
