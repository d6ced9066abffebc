/** `open` with `backup` and `restoreIfEmpty`. tests/cluster/embedded-backup.test.ts has the package on Node.js, and kills. */
import { afterAll, afterEach, expect, spyOn, test } from "bun:test";
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { BackupTarget } from "../../../src/backup/target.ts";
import { Client } from "../../../src/connection/client.ts";
import { type OpenOptions, open } from "../../../src/embedded.ts";
import type { Boat } from "../../../src/index.ts";
import { eventually } from "../../harness/real-cluster.ts";

const root = mkdtempSync(join(tmpdir(), "rusty-boat-embedded-backup-"));
afterAll(() => rmSync(root, { recursive: true }));
const spies = [];
afterEach(() => {
  for (const spy of spies.splice(0)) spy.mockRestore();
});

/** An application whose `start` gets a new disk, unless it is given one. */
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
  return { backup, problems, start };
}

const contentOf = async (boat: Boat): Promise<string> =>
  (await boat.list({ prefix: "" })).map((entry) => `${entry.key}=${entry.text()}`).join(" ");

const untilStored = (boat: Boat, revision: number) =>
  eventually(
    "the backup has the write",
    async () => (await boat.status()).backup!.revision >= revision || null,
  );

test("an application comes back on each new disk with its last writes, and with higher revisions", async () => {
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
    `warn: ${backup} has no backup of any keys, so nothing is restored`,
    expect.stringMatching(
      /^warn: the store was empty, and is restored from store \w{12} in .*: 2 keys of revision 3 /,
    ),
    expect.stringContaining(": 3 keys of revision"),
  ]);
});

test("a store whose keys were deleted is not restored, and starts without its target", async () => {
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
  third.close();
  writeFileSync(`${backup}.file`, "");
  const fourth = await start({ disk: "same", backup: `${backup}.file/x` });
  const status = await eventually("the failure shows", async () => {
    const { backup: shown } = await fourth.status();
    return shown!.error === null ? null : shown;
  });
  expect(status).toEqual({
    lagMs: Infinity,
    revision: 0,
    error: expect.stringContaining("ENOTDIR"),
  });
  await fourth.dispose();
  expect(problems.slice(1)).toEqual([
    expect.stringMatching(/^warn: backup: cannot write to .*; the backup waits$/),
    expect.stringMatching(/^error: backup: it may lack the last writes: cannot write to/),
  ]);
});

test("an empty store does not open while its target cannot be read", async () => {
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

test("a new store without `restoreIfEmpty` leaves the target alone, and says so", async () => {
  const { start, problems, backup } = application("foreign");
  const first = await start({ restoreIfEmpty: false });
  await first.put("a", "1");
  await first.dispose();
  const files = readdirSync(backup);
  const second = await start({ restoreIfEmpty: false, backupKeepMs: 1000 });
  await second.put("b", "1");
  await eventually("it is refused", () => problems[0] ?? null);
  expect(problems[0]).toMatch(
    /^error: backup: it does not run: .* has the backup of another store .*`restoreIfEmpty`$/,
  );
  expect((await second.status()).backup!.error).toContain("another store");
  await second.dispose();
  expect(readdirSync(backup)).toEqual(files);
});

test("a restore that was interrupted is finished by the next start", async () => {
  const { start, backup } = application("interrupted");
  const first = await start();
  await Promise.all(Array.from({ length: 1500 }, (_, at) => first.put(`k${at}`, "v")));
  await first.dispose();
  const stopping = new AbortController();
  const { submit } = Client.prototype;
  spies.push(
    spyOn(Client.prototype, "submit").mockImplementation(function (request, onResult) {
      if (request.operation.kind === "txn" && stopping.signal.aborted) throw stopping.signal.reason;
      if (request.operation.kind === "txn") stopping.abort();
      submit.call(this, request, onResult);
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

test("three instances restore once, and the backup moves with the leadership", async () => {
  const { start, problems, backup } = application("three");
  const peers = [1, 2, 3].map((id) => `${id}=127.0.0.1:2521${id}`).join();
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
  const second = await startAll();
  expect(await Promise.all(second.map(contentOf))).toEqual(Array(3).fill("a=1 b=2 c=3"));
  await second[0]!.put("d", "4");
  for (const boat of second) await boat.dispose();
  expect(problems.filter((line) => /and is restored|^error/.test(line))).toEqual([
    expect.stringContaining("3 keys"),
  ]);
  expect(await new BackupTarget(backup).stores()).toHaveLength(2);
});

test.each([
  [{ backup: "gs://bucket" }, "`backup` must be a folder or s3://BUCKET/PREFIX"],
  [{ backup: "" }, "`backup` must be"],
  [{ backup: undefined }, "`restoreIfEmpty` needs `backup`"],
  [
    { backup: undefined, restoreIfEmpty: false, backupKeepMs: 1000 },
    "`backupKeepMs` needs `backup`",
  ],
  [{ restoreIfEmpty: "yes" }, "`restoreIfEmpty` must be a boolean"],
  [{ backupKeepMs: 7 }, "`backupKeepMs` must be"],
])("%j is refused before a file is created", async (options, message) => {
  await expect(application("refused").start(options)).rejects.toThrow(message);
  expect(existsSync(join(root, "refused"))).toBe(false);
});
