/** `bun run measure backup-memory`: measures the memory that a backup needs under heavy writes. */
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { integer, parseCommandLine, text } from "../shared/command-line.ts";
import { temporaryFolder } from "../shared/leftovers.ts";
import { buildLibrary, machine, root, say, watchLoad } from "../shared/programs.ts";
import { startBucket } from "./backup-age/bucket.ts";
import { markdownTable } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure backup-memory",
  description: `Prints the peak RSS in MiB of an application that writes heavily while its backup takes full copies, with a
large, a small and a read-only temporary folder. S3 is a mock. Requires Linux, and root or user namespaces.`,
  flags: {
    runtime: text("FILE", "the runtime of the application (default: Bun)"),
    rate: integer("MiB written per second", { default: 20 }),
    seconds: integer("length of each run", { default: 10 }),
  },
});

/** `mount` has the options of a tmpfs. Without a temporary file, only a tiny store can be copied. */
const setups = [
  { title: "large, 24 MiB store", mount: "size=1g", storeMiB: 24 },
  { title: "32 MiB, 24 MiB store", mount: "size=32m", storeMiB: 24 },
  { title: "read-only, 2 MiB store", mount: "ro", storeMiB: 2 },
] as const;
const targets = ["no backup", "folder", "S3", "slow S3"] as const;
/** The slow bucket cannot keep up with the writes, so the backup's queue of changes fills. */
const slowBytesPerSecond = 1 << 20;

async function run(
  { title, mount, storeMiB }: (typeof setups)[number],
  target: (typeof targets)[number],
): Promise<string> {
  const folder = temporaryFolder();
  const temporary = join(folder, "tmp");
  mkdirSync(temporary);
  using bucket = startBucket(new Map(), target === "slow S3" ? slowBytesPerSecond : undefined);
  const backup = target === "folder" ? join(folder, "backup") : "s3://bucket";
  const data = join(folder, "data");
  const library = join(root, "dist", "library", "embedded.js");
  const script = `mount -t tmpfs -o ${mount} tmpfs "$TMPDIR" && exec "$@"`;
  const write = async (options: object, totalMiB: number) => {
    const child = Bun.spawn(
      [
        ...["unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh"],
        flags.runtime ?? process.execPath,
        join(import.meta.dir, "backup-memory", "application.ts"),
        JSON.stringify({ library, options, storeMiB, totalMiB, rate: flags.rate }),
      ],
      { env: { ...bucket.variables, PATH: process.env["PATH"], TMPDIR: temporary } },
    );
    if ((await child.exited) !== 0) throw new Error(`a run has failed (${title}, ${target})`);
    return JSON.parse(await new Response(child.stdout).text());
  };
  // Fill the store first, so that the backup begins with a copy of all of it.
  await write({ data }, storeMiB);
  const options = { data, ...(target !== "no backup" && { backup }) };
  const { peakMiB, rate, copies } = await write(options, flags.rate * flags.seconds);
  say(`${title}, ${target}: ${peakMiB} MiB at ${rate} MiB/s, with ${copies} completed copies`);
  rmSync(folder, { recursive: true });
  return `${peakMiB}`;
}

await buildLibrary();
const loadAverage = watchLoad();
const rows: string[][] = [];
for (const setup of setups) {
  const row: string[] = [setup.title];
  for (const target of targets) row.push(await run(setup, target));
  rows.push(row);
}
const table = markdownTable(["temporary folder:", ...targets], rows);
process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
