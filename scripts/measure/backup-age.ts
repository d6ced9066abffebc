/** `bun run measure backup-age`: measures what the old files of a backup cost an application. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  type BackupFileId,
  backupFileName,
  encodeBackupFile,
  formatTime,
} from "../../src/backup/backup-file.ts";
import { BackupTarget } from "../../src/backup/target.ts";
import { concat, emptyBytes } from "../../src/base/bytes.ts";
import { noRevision, revision } from "../../src/base/ids.ts";
import { noLease } from "../../src/operations/command.ts";
import { changePageSchema } from "../../src/operations/watch-messages.ts";
import { choice, integer, parseCommandLine, text, toggle } from "../shared/command-line.ts";
import { temporaryFolder } from "../shared/leftovers.ts";
import {
  buildExecutable,
  buildLibrary,
  executable,
  machine,
  root,
  say,
  watchLoad,
} from "../shared/programs.ts";
import { buildRelease } from "../shared/releases.ts";
import { startBucket } from "./backup-age/bucket.ts";
import { markdownTable } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure backup-age",
  description: `Runs applications side by side whose backups have the files of 7 days, one year and five years, and one
without a backup. Only the oldest and the newest files have contents. Requires Linux.`,
  flags: {
    target: choice(["folder", "s3"], "where the backup is; S3 is a mock", "folder"),
    runtime: text("FILE", "the runtime of the applications (default: Bun)"),
    seconds: integer("length of the steady phase", { default: 40 }),
    interval: integer("the option backupIntervalMs"),
    restores: toggle("also restore an old and the latest state, with this build and with 0.7.0"),
  },
});

const filesPerDay = 336;
/** Each merged file holds this many seconds, with one revision in each. */
const fileSeconds = 257;

await buildLibrary();
const library = join(root, "dist", "library", "embedded.js");
const { open }: typeof import("../../src/embedded.ts") = await import(library);
const common = { memoryBytes: 128 << 20, timeoutMs: 60_000 };
const quiet = { ...common, log: (): void => undefined };
const folder = temporaryFolder();

function encodeFile(id: BackupFileId, key: string): Uint8Array {
  const { to, timeMs } = id;
  const items = [{ key, value: emptyBytes, revision: to, created: to, version: 1, lease: noLease }];
  const bytes = changePageSchema.encode({ to, leases: [], items });
  const header = { name: backupFileName(id), cluster: 1, previous: noRevision };
  return concat([
    ...encodeBackupFile(header, [{ notBeforeMs: timeMs, notAfterMs: timeMs, bytes }]),
  ]);
}

/** Creates a store with a backup that is `days` old. The third oldest file ends at `oldTimeMs`. */
async function prepare(days: number) {
  const data = join(folder, `data-${days}`);
  const path = join(folder, `backup-${days}`);
  const seed = join(folder, `seed-${days}`);
  // The jump of the revision in a restore leaves unused revisions for the old files.
  const first = await open({ ...quiet, data: `${seed}-data`, backup: seed });
  await first.put("recent", "");
  await first.dispose();
  await (await open({ ...quiet, data, backup: seed, restoreIfEmpty: true })).dispose();
  await (await open({ ...quiet, data, backup: path })).dispose();
  const { owner, fulls } = await new BackupTarget(path).list();
  const objects = new Map<string, Uint8Array>(
    readdirSync(path).map((name) => [name, readFileSync(join(path, name))]),
  );
  const isFolder = flags.target === "folder";
  const count = days * filesPerDay;
  const timeOf = (at: number): number => fulls[0]!.timeMs - (count - at) * fileSeconds * 1000;
  const add = (kind: "full" | "changes", at: number): void => {
    const to = revision(fulls[0]!.to - (count - at) * fileSeconds);
    const from = kind === "full" ? to : revision(to - fileSeconds + 1);
    const id = { kind, from, to, timeMs: timeOf(at), owner };
    const bytes = at < 5 ? encodeFile(id, `old${at}`) : emptyBytes;
    if (isFolder) writeFileSync(join(path, backupFileName(id)), bytes);
    else objects.set(backupFileName(id), bytes);
  };
  for (let at = 0; at < count; at++) {
    if (at % filesPerDay === 0) add("full", at);
    add("changes", at + 1);
  }
  const bucket = startBucket(objects);
  return { days, data, bucket, backup: isFolder ? path : "s3://bucket", oldTimeMs: timeOf(2) };
}

type Setup = Awaited<ReturnType<typeof prepare>>;
type Sample = Record<"cpuMs" | "peakKiB" | "list" | "other" | "at", number>;

const started: Bun.Subprocess[] = [];

async function run({ days, data, bucket, backup }: Setup): Promise<string[]> {
  const backupOptions = { backup, backupIntervalMs: flags.interval };
  const options = { ...common, data, ...(days > 0 && backupOptions) };
  const program = join(import.meta.dir, "backup-age", "application.ts");
  const task = JSON.stringify({ library, options, seconds: flags.seconds });
  const samples: Sample[] = [];
  const child = Bun.spawn([Bun.which(flags.runtime ?? process.execPath)!, program, task], {
    env: bucket.variables,
    serialization: "json",
    ipc(message, sender) {
      if (message.stage !== "started")
        samples.push({ ...message, ...bucket.counts, at: performance.now() });
      else if (started.push(sender) === setups.length) for (const one of started) one.send("go");
    },
  });
  if ((await child.exited) !== 0) throw new Error(`the application with ${days} days has failed`);
  const [steady, stopping, stopped] = samples as [Sample, Sample, Sample];
  return [
    days === 0 ? "no backup" : `${days} days`,
    (stopping.cpuMs / flags.seconds).toFixed(1),
    `${stopping.list - steady.list}`,
    `${stopping.other - steady.other}`,
    `${stopped.peakKiB >> 10}`,
    (stopped.at - stopping.at).toFixed(0),
  ];
}

async function checkRestores(
  { days, bucket, backup, oldTimeMs }: Setup,
  program: string,
): Promise<void> {
  const data = temporaryFolder();
  await using boat = await open({ ...quiet, data });
  for (const [at, expected] of [
    [["--at", formatTime(oldTimeMs)], "old0 old1 old2"],
    [[], "last recent"],
  ] as const) {
    const words = ["cluster", "restore", backup, "--data", data, "--overwrite", "--timeout", "60s"];
    const child = Bun.spawn([program, ...words, ...at], { env: bucket.variables });
    const exitCode = await child.exited;
    const keys = (await boat.list()).map(({ key }) => key).join(" ");
    if (exitCode !== 0 || keys !== expected) throw new Error(`${program} has restored "${keys}"`);
    say(`${days} days: ${program} has restored "${keys}"`);
  }
}

const setups: Setup[] = [];
for (const days of [0, 7, 365, 1825]) setups.push(await prepare(days));
const loadAverage = watchLoad();
const table = markdownTable(
  [`${flags.target}:`, "CPU ms/s", "LISTs", "other requests", "peak MiB", "`dispose` ms"],
  await Promise.all(setups.map(run)),
);
process.stdout.write(`${table}\n\n${flags.seconds} s; ${machine()}, ${loadAverage()}\n`);
if (flags.restores) {
  await buildExecutable();
  for (const program of [executable, (await buildRelease("d64cebbd")).executable])
    for (const setup of setups.slice(1)) await checkRestores(setup, program);
}
rmSync(folder, { recursive: true });
process.exit(0);
