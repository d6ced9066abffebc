/** Runs the guides' recipes for everyday operation against real nodes. */

import { beforeAll, expect } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { parseFiles } from "../../../src/backup/catalog.ts";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  jitVariables,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { posixTest } from "../../support/harness/skip.ts";

const cwd = temporaryFolder();

beforeAll(buildExecutable);

const startCluster = async (options = {}): Promise<RealCluster> =>
  RealCluster.up({ size: 1, basePort: await freePorts(), flags: ["--http=off"], ...options });

async function shell(cluster: RealCluster, code: string) {
  const env = {
    ...jitVariables,
    PATH: `${dirname(executable)}:${process.env["PATH"]}`,
    RUSTY_BOAT_NODES: `127.0.0.1:${cluster.basePort}`,
    RUSTY_BOAT_SECRET_FILE: cluster.secretFile,
    RUSTY_BOAT_TIMEOUT: "60s",
  };
  const child = Bun.spawn(["sh", "-ec", code], { cwd, env, stdout: "pipe", stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  return { exit: await child.exited, stdout, stderr };
}

async function run(cluster: RealCluster, code: string): Promise<string> {
  const { exit, stdout, stderr } = await shell(cluster, code);
  expect(exit, stderr).toBe(0);
  return stdout;
}

const hasText = (folder: string, text: string): boolean =>
  readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .some(({ parentPath, name }) => readFileSync(join(parentPath, name)).includes(text));

posixTest("the crontab line runs its job once for each scheduled time", async () => {
  await using cluster = await startCluster();
  const [crontab] = blocksIn("patterns/crontab.md", "crontab");
  const [, line] = /^0 \* \* \* \* (.*)/m.exec(crontab)!;
  // Cron ends the command at the first unescaped percent sign.
  const command = line.replace(/(?<!\\)%.*/, "").replaceAll("\\%", "%");
  const runAt = async (day: string, hour: string): Promise<number> => {
    const clock = `date() { echo "$2" | sed 's/^+//; s/%F/${day}/; s/%H/${hour}/'; }`;
    const job = command.replace("send-report", `echo ${day} ${hour} >> runs`);
    return (await shell(cluster, `${clock}\n${job}`)).exit;
  };
  const exits = await Promise.all([runAt("2030-01-01", "03"), runAt("2030-01-01", "03")]);
  expect(exits.toSorted()).toEqual([0, 1]);
  // This machine's clock is behind, so it starts after the job has finished.
  expect(await runAt("2030-01-01", "03")).toBe(1);
  await runAt("2030-01-01", "04");
  await runAt("2030-01-02", "03");
  const runs = readFileSync(join(cwd, "runs"), "utf8");
  expect(runs).toBe("2030-01-01 03\n2030-01-01 04\n2030-01-02 03\n");
});

posixTest("a node that has moved to a larger disk starts with its data", async () => {
  await using old = await startCluster();
  await run(old, "rusty-boat client put color blue");
  await old.interrupt();
  const folder = join(cwd, "large");
  const [recipe] = blocksIn("operations/full-store.md#Move a node to a larger disk");
  const commands = recipe
    .replaceAll("/var/lib/rusty-boat", old.folder)
    .replaceAll("/mnt/large/rusty-boat", folder);
  expect(await run(old, commands)).toContain("node1 now uses the files");
  await using moved = await startCluster({ folder, basePort: old.basePort });
  expect(await run(moved, "rusty-boat client get color")).toBe("blue");
});

posixTest("an erased value is in neither the new backup nor the new cluster's files", async () => {
  await using old = await startCluster();
  await run(old, "rusty-boat client put customer/7 erased-value");
  await run(old, "rusty-boat client put customer/8 kept-value");
  await run(old, blocksIn("operations/erasing.md")[0]);
  await old.interrupt();
  await using restored = await startCluster();
  await run(restored, "rusty-boat cluster restore clean-backup --overwrite");
  await restored.interrupt();
  const folders = [old.folder, join(cwd, "clean-backup"), restored.folder];
  expect(folders.map((folder) => hasText(folder, "kept-value"))).toEqual([true, true, true]);
  expect(folders.map((folder) => hasText(folder, "erased-value"))).toEqual([true, false, false]);
});

posixTest("a backup that is stopped saves the last acknowledged write", async () => {
  const [data, target] = [temporaryFolder(), temporaryFolder()];
  await using boat = await open({ data, timeoutMs: 60_000 });
  const flags = ["--follow", "--backup-interval=1m", "--timeout=60s", `--data=${data}`];
  await using backup = Bun.spawn([executable, "cluster", "backup", target, ...flags], {
    env: jitVariables,
    stderr: "pipe",
  });
  let log = "";
  void (async () => {
    for await (const chunk of backup.stdout) log += Buffer.from(chunk);
  })();
  await eventually("a full copy", async () => log.includes("full copy") || null);
  const { revision } = await boat.put("order", "paid");
  backup.kill();
  expect(await backup.exited).toBe(0);
  const files = parseFiles(readdirSync(target).map((name) => ({ name, bytes: 0 })));
  expect(Math.max(...files.map(({ to }) => to)), await backup.stderr.text()).toBe(revision);
});

posixTest("commands reach an application that has opened a recovered folder", async () => {
  const [data, out] = [temporaryFolder(), join(temporaryFolder(), "recovered")];
  const old = await open({ data, timeoutMs: 60_000 });
  await old.put("order", "paid");
  await old.dispose();
  const recover = ["cluster", "recover", "--from=1", `--data=${data}`, `--out=${out}`];
  expect(await runExecutable(recover)).toMatchObject({ exit: 0 });
  await using _ = await open({ data: out });
  const get = await runExecutable(["client", "get", "order", `--data=${out}`, "--timeout=20s"]);
  expect(get).toMatchObject({ exit: 0, stdout: "paid" });
});

posixTest(
  "the cache's key limits only the cache, and `doctor` reports that it is full",
  async () => {
    await using cluster = await startCluster();
    await run(
      cluster,
      "(umask 077; rusty-boat cluster key create cache --write cache/ --quota 10MiB > cache.key)",
    );
    await using cache = await connect({
      nodes: `127.0.0.1:${cluster.basePort}`,
      secretFile: join(cwd, "cache.key"),
      timeoutMs: 60_000,
    });
    const value = "x".repeat(1 << 20);
    for (let at = 0; at < 9; at++) await cache.put(`cache/${at}`, value);
    expect(await cache.put("cache/9", value).catch(({ code }) => code)).toBe("store-full");
    await run(cluster, "head -c 1048576 /dev/zero | rusty-boat client put session --stdin");
    await eventually(
      "doctor warns",
      async () => (await shell(cluster, "rusty-boat cluster doctor")).exit === 1 || null,
    );
  },
);

posixTest("the Compose upgrade waits for every node, but not for a full cache", async () => {
  await using cluster = await startCluster({ size: 3 });
  await cluster.caughtUp();
  await run(
    cluster,
    `rusty-boat cluster key create cache --write cache/ --quota 1MiB
    head -c 950000 /dev/zero | rusty-boat client put cache/1 --stdin`,
  );
  await eventually("doctor warns about the cache", async () => {
    const { exit, stdout } = await shell(cluster, "rusty-boat cluster doctor");
    return (exit === 1 && stdout.includes("cache")) || null;
  });
  const [recipe] = blocksIn("deploy/compose.md#Upgrading the containers");
  // Runs `exec` on this machine and prints the other commands. The script ends where it would wait.
  const upgrade = (filter = "") =>
    run(
      cluster,
      `docker() {
        if [ $2 != exec ]; then echo "$*"; return; fi
        while [ $1 != rusty-boat ]; do shift; done
        "$@" --timeout 2s ${filter}
      }
      sleep() { echo waiting; exit; }
      ${recipe}`,
    );
  await eventually("the upgrade ends", async () => !(await upgrade()).includes("waiting") || null);
  const catchingUp = `| sed 's/"notReady":\\[/&{"node":1,"check":"applied"}/'`;
  expect(await upgrade(catchingUp)).toEndWith("--detach node1\nwaiting\n");
  await cluster.runClusterCommand("stop", "3");
  await cluster.leader(3);
  expect(await upgrade()).toEndWith("--detach node1\nwaiting\n");
});
