/**
 * Tests that the journal can read back a prepared log, and that the log is identical on every node,
 * fully committed, and contains every key.
 */

import { afterAll, expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { copyLogs, preparedCluster, prepareLogs } from "../../../scripts/measure/prepared.ts";
import { Puts } from "../../../scripts/measure/puts.ts";
import { temporaryFolder } from "../../../scripts/shared/cluster.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { checkNotCopied } from "../../../src/storage/copy-detection.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";

const folder = temporaryFolder();
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function readBack(id: number) {
  const disk = new FileDisk(folder, () => {});
  const create = { incarnation: 1, configuration: { voters: [], outgoing: [], learners: [] } };
  const { recovered } = openJournal({
    restore: restoreStore,
    disk,
    node: nodeId(id),
    cluster: preparedCluster.id,
    create,
  });
  disk.close();
  return recovered;
}

test("every node has the same committed entries and all keys", () => {
  prepareLogs(folder, 3, { entries: 1234, keys: 300, valueBytes: 16 });
  const [first, ...others] = [1, 2, 3].map((id) => readBack(id));
  expect(first?.origin).toBe("opened");
  expect(first?.entries).toHaveLength(1234);
  expect(first?.commitIndex as number).toBe(1234);
  for (const other of others) expect(other.entries).toEqual(first?.entries ?? []);
  const machine = storeDefinition().create();
  for (const entry of first?.entries ?? []) {
    const reply = machine.apply(entry.body, entry, null);
    expect(reply?.kind).toBe(entry.index === 1 ? "registered" : "written");
  }
  expect(machine.store.keys.size).toBe(300);
});

test("nodes can start from a copy of prepared logs", () => {
  const copy = join(folder, "copy");
  prepareLogs(join(folder, "logs"), 2, { entries: 10, keys: 3, valueBytes: 16 });
  copyLogs(join(folder, "logs"), copy, 2);
  const disk = new FileDisk(copy, () => {});
  for (const id of [1, 2]) expect(() => checkNotCopied(disk, nodeId(id))).not.toThrow();
  disk.close();
});

test("generated puts use the requested number of keys and are reproducible", () => {
  const keysOf = (): readonly string[] => {
    const source = new Puts({ keys: 5, valueBytes: 1, order: "chance" });
    return Array.from({ length: 200 }, () => {
      const command = source.command();
      return command.kind === "request" && command.operation.kind === "put"
        ? command.operation.key
        : "";
    });
  };
  expect(new Set(keysOf().slice(1)).size).toBe(5);
  expect(keysOf()).toEqual(keysOf());
});
