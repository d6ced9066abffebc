/** The application of `measure cache-messages`. Its subscriber uses a separate client. */
import { createInterface } from "node:readline";
import { openCalls } from "./calls.ts";
import type { Load } from "./plan.ts";

/** Reads go to this many of the newest entries. */
const hotEntries = 100;
/** Valkey's LRU is approximate, and evicts a few of them. More misses would distort the result. */
const missShareMax = 0.05;

/** The publishers whose messages have not arrived yet, in the order in which they published. */
const deliveries: ((text: string) => void)[] = [];
const onMessage = (text: string): void => deliveries.shift()!(text);

const calls = await openCalls(JSON.parse(process.argv[2]!), onMessage);
const newestKeys: string[] = [];
let entryCount = 0;
let missCount = 0;

async function writeEntry(value: string): Promise<void> {
  const at = entryCount++;
  const key = `page/${at}`;
  if (!(await calls.put(key, value))) throw new Error(`${key} was not stored`);
  newestKeys[at % hotEntries] = key;
}

async function readEntry(at: number): Promise<void> {
  if (!(await calls.get(newestKeys[at % hotEntries]!))) missCount += 1;
}

async function deliver(text: string): Promise<void> {
  const delivered = new Promise<string>((resolve) => deliveries.push(resolve));
  await Promise.all([calls.publish(text), delivered]);
}

async function measureRate(load: Load): Promise<number> {
  const value = "x".repeat(load.valueBytes);
  const call = (at: number): Promise<void> => {
    if (load.kind === "messages") return deliver(value);
    return (at * load.writePercent) % 100 < load.writePercent ? writeEntry(value) : readEntry(at);
  };
  const startedAt = performance.now();
  let count = 0;
  missCount = 0;
  const keepCalling = async (): Promise<void> => {
    while (performance.now() - startedAt < load.durationMs) await call(count++);
  };
  await Promise.all(Array.from({ length: load.callers }, keepCalling));
  if (missCount > missShareMax * count) throw new Error(`${missCount} of ${count} calls missed`);
  return (1000 * count) / (performance.now() - startedAt);
}

for await (const line of createInterface({ input: process.stdin }))
  process.stdout.write(`${await measureRate(JSON.parse(line))}\n`);
process.exit(0);
