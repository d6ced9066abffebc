/**
 * `bun run measure everyday`: measures the cost of an idle node and how long writes stall during a
 * failover, and compares both with etcd.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../src/base/assert.ts";
import { createApplication, findRuntimes, packLibrary } from "../shared/application.ts";
import { temporaryFolder, temporarySecretFile, usualBasePort } from "../shared/cluster.ts";
import { integer, parseCommandLine, pattern } from "../shared/command-line.ts";
import { etcdWords } from "../shared/etcd-servers.ts";
import { prepareEtcd } from "../shared/go-programs.ts";
import {
  buildExecutable,
  executable,
  fail,
  machine,
  procFile,
  say,
  stopAtExit,
  watchLoad,
} from "../shared/programs.ts";
import { programs } from "./everyday/programs.ts";
import { summary } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure everyday",
  description: `Runs three nodes of rusty-boat and three of etcd on loopback, with their defaults. "idle": their processor time and wake-ups
after 300 puts and a pause, and those of a process with an embedded node. "stopped", "killed", "frozen": the longest gap in the writes
of one client when the leader gets SIGTERM, SIGKILL or SIGSTOP. The client is the packed library, on Node.js and on Bun. Needs Linux.`,
  flags: {
    only: pattern("the parts to run: idle, stopped, killed, frozen"),
    turns: integer("failures of each kind for each client", { default: 5 }),
    "pause-seconds": integer("time before the idle cost is measured", { default: 20 }),
    seconds: integer("time in which it is measured", { default: 15 }),
  },
});
if (process.platform !== "linux") fail("this measurement reads /proc, so it needs Linux");

const ids = [1, 2, 3];
const failures = { stopped: "SIGTERM", killed: "SIGKILL", frozen: "SIGSTOP" } as const;
/** How long to wait for a restarted node to catch up. */
const recoveryMs = 2500;
/** The unit of CPU time in /proc. */
const tickMs = 10;

await buildExecutable();
const application = await createApplication(await packLibrary(), programs);
const runtimes = await findRuntimes();
const secretFile = temporarySecretFile();

function spawn(words: readonly string[]) {
  const child = Bun.spawn([...words], { cwd: application, stdin: "pipe", stderr: "ignore" });
  void child.exited.then(stopAtExit(() => child.kill("SIGKILL")));
  return child;
}

/** Starts a program that prints one number or word per line. */
function startProgram(words: readonly string[]) {
  const child = spawn(words);
  const reader = child.stdout.getReader();
  const read = async (): Promise<number> => {
    const { value } = await reader.read();
    if (value === undefined) throw new Error(`${words.join(" ")} has ended`);
    return Number(Bun.stripANSI(Buffer.from(value).toString()));
  };
  const ask = (request: unknown): Promise<number> => {
    child.stdin.write(`${JSON.stringify(request)}\n`);
    child.stdin.flush();
    return read();
  };
  return { pid: child.pid, read, ask, end: () => child.stdin.end() };
}

const addressOf = (id: number, offset: number): string =>
  `127.0.0.1:${usualBasePort + offset + id}`;

function startSystem(name: string, offset: number, commands: readonly (readonly string[])[]) {
  const addresses = ids.map((id) => addressOf(id, offset)).join();
  const startWriter = (runtime: string) =>
    startProgram([runtime, "writer.mjs", name, addresses, secretFile]);
  return { name, commands, nodes: commands.map(spawn), startWriter };
}
type System = ReturnType<typeof startSystem>;

function startRustyBoat(): System {
  const peers = ids.map((id) => `${id}=${addressOf(id, 0)}`).join();
  const folder = temporaryFolder();
  const commands = ids.map((id) => [
    ...[executable, "node", "--id", `${id}`, "--listen", addressOf(id, 0), "--peers", peers],
    ...["--data", join(folder, `${id}`), "--secret-file", secretFile],
  ]);
  return startSystem("rusty-boat", 0, commands);
}

async function startEtcd(): Promise<readonly System[]> {
  const etcd = await prepareEtcd();
  if (etcd.kind === "unavailable") say(`etcd is skipped: ${etcd.reason}`);
  if (etcd.kind === "unavailable") return [];
  const members = ids.map((id) => ({
    name: `node${id}`,
    address: addressOf(id, 10),
    peerUrl: `http://${addressOf(id, 20)}`,
  }));
  const commands = members.map((member) => etcdWords(etcd.folder, member, members));
  return [startSystem("etcd", 10, commands)];
}

/**
 * Returns the total CPU time of the processes, and the wake-up count of each thread. CPU time is
 * read per process because threads can exit between two samples.
 */
function usageOf(pids: readonly number[]) {
  let ms = 0;
  const wakeUps = new Map<string, number>();
  for (const pid of pids) {
    const fields = must(procFile(`/proc/${pid}/stat`), "the process runs")
      .split(") ")[1]!
      .split(" ");
    ms += tickMs * (Number(fields[11]) + Number(fields[12]));
    for (const task of readdirSync(`/proc/${pid}/task`)) {
      const status = procFile(`/proc/${pid}/task/${task}/status`) ?? "";
      wakeUps.set(task, Number(/\nvoluntary_ctxt_switches:\s+(\d+)/.exec(status)?.[1] ?? 0));
    }
  }
  return { ms, wakeUps };
}

async function idleTable(systems: readonly System[]): Promise<string> {
  const subjects: { readonly name: string; readonly pids: readonly number[] }[] = [];
  for (const { name, nodes, startWriter } of systems) {
    const writer = startWriter(must(runtimes[0], "there is a runtime").path);
    await writer.ask("warm");
    writer.end();
    subjects.push({ name: `${name}, a node of three`, pids: nodes.map(({ pid }) => pid) });
  }
  const started = [];
  for (const { name, path } of runtimes)
    for (const [file, what] of [
      ["embedded.mjs", "with an embedded node"],
      ["bare.mjs", "alone"],
    ] as const) {
      const program = startProgram([path, file]);
      await program.read();
      started.push(program);
      subjects.push({ name: `${name} ${what}`, pids: [program.pid] });
    }
  say(`waiting for ${flags["pause-seconds"] + flags.seconds} s`);
  await Bun.sleep(1000 * flags["pause-seconds"]);
  const before = subjects.map(({ pids }) => usageOf(pids));
  await Bun.sleep(1000 * flags.seconds);
  const rows = subjects.map(({ name, pids }, at) => {
    const [from, to] = [before[at]!, usageOf(pids)];
    const seconds = flags.seconds * pids.length;
    let wakeUps = 0;
    for (const [task, count] of to.wakeUps) wakeUps += count - (from.wakeUps.get(task) ?? 0);
    const figures = [(to.ms - from.ms) / 10 / seconds, wakeUps / seconds];
    return [name, ...figures.map(number)];
  });
  for (const program of started) program.end();
  return markdownTable(["idle:", "% of a core", "wake-ups per second"], rows);
}

/**
 * Sends `signal` to the leader and returns the longest gap between writes, in milliseconds. The
 * node is restarted before this function returns.
 */
async function failLeader(
  { nodes, commands }: System,
  writer: ReturnType<typeof startProgram>,
  signal: string,
): Promise<number> {
  const leader = await writer.ask("leader");
  const node = must(nodes[leader - 1], "the cluster has a leader");
  const gapMs = await writer.ask({ pid: node.pid, signal, survivor: (leader % ids.length) + 1 });
  node.kill("SIGKILL");
  await node.exited;
  nodes[leader - 1] = spawn(commands[leader - 1]!);
  await Bun.sleep(recoveryMs);
  return gapMs;
}

async function gapTable(systems: readonly System[], kinds: readonly [string, string][]) {
  const clients = systems.flatMap((system) =>
    (system.name === "etcd" ? runtimes.slice(0, 1) : runtimes).map(({ name, path }) => ({
      system,
      name: system.name === "etcd" ? system.name : name,
      writer: system.startWriter(path),
    })),
  );
  for (const { writer } of clients) await writer.ask("warm");
  const rows: string[][] = [];
  for (const [kind, signal] of kinds) {
    const gaps = clients.map((): number[] => []);
    for (let turn = 1; turn <= flags.turns; turn++) {
      for (const [at, { system, writer }] of clients.entries())
        gaps[at]!.push(await failLeader(system, writer, signal));
      say(`leader ${kind}, turn ${turn}: ${gaps.map((one) => number(one.at(-1)!)).join("; ")} ms`);
    }
    const cells = gaps.map(summary).map(({ median, min, max }) => [median, min, max].map(number));
    rows.push([kind, ...cells.map(([median, min, max]) => `${median} (${min} to ${max})`)]);
  }
  return markdownTable(["gap in ms, leader:", ...clients.map(({ name }) => name)], rows);
}

const loadAverage = watchLoad();
const systems = [...(await startEtcd()), startRustyBoat()].reverse();
const kinds = Object.entries(failures).filter(([kind]) => flags.only.test(kind));
if (flags.only.test("idle")) process.stdout.write(`${await idleTable(systems)}\n\n`);
if (kinds.length > 0) process.stdout.write(`${await gapTable(systems, kinds)}\n\n`);
process.stdout.write(`${machine()}, ${loadAverage()}\n`);
process.exit(0);
