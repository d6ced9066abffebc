/**
 * Runs the commands in the operator guides as written.
 *
 * The machines db-1 to db-4 are folders, with the addresses 127.0.0.1 to 127.0.0.4. `ssh` and
 * `systemctl` are replaced by small scripts that run the node from its unit file and settings.
 * `bun run verify deployment` runs most of these commands with the real programs, but takes longer.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { chmodSync, copyFileSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  executable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();
const root = join(import.meta.dir, "../../..");
const folder = temporaryFolder();

const portOffsets = { 7101: 0, 7100: -1, 7099: -2, 2379: 1 };

/** Replaces the ports and host names in the guides with the ones that this test uses. */
const adapted = (text: string): string =>
  text
    .replaceAll(/7101|7100|7099|2379/g, (port) => `${basePort + portOffsets[port]}`)
    .replaceAll(/\bdb-(\d):/g, "127.0.0.$1:");

const programs: Readonly<Record<string, string>> = {
  // Maps the machine's paths into its folder, and 127.0.0.1 to the machine's own loopback address.
  ssh: `host=$1; shift; export MACHINE=$TEST_FOLDER/$host
    command=$(echo "$*" | sed "s# /etc/# $MACHINE/etc/#g; s# /usr/# $MACHINE/usr/#g; s# /var/# $MACHINE/var/#g; s#127.0.0.1#127.0.0.\${host#db-}#g")
    mkdir -p $MACHINE/etc/systemd/system $MACHINE/usr/local/bin $MACHINE/var/lib/rusty-boat
    exec sh -c "$command"`,
  // Supports `enable --now`, `restart`, `stop` and `disable --now`.
  systemctl: `[ "$1" = daemon-reload ] && exit
    pid=$(cat $MACHINE/pid 2>/dev/null) && kill $pid && while kill -0 $pid 2>/dev/null; do sleep 0.05; done
    rm -f $MACHINE/pid
    case $1 in stop|disable) exit;; esac
    host=127.0.0.\${MACHINE##*db-}
    start=$(sed -n "s#/var/#$MACHINE/var/#; s#/etc/#$MACHINE/etc/#; s#^ExecStart=/#$MACHINE/#p" $MACHINE/etc/systemd/system/rusty-boat.service)
    env -i PATH=$PATH $(env | grep ^BUN_JSC_) $(sed "s/0.0.0.0/$host/; s/HTTP=127.0.0.1/HTTP=$host/" $MACHINE/etc/rusty-boat/node.env) $start > $MACHINE/log 2>&1 &
    echo $! > $MACHINE/pid`,
  journalctl: "tail -5 $MACHINE/log",
  useradd: "",
  chown: "",
};

beforeAll(async () => {
  await buildExecutable();
  mkdirSync(join(folder, "bin"));
  for (const [name, text] of Object.entries(programs)) {
    writeFileSync(join(folder, "bin", name), `#!/bin/sh\n${text}\n`);
    chmodSync(join(folder, "bin", name), 0o755);
  }
  for (const path of ["rusty-boat", "bin/rusty-boat"]) copyFileSync(executable, join(folder, path));
  mkdirSync(join(folder, "docs"));
  await Bun.spawn(["cp", "-r", join(root, "docs", "deploy"), join(folder, "docs")]).exited;
});

afterAll(async () => {
  const stop = "for m in db-*; do MACHINE=$PWD/$m bin/systemctl stop; done";
  await Bun.spawn(["sh", "-c", stop], { cwd: folder }).exited;
  rmSync(folder, { recursive: true, force: true });
});

/** The guide sections to run against one cluster, in the order of its lifecycle. */
const steps = [
  "operations/secret.md#Creating a secret",
  "operations/deploying.md#Install",
  "operations/etcd.md#Move from etcd",
  "operations/upgrading.md#Replace the executable",
  "operations/upgrading.md#Raise the feature level",
  "operations/backup.md#Backup",
  "operations/backup.md#Encrypt the backup",
  "operations/restoring.md#Get a deleted key back",
  "operations/restoring.md#Restore a lost cluster",
  "operations/secret.md#A new secret on several machines",
  "operations/lost-node.md#Replace a node",
  "operations/full-store.md#Full store or disk",
  "operations/memory.md",
  "operations/disaster-recovery.md#Lost majority",
];

test("every step in the operator guides runs as written", async () => {
  const blocks = steps.flatMap((step) => blocksIn(step));
  const script = blocks.map(
    (block) =>
      `echo "== ${block
        .split("\n")[0]!
        .slice(0, 40)
        .replaceAll(/["$`(\\]/g, "")}"\n${adapted(block)}`,
  );
  const run = Bun.spawn(["timeout", "500", "bash", "-euo", "pipefail", "-c", script.join("\n")], {
    cwd: folder,
    env: { ...process.env, PATH: `${folder}/bin:${process.env["PATH"]}`, TEST_FOLDER: folder },
    stdout: "pipe",
    stderr: "pipe",
  });
  const [stdout, stderr] = await Promise.all([run.stdout.text(), run.stderr.text()]);
  expect([await run.exited, `${stdout}${stderr}`.slice(-3000)]).toEqual([0, expect.any(String)]);
});
