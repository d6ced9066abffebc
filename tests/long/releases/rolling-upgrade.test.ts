/**
 * Checks that large messages pass between this release and the last one in both directions, and what
 * happens next to an even older release (docs/reference/compatibility.md).
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildRelease, lastRelease, type Release } from "../../../scripts/shared/releases.ts";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { mixedCluster } from "../../support/harness/mixed-cluster.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { buildExecutable, eventually, executable } from "../../support/harness/real-cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";
import { step } from "../../support/harness/step.ts";

type Cluster = ReturnType<typeof mixedCluster>;

const embeddedPath = join(import.meta.dir, "../../../src/embedded.ts");
const valueOfSize = (bytes: number): Uint8Array => new Uint8Array(bytes).map((_, at) => at % 251);
const megabyte = valueOfSize(1_000_000);

const logs = (cluster: Cluster, id: number, pattern: RegExp) =>
  eventually(
    `node ${id} logs ${pattern}`,
    async () => pattern.test(await cluster.logOf(id).text()) || null,
    60_000,
  );

/** A node that has just started answers on UDP before its HTTP server listens. */
const answersHttp = (address: string) =>
  eventually(
    `${address} is ready`,
    async () => (await fetch(`http://${address}/readyz`).catch(() => null))?.ok || null,
  );

const makeLeader = (cluster: Cluster, id: number) =>
  eventually(`node ${id} leads`, async () =>
    (await cluster.run(executable, "cluster", "transfer", `${id}`)).exit === 0 ? true : null,
  );

describe.skipIf(lacksRelease(lastRelease))("next to the last release", () => {
  const releases = { new: { executable, connect }, old: null };
  const clusters: Cluster[] = [];

  beforeAll(async () => {
    await buildExecutable();
    const released: Release = await buildRelease(lastRelease);
    const library = await import(join(released.library!, "index.js"));
    releases.old = { executable: released.executable, connect: library.connect };
  });

  afterAll(() => Promise.all(clusters.map((cluster) => cluster.stopAll())));

  const directions = [
    ["new", "old"],
    ["old", "new"],
  ] as const;

  test.each(directions)(
    "%s nodes serve large requests of %s clients right after a restart",
    async (ofNode, ofClient) => {
      const basePort = await freePorts();
      const http = `127.0.0.1:${basePort + 9}`;
      const cluster = mixedCluster(basePort, [`--http=${http}`], [1]);
      clusters.push(cluster);
      const { url, secretFile } = cluster;
      cluster.start(1, releases[ofNode].executable);
      await cluster.caughtUp(1);
      /** The client is idle, so it notices the restart only when it next sends something. */
      const restart = async (): Promise<void> => {
        await cluster.stop(1, "SIGKILL");
        await cluster.restart(1, releases[ofNode].executable);
      };
      for (const nodes of [url, `ws://${http}`])
        await step(`through ${nodes}`, async () => {
          await answersHttp(http);
          await using boat = await releases[ofClient].connect({ nodes, secretFile });
          await boat.put("large", megabyte);
          for (const count of [1, 3]) {
            await restart();
            const keys = Array.from({ length: count }, (_, at) => `k${at}`);
            await boat.txn({ do: keys.map((put) => ({ put, value: megabyte })) });
          }
          await restart();
          const value = valueOfSize(100_000);
          await Promise.all(Array.from({ length: 60 }, (_, at) => boat.put(`burst/${at}`, value)));
          await restart();
          expect(Bun.hash((await boat.get("large")).bytes)).toBe(Bun.hash(megabyte));
          const { revision } = await boat.put("watched", megabyte);
          for await (const { bytes } of boat.watch({ key: "watched", after: revision - 1 })) {
            expect(Bun.hash(bytes)).toBe(Bun.hash(megabyte));
            break;
          }
          expect(await boat.lock("lock", ({ token }) => token)).toBeGreaterThan(revision);
        });
      await cluster.stopAll();
    },
  );

  test.each(directions)(
    "%s nodes send large entries, repairs and snapshots to a restarted %s one",
    async (ofOthers, ofThird) => {
      const cluster = mixedCluster(await freePorts(), ["--snapshot-every", "200"]);
      clusters.push(cluster);
      const { url, secretFile } = cluster;
      const third = releases[ofThird].executable;
      for (const id of [1, 2]) cluster.start(id, releases[ofOthers].executable);
      cluster.start(3, third);
      await cluster.caughtUp(3);
      await makeLeader(cluster, 1);
      await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });

      await step("a large entry is the first that it lacks", async () => {
        await cluster.stop(3, "SIGKILL");
        await boat.put("large", megabyte);
        await boat.put("damaged", "find this value".padEnd(500_000));
        await boat.put("last", "1");
        await cluster.restart(3, third);
      });

      await step("it repairs a large entry", async () => {
        await boat.put("last", "2");
        await cluster.caughtUp(3);
        await cluster.stop(3, "SIGKILL");
        const journal = join(cluster.dataOf(3), "node3.log");
        const bytes = readFileSync(journal);
        bytes[bytes.indexOf("find this value")] ^= 1;
        writeFileSync(journal, bytes);
        cluster.start(3, third, ["--repair"]);
        await logs(cluster, 3, /n3 has repaired its journal/);
        await cluster.caughtUp(3);
      });

      await step("it installs a snapshot", async () => {
        await cluster.stop(3);
        const leaderField = async (name: string): Promise<number> => {
          const { stdout } = await cluster.run(executable, "cluster", "show", "leader");
          return Number(stdout.match(`\\(${name} (\\d+)\\)`)?.[1]);
        };
        const commit = await leaderField("commit");
        // A node that lacks only a small part of the state would be served from the journal.
        const overwrite = async () => {
          await Promise.all(Array.from({ length: 300 }, () => boat.put("k", "x".repeat(5000))));
          return (await leaderField("first")) > commit + 1000 || null;
        };
        await eventually("the leader drops the entries that node 3 lacks", overwrite, 60_000);
        await cluster.restart(3, third);
        await logs(cluster, 3, /install.*snapshot/);
        await makeLeader(cluster, 3);
        expect(Bun.hash((await boat.get("large")).bytes)).toBe(Bun.hash(megabyte));
      });
      await boat.dispose();
      await cluster.stopAll();
    },
  );

  // `jest --updateSnapshot` deletes the .snap files in a project.
  test("snapshots end in .snap only for as long as the last release can open them", async () => {
    const cluster = mixedCluster(await freePorts(), ["--snapshot-every", "50"], [1]);
    clusters.push(cluster);
    const { url, secretFile } = cluster;
    const snapshots = () => readdirSync(cluster.dataOf(1)).filter((name) => name.includes(".snap"));
    const hasOnly = (name: RegExp) =>
      eventually(`the snapshot matches ${name}`, () => name.test(snapshots().join()) || null);
    cluster.start(1, releases.old.executable);
    await cluster.caughtUp(1);
    await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });
    const switchTo = async ({ executable }): Promise<void> => {
      await cluster.stop(1);
      await cluster.restart(1, executable);
    };
    await switchTo(releases.new);
    for (let count = 0; count < 60; count++) await boat.increment("count");
    await hasOnly(/^node1\.\d+\.snap$/);
    await switchTo(releases.old);
    expect(await boat.increment("count")).toBe(61);

    await switchTo(releases.new);
    expect((await cluster.upgrade()).exit).toBe(0);
    await hasOnly(/^node1\.\d+\.snapshot$/);
    await cluster.stop(1);
    cluster.start(1, releases.old.executable);
    await logs(cluster, 1, /use the version of rusty-boat that wrote the file/);
    await switchTo(releases.new);
    expect(await boat.increment("count")).toBe(62);
  });

  test("once `open` has raised the level, the store no longer needs a .snap file", async () => {
    const cluster = mixedCluster(await freePorts(), ["--snapshot-every", "20"], [1]);
    clusters.push(cluster);
    const { url, secretFile } = cluster;
    const data = cluster.dataOf(1);
    const oldFiles = () => readdirSync(data).filter((name) => name.endsWith(".snap"));
    cluster.start(1, releases.old.executable);
    await cluster.caughtUp(1);
    {
      await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });
      for (let key = 0; key < 30; key++) await boat.put(`${key}`, megabyte);
      await eventually("there is a snapshot", () => oldFiles()[0] ?? null);
    }
    await cluster.stop(1);
    const program = `import { open } from ${JSON.stringify(embeddedPath)};
      await open({ data: ${JSON.stringify(data)} });
      process.kill(process.pid, "SIGKILL");`;
    await Bun.spawn([process.execPath, "--eval", program], { stderr: "ignore" }).exited;
    for (const name of oldFiles()) rmSync(join(data, name));
    await using boat = await open({ data });
    expect(await boat.count()).toBe(30);
  });
});

for (const [name, version, warning] of [
  // A new node cannot talk to 0.4.0, so it does not learn its release.
  ["ea85b51c", "0.4.0", /n3 /],
  ["5338acee", "0.10.0", /n3 cannot safely run beside n[12]: .*older than 0\.13\.0/],
] as const)
  test.skipIf(lacksRelease(name))(
    `beside a new node, a majority of ${version} keeps working`,
    async () => {
      await buildExecutable();
      const old = (await buildRelease(name)).executable;
      const cluster = mixedCluster(await freePorts(), []);
      const expectToWrite = async (): Promise<void> => {
        const { exit, stderr } = await cluster.run(
          old,
          "client",
          "put",
          "color",
          "red",
          "--timeout=30s",
        );
        expect(exit, stderr).toBe(0);
      };
      try {
        for (const id of cluster.ids) cluster.start(id, old);
        await expectToWrite();
        await eventually("node 3 has the write", () =>
          readFileSync(join(cluster.dataOf(3), "node3.log")).includes("color") ? true : null,
        );
        await cluster.stop(3);
        cluster.start(3, executable);
        await logs(cluster, 3, warning);
        await expectToWrite();
        if (version !== "0.4.0") {
          await eventually("node 3 leads", async () =>
            (await cluster.run(old, "cluster", "transfer", "3")).exit === 0 ? true : null,
          );
          await expectToWrite();
        }
        for (const id of [1, 2]) {
          await cluster.stop(id, "SIGKILL");
          cluster.start(id, old);
        }
        await expectToWrite();
      } finally {
        await cluster.stopAll();
      }
    },
  );
