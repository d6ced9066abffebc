/**
 * Checks with real processes that clusters of earlier releases reach the floor and the previous
 * release's level by themselves, and that they can be rolled back from there.
 */
import { afterEach, beforeAll, describe, expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { buildRelease } from "../../../scripts/shared/releases.ts";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import {
  floorLevel,
  latestLevel,
  previousReleaseLevel,
} from "../../../src/machine/feature-level.ts";
import { mixedCluster } from "../../support/harness/mixed-cluster.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  runProgram,
} from "../../support/harness/real-cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();
/** A release that cannot talk to this one. It leaves its cluster at level 5. */
const oldRelease = "ea85b51c";
/** The release of `previousReleaseLevel`. It has the same floor as this one. */
const previousRelease = "4064b0b8";

beforeAll(buildExecutable);

describe.skipIf(lacksRelease(oldRelease) || lacksRelease(previousRelease))(
  "a cluster at level 5",
  () => {
    let cluster: ReturnType<typeof mixedCluster>;

    afterEach(async () => {
      await cluster.stopAll();
      rmSync(cluster.folder, { recursive: true });
    });

    /** Leaves the folders of three stopped nodes, whose store has the key "color". */
    async function writeOldCluster(): Promise<void> {
      const old = (await buildRelease(oldRelease)).executable;
      cluster = mixedCluster(basePort, []);
      for (const id of cluster.ids) cluster.start(id, old);
      await expectClient(old, "put color blue");
      await cluster.stopAll();
    }

    async function expectClient(program: string, line: string): Promise<string> {
      const result = await cluster.run(program, "client", ...line.split(" "), "--timeout", "60s");
      expect(result).toMatchObject({ exit: 0 });
      return result.stdout;
    }

    const reaches = (level: number) =>
      eventually(
        `the cluster reaches level ${level}`,
        async () => (await cluster.status()).level === level || null,
        60_000,
      );

    test("is upgraded one node at a time with a member down, and rolled back", async () => {
      const previous = (await buildRelease(previousRelease)).executable;
      await writeOldCluster();
      for (const id of [1, 2]) cluster.start(id, previous);
      await expectClient(previous, "put size 1");
      const { level, leader } = await cluster.status();
      expect(level).toBe(floorLevel);

      await step("the level stays at the floor while a member is down", async () => {
        await cluster.restart(3 - leader, executable);
        await reaches(floorLevel);
        for (const program of [previous, executable])
          expect(await expectClient(program, "get color")).toBe("blue");
      });
      await step("the last member lets the level rise, and the doctor asks for more", async () => {
        await cluster.restart(leader, executable);
        cluster.start(3, executable);
        await reaches(previousReleaseLevel);
        await eventually("the doctor reports the level", async () => {
          const { exit, stdout } = await cluster.run(executable, "cluster", "doctor", "--json");
          return (exit === 1 && stdout.includes("still at feature level")) || null;
        });
      });
      await step("the previous release still runs every node", async () => {
        for (const id of cluster.ids) await cluster.restart(id, previous);
        expect(await expectClient(previous, "get size")).toBe("1");
      });
    });

    test("lets an embedded node use the floor's features beside the previous release", async () => {
      const previous = (await buildRelease(previousRelease)).executable;
      await writeOldCluster();
      for (const id of [1, 2]) cluster.start(id, previous);
      await expectClient(previous, "put size 1");
      const { secretFile, peers } = cluster;
      const listen = `127.0.0.1:${basePort + 3}`;
      await using boat = await open({ data: cluster.dataOf(3), id: 3, listen, peers, secretFile });
      await boat.queue("mail").add(1, { coalesce: "a" });
      expect(await boat.queue("mail").counts()).toMatchObject({ waiting: 1 });
    });

    test("opens with two of its nodes, although they are killed during the raise", async () => {
      await writeOldCluster();
      const logs = () =>
        Promise.all(
          [1, 2].map((id) =>
            cluster
              .logOf(id)
              .text()
              .catch(() => ""),
          ),
        );
      for (const id of [1, 2]) cluster.start(id, executable);
      const isRaising = async () => (await logs()).join().includes("raising the feature level");
      await eventually(
        "a leader proposes the floor",
        async () => (await isRaising()) || null,
        60_000,
      );
      await Promise.all([1, 2].map((id) => cluster.stop(id, "SIGKILL")));

      for (const id of [2, 3]) cluster.start(id, executable);
      await using boat = await connect({
        nodes: cluster.url,
        secretFile: cluster.secretFile,
        timeoutMs: 60_000,
      });
      expect((await boat.get("color"))?.text()).toBe("blue");
      cluster.start(1, executable);
      await reaches(previousReleaseLevel);
      expect((await cluster.upgrade()).stdout).toContain(`to ${latestLevel}`);
    });

    test("is recovered at a level that the previous release can open", async () => {
      await writeOldCluster();
      const out = join(cluster.folder, "recovered");
      const words = [
        "cluster",
        "recover",
        "--size",
        "1",
        "--from",
        "1",
        "--data",
        cluster.dataOf(1),
        "--out",
        out,
      ];
      expect(await runProgram(executable, words)).toMatchObject({ exit: 0 });
      const { open: openPrevious } = await import(
        join((await buildRelease(previousRelease)).library!, "embedded.js")
      );
      await using boat = await openPrevious({ data: out });
      expect((await boat.get("color"))?.text()).toBe("blue");
    });
  },
);
