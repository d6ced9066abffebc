/**
 * Tests how a backup decides whether a target's files belong to a store, either by store ID or by
 * comparing a sample of the keys.
 */
import { expect, test } from "bun:test";
import { DamagedBackupError } from "../../../src/backup/backup-file.ts";
import { Catalog } from "../../../src/backup/catalog.ts";
import { formatCatalog } from "../../../src/backup/stores.ts";
import { TargetError } from "../../../src/backup/target.ts";
import { checkContinues, findOwnFiles } from "../../../src/backup/writing/ownership.ts";
import { formatClusterId } from "../../../src/base/ids.ts";
import { formatIdentity, noIdentity } from "../../../src/operations/identity.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";

const [a, b, c] = [..."abc"].map((key, at) => keyVersion(key, 2 + at, "v"));
const deleted = keyVersion("a", 6, null);
/**
 * Describes a full copy. `content` is either the file's keys or the error that reading it throws.
 */
const full = (content, to = 5, owner = undefined) => ({
  kind: "full",
  from: to,
  to,
  timeMs: to,
  content,
  owner,
});
const changes = (content, to = 6) => ({ ...full(content, to), kind: "changes" });

/** Returns a fake store at revision 9, in cluster 3 by default. */
function candidate(keys, { isCompacted = false, cluster = 3, ...identity } = {}) {
  const gets = [];
  const source = {
    currentRevision: async () => 9,
    async read({ kind, key, revision }) {
      if (kind === "list") return isCompacted ? null : { items: keys };
      expect([kind, revision === 0]).toEqual(["get", isCompacted]);
      gets.push(key);
      return keys.find((one) => one.key === key) ?? null;
    },
  };
  async function* read({ content }) {
    yield { kind: "header", cluster: 3 };
    if (content instanceof Error) throw content;
    yield { kind: "page", items: content };
  }
  return {
    source,
    target: { location: "b", read },
    identity: { ...noIdentity, ...identity },
    cluster,
    gets,
  };
}

const reasonOf = (work) => work.catch((error) => error.details?.reason ?? error.message);
const accepted = undefined;
const differs = "the cluster has different keys at revision 5";
const unproven =
  "the backup files have no store id, and the keys in the cluster do not prove that the backup belongs to it";
const compacted = { isCompacted: true, unnamedUntil: 2 };
const named = { id: 7, unnamedUntil: 1 };
const damaged = new DamagedBackupError("", "");
const unread = (code) => new TargetError("read", "b", Object.assign(new Error(code), { code }));

test.each([
  ["the same keys", [full([a, b], 9)], [a, b], named, accepted],
  [
    "an older store",
    [full([a], 10)],
    [a],
    {},
    "the backup has revision 10, and the cluster is at revision 9",
  ],
  ["no files", [], [a], {}, accepted],
  ["a different value", [full([a, b])], [a, keyVersion("b", 3, "w")], {}, differs],
  [
    "a different revision",
    [full([a, { ...b, lease: 1 }])],
    [a, { ...b, revision: 4 }],
    {},
    differs,
  ],
  ["a missing key", [full([a, b])], [a], {}, differs],
  ["a missing key with a lease", [full([a, { ...b, lease: 1 }])], [a], {}, accepted],
  ["only missing keys with leases", [full([{ ...b, lease: 1 }])], [], {}, unproven],
  [
    "a key that was deleted",
    [full([a, b]), changes([a]), changes([deleted], 7)],
    [b],
    {},
    accepted,
  ],
  [
    "changes before the last copy",
    [full([a], 2), full([a], 3), changes([a], 5), full([b]), changes([])],
    [b],
    {},
    accepted,
  ],
  ["no full copy", [changes([a, b]), changes([], 7)], [a], {}, accepted],
  ["a gap", [full([a, b]), changes([], 7)], [a], {}, accepted],
  ["a damaged full copy with intact changes", [full(damaged), changes([a], 5)], [a], {}, accepted],
  ["damaged changes", [full([a, b]), changes(damaged)], [a], {}, accepted],
  [
    "change files that have disappeared",
    [full([a, b]), changes(unread("ENOENT"))],
    [a],
    {},
    accepted,
  ],
  ["change files that cannot be read", [full([a]), changes(unread("EIO"))], [a], {}, "EIO"],
  ["no keys on either side", [full([a]), changes([deleted])], [], named, accepted],
  ["keys only in the store", [full([])], [a], {}, unproven],
  ["a backup that never had keys", [full([], 1)], [a], {}, accepted],
  ["a compaction and one old key", [full([a, b])], [{ ...a, revision: 8 }], compacted, accepted],
  [
    "a compaction and new keys",
    [full([a, b, c])],
    [keyVersion("a", 8, "v"), keyVersion("b", 3, "w")],
    compacted,
    unproven,
  ],
  [
    "a compaction and an upgrade",
    [full([a])],
    [a],
    { ...compacted, id: 7, unnamedUntil: 2 },
    accepted,
  ],
  [
    "a compaction and a store that always had an ID",
    [full([a])],
    [a],
    { ...compacted, ...named },
    unproven,
  ],
  ["a compaction and an empty backup", [full([])], [a], compacted, accepted],
  [
    "a compaction, an empty backup and a store ID",
    [full([])],
    [],
    { ...compacted, ...named },
    unproven,
  ],
  ["a compaction and a damaged backup", [full(damaged)], [], compacted, unproven],
  [
    "a different cluster",
    [full([a])],
    [a],
    { cluster: 4 },
    `the backup belongs to cluster ${formatClusterId(3)}, not to ${formatClusterId(4)}`,
  ],
])(
  "decides whether files without a store ID belong to the store, given %s",
  async (_, files, keys, store, expected) => {
    expect(await reasonOf(checkContinues(candidate(keys, store), new Catalog(files)))).toBe(
      expected,
    );
  },
);

test("32 evenly spaced keys of a page are compared, starting with the last key", async () => {
  const keys = Array.from({ length: 64 }, (_, at) => ({ ...a, key: `${at}` }));
  const store = candidate(keys);
  await checkContinues(store, new Catalog([full(keys)]));
  expect(store.gets).toEqual(Array.from({ length: 32 }, (_, at) => `${63 - 2 * at}`));
});

const owner = (id, fields = {}) => ({ id, parent: null, isUpgraded: false, ...fields });
const filesOf = (id, to = 5) => new Catalog([full([a], to, owner(id))]);

test.each([
  [{ id: 7 }, [filesOf(8), filesOf(7)], owner(7), 1],
  [{ id: 7, parent: 8 }, [filesOf(9), filesOf(8)], owner(7, { parent: 8 }), 0],
  [named, [filesOf(8, 1)], owner(7), 0],
  [named, [filesOf(8), filesOf(0)], owner(7, { isUpgraded: true }), 1],
])("the store %j finds its own files (case %#)", async (identity, catalogs, expected, count) => {
  const { owner, catalog } = await findOwnFiles(candidate([a], identity), catalogs);
  expect([owner, catalog.files.length]).toEqual([expected, count]);
});

test("a target is rejected if its files belong to other stores, are ahead of the store, or contain different keys", async () => {
  const store = candidate([], named);
  const others = [filesOf(8), filesOf(9)];
  const refusal = (catalogs) => reasonOf(findOwnFiles(store, catalogs));
  expect(await refusal(others)).toBe(
    `the backup has ${others.map(formatCatalog).join("; ")}; the cluster has ${formatIdentity(store.identity)}`,
  );
  expect(await refusal([filesOf(7, 10)])).toContain("has revision 10");
  expect(await refusal([filesOf(0)])).toBe(differs);
  expect((await refusal([filesOf(7)])).owner.id).toBe(7);
});
