/** Tests `cluster recover` with real processes, after two of three nodes have been lost. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();

let old: RealCluster;
const folder = temporaryFolder();
const out = join(folder, "recovered");
const keys = 200;

beforeAll(async () => {
  await buildExecutable();
  old = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
  const puts = Array.from({ length: keys }, (_, n) => `put key-${n} value-${n}\n`).join("");
  const { exit } = await runExecutable(["client", "--data", old.folder], puts);
  expect(exit).toBe(0);
  await fillQueue();
  await old.caughtUp();
});

const connectTo = ({ secretFile }: RealCluster): Promise<Boat> =>
  connect({ nodes: [0, 1, 2].map((at) => `127.0.0.1:${basePort + at}`), secretFile });

/** Leaves waiting, delayed and running jobs in groups, of which one is paused. */
async function fillQueue(): Promise<void> {
  const boat = await connectTo(old);
  const queue = boat.queue("hooks");
  await queue.setLimits({ runningPerGroup: 1 });
  await queue.pause({ group: "paused" });
  await queue.addMany([
    ...["a1", "a2", "b1", "b2"].map((id) => ({ id, data: 0, group: id[0] })),
    { id: "held", data: 0, group: "paused" },
    { id: "late", data: 0, group: "b", delayMs: 3_600_000 },
  ]);
  const started = Promise.withResolvers<void>();
  await queue.work(() => new Promise(() => started.resolve()), { ttlMs: 1000, onError() {} });
  await started.promise;
  boat.close();
}

async function checkQueue(cluster: RealCluster): Promise<void> {
  await using boat = await connectTo(cluster);
  const queue = boat.queue("hooks");
  expect(await queue.counts({ group: "b" })).toMatchObject({ waiting: 2, delayed: 1 });
  const ran: string[] = [];
  await queue.work(({ id }) => void ran.push(id), { concurrency: 5 });
  await Promise.all(["a2", "b2"].map((id) => queue.result(id)));
  expect(ran.toSorted((x, y) => x[0].localeCompare(y[0]))).toEqual(["a1", "a2", "b1", "b2"]);
  await queue.resume({ group: "paused" });
  await queue.result("held");
  expect(await queue.groups()).toMatchObject([{ group: "b", waiting: 0, delayed: 1 }]);
}

afterAll(async () => {
  await old?.destroy();
  rmSync(folder, { recursive: true, force: true });
});

const recover = (...args: readonly string[]) =>
  runExecutable(["cluster", "recover", "--data", old.folder, ...args]);

test("`cluster recover` works with all logs, with a single log and with a damaged log", async () => {
  await step("a running cluster cannot be recovered", async () => {
    const { exit, stderr } = await recover("--dry-run");
    expect(exit).toBe(7);
    expect(stderr).toContain("error[folder-locked]");
  });

  await step(
    "with all logs available, only the report for an up-to-date log says that nothing is lost",
    async () => {
      await old.runClusterCommand("stop", "1");
      expect((await runExecutable(["client", "put", "late", "1", "--data", old.folder])).exit).toBe(
        0,
      );
      await old.interrupt();
      expect((await recover("--dry-run")).stdout).toContain("no acknowledged write is lost");
      const { stdout } = await recover("--dry-run", "--from", "1");
      expect(stdout).toContain("this log may be missing any write after entry");
      expect(stdout).not.toContain("no acknowledged write is lost");
    },
  );

  await step(
    "--dry-run reports which writes may be lost, and without --from no files are written",
    async () => {
      for (const id of [1, 3]) rmSync(old.file(id));
      const before = readFileSync(old.file(2), "hex");
      expect((await recover("--out", out)).exit).toBe(2);
      const { exit, stdout } = await recover("--dry-run", "--json");
      expect(exit).toBe(0);
      expect(JSON.parse(stdout)).toMatchObject({
        dryRun: true,
        from: 2,
        hasMajority: false,
        cluster: null,
      });
      const text = (await recover("--dry-run")).stdout;
      expect(text).toContain("possibly lost: writes after entry ");
      expect(text).toContain("--from 2 --out recovered");
      expect(existsSync(out)).toBe(false);
      expect(readFileSync(old.file(2), "hex")).toBe(before);
    },
  );

  await step(
    "the new cluster has all keys, accepts writes and runs the jobs of groups",
    async () => {
      const { exit, stdout } = await recover("--from", "2", "--out", out, "--json");
      expect(exit).toBe(0);
      expect(JSON.parse(stdout).nodes).toEqual([1, 2, 3]);
      expect(readdirSync(out).filter((name) => name.endsWith(".log"))).toHaveLength(3);
      expect((await recover("--from", "2", "--out", out)).exit).toBe(2);
      const recovered = await RealCluster.up({
        size: 3,
        basePort,
        folder: out,
        flags: ["--http=off"],
      });
      try {
        expect(recovered.clusterId).not.toBe(old.clusterId);
        const listed = await runExecutable([
          "client",
          "ls",
          "key-",
          "--values",
          "--json",
          "--data",
          out,
        ]);
        expect(JSON.parse(listed.stdout).items).toHaveLength(keys);
        expect((await runExecutable(["client", "put", "after", "all", "--data", out])).exit).toBe(
          0,
        );
        const lock = ["lock", "--data", out, "job", "--", "printenv", "RUSTY_BOAT_FENCING_TOKEN"];
        expect(Number((await runExecutable(["client", ...lock])).stdout)).toBeGreaterThan(2 ** 32);
        await checkQueue(recovered);
        const leader = await recovered.leader();
        await recovered.runClusterCommand("kill", `${leader}`);
        await recovered.leader(leader);
        expect((await runExecutable(["client", "get", "after", "--data", out])).stdout).toBe("all");
      } finally {
        await recovered.interrupt();
      }
    },
  );

  await step("a damaged log is recovered up to the damage", async () => {
    const bytes = readFileSync(old.file(2));
    bytes.write("X", bytes.indexOf("value-100"));
    writeFileSync(old.file(2), bytes);
    const plan = JSON.parse((await recover("--dry-run", "--json")).stdout);
    expect(plan.last.index).toBeGreaterThan(10);
    expect(plan.lost.from).toBe(plan.last.index + 1);
    const partial = join(folder, "partial");
    expect((await recover("--from", "2", "--size", "1", "--out", partial)).exit).toBe(0);
    const single = await RealCluster.up({
      size: 1,
      basePort: basePort + 10,
      folder: partial,
      flags: ["--http=off"],
    });
    try {
      const { stdout } = await runExecutable(["client", "get", "key-0", "--data", partial]);
      expect(stdout).toBe("value-0");
    } finally {
      await single.destroy();
    }
  });
});
