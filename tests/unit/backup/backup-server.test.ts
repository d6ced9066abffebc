/** Tests how long a node keeps snapshots for backups, and how it limits the reads from them. */
import { expect, mock, test } from "bun:test";
import { logIndex, millis, revision } from "../../../src/base/ids.ts";
import { type BackupQuery, backupResponseSchema } from "../../../src/protocol/backup-messages.ts";
import { fullStatus } from "../../../src/protocol/status.ts";
import { BackupServer, backupServerLimits } from "../../../src/replica/backup-server.ts";
import { ChunkReader, type SnapshotFile } from "../../../src/replica/snapshots/snapshot-file.ts";

const { keepAfterRequestMs, readsPerTurn } = backupServerLimits;

function createServer() {
  const answers: string[] = [];
  const requested: number[] = [];
  const disk = { hasRoom: true };
  const snapshots = {
    current: null as SnapshotFile | null,
    chunkReader: new ChunkReader(() => 1),
    request: (index: number) => void requested.push(index),
    onUnpinned: mock(),
  };
  const send = (_: unknown, __: unknown, body: Uint8Array) => {
    answers.push(backupResponseSchema.decode(body)!.answer.kind);
    return true;
  };
  const server = new BackupServer({
    snapshots,
    hasDiskRoom: () => disk.hasRoom,
    transport: { clients: { send } },
    readChanges: () => ({ kind: "pending" }),
  });
  const ask = (now: number, query: BackupQuery): string => {
    server.onRequest(millis(now), { host: "127.0.0.1", port: 1 }, { id: 1, query });
    return answers.pop() ?? snapshots.chunkReader.drainDiskEffects()[0]?.kind ?? "dropped";
  };
  const take = (index: number): void => {
    snapshots.current = { file: `s${index}`, id: { last: { index }, bytes: 100 } } as SnapshotFile;
  };
  return { server, ask, take, requested, disk, snapshots };
}

const snapshot = (index: number): BackupQuery => ({ kind: "snapshot", index: logIndex(index) });
const chunk = (index: number, offset = 0): BackupQuery => ({
  kind: "chunk",
  index: logIndex(index),
  offset,
});

test("a superseded snapshot is kept as long as a backup keeps requesting its chunks", () => {
  const { server, ask, take, requested } = createServer();
  take(5);
  expect([ask(0, snapshot(6)), requested]).toEqual(["pending", [6]]);
  take(7);
  expect(ask(1, snapshot(6))).toBe("snapshot");
  take(9);
  expect([ask(keepAfterRequestMs, chunk(7)), ask(keepAfterRequestMs, chunk(7, 100))]).toEqual([
    "read",
    "gone",
  ]);
  expect<number>(server.pinnedUntil("s7")).toBe(2 * keepAfterRequestMs);
  expect(ask(2 * keepAfterRequestMs, chunk(7))).toBe("gone");
});

test("at most two snapshots are kept for backups, and the number of reads per replica turn is limited", () => {
  const { ask, take } = createServer();
  const answers = [1, 2, 3].map((index) => {
    take(index);
    return ask(index, snapshot(index));
  });
  expect(answers).toEqual(["snapshot", "snapshot", "pending"]);
  for (let count = 0; count < readsPerTurn; count++) ask(4, chunk(1));
  expect([ask(4, chunk(1)), ask(5, chunk(1))]).toEqual(["dropped", "read"]);
});

test("if the next snapshot would not fit on the disk, only the current one is kept", () => {
  const { server, ask, take, disk, snapshots } = createServer();
  for (const index of [1, 2]) {
    take(index);
    ask(0, snapshot(index));
  }
  server.protectDisk();
  expect(ask(1, chunk(1))).toBe("read");
  disk.hasRoom = false;
  server.protectDisk();
  expect([ask(2, chunk(1)), ask(2, chunk(2))]).toEqual(["gone", "read"]);
  expect<number>(server.pinnedUntil("s1")).toBe(0);
  expect(snapshots.onUnpinned).toHaveBeenCalledTimes(1);
});

test("the status shows the backup report with the most recent data, and its age increases over time", () => {
  const { server, ask } = createServer();
  const status = (now: number) => fullStatus.format({ backup: server.describe(millis(now)) });
  expect(status(0)).toBe("(node)");
  expect(ask(1000, { kind: "stored", revision: revision(9), ageMs: 300 })).toBe("noted");
  ask(2000, { kind: "stored", revision: revision(4), ageMs: 5000 });
  expect(status(3000)).toBe("(node (backup (revision 9) (age-ms 2300)))");
});
