/**
 * `bun run measure restore`: compares the speed of a restore with `import` in release 0.1.0, and
 * measures the peak memory of the commands involved.
 */
import { rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { createKeyFile } from "../../src/backup/encryption/key-file.ts";
import { temporaryFolder } from "../shared/cluster.ts";
import { integer, parseCommandLine, text, toggle } from "../shared/command-line.ts";
import {
  ethernetMtu,
  type Host,
  loopbackNetwork,
  namespaceProblem,
  sharedNetwork,
} from "../shared/hosts.ts";
import { buildExecutable, executable, machine, say, watchLoad } from "../shared/programs.ts";
import { buildRelease, lastRelease } from "../shared/releases.ts";
import { median } from "./statistics.ts";
import { type BoatCluster, clientHostId, figuresOf, startBoat } from "./systems.ts";
import { bytes, markdownTable } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure restore",
  description: `Fills three nodes with values of 4 KiB, and saves them: idle, and while clients overwrite keys. Then restores them into new
clusters of three nodes, in turns with the import of release 0.1.0 into nodes of that release. All run
in a network namespace with the packet size of Ethernet.`,
  flags: {
    megabytes: integer("size of the values", { default: 100 }),
    turns: integer("turns", { default: 3 }),
    loopback: toggle("use 127.0.0.1, and therefore large datagrams"),
    released: text("FILE", "executable of the last release (default: built from the history)"),
  },
});

const valueBytes = 4096;

type Run = { readonly seconds: number; readonly peakBytes: number };
const runs = new Map<string, Run[]>();

type Cluster = BoatCluster & { readonly host: Host };

async function measure(
  name: string,
  { host, words }: Cluster,
  command: readonly string[],
  file = "/dev/null",
): Promise<void> {
  const startedAt = performance.now();
  const toFile = ["sh", "-c", 'exec "$@" > "$0"', file];
  const child = host.start([...toFile, ...words(...command, "--timeout", "60s")]);
  const errors = await child.stderr.text();
  if ((await child.exited) !== 0) throw new Error(`${name} has failed: ${errors}`);
  const run = {
    seconds: (performance.now() - startedAt) / 1000,
    peakBytes: child.resourceUsage()?.maxRSS ?? 0,
  };
  say(`${name}: ${run.seconds.toFixed(1)} s, ${bytes(run.peakBytes)}`);
  runs.set(name, [...(runs.get(name) ?? []), run]);
}

/**
 * Writes the file to import. The values are random text, so an export does not have to encode them.
 */
async function writeInput(path: string): Promise<void> {
  const writer = Bun.file(path).writer();
  for (let at = 0; at < (flags.megabytes * 1e6) / valueBytes; at++) {
    const value = crypto.getRandomValues(new Uint8Array((valueBytes * 3) / 4)).toBase64();
    await writer.write(`${JSON.stringify({ key: `k/${`${at}`.padStart(8, "0")}`, value })}\n`);
  }
  await writer.end();
}

const problem = flags.loopback ? null : await namespaceProblem();
if (problem !== null) say(`${problem}; measuring on loopback`);
const isLoopback = flags.loopback || problem !== null;
await buildExecutable();
const released = flags.released ?? (await buildRelease(lastRelease)).executable;
const loadAverage = watchLoad();
const folder = temporaryFolder();
const input = join(folder, "input");
const exported = join(folder, "export");
const backup = join(folder, "backup");
const keyFile = join(folder, "key");
const encrypted = [join(folder, "encrypted"), "--backup-key-file", keyFile];
await createKeyFile(keyFile, new Date().toISOString());

async function inCluster(program: string, use: (cluster: Cluster) => Promise<void>): Promise<void> {
  let data: string;
  {
    await using network = await (isLoopback ? loopbackNetwork() : sharedNetwork(ethernetMtu));
    const cluster = await startBoat(network, { program });
    data = dirname(cluster.secretFile);
    await cluster.run("client", "del", "ready");
    await use({ ...cluster, host: network.host(clientHostId) });
  }
  rmSync(data, { recursive: true, force: true });
}

await writeInput(input);
await inCluster(executable, async (cluster) => {
  await measure("import", cluster, ["client", "import", input]);
  await measure("export", cluster, ["client", "export"], exported);
  for (let turn = 1; turn <= flags.turns; turn++) {
    await measure("backup", cluster, ["cluster", "backup", backup]);
    await measure("encrypted backup", cluster, ["cluster", "backup", ...encrypted]);
  }
  const load = { clients: 16, valueBytes: 64 << 10, keys: 16, mix: "put" } as const;
  await figuresOf(cluster.generator(load, { ops: 16 }));
  const writers = cluster.generator(load, { seconds: 3600 });
  await measure("export under writes", cluster, ["client", "export"], input);
  writers.kill("SIGKILL");
});
for (let turn = 1; turn <= flags.turns; turn++) {
  await inCluster(released, (cluster) =>
    measure("import of 0.1.0", cluster, ["client", "import", exported]),
  );
  await inCluster(executable, (cluster) =>
    measure("restore", cluster, ["cluster", "restore", backup]),
  );
  await inCluster(executable, (cluster) =>
    measure("encrypted restore", cluster, ["cluster", "restore", ...encrypted]),
  );
}

const secondsOf = (name: string): number => median(runs.get(name)!.map(({ seconds }) => seconds));
const peakOf = (name: string): number =>
  Math.max(...runs.get(name)!.map(({ peakBytes }) => peakBytes));
const ratio = secondsOf("import of 0.1.0") / secondsOf("restore");
const table = markdownTable(
  [`${flags.megabytes} MB:`, "median s", "peak memory"],
  [...runs.keys()].map((name) => [name, secondsOf(name).toFixed(1), bytes(peakOf(name))]),
);
process.stdout.write(
  `${table}\n\nThe restore is ${ratio.toFixed(1)} times as fast.\n${isLoopback ? "Loopback" : `MTU ${ethernetMtu}`}; ${machine()}, ${loadAverage()}\n`,
);
process.exit(0);
