/** Tests full copies of a store whose keys span several pages. */

import { expect, test } from "bun:test";
import { KeyCopy } from "../../../src/backup/key-copy.ts";
import { BackupSource } from "../../../src/backup/source.ts";
import { listAllKeys } from "../../../src/operations/command.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { open } from "./fake-store-backup.ts";

const count = 9000;

function largeCopy(): KeyCopy {
  const copy = new KeyCopy();
  for (let at = 0; at < count; at++) copy.add(keyVersion(`k${10_000 + at}`, 2, "v"));
  copy.revision = 2;
  expect([...copy.pages()].length).toBeGreaterThan(2);
  return copy;
}

test("a backup writes every page and reports the total number of keys", async () => {
  const { backup, state, target, context } = await open();
  context.source.copy = async () => largeCopy();
  context.source.throwIfAborted = () => {};
  target.write = async (name, parts) => ({
    name,
    bytes: [...parts].reduce((sum, { length }) => sum + length, 0),
  });
  target.pathOf = (name) => name;
  await backup.writeFull(target);
  const { keys, bytes } = state.events.find(({ kind }) => kind === "full");
  expect([keys, bytes > 7 * count]).toEqual([count, true]);
});

test("an export streams every page", async () => {
  const source = new BackupSource({});
  source.copy = async () => largeCopy();
  const pages = await Array.fromAsync(source.stream({}));
  expect(pages.flatMap(({ items }) => items)).toHaveLength(count);
});

test("a full copy includes the TTLs from every page of leases", async () => {
  const source = new BackupSource({});
  const items = [7, 8].map((lease) => ({ ...keyVersion(`k${lease}`, 2, "v"), lease }));
  source.read = async ({ kind }) =>
    kind === "list"
      ? { kind: "listed", revision: 2, items, continueAfter: null }
      : expect.unreachable();
  source.leasePages = async function* () {
    for (const { lease } of items) yield [{ lease, ttlMs: 1000 * lease }];
  };
  using copy = await source.copy(listAllKeys);
  expect(Object.fromEntries(copy.ttls)).toEqual({ 7: 7000, 8: 8000 });
});
