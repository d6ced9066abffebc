/**
 * Tests `open` with `backup` and `restoreIfEmpty`. embedded-backup.test.ts covers the built package
 * on Node.js, and killed processes.
 */
import { afterAll, afterEach, expect, spyOn, test } from "bun:test";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { programsIn } from "../../../scripts/shared/application.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { Client } from "../../../src/connection/client.ts";
import { queryCluster } from "../../../src/connection/node-client.ts";
import { LagAlarm } from "../../../src/embedded/backup/node-backup.ts";
import { Frames } from "../../../src/embedded/sharing/frames.ts";
import { acceptCopiedData, type OpenOptions, open } from "../../../src/embedded.ts";
import type { Boat } from "../../../src/index.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { eventually } from "../../support/harness/real-cluster.ts";
import { silence, startS3 } from "../../support/harness/s3-mock.ts";

const root = mkdtempSync(join(tmpdir(), "rusty-boat-embedded-backup-"));
afterAll(() => rmSync(root, { recursive: true }));
const spies = [];
afterEach(() => {
  for (const spy of spies.splice(0)) spy.mockRestore();
});

/**
 * Creates a test application. Each call to its `start` uses a new, empty disk unless `disk` names
 * an existing one.
 */
function application(name: string) {
  const backup = join(root, name, "backup");
  const problems: string[] = [];
  const log = ({ level, message }) => level !== "info" && problems.push(`${level}: ${message}`);
  let disks = 0;
  const start = ({
    disk = `${++disks}`,
    ...options
  }: Partial<OpenOptions> & { disk?: string } = {}) =>
    open({
      data: join(root, name, disk),
      backup,
      restoreIfEmpty: true,
      timeoutMs: 60_000,
      log,
      ...options,
    });
  /** Opens the folder without the backup options, as a build step or a script would. */
  const startPlain = (disk: string, options: Partial<OpenOptions> = {}) =>
    start({ disk, backup: undefined, restoreIfEmpty: false, ...options });
  return { backup, problems, start, startPlain, pathOf: (disk: string) => join(root, name, disk) };
}

const contentOf = async (boat: Boat): Promise<string> =>
  (await boat.list({ prefix: "" })).map((entry) => `${entry.key}=${entry.text()}`).join(" ");

async function writeAndEnd(opening: Promise<Boat>): Promise<void> {
  await using boat = await opening;
  await boat.increment("writes");
}

const untilStored = (boat: Boat, revision: number) =>
  eventually(
    "the backup has the write",
    async () => (await boat.status()).backup!.revision >= revision || null,
    60_000,
  );

test("on each new disk, an application gets its latest writes back, with higher revisions", async () => {
  const { start, problems, backup } = application("lost");
  const revisions: number[] = [];
  for (const count of [1, 2, 3]) {
    await using boat = await start();
    expect(await boat.increment("starts")).toBe(count);
    if (count === 2) await untilStored(boat, (await boat.put("early", "1")).revision);
    revisions.push((await boat.put("last", `${count}`)).revision);
  }
  expect(revisions).toEqual(revisions.toSorted((a, b) => a - b));
  expect(problems).toEqual([
    `warn: ${backup} contains no backup with keys, so there is nothing to restore`,
    expect.stringMatching(
      /^warn: the store was empty, and was restored from store \w{12} in .*: 2 keys at revision 3 /,
    ),
    expect.stringContaining(": 3 keys at revision"),
  ]);
});

test("a store whose keys were deleted is not restored, and opens even if its backup target is unavailable", async () => {
  const { start, problems, backup } = application("emptied");
  const first = await start({ disk: "same" });
  await first.put("a", "1");
  await first.dispose();
  const second = await start({ disk: "same", backup: undefined, restoreIfEmpty: false });
  await second.delete("a");
  expect(await second.status()).not.toHaveProperty("backup");
  second.close();
  const third = await start({ disk: "same" });
  expect(await contentOf(third)).toBe("");
  await third.dispose();
  rmSync(backup, { recursive: true });
  writeFileSync(backup, "");
  const fourth = await start({ disk: "same" });
  const status = await eventually("the failure shows", async () => {
    const { backup: shown } = await fourth.status();
    return shown!.error === null ? null : shown;
  });
  expect(status).toEqual({
    encrypted: false,
    recipientCount: 0,
    lagMs: Infinity,
    revision: 0,
    error: expect.stringMatching(/ENOTDIR|EEXIST/),
  });
  await fourth.dispose();
  expect(problems.slice(1)).toEqual([
    expect.stringMatching(/^warn: backup: cannot write to .*; the backup waits$/),
    expect.stringMatching(/^error: backup: it may be missing the latest writes: cannot write to/),
  ]);
});

test("the Next.js guide's module builds without S3 credentials, and its server still restores", async () => {
  using s3 = startS3();
  const module = programsIn("docs/guides/nextjs.md")
    .find((code) => code.includes("restoreIfEmpty"))
    .replace(
      '"rusty-boat/embedded"',
      JSON.stringify(import.meta.resolve("../../../src/embedded.ts")),
    );
  const visit = async (machine: string, env: object) => {
    const cwd = join(root, machine);
    mkdirSync(cwd, { recursive: true });
    const code = `${module} console.log("visits:", await boat.increment("visits")); await boat.dispose();`;
    writeFileSync(join(cwd, "main.mjs"), code);
    return await Bun.spawn([process.execPath, "main.mjs"], { cwd, env }).stdout.text();
  };
  expect(await visit("next-old", s3.variables)).toContain("visits: 1");
  expect(await visit("next-new", { NEXT_PHASE: "phase-production-build" })).toContain("visits: 1");
  expect(existsSync(join(root, "next-new", "state"))).toBe(false);
  expect(await visit("next-new", s3.variables)).toContain("visits: 2");
});

test("the timeout of `dispose` cuts short a final backup whose target has stopped responding", async () => {
  using s3 = startS3();
  const { start, problems } = application("silent");
  const variables = process.env;
  process.env = { ...variables, ...s3.variables };
  const boat = await start({ backup: "s3://bucket/shop", restoreIfEmpty: false }).finally(() => {
    process.env = variables;
  });
  const { revision } = await boat.put("a", "1");
  await untilStored(boat, revision);
  for (const kind of ["list", "put"]) s3.faults[kind] = Array(100).fill(silence);
  await boat.put("a", "2");
  await boat.dispose({ timeoutMs: 0 });
  // The message names the store's revision only if the node reports it within 200 ms.
  expect(problems).toEqual([
    expect.stringMatching(
      new RegExp(
        `only revisions up to ${revision} are known to be saved(, and the store is at revision ${revision + 1})?$`,
      ),
    ),
  ]);
});

test("an empty store does not open while its backup target is unreadable", async () => {
  const { start, backup } = application("unreachable");
  await using _ = await start({ disk: "other", backup: undefined, restoreIfEmpty: false });
  writeFileSync(backup, "");
  await expect(start({ disk: "same" })).rejects.toMatchObject({
    name: "BoatError",
    code: "backup-target-failed",
  });
  rmSync(backup);
  await (await start({ disk: "same" })).dispose();
});

/** Creates an application that has one key in its backup and has lost its disk. */
async function afterLoss(name: string) {
  const app = application(name);
  await using first = await app.start({ disk: "lost" });
  await first.put("order", "paid");
  app.problems.length = 0;
  return app;
}

const lacksData = { code: "backup-of-other-store" };

test.each([
  ["reads a key", (boat: Boat) => boat.get("title"), "the store was empty"],
  ["takes a lock", (boat: Boat) => boat.lock("migrate", () => {}), "its history was dropped"],
])("the backup is restored after a build step that %s", async (name, step, warning) => {
  const { start, startPlain, problems } = await afterLoss(name);
  const build = await startPlain("new");
  await step(build);
  await build.dispose();
  await using boat = await start({ disk: "new" });
  expect(await contentOf(boat)).toBe("order=paid");
  expect(problems).toEqual([expect.stringContaining(warning)]);
});

test("a script that opens the folder during a restore waits for the restore to finish", async () => {
  const { start, startPlain } = await afterLoss("script");
  let script: Promise<string> | undefined;
  const { stores } = BackupTarget.prototype;
  const hasEntered = Promise.withResolvers<void>();
  const { nextMessage } = Frames.prototype;
  spies.push(
    spyOn(Frames.prototype, "nextMessage").mockImplementation(function () {
      return nextMessage.call(this).finally(hasEntered.resolve);
    }),
    // The script connects before the owner has read the backup, and is given enough time to write.
    spyOn(BackupTarget.prototype, "stores").mockImplementationOnce(async function () {
      script = startPlain("new", { shared: true }).then(async (boat) => {
        await using _ = boat;
        await boat.put("report", "sent");
        return await contentOf(boat);
      });
      await hasEntered.promise;
      await Promise.race([script, Bun.sleep(500)]);
      return stores.call(this);
    }),
  );
  await using _ = await start({ disk: "new", shared: true });
  expect(await script).toBe("order=paid report=sent");
});

test("if a build step left a key behind, `open` fails, and following the error's advice preserves both stores", async () => {
  const { start, startPlain, pathOf, backup } = await afterLoss("stray");
  const build = await startPlain("new", { shared: true });
  await build.increment("visits");
  const refusal = {
    ...lacksData,
    message: expect.stringMatching(
      /the backup has store .*; the folder has store .*"visits".*move its node\* files/s,
    ),
  };
  await expect(start({ disk: "new", shared: true })).rejects.toMatchObject(refusal);
  await build.dispose();
  await expect(start({ disk: "new" })).rejects.toMatchObject(refusal);
  // The folder has been checked against a different target, and the real backup target is down.
  await (await start({ disk: "new", backup: `${backup}-other` })).dispose();
  renameSync(backup, `${backup}-away`);
  writeFileSync(backup, "");
  await expect(start({ disk: "new" })).rejects.toMatchObject({ code: "backup-target-failed" });
  rmSync(backup);
  renameSync(`${backup}-away`, backup);

  mkdirSync(pathOf("aside"));
  for (const name of readdirSync(pathOf("new")).filter((file) => file.startsWith("node")))
    renameSync(join(pathOf("new"), name), join(pathOf("aside"), name));
  await using boat = await start({ disk: "new" });
  await using aside = await startPlain("aside");
  expect([await contentOf(boat), await contentOf(aside)]).toEqual(["order=paid", "visits=1"]);
});

test("a lost disk that reappears after a restore is rejected, and so is an outdated copy", async () => {
  const { start, pathOf } = await afterLoss("returned");
  await writeAndEnd(start({ disk: "new" }));
  await expect(start({ disk: "lost" })).rejects.toMatchObject({
    ...lacksData,
    message: expect.stringContaining("the backup has continued with store"),
  });
  cpSync(pathOf("new"), pathOf("copy"), { recursive: true });
  const boat = await start({ disk: "new" });
  await boat.put("order", "sent");
  await boat.dispose();
  await acceptCopiedData({ data: pathOf("copy") });
  await expect(start({ disk: "copy" })).rejects.toMatchObject(lacksData);
});

test("a restored store with no backup files of its own is rejected after a later restore [soak]", async () => {
  const { start, backup } = await afterLoss("siblings");
  const files = readdirSync(backup);
  const restoreWithoutFiles = async (disk: string): Promise<void> => {
    await (await start({ disk })).dispose();
    for (const name of readdirSync(backup)) if (!files.includes(name)) rmSync(join(backup, name));
  };
  await restoreWithoutFiles("first");
  await restoreWithoutFiles("first");
  await writeAndEnd(start({ disk: "second" }));
  await expect(start({ disk: "first" })).rejects.toMatchObject(lacksData);
});

test("trial restores neither lock the application out nor hide its later writes [soak]", async () => {
  const { start } = application("trials");
  {
    await using boat = await start({ disk: "app" });
    await boat.queue("mail").add("later", { delayMs: 60_000, group: "ann" });
    await boat.queue("mail").add("now");
    await boat.put("session", "", { ttlMs: 100 });
  }
  {
    await using trial = await start();
    await trial.lock("build", () => undefined);
  }
  await (await start()).dispose();
  await writeAndEnd(start({ disk: "app" }));
  await using recovered = await start();
  expect((await recovered.get("writes"))?.text()).toBe("1");
});

test("a store that was never checked does not open while its backup target is down", async () => {
  const { start, backup } = application("updated");
  await writeAndEnd(start({ disk: "app", backup: undefined, restoreIfEmpty: false }));
  writeFileSync(backup, "not a folder");
  await expect(start({ disk: "app" })).rejects.toMatchObject({ code: "backup-target-failed" });
});

test("a new store without `restoreIfEmpty` leaves another store's backup untouched and logs an error", async () => {
  const { start, problems, backup } = application("foreign");
  const first = await start({ restoreIfEmpty: false });
  await first.put("a", "1");
  await first.dispose();
  const files = readdirSync(backup);
  const second = await start({ restoreIfEmpty: false, backupKeepMs: 1000 });
  await second.put("b", "1");
  await eventually("it is refused", () => problems[0] ?? null);
  expect(problems[0]).toMatch(
    /^error: backup: it is not running: .* contains the backup of a different store .*`restoreIfEmpty`$/,
  );
  expect((await second.status()).backup!.error).toContain("a different store");
  await second.dispose();
  expect(readdirSync(backup)).toEqual(files);
});

test("the next start finishes an interrupted restore", async () => {
  const { start, backup } = application("interrupted");
  const first = await start();
  await Promise.all(Array.from({ length: 1500 }, (_, at) => first.put(`k${at}`, "v")));
  await first.dispose();
  const stopping = new AbortController();
  const { send } = Client.prototype;
  spies.push(
    spyOn(Client.prototype, "send").mockImplementation(function (request, onResult) {
      if (request.operation.kind === "txn" && stopping.signal.aborted) throw stopping.signal.reason;
      if (request.operation.kind === "txn") stopping.abort();
      send.call(this, request, onResult);
    }),
  );
  await expect(start({ disk: "new", signal: stopping.signal })).rejects.toMatchObject({
    name: "AbortError",
  });
  spies.pop().mockRestore();
  expect(await new BackupTarget(backup).stores()).toHaveLength(1);
  await using second = await start({ disk: "new" });
  expect(await second.count()).toBe(1500);
});

test("three instances restore only once, and the backup follows the leader", async () => {
  const { start, problems, backup } = application("three");
  const basePort = await freePorts();
  const peers = [1, 2, 3].map((id) => `${id}=127.0.0.1:${basePort + id}`).join();
  const startAll = () =>
    Promise.all(
      [1, 2, 3].map((id) => start({ id, peers, insecure: true, heartbeatMs: 20, electionMs: 300 })),
    );
  const first = await startAll();
  await untilStored(first[0]!, (await first[0]!.put("a", "1")).revision);
  const { leader } = await first[0]!.status();
  await first.splice(leader! - 1, 1)[0]!.dispose();
  const { revision } = await first[0]!.put("b", "2");
  for (const boat of first) await untilStored(boat, revision);
  await first[0]!.put("c", "3");
  await Promise.all(first.map((boat) => boat.dispose()));
  // An instance that already has its data does not wait for a leader.
  await (await start({ disk: "1", id: 1, peers, insecure: true })).dispose();
  const second = await startAll();
  expect(await Promise.all(second.map(contentOf))).toEqual(Array(3).fill("a=1 b=2 c=3"));
  await second[0]!.put("d", "4");
  for (const boat of second) await boat.dispose();
  expect(problems.filter((line) => /and was restored|^error/.test(line))).toEqual([
    expect.stringContaining("3 keys"),
  ]);
  expect(await new BackupTarget(backup).stores()).toHaveLength(2);
});

/** Waits until three nodes all report each other as voters. `port` belongs to any one of them. */
function untilThreeVoters(port: number) {
  const known = { id: null, pid: null, address: { host: "127.0.0.1", port } };
  const target = { nodes: [known], clusterId: 0, keys: wellKnownKeys };
  const hasThreeVoters = async () => {
    const { nodes } = await queryCluster(target, 5000);
    const isSettled = ({ status }) =>
      status?.members.voters.length === 3 && status.members.outgoing.length === 0;
    return nodes.filter(isSettled).length === 3 || null;
  };
  return eventually("all nodes are voters", hasThreeVoters, 60_000);
}

/** Starts an application on one node with a port, and grows it to three nodes. */
async function grownApplication(name: string) {
  const app = application(name);
  const basePort = await freePorts();
  const startNode = (id: number, disk: string, options: Partial<OpenOptions> = {}) =>
    app.start({
      ...options,
      id,
      disk: `${disk}${id}`,
      listen: `127.0.0.1:${basePort + id}`,
      ...(id === 1 ? {} : { join: `127.0.0.1:${basePort + 1}` }),
      insecure: true,
      heartbeatMs: 20,
      electionMs: 300,
    });
  const startOthers = (disk: string, signal?: AbortSignal) =>
    [2, 3].map((id) => startNode(id, disk, { signal }));
  await (await startNode(1, "old")).dispose();
  const first = await startNode(1, "old", { bootstrap: false });
  const boats = [first, ...(await Promise.all(startOthers("old")))];
  // `open` can return while a node is still a learner, and learners cannot form a quorum.
  await untilThreeVoters(basePort + 1);
  await untilStored(first, (await first.put("order", "paid")).revision);
  await Promise.all(boats.map((boat) => boat.dispose()));
  app.problems.length = 0;
  return { ...app, startNode, startOthers };
}

test("a first node that has lost its disk restores only if its settings are changed", async () => {
  const { startNode, startOthers, backup, pathOf } = await grownApplication("lone");
  await expect(startNode(1, "new", { bootstrap: false })).rejects.toMatchObject({
    code: "bootstrap-disabled",
  });
  await writeAndEnd(startNode(1, "new"));

  // The first failure leaves the other member without a quorum.
  const stopping = new AbortController();
  const openings = startOthers("old", stopping.signal);
  const { message } = await Promise.race(openings).catch((error) => error);
  stopping.abort();
  await Promise.allSettled(openings);
  const [, later] = /names contain (\w+) out of/.exec(message)!;
  mkdirSync(pathOf("aside"));
  for (const name of readdirSync(backup).filter((file) => file.includes(later!)))
    renameSync(join(backup, name), join(pathOf("aside"), name));
  const members = await Promise.all(startOthers("old"));
  expect(await contentOf(members[0]!)).toBe("order=paid");
  await Promise.all(members.map((boat) => boat.dispose()));
});

test("the old disks of a cluster are rejected once the store that replaced it has grown [soak]", async () => {
  const { startNode, startOthers } = await grownApplication("regrown");
  await (await startNode(1, "new")).dispose();
  const first = await startNode(1, "new", { bootstrap: false });
  const second = await startNode(2, "new");
  await untilStored(first, (await first.put("order", "sent")).revision);
  await Promise.all([first.dispose(), second.dispose()]);
  // The first failure leaves the other member without a quorum.
  const stopping = new AbortController();
  const openings = startOthers("old", stopping.signal);
  await expect(Promise.race(openings)).rejects.toMatchObject({
    ...lacksData,
    message: expect.stringMatching(
      /continued with store .*\n {2}- if this folder has the data to keep/,
    ),
  });
  stopping.abort();
  await Promise.allSettled(openings);
});

// `70:1` means that 70 s after the instance started, the node's latest backup report is 1 s old.
test.each([
  ["a start after downtime", "0: 1:180 2:1", ""],
  ["a restart of the node", "100:1 101: 102:3600 103:1", ""],
  ["a backup that never reports", "60: 61: 62:", "61"],
  ["a backup that stays behind", "1:180 61:240", "61"],
  ["a backup that stops twice", "70:60 71:61 72:62 73:1 133:61", "71 133"],
])("after %s (%s), the lag is reported at %j", (_, reports, expected) => {
  const alarm = new LagAlarm(0);
  const warnedAt = reports.split(" ").flatMap((report) => {
    const [now, age] = report.split(":");
    return alarm.update(Number(now) * 1000, age ? Number(age) * 1000 : undefined) ? now : [];
  });
  expect(warnedAt.join(" ")).toBe(expected);
});

test.each([
  [{ backup: "gs://bucket" }, "`backup` must be a folder or s3://BUCKET/PREFIX"],
  [{ backup: "" }, "`backup` must be"],
  [{ backup: undefined }, "`restoreIfEmpty` needs `backup`"],
  [
    { backup: undefined, restoreIfEmpty: false, backupKeepMs: 1000 },
    "`backupKeepMs` needs `backup`",
  ],
  [{ restoreIfEmpty: "yes" }, "`restoreIfEmpty` must be true or false"],
  [{ backupKeepMs: 7 }, "`backupKeepMs` must be"],
])("%j is rejected before any file is created", async (options, message) => {
  await expect(application("refused").start(options)).rejects.toThrow(message);
  expect(existsSync(join(root, "refused"))).toBe(false);
});
