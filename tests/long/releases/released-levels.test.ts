/**
 * Checks that the files written by each release (tests/support/fixtures/level-N) open with all
 * their data, and that the application that wrote them can continue.
 */

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { cpSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { waitUntilHealthy } from "../../../scripts/shared/etcd-servers.ts";
import { acceptCopiedData, open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import {
  describeRecorded,
  expectApplicationData,
  expectApplicationToContinue,
  expiredKeysOf,
  parts,
  recordedSecret,
  recordings,
  yearMs,
} from "../../support/harness/application-data.ts";
import { unpackFolder } from "../../support/harness/compressed-folder.ts";
import { EtcdJson } from "../../support/harness/etcd-json.ts";
import { queueKeyKinds } from "../../support/harness/level-3-data.ts";
import { groupIndexKeyKinds, level4QueueKeyKinds } from "../../support/harness/level-4-data.ts";
import { level5QueueKeyKinds } from "../../support/harness/level-5-data.ts";
import { expectTagsAndKeptMessages } from "../../support/harness/level-12-data.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { commandRunner } from "../../support/harness/released-data.ts";
import { oldestAndNewest } from "../../support/harness/soak.ts";
import { step } from "../../support/harness/step.ts";

/** The TTL of the completed jobs that have expired since the recording. */
const defaultKeepIdMs = 300_000;

const basePort = await freePorts();
const etcdAddress = `127.0.0.1:${basePort + 7}`;

beforeAll(buildExecutable);

describe.each(oldestAndNewest(recordings))("the files written by $release", (stored) => {
  const recording = { ...stored, folder: temporaryFolder() };
  unpackFolder({ from: stored.folder, to: recording.folder });
  const { level } = recording;
  const recorded = describeRecorded(recording, "cluster");

  function copyOf(name: string): string {
    const folder = temporaryFolder();
    cpSync(join(recording.folder, name), folder, { recursive: true });
    return folder;
  }

  describe("the data folder", () => {
    const folder = copyOf("cluster");
    const [nodes, secretFile] = [`127.0.0.1:${basePort}`, join(folder, "secret")];
    const run = commandRunner(executable, folder);
    const etcd = new EtcdJson(etcdAddress);
    let cluster: RealCluster;

    beforeAll(async () => {
      writeFileSync(secretFile, recordedSecret, { mode: 0o600 });
      await run("cluster up --accept-copied-data");
      cluster = await RealCluster.up({
        size: 3,
        basePort,
        folder,
        flags: ["--etcd", etcdAddress, "--etcd-insecure"],
      });
      await waitUntilHealthy(etcdAddress);
      await eventually("the level is raised", async () =>
        (await cluster.status())["level"] === latestLevel ? true : null,
      );
    });
    afterAll(() => cluster.destroy());

    test("contains everything that was recorded, and its application can continue", async () => {
      await step("has all keys with their revisions, history, authors and leases", async () => {
        await using boat = await connect({ nodes, secretFile });
        await expectApplicationData(boat, recorded, { hasRevisions: true });
        const expired = expiredKeysOf(recorded);
        const kvs = recorded.etcdKeys.kvs.filter(({ key }) => !expired.includes(atob(key)));
        expect(await (await etcd.logIn("root")).allKeys()).toEqual({ kvs, count: `${kvs.length}` });
        const { items } = JSON.parse(await run("client lease ls --json"));
        expect(items).toMatchObject(
          recorded.leases
            .filter(({ ttlMs }) => expired.length === 0 || ttlMs !== defaultKeepIdMs)
            .map(({ remainingMs, leftMs, ...lease }) => lease),
        );
      });

      if (level === 2)
        await step(
          "has converted the leases of puts into TTLs, keeping their remaining times",
          async () => {
            await using boat = await connect({ nodes, secretFile });
            const ttls = recorded.keys.filter(({ key }) => /\/ttl(-\w+)?$/.test(key));
            expect(ttls).toHaveLength(3 * parts.length);
            for (const { key, ttlMs } of ttls)
              expect((await boat.get(key))!.expiresAt! - Date.now() - ttlMs).toBeWithin(
                -600_000,
                60_000,
              );
            expect((await boat.get("first/leased/a"))!.expiresAt).toBeUndefined();
          },
        );

      await step("has the named keys with their rights, and rejects revoked keys", async () => {
        await using boat = await connect({ nodes, secretFile });
        const namedKeys = JSON.parse(JSON.stringify(await boat.namedKeys()));
        expect(namedKeys).toMatchObject(recorded.namedKeys.map(({ usedBytes, ...key }) => key));
        // Level 6 charges less for a key, so everything that fitted into a quota still fits.
        for (const [at, { usedBytes }] of recorded.namedKeys.entries())
          if (usedBytes > 0) expect(namedKeys[at].usedBytes).toBeWithin(1, usedBytes + 1);
        for (const part of parts) {
          await using named = await connect({ nodes, secret: recorded.secrets[`${part}-key`] });
          await named.put(`${part}/by-key`, "2");
          expect((await named.get("config/changed"))?.text()).toBe("after the full copy");
          await expect(named.put("config/changed", "")).rejects.toThrow("is not allowed to write");
          const revoked = async () => {
            await using boat = await connect({
              nodes,
              secret: recorded.secrets[`${part}-revoked`],
            });
            await boat.get(`${part}/color`);
          };
          await expect(revoked()).rejects.toThrow("was revoked");
        }
      });

      await step(
        "has the etcd users with their passwords and roles, and authentication is enabled",
        async () => {
          expect(await (await etcd.logIn("root")).usersAndRoles()).toEqual(recorded.etcd);
          expect((await etcd.put("first/by-user", "2")).body["message"]).toContain(
            "user name is empty",
          );
          for (const part of parts) {
            const user = await etcd.logIn(`${part}-user`);
            expect((await user.put(`${part}/by-user`, "2")).status).toBe(200);
            expect((await user.put("config/changed", "")).body["message"]).toContain(
              "permission denied",
            );
          }
        },
      );

      if (level >= 3)
        await step(
          "has every kind of queue key, and an interrupted import resumes at its mark",
          async () => {
            const names: string[] = recorded.keys.map(({ key }) => key.split("/:")[1] ?? "");
            const kinds = [
              ...queueKeyKinds,
              ...(level >= 4 ? level4QueueKeyKinds : []),
              ...(level === 4 ? groupIndexKeyKinds : []),
              ...(level >= 5 ? level5QueueKeyKinds : []),
            ];
            expect(kinds.filter((kind) => !names.some((name) => kind.test(name)))).toEqual([]);
            await using boat = await connect({ nodes, secretFile });
            const queue = boat.queue("imported");
            expect(await queue.cancel("a")).toBe(true);
            await run(["client", "import", join(recording.folder, "queue.jsonl")]);
            expect((await queue.list({ state: "waiting" })).map(({ id }) => id)).toEqual(["b"]);
            expect(await boat.get("queue/imported/:import")).toBeNull();
          },
        );

      await step("has the jobs and the rate limits", async () => {
        await using boat = await connect({ nodes, secretFile });
        for (const part of parts) await expectApplicationToContinue(boat, part, level);
      });

      await step("has delayed jobs with their remaining times", async () => {
        await using boat = await connect({ nodes, secretFile });
        for (const part of parts) {
          const { runAt, addedAt } = (await boat.queue(`${part}-mail`).get("delayed"))!.times;
          // From level 3 on, downtime counts toward a job's delay.
          expect(runAt! - (level < 3 ? Date.now() : addedAt!) - 25 * yearMs).toBeWithin(
            -600_000,
            60_000,
          );
        }
      });
    });
  });

  test("two of the three nodes open the data folder by themselves", async () => {
    const folder = copyOf("cluster");
    const secretFile = join(folder, "secret");
    writeFileSync(secretFile, recordedSecret, { mode: 0o600 });
    await commandRunner(executable, folder)("cluster up --accept-copied-data");
    const { cluster: clusterId } = await Bun.file(join(folder, "cluster.json")).json();
    const addresses = [0, 1, 2].map((at) => `127.0.0.1:${basePort + at}`);
    const peers = addresses.map((address, at) => `${at + 1}=${address}`).join();
    const nodes = [1, 3].map((id) => {
      const flags = `--id ${id} --listen ${addresses[id - 1]} --peers ${peers} --cluster-id ${clusterId}`;
      const words = ["node", ...flags.split(" "), "--data", folder, "--secret-file", secretFile];
      return Bun.spawn([executable, ...words], { stderr: "ignore" });
    });
    try {
      await using boat = await connect({ nodes: addresses.join(), secretFile, timeoutMs: 60_000 });
      await expectApplicationData(boat, recorded, { hasRevisions: true });
      await expectApplicationToContinue(boat, "first", level);
    } finally {
      for (const node of nodes) node.kill("SIGKILL");
      await Promise.all(nodes.map(({ exited }) => exited));
      rmSync(folder, { recursive: true });
    }
  });

  test("an embedded node's folder opens, and reopens after new writes", async () => {
    const data = copyOf("embedded");
    await acceptCopiedData({ data });
    {
      await using boat = await open({ data });
      await expectApplicationData(boat, describeRecorded(recording, "embedded"), {
        hasRevisions: true,
      });
      await expectApplicationToContinue(boat, "first", level);
      if (level >= 12) await expectTagsAndKeptMessages(boat, "first");
    }
    {
      await using boat = await open({ data });
      expect(await boat.count({ prefix: "first/sent/" })).toBe(4);
    }
    rmSync(data, { recursive: true });
  });

  const fullCopy = describeRecorded(recording, "full-copy");
  const restore = ["cluster", "restore", join(recording.folder, "backup")];
  const [, successor, parent] =
    /\.(\w+)-from-(\w+)\.full/.exec(readdirSync(restore[2]!).join()) ?? [];
  const backup = parent === undefined ? restore : [...restore, `--store=${parent}`];
  const encrypted = ["cluster", "restore", join(recording.folder, "encrypted-backup")];
  const keyFiles = level < 6 ? [] : ["backup.key", "recovery.key"];

  test.each([
    ...keyFiles.map((name) => [
      `the encrypted backup is restored with ${name}`,
      [...encrypted, `--backup-key-file=${join(recording.folder, name)}`],
      recorded,
    ]),
    ["the backup is restored, including its changes", backup, recorded],
    [
      "the backup is restored to the revision of its full copy",
      [...backup, `--at=${fullCopy.revision}`],
      fullCopy,
    ],
    [
      "the export is imported",
      ["client", "import", join(recording.folder, "export.jsonl"), "--without-auth"],
      recorded,
    ],
  ])("%s", async (_, words, expected) => {
    const cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http", "off"] });
    try {
      await commandRunner(executable, cluster.folder)(words);
      const nodes = `127.0.0.1:${basePort}`;
      await using boat = await connect({ nodes, secretFile: cluster.secretFile });
      await expectApplicationData(boat, expected, { hasRevisions: false });
      for (const part of expected === fullCopy ? ["first"] : parts)
        await expectApplicationToContinue(boat, part, level);
    } finally {
      await cluster.destroy();
    }
  });

  if (level >= 3)
    test("a successor store's folder opens and continues its parent's backup", async () => {
      const folder = copyOf("successor");
      const target = copyOf("backup");
      const run = commandRunner(executable, folder);
      const expected = describeRecorded(recording, "successor");
      writeFileSync(join(folder, "secret"), recordedSecret, { mode: 0o600 });
      await run("cluster up --accept-copied-data");
      const cluster = await RealCluster.up({ size: 1, basePort, folder, flags: ["--http", "off"] });
      try {
        await using boat = await connect({
          nodes: `127.0.0.1:${basePort}`,
          secretFile: cluster.secretFile,
        });
        await expectApplicationData(boat, expected, { hasRevisions: true });
        await boat.put("config/changed", "after the upgrade");
        const before = readdirSync(target);
        await run(["cluster", "backup", target]);
        const added = readdirSync(target).filter((name) => !before.includes(name));
        expect(added).toContainEqual(expect.stringContaining(`.${successor}-from-${parent}.full`));
        await run([...restore, `--store=${successor}`, "--overwrite"]);
        expect((await boat.get("config/changed"))?.text()).toBe("in the successor");
        expect(await boat.count({ prefix: "first/" })).toBe(
          expected.keys.filter(({ key }) => key.startsWith("first/")).length,
        );
      } finally {
        await cluster.destroy();
        rmSync(target, { recursive: true });
      }
    });
});
