/** `bun run measure etcd-perf`: runs etcd's own performance check against etcd and rusty-boat. */

import { join } from "node:path";
import { choice, integer, parseCommandLine } from "../shared/command-line.ts";
import { withEtcd, withRustyBoat } from "../shared/etcd-servers.ts";
import { prepareEtcd } from "../shared/go-programs.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure etcd-perf",
  description: `Runs \`etcdctl check perf\` in turns against three nodes of etcd and three nodes of rusty-boat. Both wait for their
disks. Each run takes a minute and has a new cluster. Needs Go. Exit code 1: rusty-boat has failed the check.`,
  flags: {
    load: choice(["s", "m", "l", "xl"], "size of the load, as etcdctl names it", "s"),
    turns: integer("turns", { default: 1 }),
  },
});
const turns = flags.turns;

async function checkPerf(programs: string, endpoints: string) {
  const words = ["check", "perf", `--load=${flags.load}`, `--endpoints=${endpoints}`];
  const child = Bun.spawn([join(programs, "etcdctl"), ...words], { stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  // If etcdctl cannot delete its keys, it prints FAIL but exits with 0.
  const hasPassed = (await child.exited) === 0 && !stdout.includes("FAIL");
  const read = (label: string): number => {
    const match = new RegExp(`${label}\\D*([\\d.]+)`).exec(stdout);
    if (match === null) throw new Error(`etcdctl has no result: ${stdout}${stderr}`);
    return Number(match[1]);
  };
  const figures = [read("Throughput"), 1000 * read("Slowest"), 1000 * read("Stddev")];
  if (!hasPassed) say(stdout);
  return { hasPassed, figures };
}

async function main(): Promise<void> {
  const etcd = await prepareEtcd();
  if (etcd.kind === "unavailable") return say(`skipped: ${etcd.reason}`);
  await buildExecutable();
  const servers = {
    etcd: withEtcd(etcd.folder, { nodes: 3, shouldSync: true }),
    "rusty-boat": withRustyBoat(3),
  };
  const describeLoad = watchLoad();
  const rows: string[][] = [];
  for (let turn = 1; turn <= turns; turn++) {
    for (const [name, withServer] of Object.entries(servers)) {
      say(`turn ${turn} of ${turns}: ${name}`);
      const { hasPassed, figures } = await withServer((address) => checkPerf(etcd.folder, address));
      rows.push([flags.load, name, ...figures.map(number), hasPassed ? "pass" : "fail"]);
      if (name === "rusty-boat" && !hasPassed) process.exitCode = 1;
    }
  }
  const columns = ["load:", "program:", "puts/s", "slowest ms", "stddev ms", "verdict:"];
  process.stdout.write(`${markdownTable(columns, rows)}\n\n${machine()}; ${describeLoad()}\n`);
}

await main();
