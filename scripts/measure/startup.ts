/**
 * `bun run measure startup`: measures how a small store's startup time depends on the number of
 * jobs that it has processed.
 */
import { existsSync, mkdirSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { connect } from "../../src/index.ts";
import {
  createApplication,
  findRuntimes,
  packLibrary,
  type Runtime,
} from "../shared/application.ts";
import { temporaryFolder, temporarySecretFile } from "../shared/cluster.ts";
import { integer, parseCommandLine, pattern, text, toggle } from "../shared/command-line.ts";
import { Program } from "../shared/processes.ts";
import { buildExecutable, executable, machine, say, watchLoad } from "../shared/programs.ts";
import { formatRatio } from "./bench/results.ts";
import { median, summary } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure startup",
  description: `Measures the time until the first put is acknowledged: from the call of \`open\` in a new process, or from the start of
\`rusty-boat node\` as the only member. Each turn starts a new store, and then stores with 1,000 keys that have run 1,000 jobs and
many jobs. Each of these was stopped gracefully, or killed with SIGKILL, directly after its last job. The store with many jobs is
reused, and runs a random number of further jobs before each stop, so the stops fall anywhere between two snapshots.`,
  flags: {
    jobs: integer("jobs of the store that has been in use", { default: 1_000_000 }),
    turns: integer("starts of each kind", { default: 7 }),
    only: pattern("only the hosts whose names match"),
    folder: text("PATH", "keeps the store with many jobs there, or reuses the one that is there"),
    "prepare-only": toggle("fills --folder, and measures nothing"),
  },
});

const liveKeys = 1000;
const fewJobs = 1000;
/**
 * Maximum number of extra jobs before each stop. It exceeds the number of jobs between snapshots.
 */
const furtherJobsMax = 4000;
const address = "127.0.0.1:17791";
const secretFile = temporarySecretFile();

const programs = {
  // This program's arguments are a data folder or node address, the number of jobs, and how to
  // stop.
  "jobs.mjs": `
    import { connect } from "rusty-boat";
    import { open } from "rusty-boat/embedded";
    const [target, jobs, stop] = process.argv.slice(2);
    const timeoutMs = 120_000;
    const secretFile = ${JSON.stringify(secretFile)};
    const boat = target === "${address}" ? await connect({ nodes: target, secretFile, timeoutMs }) : await open({ data: target, timeoutMs });
    if ((await boat.count({ prefix: "key/" })) < ${liveKeys})
      await Promise.all(Array.from({ length: ${liveKeys} }, (_, at) => boat.put("key/" + at, "v".repeat(64))));
    const queue = boat.queue("jobs", { defaults: { keepIdMs: 0 } });
    let added = 0;
    let completed = 0;
    const worker = await queue.work(() => {}, { concurrency: 50, onCompleted: () => completed++ });
    while (added < Number(jobs)) {
      const length = Math.min(500, Number(jobs) - added);
      await queue.addMany(Array.from({ length }, () => ({ data: { order: added++ } })));
      while (completed < added) await new Promise((resolve) => setTimeout(resolve, 2));
    }
    if (stop === "kill -9") process.kill(process.pid, "SIGKILL");
    await worker.stop();
    await boat.dispose();`,
  "start.mjs": `
    import { open } from "rusty-boat/embedded";
    const startedAt = performance.now();
    const boat = await open({ data: process.argv[2], timeoutMs: 120_000, log() {} });
    await boat.put("key/0", "started");
    console.log(performance.now() - startedAt);
    await boat.dispose();`,
};

const stops = ["graceful stop", "kill -9"] as const;
type Stop = (typeof stops)[number];

/** A way of running the store: embedded in an application, or as a standalone node. */
type Host = {
  readonly name: string;
  runJobs(data: string, jobs: number, stop: Stop): Promise<void>;
  /** Starts the store and returns the milliseconds until the first put is acknowledged. */
  timeStart(data: string): Promise<number>;
};

await buildExecutable();
const application = await createApplication(await packLibrary(), programs);

async function runJobsIn(runtime: string, target: string, jobs: number, stop: Stop): Promise<void> {
  const program = new Program(application, [runtime, "jobs.mjs", target, `${jobs}`, stop]);
  const code = await program.ended;
  const isExpected = stop === "kill -9" ? program.child.signalCode === "SIGKILL" : code === 0;
  if (!isExpected) throw new Error(`the jobs have failed: ${program.text}`);
}

const embeddedHost = ({ name, path }: Runtime): Host => ({
  name: `embedded, ${name}`,
  runJobs: (data, jobs, stop) => runJobsIn(path, data, jobs, stop),
  timeStart: async (data) =>
    Number(await new Program(application, [path, "start.mjs", data]).output()),
});

async function startNode(data: string): Promise<Program> {
  const options = ["--id", "1", "--listen", address, "--data", data, "--secret-file", secretFile];
  const node = new Program(application, [executable, "node", ...options]);
  // `Program.printed` polls too slowly for an accurate measurement.
  while (!node.text.includes("listens on")) {
    if (node.child.exitCode !== null) throw new Error(`the node did not start: ${node.text}`);
    await Bun.sleep(1);
  }
  return node;
}

const nodeHost: Host = {
  name: "node",
  async runJobs(data, jobs, stop) {
    const node = await startNode(data);
    await runJobsIn(process.execPath, address, jobs, stop);
    await node.exit(stop === "kill -9" ? "SIGKILL" : "SIGTERM");
  },
  async timeStart(data) {
    const startedAt = performance.now();
    const node = await startNode(data);
    const boat = await connect({ nodes: address, secretFile, timeoutMs: 120_000 });
    await boat.put("key/0", "started");
    const ms = performance.now() - startedAt;
    await boat.dispose();
    await node.exit("SIGTERM");
    return ms;
  },
};

/**
 * Returns the folder of a store that has processed many jobs, creating it if necessary. A marker
 * file is written last, so that the folder from an interrupted run is not reused.
 */
async function prepareUsedStore(): Promise<string> {
  const parent = resolve(flags.folder ?? temporaryFolder());
  const data = join(parent, `after-${flags.jobs}-jobs`);
  const marker = `${data}.complete`;
  if (existsSync(marker)) return data;
  say(`running ${number(flags.jobs)} jobs`);
  rmSync(data, { recursive: true, force: true });
  mkdirSync(parent, { recursive: true });
  await runJobsIn(process.execPath, data, flags.jobs, "graceful stop");
  await Bun.write(marker, "");
  return data;
}

/**
 * Measures one host and returns its table rows. Each ratio compares two starts in the same round.
 */
async function measureHost(host: Host, usedStore: string): Promise<readonly string[][]> {
  const cases = stops.flatMap((stop) =>
    [false, true].map((isUsed) => ({ stop, isUsed, times: [] as number[] })),
  );
  const newTimes: number[] = [];
  for (let turn = 1; turn <= flags.turns; turn++) {
    say(`${host.name}: turn ${turn} of ${flags.turns}`);
    newTimes.push(await host.timeStart(temporaryFolder()));
    for (const { stop, isUsed, times } of cases) {
      const data = isUsed ? usedStore : temporaryFolder();
      await host.runJobs(data, isUsed ? Math.ceil(Math.random() * furtherJobsMax) : fewJobs, stop);
      times.push(await host.timeStart(data));
    }
  }
  const rows = cases.map(({ stop, isUsed, times }) => {
    const ratio = summary(times.map((ms, turn) => ms / newTimes[turn]!));
    return [
      host.name,
      `${number(isUsed ? flags.jobs : fewJobs)} jobs, ${stop}`,
      number(median(times)),
      `${formatRatio(ratio.median)} (${formatRatio(ratio.min)} to ${formatRatio(ratio.max)})`,
    ];
  });
  return [[host.name, "new", number(median(newTimes)), ""], ...rows];
}

const usedStore = await prepareUsedStore();
if (!flags["prepare-only"]) {
  const loadAverage = watchLoad();
  const rows: string[][] = [];
  for (const host of [...(await findRuntimes()).map(embeddedHost), nodeHost])
    if (flags.only.test(host.name)) rows.push(...(await measureHost(host, usedStore)));
  const table = markdownTable(["host:", "store:", "median ms", "× new store"], rows);
  process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
}
