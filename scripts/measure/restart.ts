/**
 * `bun run measure restart`: measures the slowest writes and the time to restart of a single node
 * with a large store, beside BullMQ on Valkey and etcd.
 */
import { integer, parseCommandLine, text } from "../shared/command-line.ts";
import { loopbackNetwork } from "../shared/hosts.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { Server, writesPerSecond } from "./restart/server.ts";
import {
  boatJobs,
  boatKeys,
  bullmqJobs,
  etcdKeys,
  type Peer,
  type System,
} from "./restart/systems.ts";
import { median, quantile } from "./statistics.ts";
import { counted, markdownTable, number } from "./table.ts";
import { bullmqPackage } from "./valkey.ts";

const { flags, usageError } = parseCommandLine({
  name: "measure restart",
  description: `Compares single nodes that sync every write: waiting jobs beside ${bullmqPackage} on Valkey, and keys beside etcd's JSON API.
In the shape "groups", each of rusty-boat's jobs has its own group. Each store grows once through the sizes. At each size,
the systems take turns under an open-loop load that adds ${writesPerSecond} items per second. Then each is restarted after SIGKILL and
after SIGTERM. The time away runs from the signal until a new client has added an item and verified the number of items.
The files are read from the page cache. BullMQ needs npm and valkey-server on the PATH. A missing peer is skipped.`,
  flags: {
    only: text("SHAPES", "a comma-separated choice of jobs, groups and keys", "jobs,keys"),
    sizes: text("N,N", "numbers of items, in ascending order", "100000,1000000"),
    seconds: integer("duration of the load in each turn", { default: 5 }),
    turns: integer("turns of the load, after one to warm up", { default: 3 }),
    etcd: text("FOLDER", "use the etcd in this folder instead of building one with Go"),
  },
});

type Shape = {
  readonly name: string;
  readonly own: () => System;
  readonly peer: () => Promise<Peer>;
};

const shapes: readonly Shape[] = [
  { name: "jobs", own: () => boatJobs(() => ({})), peer: bullmqJobs },
  { name: "groups", own: () => boatJobs((item) => ({ group: `user-${item}` })), peer: bullmqJobs },
  { name: "keys", own: boatKeys, peer: () => etcdKeys(flags.etcd) },
];
const signals = ["SIGKILL", "SIGTERM"] as const;

const findShape = (name: string): Shape =>
  shapes.find((shape) => shape.name === name) ?? usageError(`no shape is called "${name}"`);

const chosen = flags.only.split(",").map(findShape);
const sizes = flags.sizes.split(",").map(Number);
if (!sizes.every((size, at) => Number.isSafeInteger(size) && size > (sizes[at - 1] ?? 0)))
  usageError(`--sizes must be positive integers in ascending order, not "${flags.sizes}"`);

type Result = {
  readonly server: Server;
  readonly turnsMs: (readonly number[])[];
  readonly awaySeconds: number[];
};

/** Grows the stores to `size`, and measures them. Only one server is under load at a time. */
async function measureAt(size: number, servers: readonly Server[]): Promise<readonly Result[]> {
  for (const server of servers) {
    say(`  filling ${server.name}`);
    await server.growTo(size);
  }
  // Collect the garbage of the filling now, so that this process does not pause during a call.
  Bun.gc(true);
  const results = servers.map((server): Result => ({ server, turnsMs: [], awaySeconds: [] }));
  for (let turn = 0; turn <= flags.turns; turn++) {
    say(turn === 0 ? "  warming up" : `  turn ${turn} of ${flags.turns}`);
    for (const { server, turnsMs } of results) {
      const callsMs = await server.timeWrites(flags.seconds);
      if (turn > 0) turnsMs.push(callsMs);
    }
  }
  for (const signal of signals) {
    for (const { server, awaySeconds } of results) {
      const seconds = await server.timeRestart(signal);
      say(`  ${server.name} is back ${number(seconds)} s after ${signal}`);
      awaySeconds.push(seconds);
    }
  }
  return results;
}

const columns = [
  ...["store:", "system:", "median, ms", "99 %, ms", "slowest, ms"],
  ...signals.map((signal) => `away after ${signal}, s`),
];

function rowOf(store: string, { server, turnsMs, awaySeconds }: Result): readonly string[] {
  const callsMs = turnsMs.flat();
  const latencies = [median(callsMs), quantile(callsMs, 0.99), quantile(callsMs, 1)];
  return [store, server.name, ...[...latencies, ...awaySeconds].map(number)];
}

await buildExecutable();
const loadAverage = watchLoad();
const rows: (readonly string[])[] = [];
for (const shape of chosen) {
  const systems = [shape.own()];
  const peer = await shape.peer();
  if (peer.kind === "available") systems.push(peer);
  else say(`the peer for ${shape.name} is skipped: ${peer.reason}`);
  await using network = await loopbackNetwork();
  const servers = systems.map((system) => new Server(system, network.host(1)));
  try {
    for (const server of servers) await server.start();
    for (const size of sizes) {
      const store = `${size.toLocaleString("en")} ${shape.name}`;
      say(store);
      for (const result of await measureAt(size, servers)) rows.push(rowOf(store, result));
    }
  } finally {
    for (const server of servers) await server.stop("SIGKILL");
  }
}
const load = `${counted(flags.turns, "turn")} of ${flags.seconds} s at ${writesPerSecond} writes per second`;
process.stdout.write(
  `${markdownTable(columns, rows)}\n\n${load}; ${machine()}, ${loadAverage()}\n`,
);
