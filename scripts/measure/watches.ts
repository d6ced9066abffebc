/**
 * `bun run measure watches`: measures the CPU cost of idle watches on a node, and how quickly many
 * watches resume.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { datagramBytesDefault } from "../../src/base/network.ts";
import { Boat } from "../../src/library/boat.ts";
import { type Cluster, nodesOf, targetOf } from "../shared/cluster.ts";
import { integer, parseCommandLine, text } from "../shared/command-line.ts";
import { withEtcd, withRustyBoat } from "../shared/etcd-servers.ts";
import { prepareEtcd } from "../shared/go-programs.ts";
import { buildExecutable, machine, output, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure watches",
  description: `Measures the CPU time of one node with many idle watches of different prefixes (Linux only). Then resumes many watches
of one key each, before other changes, in turns: with the library, and with etcdctl at rusty-boat and at etcd.`,
  flags: {
    idle: integer("idle watches", { default: 20_000 }),
    clients: integer("clients that share the idle watches", { default: 20 }),
    seconds: integer("seconds of each measurement of CPU time", { default: 10 }),
    resumed: integer("resumed watches", { default: 1500 }),
    behind: integer("other changes before theirs", { default: 10_000 }),
    turns: integer("turns", { default: 5 }),
    etcd: text("FOLDER", "folder with the programs etcd and etcdctl (default: build them with Go)"),
  },
});

const keyOf = (at: number): string => `w/${`${at}`.padStart(6, "0")}/`;
const range = (length: number): number[] => Array.from({ length }, (_, at) => at);
const datagramBytesMax = datagramBytesDefault.network;
const connect = (cluster: Cluster): Promise<Boat> =>
  Boat.open({ ...targetOf(cluster), datagramBytesMax }, 60_000);

/** Measures a process's CPU usage, as a percentage of one core. */
async function cpuOf(pid: number): Promise<number> {
  const ticks = (): number => {
    const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(" ");
    return Number(fields[13]) + Number(fields[14]);
  };
  // Let the runtime finish the compilation and garbage collection caused by earlier work.
  await Bun.sleep(5000);
  const before = ticks();
  await Bun.sleep(flags.seconds * 1000);
  // A tick is 10 ms, so ticks per second equals percent of a core.
  return (ticks() - before) / flags.seconds;
}

async function measureIdle(cluster: Cluster): Promise<readonly string[][]> {
  const { pid } = (await nodesOf(cluster))[0]!;
  const without = await cpuOf(pid);
  const boats = await Promise.all(range(flags.clients).map(() => connect(cluster)));
  const watches = range(flags.idle).map((at) =>
    boats[at % boats.length]!.watch({ prefix: keyOf(at) }),
  );
  await Promise.all(watches.map(({ ready }) => ready));
  const loaded = await cpuOf(pid);
  const connected = watches.filter((watch) => watch.connected).length;
  for (const boat of boats) boat.close();
  return [
    ["without watches", number(without)],
    [`${number(connected)} connected watches of ${boats.length} clients`, number(loaded)],
  ];
}

/** Writes the test keys through etcd's JSON API. Returns the revision just before those writes. */
async function fill(address: string): Promise<number> {
  const keys = [
    ...range(flags.behind).map((at) => `other/${at}`),
    ...range(flags.resumed).map(keyOf),
  ];
  const put = async (key: string): Promise<number> => {
    const body = JSON.stringify({ key: btoa(key), value: btoa("x") });
    const response = await fetch(`http://${address}/v3/kv/put`, { method: "POST", body });
    return Number(((await response.json()) as { header: { revision: string } }).header.revision);
  };
  const before = await put("first");
  for (let at = 0; at < keys.length; at += 100)
    await Promise.all(keys.slice(at, at + 100).map(put));
  return before;
}

async function resumeWithLibrary(cluster: Cluster, after: number): Promise<void> {
  const boat = await connect(cluster);
  await Promise.all(range(flags.resumed).map((at) => boat.watch({ key: keyOf(at), after }).next()));
  boat.close();
}

async function resumeWithEtcdctl(programs: string, address: string, after: number): Promise<void> {
  const words = [join(programs, "etcdctl"), "--endpoints", address, "watch", "--interactive"];
  const child = Bun.spawn(words, { stdin: "pipe", stdout: "pipe" });
  child.stdin.write(
    range(flags.resumed)
      .map((at) => `watch --rev ${after + 1} ${keyOf(at)}\n`)
      .join(""),
  );
  void child.stdin.flush();
  let lines = 0;
  for await (const bytes of child.stdout) {
    lines += bytes.filter((byte) => byte === 10).length;
    // etcdctl prints three lines per event.
    if (lines >= 3 * flags.resumed) break;
  }
  child.kill();
  if (lines < 3 * flags.resumed) throw new Error(`etcdctl has ended after ${lines} lines`);
}

async function measureResume(
  programs: string,
  gateway: string,
  cluster: Cluster,
): Promise<readonly string[][]> {
  return withEtcd(programs)(async (etcd) => {
    say(`writing ${flags.behind + flags.resumed} keys to each`);
    const [ours, theirs] = [await fill(gateway), await fill(etcd)];
    const version = (await output([join(programs, "etcd"), "--version"])).split(/\s+/)[2];
    const runs = [
      { name: `etcd ${version}, etcdctl`, run: () => resumeWithEtcdctl(programs, etcd, theirs) },
      { name: "rusty-boat, library", run: () => resumeWithLibrary(cluster, ours) },
      { name: "rusty-boat, etcdctl", run: () => resumeWithEtcdctl(programs, gateway, ours) },
    ].map((run) => ({ ...run, ms: [] as number[] }));
    for (let turn = 1; turn <= flags.turns; turn++) {
      say(`turn ${turn} of ${flags.turns}`);
      for (const { run, ms } of runs) {
        const start = performance.now();
        await run();
        ms.push(performance.now() - start);
      }
    }
    return runs.map(({ name, ms }) => [
      name,
      number(median(ms)),
      (median(ms) / median(runs[0]!.ms)).toFixed(2),
    ]);
  });
}

async function findEtcd(): Promise<string> {
  if (flags.etcd !== undefined) return flags.etcd;
  const etcd = await prepareEtcd();
  if (etcd.kind === "unavailable") throw new Error(`${etcd.reason}; or pass --etcd`);
  return etcd.folder;
}

const programs = await findEtcd();
await buildExecutable();
const loadAverage = watchLoad();
const tables = await withRustyBoat(1, { nodeFlags: ["--mtu", `${datagramBytesMax}`] })(
  async (gateway, cluster) => {
    say("measuring the idle node");
    const idle = process.platform === "linux" ? await measureIdle(cluster) : [];
    const resume = await measureResume(programs, gateway, cluster);
    return [
      markdownTable(["one idle node", "% of a core"], idle),
      markdownTable(
        [`${flags.resumed} watches, ${flags.behind} changes back`, "median ms", "× etcd"],
        resume,
      ),
    ];
  },
);
process.stdout.write(`${tables.join("\n\n")}\n\n${machine()}, ${loadAverage()}\n`);
