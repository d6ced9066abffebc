/** `bun run measure bench`: the load generators of two programs take turns (turns.ts). */

import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { secretPath } from "../../src/platform/secret-file.ts";
import {
  bench,
  benchOps,
  type Cluster,
  type Load,
  nodesOf,
  type Span,
  usualBasePort,
  usualLoad,
  withCluster,
} from "../shared/cluster.ts";
import { integer, parseCommandLine, text, toggle } from "../shared/command-line.ts";
import { waitUntilHealthy, withRustyBoat } from "../shared/etcd-servers.ts";
import {
  buildExecutable,
  buildLibrary,
  executable,
  machine,
  output,
  root,
  say,
  stopAtExit,
} from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { inTurns, type Share } from "./turns.ts";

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

type Figures = { readonly opsPerSecond: number; readonly p50Ms: number };

/** How a program runs its load generator, and for how long. */
type Turn = Span & Pick<Share, "run">;

type Program = {
  readonly name: string;
  readonly canRun: (load: NamedLoad) => boolean;
  readonly measure: (load: NamedLoad, turn: Turn) => Promise<Figures>;
};

const { flags, usageError } = parseCommandLine({
  name: "measure bench",
  description: `Compares the executable with other programs under the same closed-loop load, on the same cores. In a run,
rusty-boat and one other program start with fresh data, and their load generators take turns. A missing program
is skipped. fdatasync is on. Compare only the ratios of one run; absolute values depend on the machine.`,
  flags: {
    against: text("FILE", "another build of rusty-boat"),
    limit: text("FILE", "a program that does only what a replicated log on UDP must do"),
    etcd: text("FILE", "a built etcdbench, beside its etcd-up.sh"),
    "etcd-api": toggle("compare only with etcd, and use etcdbench as the client of both"),
    "no-library": toggle("leave out the library on Node.js"),
    runs: integer("runs of each load", { default: 3 }),
    seconds: integer("measured seconds of each program in a run", { default: 8 }),
    warmup: integer("seconds before those", { default: 6 }),
    only: text("REGEXP", "only the loads whose names match", ""),
    json: text("FILE", "also write the figures to this file"),
  },
});

/** Time for the JIT compiler to optimize the programs. */
const warmupMs = 1000 * flags.warmup;
const { seconds, runs } = flags;

/** For the second cluster of a run. */
const otherBasePort = usualBasePort + 50;

/** Starts a cluster. For a load of gets, it first writes so many random keys that almost all of them exist. */
const withKeys = <T>(
  one: NamedLoad,
  options: { readonly program: string; readonly basePort: number },
  use: (cluster: Cluster) => Promise<T>,
): Promise<T> =>
  withCluster({ nodes: one.nodes, ...options }, async (cluster) => {
    if (one.mix === "get") await benchOps(cluster, { ...one, mix: "put" }, 5 * one.keys);
    return use(cluster);
  });

const rustyBoat = (name: string, program: string, basePort: number): Program => ({
  name,
  canRun: () => true,
  measure: (one, turn) =>
    withKeys(one, { program, basePort }, (cluster) => bench(cluster, one, turn, turn.run)),
});

/** The same nodes, with the npm package as the client. */
const library = (node: string): Program => ({
  name: "library on Node.js",
  canRun: ({ connections }) => connections === undefined,
  measure: (one, turn) =>
    withKeys(one, { program: executable, basePort: otherBasePort }, async (cluster) => {
      const source = await Bun.file(join(import.meta.dir, "library-load.ts")).text();
      const program = join(cluster.folder, "library-load.mjs");
      writeFileSync(program, new Bun.Transpiler({ loader: "ts" }).transformSync(source));
      const addresses = (await nodesOf(cluster)).map(({ address }) => address).join(",");
      const options = { nodes: addresses, secretFile: secretPath(cluster.folder) };
      const parameters = [options, one, turn].map((part) => JSON.stringify(part));
      const path = join(root, "dist", "library", "index.js");
      return JSON.parse(await turn.run([node, program, path, ...parameters]));
    }),
});

/** `… ops/s=123 p50=1.2ms …` */
function figuresIn(line: string): Figures {
  const figure = (name: string): number => Number(new RegExp(`${name}=([\\d.]+)`).exec(line)?.[1]);
  const found = { opsPerSecond: figure("ops/s"), p50Ms: figure("p50") };
  if (Object.values(found).some(Number.isNaN)) throw new Error(`no figures in: ${line}`);
  return found;
}

const limit = (file: string): Program => ({
  name: "limit",
  canRun: ({ nodes, clients, connections, mix }) =>
    mix === "put" && nodes === 3 && clients <= 256 && connections === undefined,
  async measure({ clients, valueBytes }, turn) {
    const folder = mkdtempSync(join(tmpdir(), "limit-bench-"));
    const env = { ...process.env, LIMIT_DIR: folder };
    const nodeProcesses = [0, 1, 2].map((node) =>
      Bun.spawn([process.execPath, file, "node", `${node}`], {
        env,
        stdout: "ignore",
        stderr: "ignore",
      }),
    );
    const kill = (): void => {
      for (const child of nodeProcesses) child.kill("SIGKILL");
    };
    const cancel = stopAtExit(kill);
    try {
      await Bun.sleep(700);
      const words = [process.execPath, file, "client", `${clients}`, `${valueBytes}`];
      await turn.run([...words, `${turn.warmupMs / 1000}`]);
      return figuresIn(await turn.run([...words, `${turn.seconds}`]));
    } finally {
      cancel();
      kill();
      await Promise.all(nodeProcesses.map((child) => child.exited));
      rmSync(folder, { recursive: true, force: true });
    }
  },
});

/** Runs etcdbench. The first run writes the keys that gets read, and the second one is the warm-up. */
async function etcdLoad(
  { file, endpoints }: { readonly file: string; readonly endpoints: string },
  { clients, connections = Math.min(clients, 16), valueBytes, mix }: Load,
  turn: Turn,
): Promise<Figures> {
  const words = [file, `-endpoints=${endpoints}`, `-conns=${connections}`, `-vsize=${valueBytes}`];
  if (mix === "get") await output([...words, "-clients=256", "-op=put", "-seconds=3"]);
  words.push(`-clients=${clients}`, `-op=${mix}`);
  await turn.run([...words, `-seconds=${turn.warmupMs / 1000}`]);
  const line = await turn.run([...words, `-seconds=${turn.seconds}`]);
  if (!line.includes("errs=0")) throw new Error(`requests have failed: ${line}`);
  return figuresIn(line);
}

const etcdApi = (file: string): Program => ({
  name: "rusty-boat",
  canRun: () => true,
  measure: (one, turn) =>
    withRustyBoat(one.nodes)((endpoints) => etcdLoad({ file, endpoints }, one, turn)),
});

const etcd = (file: string): Program => ({
  name: "etcd",
  canRun: ({ nodes }) => nodes === 3,
  async measure(one, turn) {
    const folder = mkdtempSync(join(tmpdir(), "etcd-bench-"));
    const up = join(dirname(file), "etcd-up.sh");
    const endpoints = (await output(["bash", up, folder])).trim();
    const pids = (await Bun.file(join(folder, "pids")).text()).trim().split("\n");
    const kill = (): void => {
      for (const pid of pids) process.kill(Number(pid), "SIGKILL");
    };
    const cancel = stopAtExit(kill);
    try {
      await Promise.all(endpoints.split(",").map((address) => waitUntilHealthy(address)));
      return await etcdLoad({ file, endpoints }, one, turn);
    } finally {
      cancel();
      kill();
      await Bun.sleep(300);
      rmSync(folder, { recursive: true, force: true });
    }
  },
});

/** The first one is compared with each of the others. */
function programs(): readonly [Program, ...Program[]] {
  if (flags["etcd-api"]) {
    const file = flags.etcd ?? usageError("--etcd-api needs --etcd FILE");
    return [etcdApi(file), etcd(file)];
  }
  const found: [Program, ...Program[]] = [rustyBoat("rusty-boat", executable, usualBasePort)];
  if (flags.against !== undefined)
    found.push(rustyBoat("other build", flags.against, otherBasePort));
  const node = Bun.which("node");
  if (node === null) say("skipped: the library on Node.js (node is not installed)");
  else if (!flags["no-library"]) found.push(library(node));
  if (flags.limit !== undefined) {
    if (existsSync(flags.limit)) found.push(limit(flags.limit));
    else say(`skipped: limit (no such file: ${flags.limit})`);
  }
  if (flags.etcd !== undefined && existsSync(flags.etcd)) found.push(etcd(flags.etcd));
  else say("skipped: etcd (--etcd must be a built etcdbench)");
  return found;
}

type Row = {
  readonly load: string;
  /** The other program; null if rusty-boat has run alone. */
  readonly other: string | null;
  /** For each run: the figures of rusty-boat, and of the other program. */
  readonly runs: readonly (readonly Figures[])[];
};

const formatRate = (opsPerSecond: number): string => Math.round(opsPerSecond).toLocaleString("en");

async function compare(one: NamedLoad, compared: readonly Program[]): Promise<Row> {
  const measure =
    (program: Program) =>
    async ({ count, run }: Share): Promise<Figures> => {
      const turn = { run, warmupMs: count * warmupMs, seconds: count * seconds };
      const { opsPerSecond, p50Ms } = await program.measure(one, turn);
      return { opsPerSecond: count * opsPerSecond, p50Ms };
    };
  const results: (readonly Figures[])[] = [];
  while (results.length < runs) {
    const figures = await inTurns(compared.map(measure));
    results.push(figures);
    const rates = figures.map(
      ({ opsPerSecond }, at) => `${compared[at]?.name} ${formatRate(opsPerSecond)}/s`,
    );
    say(`${one.name}, run ${results.length} of ${runs}: ${rates.join(", ")}`);
  }
  return { load: one.name, other: compared[1]?.name ?? null, runs: results };
}

/** Formats a row of a Markdown table: medians of the runs, and the range of their ratios. */
function formatRow({ load: name, other, runs: results }: Row): string {
  const figures = (at: number, figure: keyof Figures): number[] =>
    results.map((result) => result[at]?.[figure] ?? Number.NaN);
  const cellsOf = (at: number): string[] => [
    formatRate(median(figures(at, "opsPerSecond"))),
    median(figures(at, "p50Ms")).toFixed(2),
  ];
  if (other === null) return `| ${[name, ...cellsOf(0)].join(" | ")} | | | | |`;
  const others = figures(1, "opsPerSecond");
  const ratios = figures(0, "opsPerSecond").map((rate, run) => rate / others[run]!);
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
  const ratio = `${median(ratios).toFixed(2)} (${range})`;
  return `| ${[name, ...cellsOf(0), other, ...cellsOf(1), ratio].join(" | ")} |`;
}

const [own, ...others] = programs();
await buildExecutable();
await buildLibrary();
const rows: Row[] = [];
for (const one of loads.filter(({ name }) => new RegExp(flags.only).test(name))) {
  const pairs = others.filter(({ canRun }) => canRun(one)).map((other) => [own, other]);
  for (const compared of pairs.length > 0 ? pairs : [[own]])
    rows.push(await compare(one, compared));
}
const table = [
  "| load | ops/s | p50 ms | other program | its ops/s | its p50 ms | ratio of ops/s |",
  "|---|---:|---:|---|---:|---:|---|",
  ...rows.map(formatRow),
];
process.stdout.write(
  `${table.join("\n")}\n\n${machine()}; medians of ${runs} runs of ${seconds} s.\n`,
);
if (flags.json !== undefined)
  writeFileSync(flags.json, `${JSON.stringify({ machine: machine(), rows }, null, 2)}\n`);
