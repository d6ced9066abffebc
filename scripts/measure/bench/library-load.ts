/**
 * A load generator for `bun run measure bench` that sends requests through the npm package. It
 * prints its results in the format of `client bench --json`.
 *
 * It must also run on Node.js, so it imports no other source files. Usage:
 * `node library-load.js PACKAGE OPTIONS LOAD SPAN`.
 */
import type { Boat, connect } from "../../../src/index.ts";
import type { Load, Span } from "../../shared/cluster.ts";

const [path = "", options = "", load = "", span = ""] = process.argv.slice(2);
const { clients, connections = 1, valueBytes, keys, mix }: Load = JSON.parse(load);
const { warmupMs, seconds }: Span = JSON.parse(span);
const library: { connect: typeof connect } = await import(path);
const boats: Boat[] = await Promise.all(
  Array.from({ length: connections }, () => library.connect(JSON.parse(options))),
);
let errors = 0;
const value = new Uint8Array(valueBytes);
/**
 * Width to which key numbers are padded, so that all keys are equally long, as in `client bench`.
 */
const digits = `${keys - 1}`.length;

/** Runs the load for `durationMs` and returns the sorted latencies, in milliseconds. */
async function run(durationMs: number): Promise<readonly number[]> {
  const latencies: number[] = [];
  const end = performance.now() + durationMs;
  const client = async (_: unknown, at: number): Promise<void> => {
    const boat = boats[at % connections]!;
    for (let began = performance.now(); began < end; began = performance.now()) {
      const key = `bench-${`${Math.floor(Math.random() * keys)}`.padStart(digits, "0")}`;
      try {
        await (mix === "put" ? boat.put(key, value) : boat.get(key));
        latencies.push(performance.now() - began);
      } catch {
        errors += 1;
      }
    }
  };
  await Promise.all(Array.from({ length: clients }, client));
  return latencies.sort((a, b) => a - b);
}

await run(warmupMs);
const start = performance.now();
const latencies = await run(seconds * 1000);
const ops = latencies.length;
const opsPerSecond = (1000 * ops) / (performance.now() - start);
const [p50Ms, p99Ms, maxMs] = [0.5, 0.99, 1].map(
  (share) => latencies[Math.floor(share * (ops - 1))] ?? null,
);
process.stdout.write(JSON.stringify({ ops, opsPerSecond, p50Ms, p99Ms, maxMs, errors }));
for (const boat of boats) boat.close();
