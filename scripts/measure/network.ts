/** `bun run measure network`: runs the cases in network/ over emulated network links. */

import { writeFileSync } from "node:fs";
import { integer, parseCommandLine, pattern, text } from "../shared/command-line.ts";
import { linkedNetwork, namespaceProblem } from "../shared/hosts.ts";
import { buildExecutable, executable, fail, machine, say, watchLoad } from "../shared/programs.ts";
import { notMeasured, type Row, rowsTable } from "./footprint/row.ts";
import { largeValueGroup, narrowPathGroup } from "./network/large-values.ts";
import { snapshotGroup } from "./network/snapshots.ts";
import type { Group } from "./network/testbed.ts";
import { clientHostId, startBoat } from "./systems.ts";

const { flags, usageError } = parseCommandLine({
  name: "measure network",
  description: `Measures snapshots and values of 1 MiB between four hosts in network namespaces, with an MTU of 1500. An emulated
link adds a round trip, random loss, a bottleneck of 100 Mbit/s at 20 ms, or a silent limit on the size of packets.
Snapshots are compared with one TCP connection (BBR) on the same link, and puts with etcd. Needs Go and /dev/net/tun.
Exit code 1: a case could not be measured.`,
  flags: {
    only: pattern("only the cases whose names match: snapshot, bottleneck, put, get, path, …"),
    program: text("FILE", "the executable of nodes and clients (default: that of this checkout)"),
    size: integer("MiB in the snapshot", { default: 128 }),
    seconds: integer("time after which a snapshot is rated by the part that has arrived", {
      default: 8,
    }),
    queue: integer("milliseconds that a packet can wait at the bottleneck", { default: 40 }),
    turns: integer("connections whose first put of 1 MiB is measured", { default: 3 }),
    json: text("FILE", "also write the rows to this file"),
  },
});
const { program = executable, seconds } = flags;
if (flags.program !== undefined && Bun.which(program) === null)
  usageError(`${program} is not an executable`);

const snapshots = snapshotGroup({
  snapshotBytes: flags.size * 2 ** 20,
  seconds,
  queueMs: flags.queue,
});
const largeValues = largeValueGroup(flags);
const names = [snapshots, largeValues, narrowPathGroup].flatMap(({ cases }) =>
  cases.map(({ name }) => name),
);
if (!names.some((name) => flags.only.test(name)))
  usageError(`--only matches none of:\n${names.map((name) => `  ${name}`).join("\n")}`);

function failed(name: string, error: Error): Row[] {
  say(error.message);
  process.exitCode = 1;
  return [notMeasured(name, error.message.split("\n")[0]!.slice(0, 100))];
}

async function measure<Case extends { readonly name: string }>(group: Group<Case>): Promise<Row[]> {
  const cases = group.cases.filter(({ name }) => flags.only.test(name));
  if (cases.length === 0) return [];
  await using network = await linkedNetwork(clientHostId).catch(fail);
  const { initialConditions = {}, nodeFlags = [] } = group;
  const rows: Row[] = [];
  try {
    await network.setConditions(initialConditions);
    const cluster = await startBoat(network, { program, nodeFlags });
    const run = await group.prepare({ network, cluster });
    for (const one of cases) {
      say(`${one.name} …`);
      const results = await run(one).catch((error) => failed(one.name, error));
      for (const { what, measured } of results) say(`  ${what}: ${measured}`);
      rows.push(...results);
      await network.setConditions(initialConditions);
    }
  } catch (error) {
    rows.push(...failed(cases.map(({ name }) => name).join("; "), error as Error));
  }
  return rows;
}

const problem = await namespaceProblem();
if (problem !== null) fail(problem);
if (flags.program === undefined) await buildExecutable();
const machineLoad = watchLoad();
const rows = [
  ...(await measure(snapshots)),
  ...(await measure(largeValues)),
  ...(await measure(narrowPathGroup)),
];
process.stdout.write(`${rowsTable(rows)}\n\n${machine()}; ${machineLoad()}.\n`);
if (flags.json !== undefined)
  writeFileSync(flags.json, `${JSON.stringify({ machine: machine(), rows }, null, 2)}\n`);
