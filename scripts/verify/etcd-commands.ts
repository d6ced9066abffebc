/**
 * `bun run verify etcd-commands`: runs the command lines in etcd/command-list.ts against etcd and
 * rusty-boat, and compares their output.
 */

import { join } from "node:path";
import { temporaryFolder } from "../shared/cluster.ts";
import { choice, integer, parseCommandLine, text } from "../shared/command-line.ts";
import { withEtcd, withRustyBoat } from "../shared/etcd-servers.ts";
import { prepareEtcd } from "../shared/go-programs.ts";
import { buildExecutable } from "../shared/programs.ts";
import { type CommandLine, commandList, userLines } from "./etcd/command-list.ts";
import { describeDifference } from "./etcd/describe-difference.ts";
import { EtcdctlShell, type OutputFormat } from "./etcd/shell.ts";

const { flags } = parseCommandLine({
  name: "verify etcd-commands",
  description: `Runs the same etcdctl command lines against etcd and against rusty-boat, on empty clusters, and compares the
outputs. Ids, times, sizes, terms and addresses may differ. Comparing etcd with itself shows what is not
deterministic. Needs Go. Exit code 1: an output differs, or a documented difference no longer exists.`,
  flags: {
    only: text("REGEXP", "also print the outputs of the lines that match; all lines run", ""),
    part: choice(["users"], "only the lines on users and roles"),
    format: choice(["simple", "json"], "only this output format (default: both)"),
    against: choice(["rusty-boat", "etcd"], "what etcd is compared with", "rusty-boat"),
    nodes: integer("nodes of rusty-boat", { default: 1 }),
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
  const other = flags.against === "etcd" ? etcd : withRustyBoat(flags.nodes);
  for (const format of ["simple", "json"] as const) {
    if (flags.format !== undefined && format !== flags.format) continue;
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
        for (const line of flags.part === "users" ? userLines : commandList)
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
