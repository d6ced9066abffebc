/**
 * Sends requests with the npm package, for `bun run measure bench`. It runs on Node.js, so it imports nothing else:
 * `node library-load.js PACKAGE OPTIONS LOAD SPAN`. Prints the figures of `client bench --json`.
 */
import type { Boat, connect } from "../../src/index.ts";
import type { Load, Span } from "../shared/cluster.ts";

const [path = "", options = "", load = "", span = ""] = process.argv.slice(2);
const { clients, valueBytes, keys, mix }: Load = JSON.parse(load);
const { warmupMs, seconds }: Span = JSON.parse(span);
const library: { connect: typeof connect } = await import(path);
const boat: Boat = await library.connect(JSON.parse(options));
const value = new Uint8Array(valueBytes);
/** The keys of `client bench` have equal lengths. */
const digits = `${keys - 1}`.length;

/** Returns the latencies in milliseconds, in ascending order. */
async function run(durationMs: number): Promise<readonly number[]> {
  const latencies: number[] = [];
  const end = performance.now() + durationMs;
  const client = async (): Promise<void> => {
    for (let began = performance.now(); began < end; ) {
      const key = `bench-${`${Math.floor(Math.random() * keys)}`.padStart(digits, "0")}`;
      await (mix === "put" ? boat.put(key, value) : boat.get(key));
      const now = performance.now();
      latencies.push(now - began);
      began = now;
    }
  };
  await Promise.all(Array.from({ length: clients }, client));
  return latencies.sort((a, b) => a - b);
}

await run(warmupMs);
const latencies = await run(seconds * 1000);
const at = (fraction: number): number => latencies[Math.floor(latencies.length * fraction)] ?? 0;
const opsPerSecond = latencies.length / seconds;
process.stdout.write(JSON.stringify({ opsPerSecond, p50Ms: at(0.5) }));
boat.close();
