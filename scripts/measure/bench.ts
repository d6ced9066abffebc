/**
 * `bun run measure bench`: compares throughput and latency with other systems. All systems stay up
 * for the whole benchmark, and their load generators run interleaved.
 */

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { findRuntimes } from "../shared/application.ts";
import { temporaryFolder, usualLoad } from "../shared/cluster.ts";
import {
  integer,
  parseCommandLine,
  pattern,
  percent,
  text,
  toggle,
} from "../shared/command-line.ts";
import {
  ethernetMtu,
  linkedNetwork,
  loopbackNetwork,
  type Network,
  namespaceProblem,
  sharedNetwork,
} from "../shared/hosts.ts";
import {
  buildExecutable,
  buildLibrary,
  executable,
  fail,
  machine,
  root,
  say,
  watchLoad,
} from "../shared/programs.ts";
import { drawChart } from "./bench/chart.ts";
import {
  formatRows,
  getLoads,
  type NamedLoad,
  putLoads,
  type Row,
  type Turn,
} from "./bench/results.ts";
import { withServerTimes } from "./bench/server-times.ts";
import {
  type BoatCluster,
  clientHostId,
  etcdPeer,
  figuresOf,
  type Generator,
  gatewayPeer,
  type Peer,
  startBoat,
  valkeyPeer,
} from "./systems.ts";
import { counted, number } from "./table.ts";

const { flags, usageError } = parseCommandLine({
  name: "measure bench",
  description: `Compares durable puts on three nodes of rusty-boat, etcd and Valkey, under the same closed-loop load and on the same
cores. All run in a new network namespace with the packet size of Ethernet, and their load generators take turns.
Valkey has two replicas, syncs each write, and waits for one replica. etcd and the load generator of both need Go;
a missing system is left out. The table also has the processor time per request of the busiest server ("leader") and of
the others. Compare only the ratios of one run; absolute values depend on the machine.`,
  flags: {
    only: pattern("only the loads whose names match"),
    turns: integer("turns of each system for each load", { default: 3 }),
    seconds: integer("measured seconds of a turn", { default: 3 }),
    warmup: integer("seconds of load for the JIT compilers, before the first turn", {
      default: 10,
      min: 0,
    }),
    mtu: integer(`MTU of the network (default: ${ethernetMtu})`, { min: 1280 }),
    loopback: toggle("use 127.0.0.1, and therefore large datagrams"),
    delay: integer("separate hosts, with a round trip of this many milliseconds", { min: 0 }),
    loss: percent("separate hosts, which lose this share of the packets"),
    program: text("FILE", "the executable to measure (default: that of this checkout)"),
    against: text("FILE", "also compare with another executable of rusty-boat"),
    "no-peers": toggle("leave out etcd and Valkey"),
    gets: toggle("also measure linearizable gets"),
    library: toggle("also use the library as the client, on Node.js and on Bun"),
    "etcd-api": toggle("use etcd's client for rusty-boat too, through a gateway; without Valkey"),
    json: text("FILE", "also write the figures of each turn to this file"),
    chart: text("FILE", "also write the ratios to this file, as a chart in SVG"),
  },
});
const { turns, seconds, delay: roundTripMs = 0, loss: lossPercent = 0, mtu = ethernetMtu } = flags;
const hasLink = flags.delay !== undefined || flags.loss !== undefined;
if (flags.loopback && (hasLink || flags.mtu !== undefined))
  usageError("--loopback excludes --mtu, --delay and --loss");
if (mtu > 65_535) usageError("--mtu must be at most 65535");
for (const file of [flags.program, flags.against])
  if (file !== undefined && Bun.which(file) === null) usageError(`${file} is not an executable`);

/** The workloads to run. Gets run first, while all stored values are still small. */
const loads = [...(flags.gets ? getLoads : []), ...putLoads].filter(({ name }) =>
  flags.only.test(name),
);
if (loads.length === 0)
  usageError(`--only matches none of:\n${putLoads.map(({ name }) => `  ${name}`).join("\n")}`);

type System = {
  readonly name: string;
  readonly generator: Generator;
  readonly canRun?: (load: NamedLoad) => boolean;
  /** Whether the servers use a JIT compiler, and so need a warm-up before the first round. */
  readonly hasJit?: boolean;
  /** Whether this is the library running against the first system's nodes. */
  readonly isLibrary?: boolean;
  /** Warm-up time at the start of each round, for load generators that use a JIT compiler. */
  readonly warmupMs?: number;
};

async function openNetwork(): Promise<{ network: Network; description: string }> {
  const problem = flags.loopback ? null : await namespaceProblem();
  if (problem !== null && (hasLink || flags.mtu !== undefined)) fail(problem);
  if (problem !== null) say(`${problem}\nmeasuring on loopback, which favours rusty-boat`);
  if (problem !== null || flags.loopback)
    return { network: await loopbackNetwork(), description: "loopback with large datagrams" };
  if (!hasLink) return { network: await sharedNetwork(mtu), description: `MTU ${mtu}` };
  const network = await linkedNetwork(clientHostId, mtu).catch(fail);
  await network.setConditions({ roundTripMs, lossPercent });
  return {
    network,
    description: `MTU ${mtu}, round trip ${roundTripMs} ms, ${lossPercent} % loss`,
  };
}

const notes: string[] = [];

function leaveOut(name: string, reason: string): [] {
  notes.push(`${name} is left out: ${reason}.`);
  say(notes.at(-1)!);
  return [];
}

const startPeer = (peer: Peer, system: Omit<System, "generator">): System[] =>
  peer.kind === "available"
    ? [{ ...system, generator: peer.start(network) }]
    : leaveOut(system.name, peer.reason);

/** Returns one system per runtime that uses the npm package as a client of the given cluster. */
async function startLibraries({
  nodes,
  secretFile,
  generator: { pids = [] },
}: BoatCluster): Promise<System[]> {
  await buildLibrary();
  const source = await Bun.file(join(import.meta.dir, "bench", "library-load.ts")).text();
  const program = join(temporaryFolder(), "library-load.mjs");
  writeFileSync(program, new Bun.Transpiler({ loader: "ts" }).transformSync(source));
  return (await findRuntimes()).map(({ name, path }) => {
    const words = [path, program, join(root, "dist", "library", "index.js")];
    const start: Generator = (load, length) => {
      const parameters = [{ nodes, secretFile }, load, length].map((part) => JSON.stringify(part));
      return network.host(clientHostId).start([...words, ...parameters]);
    };
    const generator = Object.assign(start, { pids });
    return { name: `library on ${name}`, generator, warmupMs: 3000, isLibrary: true };
  });
}

async function startBuild(program: string, isOtherBuild: boolean): Promise<[System, BoatCluster]> {
  const cluster = await startBoat(network, { program, isOtherBuild });
  const name = isOtherBuild ? "other build" : "rusty-boat";
  return [{ name, generator: cluster.generator, hasJit: true, warmupMs: 500 }, cluster];
}

/** Starts all systems. The first one in the result is compared with each of the others. */
async function startSystems(): Promise<readonly [System, ...System[]]> {
  const others: System[] = [];
  if (!flags["no-peers"]) others.push(...startPeer(await etcdPeer(), { name: "etcd" }));
  if (!flags["no-peers"] && !flags["etcd-api"]) {
    // With a single client, Valkey's result would only reflect a timer (see go/load/valkey.go).
    const canRun = ({ mix, clients }: NamedLoad): boolean => mix === "put" && clients > 1;
    others.push(...startPeer(await valkeyPeer(), { name: "Valkey", canRun }));
  }
  const [own, cluster] = await startBuild(flags.program ?? executable, false);
  if (flags.against !== undefined) others.push((await startBuild(flags.against, true))[0]);
  if (flags.library) others.push(...(await startLibraries(cluster)));
  if (!flags["etcd-api"]) return [own, ...others];
  const gateway = await gatewayPeer(cluster);
  if (gateway.kind === "unavailable") return fail(`--etcd-api: ${gateway.reason}`);
  return [{ name: own.name, generator: gateway.start(network), hasJit: true }, ...others];
}

async function warmUp(systems: readonly System[]): Promise<void> {
  for (const { name, generator, hasJit, canRun, isLibrary } of systems) {
    if (isLibrary) continue;
    say(`preparing ${name}`);
    const length = hasJit && flags.warmup > 0 ? { seconds: flags.warmup } : { ops: 64 };
    await figuresOf(generator({ ...usualLoad, connections: 64 }, length));
    // Populate the store for the gets. After this many random puts, 99% of the keys exist.
    if (loads.some((load) => load.mix === "get" && canRun?.(load) !== false))
      await figuresOf(generator({ ...usualLoad, clients: 256 }, { ops: 5 * usualLoad.keys }));
  }
}

async function compare(load: NamedLoad, systems: readonly System[]): Promise<Row> {
  const results = systems
    .filter(({ canRun }) => canRun?.(load) !== false)
    .map((system) => ({ ...system, figures: [] as Turn[] }));
  for (let turn = 1; turn <= turns; turn++) {
    const rates: string[] = [];
    for (const { name, generator, warmupMs = 0, figures } of results) {
      const running = figuresOf(generator(load, { seconds, warmupMs }));
      const measured = await withServerTimes(generator.pids ?? [], running);
      figures.push(measured);
      rates.push(`${name} ${number(measured.opsPerSecond)}/s`);
    }
    say(`${load.name}, turn ${turn} of ${turns}: ${rates.join(", ")}`);
  }
  const byName = (areLibraries: boolean): Row["others"] =>
    Object.fromEntries(
      results
        .slice(1)
        .filter(({ isLibrary = false }) => isLibrary === areLibraries)
        .map(({ name, figures }) => [name, figures]),
    );
  return { load, own: results[0]!.figures, others: byName(false), libraries: byName(true) };
}

if (flags.program === undefined) await buildExecutable();
const machineLoad = watchLoad();
const opened = await openNetwork();
await using network = opened.network;
const systems = await startSystems();
await warmUp(systems);
const rows: Row[] = [];
for (const load of loads) rows.push(await compare(load, systems));

const client = flags["etcd-api"] ? ", etcd's client" : "";
const conditions = `Three nodes with fdatasync, ${opened.description}${client}; medians of ${counted(turns, "turn")} of ${seconds} s`;
const footer = [`${conditions}.`, `${machine()}; ${machineLoad()}.`, ...notes];
process.stdout.write(`${formatRows(rows)}\n\n${footer.join("\n")}\n`);
if (flags.json !== undefined) {
  const report = { machine: machine(), conditions, rows };
  writeFileSync(flags.json, `${JSON.stringify(report, null, 2)}\n`);
}
if (flags.chart !== undefined) writeFileSync(flags.chart, drawChart(rows, conditions));
