/** Tests how `BackupSource` interprets the replies from a store and its nodes. */
import { expect, spyOn, test } from "bun:test";
import { KeyCopy } from "../../../src/backup/key-copy.ts";
import { BackupSource } from "../../../src/backup/source.ts";
import { TemporaryFileError } from "../../../src/backup/spool.ts";
import { listAllKeys } from "../../../src/operations/command.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { clusterError } from "../../support/harness/backup-world.ts";

const sourceOf = (read, nodes = undefined) =>
  new BackupSource({ read: async (operation) => read(operation), nodes, throwIfAborted() {} });
const failing = (code) => sourceOf(() => Promise.reject(clusterError(code)));

test("an offset between real time and wall-clock time is ignored unless it exceeds one second", async () => {
  const leadOf = (ms) => sourceOf(() => ({ kind: "time", unixMs: 5, realTime: 5 + ms })).leadMs();
  const leads = await Promise.all([1000, 1001, -1000, -1001].map(leadOf));
  expect(leads).toEqual([0, 1001, 0, -1001]);
});

test("a store without an ID cannot be backed up", async () => {
  const source = sourceOf(() => ({ kind: "identity", identity: { id: 0 } }));
  await expect(source.identity()).rejects.toMatchObject({ details: { code: "level-too-low" } });
});

test("authentication is treated as disabled if the credential is not allowed to query it", async () => {
  for (const isEnabled of [true, false]) {
    const answer = { kind: "users", answer: { kind: "status", isEnabled } };
    expect(await sourceOf(() => ({ kind: "access", answer })).hasEtcdAuth()).toBe(isEnabled);
  }
  expect(await failing("not-permitted").hasEtcdAuth()).toBe(false);
  await expect(failing("no-leader").hasEtcdAuth()).rejects.toThrow("no-leader");
});

const item = { key: "a", value: new Uint8Array(1), revision: 2, created: 2, version: 1 };
const listing = (lease) => (operation) =>
  operation.kind === "list"
    ? { kind: "listed", revision: 9, items: [{ ...item, lease }], continueAfter: null }
    : { kind: "leases-listed", items: [], hasMore: false };

test("if the temporary file is unavailable, keys are listed on demand as the caller consumes them", async () => {
  const source = sourceOf(listing(0));
  const [errors, failure] = [[], Object.create(TemporaryFileError.prototype)];
  const pages = async () => {
    const seen = [];
    for await (const { copy, items } of source.stream(listAllKeys, (error) => errors.push(error)))
      seen.push([copy.revision, items.length]);
    return seen;
  };
  expect(await pages()).toEqual([
    [9, 0],
    [9, 1],
  ]);
  using _add = spyOn(KeyCopy.prototype, "add").mockImplementation(() => {
    throw failure;
  });
  expect(await pages()).toEqual([[9, 1]]);
  expect(errors.map((error) => error === failure)).toEqual([true]);
});

/** Returns a source whose nodes 2 to 4 reply using `answerOf`. */
function withNodes(read, answerOf) {
  const asked = [];
  const source = sourceOf(read, {
    now: 0,
    async submitToNode({ address, query: { query } }) {
      asked.push([address, query]);
      const response = { kind: "backup", answer: answerOf(address, query) };
      return { kind: "node-response", response };
    },
  });
  source.servingNodes = async () => [2, 3, 4].map((id) => ({ address: id, status: { id } }));
  return { source, asked };
}
const data = { kind: "data", bytes: new Uint8Array(1) };

test("the TTL of an expired lease is fetched from the first node that still knows it", async () => {
  using _decode = spyOn(changePageSchema, "decode").mockReturnValue({
    leases: [{ lease: 5, ttlMs: 700 }],
  });
  const { source, asked } = withNodes(listing(5), (id) => (id === 2 ? { kind: "gone" } : data));
  using copy = await source.copy(listAllKeys);
  expect([...copy.ttls]).toEqual([[5, 700]]);
  expect(asked).toEqual([2, 3].map((id) => [id, { kind: "ttls", leases: [5] }]));
});

test("a copy that lacks a lease's TTL is still used if no node can provide a snapshot", async () => {
  using copy = await sourceOf(listing(5)).copy(listAllKeys);
  expect([copy.revision, copy.ttls.size, [...copy.pages()].flat().length]).toEqual([9, 0, 1]);
});

test("the changes of a large revision are fetched in several pages", async () => {
  const pages = [
    [4, 2],
    [4, 3],
    [5, 1],
  ].map(([to, length]) => ({ to, items: Array.from({ length }, () => ({ key: "k" })) }));
  using _decode = spyOn(changePageSchema, "decode").mockImplementation(() => pages.shift());
  const { source, asked } = withNodes(listing(0), () => data);
  const read = await source.changes({ from: 5, to: 6 });
  expect([read.to, read.pages.length]).toEqual([5, 3]);
  expect(asked.map(([, { skip }]) => skip)).toEqual([0, 2, 5]);
});

test("a copy lists all pages of leases once, and only if some key has a lease", async () => {
  const afters = [];
  const source = (lease) =>
    sourceOf(({ kind, after }) => {
      if (kind === "list")
        return { ...listing(lease)({ kind }), continueAfter: after ? null : "a" };
      afters.push(after);
      const items = [1, 2, 3].map((at) => ({ lease: after + at, ttlMs: 1 }));
      return { kind: "leases-listed", items, hasMore: after === 0 };
    });
  for (const lease of [0, 5]) await source(lease).copy(listAllKeys);
  expect(afters).toEqual([0, 3]);
  expect([...(await source(0).leases()).keys()]).toEqual([1, 2, 3, 4, 5, 6]);
});

test("nodes are discovered once and only if a TTL is unknown, and they may deny the query", async () => {
  const denial = { kind: "role", needed: "reader", action: "read" };
  for (const lease of [0, 5]) {
    const source = sourceOf(listing(lease), {
      now: 0,
      submitToNode: async () => ({ kind: "unknown", denial }),
    });
    using find = spyOn(source, "servingNodes").mockResolvedValue([
      { status: { supportedLevel: 3 } },
    ]);
    for (const revision of [8, 9]) await source.copy({ ...listAllKeys, revision });
    expect(find).toHaveBeenCalledTimes(Math.sign(lease));
  }
});

test("an abort discards the pending reply, and a stream sends no further reads", async () => {
  const queries = [];
  const read = async ({ query }) => queries.push(query);
  const source = new BackupSource({
    read,
    throwIfAborted: () => AbortSignal.abort("why").throwIfAborted(),
  });
  await expect(source.hasEtcdAuth()).rejects.toBe("why");
  await expect(source.stream(listAllKeys).next()).rejects.toBe("why");
  expect(queries).toStrictEqual([
    { kind: "users", query: { kind: "status", needsRoot: false, reads: [] } },
    undefined,
  ]);
});
