/**
 * Runs the same `etcdctl` command lines against etcd and against rusty-boat, and compares the outputs:
 *
 *   bun run etcd:commands [--only REGEXP] [--format simple|json] [--against etcd] [--nodes 1]
 *
 * scripts/etcd/command-list.ts has the lines. All of them run twice on empty clusters: with the output for people, and with JSON. Ids,
 * times, sizes, terms and addresses may differ. `--against etcd` compares etcd with itself, which shows what is not deterministic.
 * `--only` prints only some lines; all run. Exit code 1: an output differs, or a documented difference no longer exists.
 */
import { join } from "node:path";
import { parseArgs } from "node:util";
import { type CommandLine, commandList } from "./etcd/command-list.ts";
import { describeDifference } from "./etcd/describe-difference.ts";
import { prepareEtcd } from "./etcd/go-programs.ts";
import { withEtcd, withRustyBoat } from "./etcd/servers.ts";
import { EtcdctlShell, type OutputFormat } from "./etcd/shell.ts";
import { temporaryFolder } from "./measure/cluster.ts";
import { buildExecutable } from "./measure/programs.ts";

const { values: flags } = parseArgs({
  options: {
    only: { type: "string", default: "" },
    format: { type: "string", default: "" },
    against: { type: "string", default: "rusty-boat" },
    nodes: { type: "string", default: "1" },
  },
});

const print = (text: string): void => {
  process.stdout.write(`${text}\n`);
};

const counts = { equal: 0, documented: 0, wrong: 0 };

function verify(line: CommandLine, format: OutputFormat, [etcd, other]: readonly string[]): void {
  const isEqual = etcd === other;
  if (isEqual && line.differs === undefined) counts.equal += 1;
  else if (!isEqual && line.differs !== undefined) counts.documented += 1;
  else counts.wrong += 1;
  const isWrong = isEqual === (line.differs !== undefined);
  if (!isWrong && (flags.only === "" || !new RegExp(flags.only).test(line.line))) return;
  print(`$ ${line.line}    (${format})`);
  if (isEqual) print(isWrong ? `  no longer differs: ${line.differs}` : `${etcd}`);
  else print(describeDifference(etcd!, other!));
}

async function compare(programs: string): Promise<void> {
  const folder = temporaryFolder();
  const etcd = withEtcd(programs);
  const other = flags.against === "etcd" ? etcd : withRustyBoat(Number(flags.nodes));
  for (const format of ["simple", "json"] as const) {
    if (!format.startsWith(flags.format)) continue;
    await etcd((first) =>
      other(async (second) => {
        const shells = [first, second].map(
          (address, place) =>
            new EtcdctlShell({
              address,
              programs,
              folder: join(folder, `${format}-${place}`),
              format,
            }),
        );
        for (const line of commandList)
          verify(line, format, await Promise.all(shells.map((shell) => shell.run(line))));
      }),
    );
  }
}

async function main(): Promise<void> {
  const etcd = await prepareEtcd();
  if (etcd.kind === "unavailable") return print(`skipped: ${etcd.reason}`);
  if (flags.against !== "etcd") await buildExecutable();
  await compare(etcd.folder);
  const { equal, documented, wrong } = counts;
  print(`${equal} outputs are equal, ${documented} differ as documented, ${wrong} are wrong`);
  process.exitCode = wrong === 0 ? 0 : 1;
}

await main();
