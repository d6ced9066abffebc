/** `bun run measure paging`: measures paginated reads of many keys through the etcd API. */
import { join } from "node:path";
import { datagramBytesDefault } from "../../src/base/network.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { withEtcd, withRustyBoat } from "../shared/etcd-servers.ts";
import {
  etcdVersion,
  type GoAvailability,
  prepareEtcd,
  prepareGoProgram,
} from "../shared/go-programs.ts";
import { buildExecutable, machine, output, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure paging",
  description: `Reads a range in pages at one revision, with etcd's Go client and as Kubernetes does, in turns from one node of etcd
and one node of rusty-boat. Checks the count of each page. Needs Go.`,
  flags: {
    keys: integer("keys in the range", { default: 200_000 }),
    "value-bytes": integer("size of a value", { default: 100 }),
    turns: integer("turns", { default: 3 }),
  },
});

/**
 * The page sizes to measure. Kubernetes starts at the first size and doubles it up to the second.
 */
const pageSizes = [500, 10_000];

function folderOf(built: GoAvailability): string {
  if (built.kind === "unavailable") throw new Error(built.reason);
  return built.folder;
}

const programs = folderOf(await prepareEtcd());
const modules = [`go.etcd.io/etcd/client/v3@v${etcdVersion}`];
const program = join(
  folderOf(await prepareGoProgram(join(import.meta.dir, "go", "paging"), modules)),
  "paging",
);

/**
 * Reads all keys in pages of `limit` and returns the elapsed milliseconds. If `limit` is 0, it
 * writes the keys instead.
 */
async function run(address: string, limit: number): Promise<number> {
  const sizes = ["--keys", `${flags.keys}`, "--value-bytes", `${flags["value-bytes"]}`];
  return Number(await output([program, "--address", address, "--limit", `${limit}`, ...sizes]));
}

async function compare(gateway: string, etcd: string): Promise<string[][]> {
  say(`writing ${flags.keys} keys to each`);
  for (const address of [gateway, etcd]) await run(address, 0);
  const rows: string[][] = [];
  for (const limit of pageSizes) {
    const [ours, theirs] = [[] as number[], [] as number[]];
    for (let turn = 1; turn <= flags.turns; turn++) {
      say(`pages of ${limit} keys, turn ${turn} of ${flags.turns}`);
      ours.push(await run(gateway, limit));
      theirs.push(await run(etcd, limit));
    }
    const ratio = median(ours) / median(theirs);
    rows.push([...[limit, median(ours), median(theirs)].map(number), ratio.toFixed(2)]);
  }
  return rows;
}

await buildExecutable();
const loadAverage = watchLoad();
const rows = await withRustyBoat(1, { nodeFlags: ["--mtu", `${datagramBytesDefault.network}`] })(
  (gateway) => withEtcd(programs)((etcd) => compare(gateway, etcd)),
);
const columns = ["keys in a page", "rusty-boat ms", `etcd ${etcdVersion} ms`, "× etcd"];
process.stdout.write(`${markdownTable(columns, rows)}\n\n${machine()}, ${loadAverage()}\n`);
