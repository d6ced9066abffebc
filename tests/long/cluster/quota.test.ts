/**
 * Tests what old clients, new clients and the operator see when a real node with little memory
 * reaches its quota.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { buildRelease, lastRelease } from "../../../scripts/shared/releases.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  runExecutable,
  runProgram,
} from "../../support/harness/real-cluster.ts";
import { lacksLinux, lacksRelease } from "../../support/harness/skip.ts";
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();
const etcd = `127.0.0.1:${basePort + 5}`;
const memoryMib = 250;
const value = new Uint8Array(32 << 10);

let cluster: RealCluster;
let boat: Boat;

beforeAll(async () => {
  await buildExecutable();
  const flags = [`--memory-max=${memoryMib}MiB`, `--etcd=${etcd}`, "--etcd-insecure"];
  cluster = await RealCluster.up({ size: 1, basePort, flags });
  boat = await connect({ nodes: `127.0.0.1:${basePort}`, secretFile: cluster.secretFile });
});

afterAll(async () => {
  boat?.close();
  await cluster?.destroy();
});

const getText = async (url: string): Promise<string> => (await fetch(url)).text();

const largePut = ["client", "put", "large", "x".repeat(2000)];

test("a store fills up, reports that it is full, and accepts writes again after a delete", async () => {
  await step(
    "a client that keeps writing gets the error, and can still acquire and release a lock",
    async () => {
      // The TTL is long because, if the lock expired on a busy machine, the writes would use up the
      // space that releasing it is meant to free.
      const lock = await boat.lock("report", { ttlMs: 600_000 });
      for (let at = 0; at < 10; at++) await boat.put(`k/${at}`, value);
      await Promise.allSettled(Array.from({ length: 1000 }, (_, at) => boat.put(`k/${at}`, value)));
      let count = 1000;
      for (const bytes of [value, value.subarray(0, 1000), value.subarray(0, 0)]) {
        const fill = async (): Promise<never> => {
          for (;;) await boat.put(`k/${count++}`, bytes);
        };
        await expect(fill()).rejects.toMatchObject({ code: "store-full", applied: "no" });
        expect(await boat.get(`k/${count - 1}`)).toBeNull();
      }
      expect(await boat.lock("other", () => "held")).toBe("held");
      await lock.release();
      expect(await boat.put("small", "")).toHaveProperty("revision");
    },
  );

  await step(
    "the CLI, the etcd API, doctor and the metrics report that the store is full",
    async () => {
      const refused = await runExecutable([...largePut, "--data", cluster.folder]);
      expect([refused.exit, refused.stderr]).toEqual([
        1,
        expect.stringContaining("error[store-full]"),
      ]);
      const call = async (path: string, body: object) =>
        (
          await fetch(`http://${etcd}/v3/${path}`, { method: "POST", body: JSON.stringify(body) })
        ).json();
      await eventually("etcd's API is served", () =>
        getText(`http://${etcd}/health`).catch(() => null),
      );
      expect(
        await call("kv/put", { key: btoa("large"), value: btoa("x".repeat(2000)) }),
      ).toMatchObject({
        code: 8,
        message: "etcdserver: mvcc: database space exceeded",
      });
      expect(await call("maintenance/alarm", {})).toMatchObject({ alarms: [{ alarm: "NOSPACE" }] });
      expect(await getText(`http://${etcd}/health?serializable=true`)).toContain("ALARM NOSPACE");
      expect(await getText(`http://${etcd}/health?exclude=NOSPACE`)).toContain('"health":"true"');
      const doctor = await cluster.runClusterCommand("doctor");
      expect([doctor.exit, doctor.stdout]).toEqual([
        1,
        expect.stringContaining("--memory-max on node 1"),
      ]);
      expect(doctor.stdout).toContain('The largest is prefix "k/"');
      const du = await runExecutable(["client", "du", "--data", cluster.folder]);
      expect(du.stdout.split("\n")[1]).toMatch(/^ +[\d.]+ MiB +\d+ {2}k\/$/);
      const metrics = await getText(`http://127.0.0.1:${basePort - 1}/metrics`);
      expect(metrics).toContain('rusty_boat_quota_warning{node="1"} 1');
    },
  );

  if (!lacksRelease(lastRelease))
    await step("a client of the last release is told that nothing was written", async () => {
      const { executable } = await buildRelease(lastRelease);
      const { exit, stderr } = await runProgram(executable, [
        ...largePut,
        "--data",
        cluster.folder,
      ]);
      expect([exit, stderr]).toEqual([1, expect.stringContaining("error[store-full]")]);
    });

  if (!lacksLinux())
    await step("overwrites stay within the memory limit", async () => {
      const keys = Array.from({ length: 10 }, (_, at) => `k/${at}`);
      const overwrite = async (key: string): Promise<void> => {
        for (let count = 0; count < 300; count++) await boat.put(key, value);
      };
      await Promise.all(keys.map(overwrite));
      const status = readFileSync(`/proc/${await cluster.pid(1)}/status`, "utf8");
      expect(Number(/VmHWM:\s+(\d+)/.exec(status)?.[1]) / 1024).toBeLessThan(memoryMib);
    });

  await step("a full store restarts, and writes resume after a delete", async () => {
    await cluster.runClusterCommand("restart", "1");
    const options = { timeoutMs: 30_000 };
    await expect(boat.put("new", value, options)).rejects.toMatchObject({ code: "store-full" });
    await boat.delete({ prefix: "k/" }, options);
    expect(await boat.put("new", value)).toHaveProperty("revision");
  });
});
