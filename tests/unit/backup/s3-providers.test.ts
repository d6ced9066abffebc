/**
 * Runs whole backups against the behaviors that S3 providers document. A backup reports a restore
 * point only if it can be restored.
 */
import { afterEach, expect, test } from "bun:test";
import { join } from "node:path";
import { guardFileName } from "../../../src/backup/backup-file.ts";
import { createKeyFile, readBackupKey } from "../../../src/backup/encryption/key-file.ts";
import { BucketStorage } from "../../../src/backup/s3/bucket-storage.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { closeWorlds, createWorld, until } from "../../support/harness/backup-world.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { s3Error, startS3 } from "../../support/harness/s3-mock.ts";

afterEach(closeWorlds);

const keyFile = join(temporaryFolder(), "backup.key");
await createKeyFile(keyFile, "today");
const key = await readBackupKey(keyFile);

async function start({ key = undefined, ...limits } = {}) {
  const s3 = startS3();
  const storage = new BucketStorage("s3://b", s3.variables, { backoffMs: 1, ...limits });
  const target = new BackupTarget("s3://b", storage, { key });
  const world = await createWorld();
  await world.put("k", "1");
  return {
    ...s3,
    world,
    target,
    once: (options = {}) => world.create(options, target).backup.once(),
    follow: (options = {}) => world.follow(options, target),
    load: () => world.load(undefined, target),
    names: (kind: string) =>
      [...s3.objects.keys()].filter((name) => name.includes(`.${kind}`) && name !== guardFileName),
  };
}

const lostResponse = (serve) => serve() && s3Error(502, "BadGateway");

test.each([
  ["unencrypted", {}],
  ["encrypted", { key }],
])("in a locked bucket, an %s backup survives the loss of every response", async (_, options) => {
  using site = await start(options);
  site.state.isLocked = true;
  site.faults.put = Array.from({ length: 100 }, () => (serve) => {
    const response = serve();
    return response.ok ? s3Error(502, "BadGateway") : response;
  });
  await site.once();
  const { save, stop } = site.follow();
  for (const value of ["2", "3"]) await save("k", value);
  await stop();
  expect(await site.load()).toBe("k=3");
});

test("a file that an earlier, failed write has stored is accepted, although it is encrypted anew", async () => {
  using site = await start({ key, attemptsMax: 1 });
  site.state.isLocked = true;
  const { save, stop } = site.follow();
  await save("k", "2");
  await until("the access file is stored", () => site.names("access").length > 0);
  site.faults.put = [lostResponse];
  await save("k", "3");
  await stop();
  expect(await site.load()).toBe("k=3");
});

test("a locked object with other contents is not taken for the file", async () => {
  using site = await start();
  site.state.isLocked = true;
  const spoil = (serve, request) => {
    site.objects.set(new URL(request.url).pathname.slice("/b/".length), Buffer.from("other"));
    return serve();
  };
  site.faults.put = [spoil];
  await expect(site.once()).rejects.toMatchObject({ isLocked: true });
});

test("a neighboring file is not taken for one whose write was refused", async () => {
  using site = await start();
  await site.once();
  site.faults.put = [() => s3Error(403, "AccessDenied")];
  const earlier = site.names("full")[0].replace(/^\d+/, (digits) => "0".repeat(digits.length));
  await expect(site.target.write(earlier, [])).rejects.toMatchObject({ isRefused: true });
});

test("an upload counts as complete if only the response to its completion was lost", async () => {
  using site = await start({ partBytes: 50 });
  site.faults.complete = [lostResponse, (serve) => serve(), lostResponse];
  await site.once();
  expect([await site.load(), site.faults.complete]).toEqual(["k=1", []]);
  site.faults.complete = [() => s3Error(404, "NoSuchUpload")];
  await expect(site.once()).rejects.toMatchObject({ isRefused: true });
});

test.each(["full", "changes", "access"])(
  "a running backup replaces an archived .%s file",
  async (kind) => {
    using site = await start();
    const { save, stop } = site.follow();
    await until("the copy is stored", () => site.names("full").length > 0);
    await save("k", "2");
    await until("the access file is stored", () => site.names("access").length > 0);
    for (const name of site.names(kind)) site.archived.add(name);
    const known = new Set(site.objects.keys());
    const replacements = () => site.names(kind === "access" ? "access" : "full");
    await until("it is replaced", () => replacements().some((name) => !known.has(name)));
    await stop();
    expect(await site.load()).toBe("k=2");
  },
);

test("a restore from archived files fails with advice, and a new backup continues and expires them", async () => {
  using site = await start({ key });
  await site.once();
  const old = [...site.names("full"), ...site.names("access")];
  for (const name of old) site.archived.add(name);
  const { details } = await site.load().catch((error) => error);
  expect(details.suggestions).toEqual([expect.stringContaining("restore-object")]);
  site.archived.clear();
  expect(await site.load()).toBe("k=1");
  for (const name of old) site.archived.add(name);
  await site.world.put("k", "2");
  const { stop } = site.follow({ keepMs: 1 });
  await until("the old files are gone", () => old.every((name) => !site.objects.has(name)));
  await stop();
  expect(await site.load()).toBe("k=2");
});

test("the backup signs for the region that the server names, and remembers it", async () => {
  using site = await start();
  site.state.region = "eu-central-3";
  await site.once();
  expect(await site.load()).toBe("k=1");
  const regions = site.requests.map(({ headers }) => headers.get("authorization").split("/")[2]);
  expect(regions.filter((region) => region !== "eu-central-3")).toEqual(["auto"]);
});
