/** Tests how released nodes and clients, which only have the legacy handshake, meet current nodes. */
import { afterAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import { buildRelease, releaseNames } from "../../../scripts/shared/releases.ts";
import { connect } from "../../../src/index.ts";
import { noiseLevel } from "../../../src/machine/feature-level.ts";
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
/** The releases that have a library and the legacy handshake. */
const names = releaseNames.slice(1, releaseNames.indexOf("ea85b51c") + 1);

describe.skipIf(names.some(lacksRelease))("a new cluster", () => {
  const flags: string[] = [];
  const cluster = mixedCluster(basePort, flags);
  const { ids, url, secretFile, run } = cluster;
  afterAll(cluster.stopAll);

  const logs = async () => (await Promise.all(ids.map((id) => cluster.logOf(id).text()))).join("");
  /** Waits until `doctor` exits with 0, because a node may briefly be slow or not ready. */
  const healthyDoctor = () =>
    eventually(
      "doctor exits with 0",
      async () => {
        const { exit, stdout } = await run(executable, "cluster", "doctor");
        return exit === 0 ? stdout.replaceAll(/\s+/g, " ") : null;
      },
      60_000,
    );

  test("serves older clients until that is turned off, and tells older nodes why they cannot join", async () => {
    await buildExecutable();
    const releases = await Promise.all(names.map(buildRelease));
    const last = releases.at(-1);
    for (const id of ids) cluster.start(id, executable);
    for (const id of ids) await cluster.caughtUp(id);
    await eventually("the level", async () => (await cluster.status()).level >= noiseLevel || null);

    await step("the library of every release connects, and `doctor` adds a note", async () => {
      for (const [at, { library }] of releases.entries()) {
        const old = await import(join(library, "index.js"));
        await using boat = await old.connect({ nodes: url, secretFile, timeoutMs: 30_000 });
        expect(await boat.increment("counter")).toBe(at + 1);
      }
      expect(await healthyDoctor()).toContain("secrecy: host 127.0.0.1.");
    });

    await step("an older node that tries to join exits with `release-too-old`", async () => {
      const { exit, stderr } = await runProgram(last.executable, cluster.nodeWords(4));
      expect([exit, stderr]).toEqual([6, expect.stringContaining("too old for its cluster")]);
      expect(await logs()).toContain("refuses to talk to n4");
    });

    await step("with --no-legacy-handshake, only current clients are served", async () => {
      flags.push("--no-legacy-handshake");
      for (const id of ids) await cluster.restart(id, executable);
      // On a busy machine, the old client can time out before its handshake has been refused.
      await eventually("a node logs that it has refused the old client", async () => {
        const refused = await run(last.executable, "client", "get", "counter", "--timeout", "1s");
        expect([refused.exit, refused.stdout]).toEqual([3, ""]);
        return (await logs()).includes("refuses to talk to a client at 127.0.0.1") || null;
      });
      await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });
      expect((await boat.get("counter")).text()).toBe(`${releases.length}`);
      expect(await healthyDoctor()).toContain("turned off: host 127.0.0.1.");
    });
  });
});
