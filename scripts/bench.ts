/**
 * Compares the built executable with other programs under the same closed-loop load, in turns, on
 * the same cores:
 *
 *   bun run bench [--against FILE] [--limit FILE] [--etcd FILE] [--turns 5] [--seconds 4]
 *   [--warmup 4] [--etcd-api] [--no-library] [--only REGEXP] [--json FILE]
 *
 * `--against` is another build of rusty-boat, for example of an earlier commit.
 * `--etcd-api` compares only with etcd, and etcdbench is the client of both.
 * `--limit` is a program that does only what a replicated log on UDP must do (default
 * ../shared/bench/limit.ts); `--etcd` is a built etcdbench beside its etcd-up.sh. Missing programs
 * are skipped with a message. Compare only the ratios of one run; absolute values depend on the
 * machine. fdatasync is on, and all processes share the cores of the machine.
 */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { parseArgs } from "node:util";
import { secretPath } from "../src/platform/secret-file.ts";
import { waitUntilHealthy, withRustyBoat } from "./etcd/servers.ts";
import { bench, type Load, nodesOf, usualLoad, withCluster } from "./measure/cluster.ts";
import { buildExecutable, executable, machine, output, root, say } from "./measure/programs.ts";
import { median } from "./measure/statistics.ts";

type NamedLoad = Load & { readonly name: string; readonly nodes: number };

const load = (name: string, parts: Partial<Omit<NamedLoad, "name">>): NamedLoad => ({
  ...{ name, nodes: 3, ...usualLoad },
  ...parts,
});

const loads: readonly NamedLoad[] = [
  load("put, 1 client", { clients: 1 }),
  load("put, 16 clients", { clients: 16 }),
  load("put, 64 clients", {}),
  load("put, 64 clients on 64 connections", { connections: 64 }),
  load("put, 256 clients", { clients: 256 }),
  load("put, 256 clients, 1 KiB", { clients: 256, valueBytes: 1024 }),
  load("put, 1000 clients", { clients: 1000 }),
  load("get, 64 clients", { mix: "get" }),
  load("get, 256 clients", { mix: "get", clients: 256 }),
  load("put, 64 clients, 5 nodes", { nodes: 5 }),
];

type Figures = { readonly opsPerSecond: number; readonly p50Ms: number; readonly p99Ms: number };

type Program = {
  readonly name: string;
  /** null: the program cannot run this load. */
  readonly measure: (load: NamedLoad, seconds: number) => Promise<Figures | null>;
};

const { values: flags } = parseArgs({
  options: {
    against: { type: "string" },
    limit: { type: "string", default: join(root, "..", "shared", "bench", "limit.ts") },
    etcd: { type: "string" },
    "etcd-api": { type: "boolean", default: false },
    "no-library": { type: "boolean", default: false },
    warmup: { type: "string", default: "4" },
    turns: { type: "string", default: "5" },
    seconds: { type: "string", default: "4" },
    only: { type: "string", default: "" },
    json: { type: "string" },
  },
});

/** Time for the JIT compiler to optimize the programs. */
const warmupMs = 1000 * Number(flags.warmup);

const rustyBoat = (name: string, program: string): Program => ({
  name,
  measure: (one, seconds) =>
    withCluster({ nodes: one.nodes, program }, (cluster) =>
      bench(cluster, one, { warmupMs, seconds }),
    ),
});

const ownName = "rusty-boat";

/** The same nodes, with the npm package as the client. */
const library = (node: string): Program => ({
  name: "library on Node.js",
  measure: async ({ name: _, nodes, ...one }, seconds) => {
    if (one.connections !== undefined) return null;
    return withCluster({ nodes }, async (cluster) => {
      const source = await Bun.file(join(import.meta.dir, "measure", "library-load.ts")).text();
      const program = join(cluster.folder, "library-load.mjs");
      writeFileSync(program, new Bun.Transpiler({ loader: "ts" }).transformSync(source));
      const addresses = (await nodesOf(cluster)).map(({ address }) => address).join(",");
      const options = { nodes: addresses, secretFile: secretPath(cluster.folder) };
      const parameters = [options, one, { warmupMs, seconds }].map((part) => JSON.stringify(part));
      const path = join(root, "dist", "library", "index.js");
      return JSON.parse(await output([node, program, path, ...parameters]));
    });
  },
});

/** `… ops/s=123 p50=1.2ms p99=3.4ms …` */
function figuresIn(line: string): Figures {
  const figure = (name: string): number => Number(new RegExp(`${name}=([\\d.]+)`).exec(line)?.[1]);
  const found = { opsPerSecond: figure("ops/s"), p50Ms: figure("p50"), p99Ms: figure("p99") };
  if (Object.values(found).some(Number.isNaN)) throw new Error(`no figures in: ${line}`);
  return found;
}

const limit = (file: string): Program => ({
  name: "limit",
  async measure({ nodes, clients, connections, valueBytes, mix }, seconds) {
    if (mix !== "put" || nodes !== 3 || clients > 256 || connections !== undefined) return null;
    const folder = mkdtempSync(join(tmpdir(), "limit-bench-"));
    const env = { ...process.env, LIMIT_DIR: folder };
    const nodeProcesses = [0, 1, 2].map((node) =>
      Bun.spawn([process.execPath, file, "node", `${node}`], {
        env,
        stdout: "ignore",
        stderr: "ignore",
      }),
    );
    try {
      await Bun.sleep(700);
      const words = [process.execPath, file, "client", `${clients}`, `${valueBytes}`, `${seconds}`];
      return figuresIn(await output(words));
    } finally {
      for (const child of nodeProcesses) child.kill("SIGKILL");
      await Promise.all(nodeProcesses.map((child) => child.exited));
      rmSync(folder, { recursive: true, force: true });
    }
  },
});

/** Runs etcdbench. The first run writes the keys that gets read, and the second one is the warm-up. */
async function etcdLoad(
  { file, endpoints }: { readonly file: string; readonly endpoints: string },
  { clients, connections = Math.min(clients, 16), valueBytes, mix }: Load,
  seconds: number,
): Promise<Figures> {
  const words = [file, `-endpoints=${endpoints}`, `-conns=${connections}`, `-vsize=${valueBytes}`];
  if (mix === "get") await output([...words, "-clients=256", "-op=put", "-seconds=3"]);
  words.push(`-clients=${clients}`, `-op=${mix}`);
  await output([...words, `-seconds=${flags.warmup}`]);
  const line = await output([...words, `-seconds=${seconds}`]);
  if (!line.includes("errs=0")) throw new Error(`requests have failed: ${line}`);
  return figuresIn(line);
}

const etcdApi = (file: string): Program => ({
  name: ownName,
  measure: (one, seconds) =>
    withRustyBoat(one.nodes)((endpoints) => etcdLoad({ file, endpoints }, one, seconds)),
});

const etcd = (file: string): Program => ({
  name: "etcd",
  async measure(one, seconds) {
    if (one.nodes !== 3) return null;
    const folder = mkdtempSync(join(tmpdir(), "etcd-bench-"));
    const up = join(dirname(file), "etcd-up.sh");
    const endpoints = (await output(["bash", up, folder])).trim();
    try {
      await Promise.all(endpoints.split(",").map((address) => waitUntilHealthy(address)));
      return await etcdLoad({ file, endpoints }, one, seconds);
    } finally {
      const pids = (await Bun.file(join(folder, "pids")).text()).trim().split("\n");
      for (const pid of pids) process.kill(Number(pid), "SIGKILL");
      await Bun.sleep(300);
      rmSync(folder, { recursive: true, force: true });
    }
  },
});

function programs(): Program[] {
  if (flags["etcd-api"]) {
    if (flags.etcd !== undefined) return [etcdApi(flags.etcd), etcd(flags.etcd)];
    say("--etcd-api needs --etcd FILE");
    process.exit(2);
  }
  const found = [rustyBoat(ownName, executable)];
  if (flags.against !== undefined) found.push(rustyBoat("other build", flags.against));
  const node = Bun.which("node");
  if (node === null) say("skipped: the library on Node.js (node is not installed)");
  else if (!flags["no-library"]) found.push(library(node));
  if (existsSync(flags.limit)) found.push(limit(flags.limit));
  else say(`skipped: limit (no such file: ${flags.limit})`);
  if (flags.etcd !== undefined && existsSync(flags.etcd)) found.push(etcd(flags.etcd));
  else say("skipped: etcd (--etcd must be a built etcdbench)");
  return found;
}

type Row = {
  readonly load: string;
  readonly program: string;
  readonly turns: readonly Figures[];
};

async function measureLoad(
  one: NamedLoad,
  all: readonly Program[],
  turns: number,
  seconds: number,
): Promise<Row[]> {
  const rows = new Map(all.map(({ name }) => [name, [] as Figures[]]));
  for (let turn = 0; turn < turns; turn++) {
    const results: string[] = [];
    for (const { name, measure } of all) {
      const figures = await measure(one, seconds);
      if (figures === null) continue;
      rows.get(name)?.push(figures);
      results.push(`${name} ${Math.round(figures.opsPerSecond).toLocaleString("en")}/s`);
    }
    say(`${one.name}, turn ${turn + 1} of ${turns}: ${results.join(", ")}`);
  }
  return [...rows].map(([program, figures]) => ({ load: one.name, program, turns: figures }));
}

/** Formats a Markdown table with medians, and the ratios of rusty-boat to each program per turn. */
function table(rows: readonly Row[]): string {
  const lines = [
    "| load | program | ops/s | p50 ms | p99 ms | rusty-boat to it: ops/s | p50 |",
    "|---|---|---|---|---|---|---|",
  ];
  for (const { load: name, program, turns } of rows) {
    if (turns.length === 0) continue;
    const ours = rows.find((row) => row.load === name && row.program === ownName)?.turns ?? [];
    const of = (pick: (figures: Figures) => number) => median(turns.map(pick));
    const ratio = (pick: (figures: Figures) => number) =>
      median(turns.map((figures, turn) => pick(ours[turn] ?? figures) / pick(figures))).toFixed(2);
    const own = program === ownName;
    const ratios = own ? ["", ""] : [ratio((f) => f.opsPerSecond), ratio((f) => f.p50Ms)];
    const cells = [
      ...[name, program, Math.round(of((f) => f.opsPerSecond)).toLocaleString("en")],
      ...[of((f) => f.p50Ms).toFixed(2), of((f) => f.p99Ms).toFixed(2), ...ratios],
    ];
    lines.push(`| ${cells.join(" | ")} |`);
  }
  return lines.join("\n");
}

await buildExecutable();
await output([process.execPath, join(import.meta.dir, "build-library.ts")]);
const rows: Row[] = [];
const chosen = loads.filter(({ name }) => new RegExp(flags.only).test(name));
const all = programs();
for (const one of chosen) {
  rows.push(...(await measureLoad(one, all, Number(flags.turns), Number(flags.seconds))));
}
process.stdout.write(
  `${table(rows)}\n\n${machine()}; ${flags.turns} turns of ${flags.seconds} s, medians.\n`,
);
if (flags.json !== undefined)
  writeFileSync(flags.json, `${JSON.stringify({ machine: machine(), rows }, null, 2)}\n`);
