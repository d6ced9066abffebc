/**
 * A program for Bun, and for V8 with `--expose-gc`. For each shape of key and value, it overfills
 * a client's cache memory, and prints the heap that the entries take as a share of `cacheMemoryBytes`.
 */
import { testCluster } from "rusty-boat/testing";

const cacheMemoryBytes = 2 << 20;

type Shape = {
  readonly count: number;
  readonly cache?: (at: number) => string;
  readonly key?: (at: number) => string;
  readonly value?: string | Uint8Array;
  readonly ttlMs?: number;
  readonly tags?: (at: number) => readonly string[];
};

const long = (at: number): string => `${at}`.padEnd(900, "k");
/** An engine can keep the whole text for a part of it, and its two bytes for each character. */
const partOf = (text: string, length: number): string =>
  `${text}€`.padEnd(20_000, "x").slice(0, length);

const shapes: Readonly<Record<string, Shape>> = {
  "empty values": { count: 4000, value: "" },
  "short values with a TTL": { count: 4000, value: "x".repeat(70), ttlMs: 3_600_000 },
  "long keys": { count: 1600, key: long },
  "long keys beyond ASCII": { count: 1600, key: (at) => `${at}`.padEnd(300, "€") },
  "keys that are part of a wide text": { count: 1600, key: (at) => partOf(long(at), 900) },
  "a cache for each key": { count: 2400, cache: (at) => `${at}` },
  "a cache for each long key": { count: 1200, cache: (at) => `${at}`.padEnd(20, "c"), key: long },
  "long cache names": { count: 1000, cache: long },
  "cache names that are part of a wide text": { count: 1000, cache: (at) => partOf(long(at), 900) },
  "ASCII text": { count: 200, value: "x".repeat(10_000) },
  "ASCII text with one wide character": { count: 200, value: "€".padEnd(10_000, "x") },
  "Latin-1 text": { count: 200, value: "é".repeat(5000) },
  "Chinese text": { count: 200, value: "中".repeat(3333) },
  "bytes that are not UTF-8": { count: 200, value: new Uint8Array(10_000).fill(0xff) },
  "one tag": { count: 2500, ttlMs: 3_600_000, tags: () => ["a"] },
  "many tags": { count: 300, tags: (at) => Array.from("abcdefghij", (letter) => letter + at) },
  "long tags": { count: 600, tags: (at) => [long(at)] },
  "large values": { count: 20, value: "中".repeat(40_000) },
};

async function measureHeap(): Promise<number> {
  // A buffer is freed only after the collection that has found it unused.
  for (let round = 0; round < 2; round++) {
    await new Promise(setImmediate);
    if (typeof Bun === "undefined") globalThis.gc!();
    else Bun.gc(true);
  }
  if (typeof Bun !== "undefined") return (await import("bun:jsc")).heapStats().heapSize;
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

async function measureShare(shape: Shape): Promise<number> {
  const { count, cache = () => "c", key = String, value = "v", ttlMs, tags = () => [] } = shape;
  const cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect({ cacheMemoryBytes });
  const inBatches = async (call: (at: number) => Promise<unknown>): Promise<void> => {
    const size = Math.min(100, count / 10);
    for (let from = 0; from < count; from += size)
      await Promise.all(Array.from({ length: size }, (_, at) => call(from + at)));
  };
  await inBatches((at) => boat.cache(cache(at)).put(key(at), value, { ttlMs, tags: tags(at) }));
  // The first read keeps the entry, the second opens a window, and a hit decodes the value.
  await inBatches(async (at) => {
    for (let read = 0; read < 3; read++) await boat.cache(cache(at)).get(key(at));
  });
  await cluster.advance("1s");
  const full = await measureHeap();
  boat.close();
  const share = (full - (await measureHeap())) / cacheMemoryBytes;
  await cluster.close();
  return share;
}

const shares: Record<string, number> = {};
for (const [name, shape] of Object.entries(shapes)) {
  // The runtime can free or compile code between the two readings, so an outlier must repeat.
  for (let attempt = 0; attempt < 3; attempt++) {
    shares[name] = await measureShare(shape);
    if (shares[name] >= 0.3 && shares[name] <= 1) break;
  }
}
process.stdout.write(JSON.stringify(shares, null, 1));
