/**
 * Tests how `BackupSource` falls back from listing the keys to fetching a snapshot. The nodes and
 * the snapshot decoder are stubs.
 */
import { afterEach, expect, test } from "bun:test";
import { KeyCopy } from "../../../src/backup/key-copy.ts";
import { BackupSource } from "../../../src/backup/source.ts";
import { listAllKeys } from "../../../src/operations/command.ts";
import { backupChunkBytes } from "../../../src/protocol/backup-messages.ts";
import * as snapshots from "../../../src/storage/snapshot.ts";
import * as sections from "../../../src/store/snapshot-sections.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

/**
 * Copies the keys of a fake cluster. By default, the listing is at revision 9 and contains a key
 * whose lease has expired. The snapshot is at revision 12 and has six chunks. Node 1 is lagging.
 */
async function copy({
  key = { lease: 5 },
  leases = [],
  revision = 0,
  pendingCount = 0,
  ...given
} = {}) {
  const { restoreMark = null, isValid = true, problem = null } = given;
  const seen = { nodes: new Set(), chunks: 0, chunksAtDecode: [], waitedMs: 0 };
  const dispose = stub(KeyCopy.prototype, Symbol.dispose, () => {});
  stub(snapshots, "SnapshotDecoder", () => ({
    isComplete: true,
    problem,
    push: () => seen.chunksAtDecode.push(seen.chunks) && [{ kind: "section" }],
  }));
  stub(sections, "visitSections", (visitor) => () => {
    if (given.error) throw given.error;
    visitor.onRevision(12);
    visitor.onIdentity({ restoreMark });
    visitor.onLease({ id: 5, ttlMs: 700 });
    return isValid;
  });
  function answer({ kind, offset }) {
    if (kind === "snapshot")
      return pendingCount-- > 0 ? { kind: "pending" } : { kind, bytes: 6 * backupChunkBytes };
    expect(offset % backupChunkBytes).toBe(0);
    seen.chunks += 1;
    return { kind: "data" };
  }
  const items = [keyVersion("a", 2, ""), { ...keyVersion("b", 3, ""), ...key }];
  const source = new BackupSource({
    async read({ kind }) {
      if (kind === "leases") return { kind: "leases-listed", items: leases };
      return {
        kind: given.isCompacted ? "compacted" : "listed",
        revision: 9,
        items,
        continueAfter: null,
      };
    },
    throwIfAborted() {},
    nodes: {
      now: 0,
      clock: {
        now: () => seen.waitedMs,
        scheduleAt: (waitedMs, wake) => wake(Object.assign(seen, { waitedMs })),
      },
      async submitToNode({ address, query: { query } }) {
        if (query.kind === "ttls") return { kind: "no-response" };
        seen.nodes.add(address);
        return { kind: "node-response", response: { kind: "backup", answer: answer(query) } };
      },
    },
  });
  source.servingNodes = async () =>
    [8, 9, 9].map((revision, at) => ({
      address: at + 1,
      status: { id: at + 1, revision, applied: 1, role: at === 1 ? "leader" : "follower" },
    }));
  const result = await source.copy({ ...listAllKeys, revision }).then(
    ({ revision, ttls }) => ({ revision, ttlMs: ttls.get(5) }),
    (error) => ({ error: error.details ?? error }),
  );
  return { ...seen, ...result, nodes: [...seen.nodes], disposed: dispose.mock.calls.length };
}

const listed = { revision: 9, nodes: [], disposed: 0 };
const failed = { revision: 9, nodes: [3, 2], chunks: 5 * 4, disposed: 5 };

test.each([
  [{}, { revision: 12, ttlMs: 700, nodes: [3], chunksAtDecode: [4, 5, 6, 6, 6, 6], disposed: 1 }],
  [{ key: {} }, listed],
  [{ key: { lease: 5, expiresAt: 1 } }, listed],
  [{ leases: [{ lease: 5, ttlMs: 300 }] }, { ...listed, ttlMs: 300 }],
  [{ revision: 9 }, listed],
  [{ pendingCount: 12_000 }, { revision: 12, nodes: [3, 2], waitedMs: 600_000 }],
  [{ isValid: false }, failed],
  [{ problem: "damaged" }, failed],
  [{ error: "bug" }, { error: "bug", disposed: 2 }],
  [
    { isCompacted: true, restoreMark: "m" },
    { error: { code: "restore-incomplete", message: "cannot copy the keys" } },
  ],
  [
    { isCompacted: true, isValid: false },
    {
      error: {
        message: "cannot read all keys at one revision",
        suggestions: [{ command: "cluster status" }],
      },
    },
  ],
])("a copy falls back to a snapshot only when necessary, given %j", async (given, expected) => {
  expect(await copy(given)).toMatchObject(expected);
});
