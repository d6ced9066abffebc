/** `bun run measure bursts`: measures what a burst of calls does to the application that makes it. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import {
  connectOptionsOf,
  temporaryFolder,
  usualBasePort,
  withCluster,
} from "../shared/cluster.ts";
import { choice, factor, integer, parseCommandLine, pattern } from "../shared/command-line.ts";
import {
  buildExecutable,
  buildLibrary,
  fail,
  machine,
  output,
  root,
  say,
  stopAtExit,
  watchLoad,
} from "../shared/programs.ts";
import { buildRelease, releaseNames } from "../shared/releases.ts";
import { type BurstName, burstSizes, type Plan, type Report, type Target } from "./bursts/plan.ts";
import { markdownTable, number } from "./table.ts";
import { prepareBullmq, valkeyWords } from "./valkey.ts";

const { flags, usageError } = parseCommandLine({
  name: "measure bursts",
  description: `An application with one client starts all calls of a burst at once. Meanwhile it holds a lock, and serves a visitor every 20 ms
with a get and a rate limit. Every row gets a new process and a new store: an embedded node, three nodes on loopback, or a Valkey
server that syncs every write. With Valkey, the application uses ioredis and BullMQ, and holds no lock.
Exit code 1: with this build, a call or a visit failed, the lock was lost or a burst did not finish.`,
  flags: {
    only: pattern(`the bursts to run: ${Object.keys(burstSizes).join(", ")}`),
    setups: pattern("the stores to use: embedded, cluster, valkey"),
    runtime: choice(["node", "bun"], "the application's runtime", "node"),
    scale: factor("multiplies the number of calls"),
    release: choice(
      releaseNames.slice(releaseNames.indexOf("d64cebbd")),
      "also run each burst with this release",
    ),
    "release-timeout-ms": integer("the release's `timeoutMs`, so that its bursts can complete"),
    "base-port": integer("first port of the servers", { default: usualBasePort }),
  },
});

/** Starting the calls blocks the event loop, so the lock's TTL must grow with the burst. */
const lockTtlMs = Math.ceil(15_000 * Math.max(1, flags.scale));
const runMsMax = Math.ceil(180_000 * Math.max(1, flags.scale));
const basePort = flags["base-port"];

type Setup = {
  readonly name: string;
  readonly isThisBuild: boolean;
  readonly timeoutMs?: number | undefined;
  /** Provides a new store for the duration of `use`. */
  readonly withStore: <Result>(use: (target: Target) => Promise<Result>) => Promise<Result>;
};

async function boatSetups(kind: "embedded" | "cluster"): Promise<Setup[]> {
  const storeOf =
    (tree: string): Setup["withStore"] =>
    (use) => {
      const library = join(tree, "dist", "library");
      if (kind === "cluster")
        return withCluster(
          { nodes: 3, basePort, program: join(tree, "dist", "rusty-boat") },
          async (cluster) => use({ kind, library, ...(await connectOptionsOf(cluster)) }),
        );
      const data = temporaryFolder();
      return use({ kind, library, data }).finally(() => rmSync(data, { recursive: true }));
    };
  await buildLibrary();
  if (kind === "cluster") await buildExecutable();
  const ours = { name: kind, isThisBuild: true, withStore: storeOf(root) };
  const { release, "release-timeout-ms": timeoutMs } = flags;
  if (release === undefined) return [ours];
  const withStore = storeOf((await buildRelease(release)).tree);
  return [ours, { name: `${kind}, ${release}`, isThisBuild: false, timeoutMs, withStore }];
}

async function valkeySetups(): Promise<Setup[]> {
  const bullmq = await prepareBullmq();
  if (bullmq.kind === "unavailable") {
    say(`Valkey is skipped: ${bullmq.reason}`);
    return [];
  }
  const withStore: Setup["withStore"] = async (use) => {
    const server = Bun.spawn(valkeyWords("127.0.0.1", basePort), { stdout: "ignore" });
    const stop = (): void => server.kill("SIGKILL");
    const exited = server.exited.then(stopAtExit(stop));
    try {
      return await use({ kind: "valkey", module: bullmq.module, port: basePort });
    } finally {
      stop();
      await exited;
    }
  };
  return [{ name: "valkey", isThisBuild: false, withStore }];
}

/** Returns null if the application has crashed or has run for too long. */
async function runApplication(words: readonly string[], plan: Plan): Promise<Report | null> {
  const child = Bun.spawn([...words, JSON.stringify(plan)], {
    timeout: runMsMax,
    killSignal: "SIGKILL",
  });
  void child.exited.then(stopAtExit(() => child.kill("SIGKILL")));
  const text = await child.stdout.text();
  return (await child.exited) === 0 ? JSON.parse(text) : null;
}

const resultColumns = [
  ["seconds", "time, s"],
  ["blockedMs", "blocked, ms"],
  ["visitP50Ms", "visitors' median, ms"],
  ["visitP99Ms", "p99, ms"],
  ["peakMiB", "peak memory, MiB"],
] as const;

const bursts = (Object.keys(burstSizes) as BurstName[]).filter((name) => flags.only.test(name));
const kinds = (["embedded", "cluster", "valkey"] as const).filter((kind) =>
  flags.setups.test(kind),
);
if (bursts.length === 0) usageError("--only matches no burst");
if (kinds.length === 0) usageError("--setups matches no store");
if (flags["release-timeout-ms"] !== undefined && flags.release === undefined)
  usageError("--release-timeout-ms needs --release");
const runtime =
  flags.runtime === "bun"
    ? process.execPath
    : (Bun.which("node") ?? fail("Node.js is not installed; install it, or pass --runtime bun"));

const application = join(temporaryFolder(), "application.mjs");
const source = join(import.meta.dir, "bursts", "application.ts");
await output([process.execPath, "build", source, "--target=node", `--outfile=${application}`]);
const setups: Setup[] = [];
for (const kind of kinds)
  setups.push(...(await (kind === "valkey" ? valkeySetups() : boatSetups(kind))));

const loadAverage = watchLoad();
const rows: string[][] = [];
let hasFailed = false;
for (const burst of bursts)
  for (const { name, isThisBuild, timeoutMs, withStore } of setups) {
    const calls = Math.max(1, Math.round(flags.scale * burstSizes[burst]));
    const report = await withStore((target) =>
      runApplication([runtime, application], { target, burst, calls, lockTtlMs, timeoutMs }),
    );
    const failures = report?.failures ?? ["did not finish"];
    hasFailed ||= isThisBuild && failures.length > 0;
    const results = resultColumns.map(([field]) => (report === null ? "-" : number(report[field])));
    const row = [
      burst,
      name,
      calls.toLocaleString("en"),
      ...results,
      failures.join(", ") || "none",
    ];
    say(row.join(" | "));
    rows.push(row);
  }

const header = [
  "burst:",
  "store:",
  "calls",
  ...resultColumns.map(([, title]) => title),
  "failures:",
];
const version = (await output([runtime, "--version"])).trim();
process.stdout.write(`${markdownTable(header, rows)}\n\n`);
process.stdout.write(
  `${machine()}, application on ${flags.runtime} ${version}, ${loadAverage()}\n`,
);
process.exit(hasFailed ? 1 : 0);
