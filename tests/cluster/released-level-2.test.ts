/** The files that 10694993 has written (tests/fixtures/level-2) open whole, and their application goes on. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { cpSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { waitUntilHealthy } from "../../scripts/shared/etcd-servers.ts";
import { acceptCopiedData, open } from "../../src/embedded.ts";
import { connect } from "../../src/index.ts";
import { latestLevel } from "../../src/machine/feature-level.ts";
import {
  describeLevel2,
  expectApplicationData,
  expectApplicationToContinue,
  level2Folder,
  level2Secret,
  parts,
  yearMs,
} from "../harness/application-data.ts";
import { EtcdJson } from "../harness/etcd-json.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  temporaryFolder,
} from "../harness/real-cluster.ts";
import { commandRunner } from "../harness/released-data.ts";

const [basePort, etcdAddress] = [23_161, "127.0.0.1:23168"];
const recorded = describeLevel2("cluster");

beforeAll(buildExecutable);

function copyOf(name: string): string {
  const folder = temporaryFolder();
  cpSync(join(level2Folder, name), folder, { recursive: true });
  return folder;
}

describe("the data folder", () => {
  const folder = copyOf("cluster");
  const [nodes, secretFile] = [`127.0.0.1:${basePort}`, join(folder, "secret")];
  const run = commandRunner(executable, folder);
  const etcd = new EtcdJson(etcdAddress);
  let cluster: RealCluster;

  beforeAll(async () => {
    writeFileSync(secretFile, level2Secret, { mode: 0o600 });
    await run("cluster up --accept-copied-data");
    cluster = await RealCluster.up({ size: 3, basePort, folder, flags: ["--etcd", etcdAddress] });
    await waitUntilHealthy(etcdAddress);
    await eventually("the level is raised", async () =>
      (await cluster.status())["level"] === latestLevel ? true : null,
    );
  });
  afterAll(() => cluster.destroy());

  test("has all keys with their revisions, history, authors and leases", async () => {
    await using boat = await connect({ nodes, secretFile });
    await expectApplicationData(boat, recorded, { hasRevisions: true });
    expect(await (await etcd.logIn("root")).allKeys()).toEqual(recorded.etcdKeys);
    const { items } = JSON.parse(await run("client lease ls --json"));
    expect(items).toMatchObject(recorded.leases.map(({ remainingMs, leftMs, ...lease }) => lease));
  });

  test("has turned the leases of puts into TTLs with their remaining times", async () => {
    await using boat = await connect({ nodes, secretFile });
    const ttls = recorded.keys.filter(({ key }) => /\/ttl(-\w+)?$/.test(key));
    expect(ttls).toHaveLength(3 * parts.length);
    for (const { key, ttlMs } of ttls)
      expect((await boat.get(key))!.expiresAt! - Date.now() - ttlMs).toBeWithin(-600_000, 60_000);
    expect((await boat.get("first/leased/a"))!.expiresAt).toBeUndefined();
  });

  test("has the named keys with their rights, and not the revoked ones", async () => {
    await using boat = await connect({ nodes, secretFile });
    expect(JSON.parse(JSON.stringify(await boat.namedKeys()))).toMatchObject(recorded.namedKeys);
    for (const part of parts) {
      await using named = await connect({ nodes, secret: recorded.secrets[`${part}-key`] });
      await named.put(`${part}/by-key`, "2");
      expect((await named.get("config/changed"))?.text()).toBe("after the full copy");
      await expect(named.put("config/changed", "")).rejects.toThrow("has no right to write");
      const revoked = async () => {
        await using boat = await connect({ nodes, secret: recorded.secrets[`${part}-revoked`] });
        await boat.get(`${part}/color`);
      };
      await expect(revoked()).rejects.toThrow("was revoked");
    }
  });

  test("has etcd's users with their passwords and roles, and authentication is on", async () => {
    expect(await (await etcd.logIn("root")).usersAndRoles()).toEqual(recorded.etcd);
    expect((await etcd.put("first/by-user", "2")).body["message"]).toContain("user name is empty");
    for (const part of parts) {
      const user = await etcd.logIn(`${part}-user`);
      expect((await user.put(`${part}/by-user`, "2")).status).toBe(200);
      expect((await user.put("config/changed", "")).body["message"]).toContain("permission denied");
    }
  });

  test("has the jobs and the rate limits", async () => {
    await using boat = await connect({ nodes, secretFile });
    for (const part of parts) await expectApplicationToContinue(boat, part);
  });

  test("has delayed jobs with their remaining times", async () => {
    await using boat = await connect({ nodes, secretFile });
    for (const part of parts) {
      const { runAt } = (await boat.queue(`${part}-mail`).get("delayed"))!.times;
      expect(runAt! - Date.now() - 25 * yearMs).toBeWithin(-600_000, 60_000);
    }
  });
});

test("the folder of an embedded node opens, and again after it was written", async () => {
  const data = copyOf("embedded");
  await acceptCopiedData({ data });
  {
    await using boat = await open({ data });
    await expectApplicationData(boat, describeLevel2("embedded"), { hasRevisions: true });
    await expectApplicationToContinue(boat, "first");
  }
  {
    await using boat = await open({ data });
    expect(await boat.count({ prefix: "first/sent/" })).toBe(4);
  }
  rmSync(data, { recursive: true });
});

const fullCopy = describeLevel2("full-copy");
const backup = ["cluster", "restore", join(level2Folder, "backup")];

test.each([
  ["the backup is restored with its changes", backup, recorded],
  ["the backup is restored at its full copy", [...backup, `--at=${fullCopy.revision}`], fullCopy],
  ["the export is imported", ["client", "import", join(level2Folder, "export.jsonl")], recorded],
])("%s", async (_, words, expected) => {
  const cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http", "off"] });
  try {
    await commandRunner(executable, cluster.folder)(words);
    const nodes = `127.0.0.1:${basePort}`;
    await using boat = await connect({ nodes, secretFile: cluster.secretFile });
    await expectApplicationData(boat, expected, { hasRevisions: false });
    for (const part of expected === fullCopy ? ["first"] : parts)
      await expectApplicationToContinue(boat, part);
  } finally {
    await cluster.destroy();
  }
});
