/** `bun run verify etcd-patroni`: installs Patroni and runs its tests against rusty-boat. */

import { cpSync, existsSync, rmSync } from "node:fs";
import { delimiter, join } from "node:path";
import { temporaryFolder } from "../shared/cluster.ts";
import { parseCommandLine } from "../shared/command-line.ts";
import { withRustyBoat } from "../shared/etcd-servers.ts";
import { cache } from "../shared/go-programs.ts";
import { buildExecutable, output, say } from "../shared/programs.ts";

const version = "4.1.4";
const packages = [
  `patroni[etcd3]==${version}`,
  "behave==1.2.6",
  "coverage==7.6.1",
  "psycopg2-binary==2.9.10",
];
/** The etcd port, which is hard-coded in Patroni's tests. */
const etcdPort = 2379;

const { operands } = parseCommandLine({
  name: "verify etcd-patroni",
  description: `Runs the behave tests of Patroni, which manages PostgreSQL through etcd's JSON API, on a cluster of three nodes
(default features: patroni_api, basic_replication). Patroni comes from PyPI. Its package has no tests, so they are
read from a checkout of v${version}. Needs Python and PostgreSQL. Exit code 1: a scenario fails.`,
  operands: { placeholder: "CHECKOUT [FEATURE…]" },
});
const [checkout, ...named] = operands;
const features = named.length > 0 ? named : ["patroni_api", "basic_replication"];

/** PostgreSQL refuses to run as root, so in that case the tests run as an unprivileged user. */
const isRoot = process.getuid?.() === 0;
const asUser = isRoot ? ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "env"] : [];

/** Installs Patroni and the test dependencies, and returns the folder that contains them. */
async function installPatroni(python: string): Promise<string> {
  const folder = join(cache, `patroni-${version}`);
  if (existsSync(folder)) return folder;
  say(`installing Patroni ${version} in ${folder}`);
  await output([python, "-m", "pip", "install", "--target", folder, ...packages]);
  return folder;
}

/**
 * Copies the tests and packages to a temporary folder and returns its path. The tests write to
 * their own folder, and the user that runs them may not have access to the cache.
 */
async function copyTests(from: { checkout: string; installed: string }): Promise<string> {
  const folder = temporaryFolder();
  cpSync(from.installed, folder, { recursive: true });
  for (const name of ["features", "patroni.py", "patronictl.py", "postgres0.yml"])
    cpSync(join(from.checkout, name), join(folder, name), { recursive: true });
  if (isRoot) await output(["chown", "-R", "65534", folder]);
  return folder;
}

function keepLogs(folder: string): void {
  const [logs, kept] = [join(folder, "features", "output"), join(cache, "patroni-logs")];
  if (!existsSync(logs)) return;
  rmSync(kept, { recursive: true, force: true });
  cpSync(logs, kept, { recursive: true });
  say(`the logs of Patroni and PostgreSQL are in ${kept}`);
}

async function main(): Promise<void> {
  if (checkout === undefined)
    return say(`skipped: the first argument must be a checkout of Patroni at v${version}`);
  const python = (await output([...asUser, "which", "python3"]).catch(() => "")).trim();
  if (python === "") return say("skipped: Python is not installed");
  const postgres = (await output(["pg_config", "--bindir"]).catch(() => "")).trim();
  if (!existsSync(join(postgres, "initdb"))) return say("skipped: PostgreSQL is not installed");
  await buildExecutable();
  const folder = await copyTests({ checkout, installed: await installPatroni(python) });
  const env = {
    PATH: [postgres, process.env["PATH"]].join(delimiter),
    HOME: folder,
    TMPDIR: folder,
    PYTHONPATH: folder,
    PYTHONUNBUFFERED: "1",
    DCS: "etcd3",
    // This variable tells the tests that the machine is shared, so they wait five times as long.
    BUILD_NUMBER: "1",
  };
  const files = features.map((name) => join("features", `${name}.feature`));
  const behave = [...asUser, python, "-m", "behave", "--format=plain", ...files];
  const exit = await withRustyBoat(3, { port: etcdPort })(
    () => Bun.spawn(behave, { cwd: folder, env, stdout: "inherit", stderr: "inherit" }).exited,
  );
  if (exit !== 0) keepLogs(folder);
  process.exitCode = exit === 0 ? 0 : 1;
}

await main();
