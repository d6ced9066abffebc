/**
 * Tests a folder as a backup target, and the commands that read a folder with backups of several
 * stores.
 */
import { afterAll, expect, spyOn, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { backupFileName, encodeBackupFile } from "../../../src/backup/backup-file.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { noRevision, revision } from "../../../src/base/ids.ts";
import { PinnedFiles } from "../../../src/cli/commands/inspect/pinned-files.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { client } from "../cli/client-support.ts";

const root = mkdtempSync(join(tmpdir(), "rusty-boat-folder-"));
afterAll(() => rmSync(root, { recursive: true }));

const nameOf = (id: number, at: number, origin = {}): string => {
  const owner = { id, parent: null, isUpgraded: false, ...origin };
  return backupFileName({ kind: "full", from: revision(at), to: revision(at), timeMs: at, owner });
};

/** Writes a full copy in which the key `k` has the value `vREVISION`, and returns its path. */
async function writeCopy(target: BackupTarget, name: string): Promise<string> {
  const to = revision(Number.parseInt(name, 10));
  const bytes = changePageSchema.encode({ to, leases: [], items: [keyVersion("k", to, `v${to}`)] });
  const header = { name, cluster: 7, previous: noRevision };
  await target.prepare();
  await target.write(name, encodeBackupFile(header, [{ notBeforeMs: 0, notAfterMs: to, bytes }]));
  return target.pathOf(name);
}

test("a backup removes only the unfinished files of its own store", async () => {
  const target = new BackupTarget(join(root, "unfinished"));
  await expect(target.stores()).rejects.toMatchObject({ isMissing: true });
  await writeCopy(target, nameOf(1, 2));
  const suffix = `.${crypto.randomUUID()}.part`;
  const parts = [nameOf(1, 3), nameOf(2, 3), "notes"].map((name) => `${name}${suffix}`);
  for (const name of parts) writeFileSync(target.pathOf(name), "");
  await target.removeUnfinished(1);
  expect(readdirSync(target.location).sort()).toEqual([nameOf(1, 2), ...parts.slice(1)]);
  await target.stores();
  await target.removeUnfinished(2);
  expect(readdirSync(target.location).sort()).toEqual([nameOf(1, 2), parts[2]]);
});

test("--verify picks the latest successor store, inspect lists the stores, and both accept --store to select one", async () => {
  const target = new BackupTarget(join(root, "several"));
  const paths = [];
  for (const name of [
    nameOf(0, 2),
    nameOf(1, 3, { isUpgraded: true }),
    nameOf(1, 4),
    nameOf(2, 5, { parent: 1 }),
  ])
    paths.push(await writeCopy(target, name));
  const verify = (...flags: string[]) =>
    client(["restore", target.location, "--verify", ...flags], { parent: "cluster" });
  const inspect = (...words: string[]) => client([...words, "--key", "k"], { parent: "inspect" });
  expect((await verify()).stdout).toMatch(/^ok {2}1 file.*can restore revision 5/s);
  const { exit, stderr } = await inspect(...paths);
  await writeCopy(target, nameOf(3, 6));
  expect((await verify()).stderr).toMatch(/several-stores.*store 000000000003/s);
  expect(exit).toBe(1);
  expect(stderr).toContain("store 000000000001: revisions 2 to 4");
  expect(stderr).toContain("store 000000000002, successor of 000000000001: revision 5");
  expect((await verify("--store", "000000000001")).stdout).toStartWith("ok  3 files");
  const values = async (...words: string[]) => (await inspect(...words)).stdout.match(/v\d/g);
  expect(await values(...paths, "--store", "000000000002")).toEqual(["v5"]);
  expect(await values(paths[0]!, paths[2]!)).toEqual(["v2", "v4"]);
  // A running backup may remove files while the earlier ones are being printed.
  const { source } = PinnedFiles.prototype;
  const reading = spyOn(PinnedFiles.prototype, "source").mockImplementation(function (path) {
    rmSync(paths[2]!, { force: true });
    return source.call(this, path);
  });
  expect(await values(paths[0]!, paths[2]!).finally(() => reading.mockRestore())).toEqual([
    "v2",
    "v4",
  ]);
});
