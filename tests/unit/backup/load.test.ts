/**
 * Tests loading a backup from files that the test builds. The result is checked by revision and by
 * time, and for each kind of damage.
 */
import { expect, test } from "bun:test";
import { backupFileName, encodeBackupFile } from "../../../src/backup/backup-file.ts";
import { loadAccess, loadBackup, verifyBackup } from "../../../src/backup/load.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { concat, decodeUtf8 } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { sampled } from "../../support/harness/sweep.ts";

const startMs = Date.UTC(2026, 0);
/** Revision `n` is written `n` seconds after the start. */
const timeOf = (revision: number): number => startMs + 1000 * revision;
const range = (from: number, to: number): number[] =>
  Array.from({ length: to - from + 1 }, (_, at) => from + at);
const systemError = (code: string): Error => Object.assign(new Error(code), { code });

function compose(
  changeAt = (revision: number) => keyVersion(`k${revision % 3}`, revision, `${revision}`),
) {
  const files = new Map<string, Uint8Array>();
  const hooks = { beforeRead(_name: string) {}, lists: 0 };
  const target = new BackupTarget("memory", {
    async list() {
      hooks.lists += 1;
      return [...files].map(([name, { length }]) => ({ name, bytes: length }));
    },
    async *read({ name }) {
      hooks.beforeRead(name);
      if (!files.has(name)) throw systemError("ENOENT");
      yield files.get(name)!;
    },
  });
  const keysAt = (revision: number) =>
    [...new Map(range(2, revision).map((one) => [changeAt(one).key, changeAt(one)])).values()]
      .filter(({ value }) => value !== null)
      .sort((a, b) => (a.key < b.key ? -1 : 1));
  const page = (from: number, to: number, items, leases = []) => ({
    ...{ notBeforeMs: timeOf(from - 1), notAfterMs: timeOf(to) },
    bytes: changePageSchema.encode({ to, leases, items }),
  });
  const write = (kind: string, from: number, to: number, pages, header = {}) => {
    const name = backupFileName({ kind, from, to, timeMs: timeOf(to) });
    const blocks = encodeBackupFile({ name, cluster: 7, previous: 0, ...header }, pages);
    files.set(name, concat([...blocks]));
    return name;
  };
  const full = (at: number, header = {}) =>
    write("full", at, at, [page(at, at, keysAt(at))], header);
  /**
   * Writes a change file that starts at revision `from`. `ends` lists the last revision of each
   * page.
   */
  const changes = (from: number, ends: number[], header = {}) => {
    const pages = ends.map((to, at) => {
      const first = at === 0 ? from : ends[at - 1]! + 1;
      return page(first, to, range(first, to).map(changeAt));
    });
    return write("changes", from, ends.at(-1)!, pages, { previous: from - 1, ...header });
  };
  const show = (versions) => versions.map(({ key, value }) => `${key}=${decodeUtf8(value)}`);
  async function load(moment = { kind: "latest" }, options = {}) {
    const { copy, ...loaded } = await loadBackup(target, { moment, prefix: "", ...options });
    using _ = copy;
    const { revision, ttls } = copy;
    return { ...loaded, revision, ttls: [...ttls], keys: show([...copy.pages()].flat()) };
  }
  const expected = (revision: number) => show(keysAt(revision));
  return { files, hooks, target, page, write, full, changes, load, expected };
}

const atRevision = (revision: number) => ({ kind: "revision", revision });
const atTime = (timeMs: number) => ({ kind: "time", timeMs });
const refusal = (work: Promise<unknown>) =>
  work.then(
    () => "no error",
    (error) => error.details ?? error,
  );

test("a full copy that finishes after later changes neither reverses its span nor shifts a restore by time", async () => {
  const { changes, load, expected, target, files, page } = compose();
  const name = backupFileName({ kind: "full", from: 3, to: 3, timeMs: timeOf(30) });
  const items = [keyVersion("k0", 3, "3"), keyVersion("k2", 2, "2")];
  const pages = [{ ...page(3, 3, items), notAfterMs: timeOf(30) }];
  files.set(name, concat([...encodeBackupFile({ name, cluster: 7, previous: 0 }, pages)]));
  changes(2, range(2, 6));
  for (const revision of range(3, 6))
    expect(await load(atTime(timeOf(revision)))).toMatchObject({
      revision,
      keys: expected(revision),
      warning: null,
    });
  expect(await refusal(load(atTime(timeOf(2))))).toMatchObject({ code: "not-in-backup" });
  const { spans } = await verifyBackup(target, {});
  expect(spans).toEqual([{ from: 3, to: 6, fromMs: timeOf(6), toMs: timeOf(6) }]);
});

test.each(sampled(range(1, 6), 5))(
  "every revision matches the model, no matter how files and pages are split or overlap (seed %d)",
  async (seed) => {
    const random = seededRandom(seed);
    const history = range(0, 24).map((revision) =>
      keyVersion(
        `${"ab"[random.below(2)]}${random.below(3)}`,
        revision,
        random.below(4) === 0 ? null : `${revision}`,
      ),
    );
    const { full, changes, load, expected, target, files } = compose((at) => history[at]!);
    const fulls = [3, 5 + random.below(15)];
    for (const at of fulls) full(at, { leadMs: 40 });
    for (let from = 2; from <= 24;) {
      const to = Math.min(24, from + random.below(7));
      const first = Math.max(2, from - random.below(3));
      const ends = range(first, to).filter((end) => end === to || random.below(2) === 0);
      changes(first, ends, { leadMs: 40 });
      from = to + 1;
    }
    for (const revision of range(3, 24)) {
      const loaded = await load(atRevision(revision));
      expect(loaded).toMatchObject({ revision, keys: expected(revision), warning: null });
      expect(loaded).toMatchObject({ cluster: 7, leadMs: 40, lastRevision: 24 });
      expect(loaded.timeMs).toBeGreaterThanOrEqual(timeOf(revision));
      if (fulls.includes(revision)) expect(loaded.timeMs).toBe(timeOf(revision));
      const { keys } = await load(atRevision(revision), { prefix: "b" });
      expect(keys).toEqual(expected(revision).filter((key) => key.startsWith("b")));
    }
    expect(await verifyBackup(target, {})).toEqual({
      files: files.size,
      bytes: [...files.values()].reduce((sum, { length }) => sum + length, 0),
      spans: [{ from: 3, to: 24, fromMs: timeOf(3), toMs: timeOf(24) }],
      isAccessReadable: true,
      restoresLatest: true,
      encryption: { encrypted: false, recipientCount: 0 },
      problems: [],
      warnings: [expect.stringContaining("contains no etcd users")],
    });
  },
);

test("verification and a restore agree on every revision, whichever file is damaged", async () => {
  const { full, changes, load, target, files, expected } = compose();
  const names = [full(2), changes(3, [4]), changes(5, [6]), changes(3, [4, 6]), full(6)];
  names.push(changes(7, [8]), full(8), full(10));
  const latest = [];
  for (const name of names) {
    const intact = files.get(name);
    files.set(name, intact.subarray(0, -3));
    const { spans, restoresLatest, problems, warnings } = await verifyBackup(target, {});
    expect(problems).toHaveLength(1);
    for (const revision of range(2, 10)) {
      const loaded = await load(atRevision(revision)).catch(() => null);
      const isListed = spans.some(({ from, to }) => from <= revision && revision <= to);
      expect([name, revision, loaded?.keys]).toEqual([
        name,
        revision,
        isListed ? expected(revision) : undefined,
      ]);
      if (loaded?.warning) expect(warnings).toContain(loaded.warning);
    }
    latest.push([
      restoresLatest,
      await load().then(
        ({ revision }) => revision,
        ({ details }) => details.code,
      ),
    ]);
    files.set(name, intact);
  }
  // The changes after revision 8 are missing, so no older copy can stand in for the last one.
  expect(latest).toEqual([...Array(7).fill([true, 10]), [false, "backup-damaged"]]);
  files.set(names[4], files.get(names[4]).subarray(0, -3));
  expect((await load(atRevision(7))).warning).toStartWith(`memory/${names[4]} is damaged`);
});

test("verification warns like a restore if the backup has changes that no copy leads to", async () => {
  const { full, changes, load, target } = compose();
  full(2);
  changes(5, [6], { previous: 0 });
  const { warning } = await load();
  expect(warning).toContain("missing the changes after revision 2");
  expect((await verifyBackup(target, {})).warnings).toContain(warning);
});

const idle =
  "the backup was not running at that time, so changes after revision 5 may have happened";

test.each([
  [timeOf(2), 2, null],
  [timeOf(3) - 1, 2, null],
  [timeOf(3), 3, null],
  [timeOf(5), 5, null],
  [timeOf(7), 5, null],
  [timeOf(7) + 1, 5, expect.stringContaining(idle)],
  [timeOf(10), 10, null],
  [timeOf(12), 12, "the backup is missing the changes after revision 12"],
  [timeOf(19), 12, "the backup is missing the changes after revision 12"],
  [timeOf(20), 20, null],
  [timeOf(22), 22, null],
])("loading the backup at time %d selects revision %d", async (timeMs, revision, warning) => {
  const { full, changes, load } = compose();
  full(2);
  changes(3, [3, 5, 10, 12]);
  full(20);
  changes(21, [22], { previous: 12 });
  expect(await load(atTime(timeMs))).toMatchObject({ revision, warning });
});

test("a revision or time outside the backup is rejected with the available range and suggestions", async () => {
  const { full, changes, load } = compose();
  for (const at of [3, 10, 20]) full(at);
  changes(21, [22], { previous: 0 });
  const spans =
    "revision 10 (2026-01-01T00:00:10.000Z), revisions 20 to 22 (2026-01-01T00:00:20.000Z to 2026-01-01T00:00:22.000Z)";
  const advice = ["choose one of these with --at", "for the latest one, omit --at"];
  for (const revision of [2, 4, 23])
    expect(await refusal(load(atRevision(revision)))).toMatchObject({
      code: "not-in-backup",
      message: `the backup does not cover revision ${revision}`,
      reason: `it covers revision 3 (2026-01-01T00:00:03.000Z), ${spans}`,
      suggestions: advice,
    });
  full(5);
  expect(await refusal(load(atTime(timeOf(3) - 1)))).toMatchObject({
    message: "the backup does not cover 2026-01-01T00:00:02.999Z",
    reason: `it covers revision 5 (2026-01-01T00:00:05.000Z), ${spans}, and earlier ones`,
    suggestions: advice,
  });
  expect(await refusal(load(atTime(timeOf(22) + 1)))).toMatchObject({
    code: "not-in-backup",
    message: "the backup does not cover 2026-01-01T00:00:22.001Z",
    reason: "it ends at 2026-01-01T00:00:22.000Z, with revision 22",
    suggestions: [expect.stringContaining("omit --at"), expect.stringContaining("--follow")],
    effect: "nothing was written",
  });
  const [first, end] = [Date.UTC(2020, 0), Date.UTC(2100, 0)];
  const hint = `for the Unix time 2020-01-01T00:00:00.000Z: --at @`;
  for (const [number, hints] of [
    [first / 1000, [`${hint}${first / 1000}`]],
    [first, [`${hint}${first}`]],
    [first - 1, []],
    [end, []],
  ])
    expect((await refusal(load(atRevision(number)))).suggestions).toEqual([...hints, ...advice]);
});

test.each([
  [500_000, 50],
  [500_001, "revision 50 never existed in this store"],
])(
  "loading a revision in the middle of %d revisions without changes results in %p",
  async (count, result) => {
    const { full, page, write, load } = compose();
    full(3);
    const next = 3 + count + 1;
    write("changes", 4, next, [page(4, next, [keyVersion("k", next, "")])]);
    const loading = load(atRevision(50));
    expect(
      await loading.then(
        ({ revision }) => revision,
        ({ details }) => details.message,
      ),
    ).toBe(result);
    if (count === 500_000) return;
    expect(await refusal(loading)).toMatchObject({
      code: "not-in-backup",
      reason: "a restore or an import made the revision jump from 3 to 500004",
      suggestions: ["for the keys before that jump: --at 3"],
      effect: "nothing was written",
    });
    for (const revision of [3, 500_004, 500_005])
      expect((await load(atRevision(revision))).revision).toBe(revision);
  },
);

test("a lease gets the TTL that it had at the chosen revision, and later pages only supply missing TTLs", async () => {
  const { full, page, write, load } = compose();
  full(2);
  const lease = (id: number, ttlMs: number) => ({ lease: id, ttlMs });
  write("changes", 3, 5, [
    page(3, 3, [], [lease(1, 1000)]),
    page(4, 4, [], [lease(1, 2000)]),
    page(5, 5, [], [lease(1, 3000), lease(2, 4000)]),
  ]);
  expect((await load(atRevision(4))).ttls).toEqual([
    [1, 2000],
    [2, 4000],
  ]);
});

test("a target without a full copy is not a backup", async () => {
  const { changes, load, target } = compose();
  const common = { code: "no-backup", message: "there is no backup in memory" };
  const empty = await refusal(load());
  expect(empty).toMatchObject({ ...common, reason: "it contains no backup files", exitCode: 1 });
  expect(empty.suggestions).toEqual([
    "check the path",
    expect.stringContaining("client import"),
    expect.stringContaining("cluster recover"),
  ]);
  expect(await loadAccess(target)).toBeNull();
  changes(2, [3]);
  expect(await refusal(verifyBackup(target, {}))).toMatchObject({
    reason: "it contains no full copy",
  });
  expect((await refusal(load())).exitCode).not.toBe(1);
});

const damages = {
  "is truncated": [
    ({ files }, name) => files.set(name, files.get(name).slice(0, -3)),
    "is damaged",
  ],
  "comes from a different cluster": [
    ({ changes }) => changes(5, [6], { cluster: 8 }),
    /does not belong to this backup.*comes from a different cluster than the full copy/,
  ],
  "is missing": [
    ({ files }, name) => files.delete(name),
    /a file is missing from memory.*continues from revision 6/,
  ],
};

test.each(Object.entries(damages))(
  "a file that %s makes a restore fail, and verification reports the problem and what can still be restored",
  async (_, [damage, text]) => {
    const backup = compose();
    const { full, changes, load, target } = backup;
    full(2);
    changes(3, [4]);
    const name = changes(5, [6]);
    changes(7, [8]);
    damage(backup, name);
    const message = expect.stringMatching(text);
    await expect(load()).rejects.toMatchObject({ details: { code: "backup-damaged" }, message });
    expect((await load(atRevision(4))).revision).toBe(4);
    expect(await verifyBackup(target, {})).toMatchObject({
      problems: [{ message }],
      spans: [{ from: 2, to: 4 }],
    });
  },
);

test("a change file without pages and an empty access file are reported as damaged", async () => {
  const { full, write, load, target } = compose();
  full(2);
  write("access", 2, 2, []);
  const { problems } = await verifyBackup(target, {});
  expect(problems.map(({ details }) => details.reason)).toEqual([
    "it contains no users or named keys",
  ]);
  const name = write("changes", 3, 4, []);
  expect(await refusal(load())).toMatchObject({
    message: `memory/${name} is damaged`,
    reason: "it contains no pages",
  });
});

test("the loaded revision stays the same if a running backup merges or removes files during the load", async () => {
  const { full, changes, load, files, hooks, expected } = compose();
  const old = [full(2), changes(3, [4]), changes(5, [6])];
  hooks.beforeRead = (name) => {
    if (name === old[0] && files.delete(name)) full(3);
    if (name === old[2] && files.delete(name)) changes(5, [6, 8]);
  };
  expect(await load()).toMatchObject({ revision: 6, keys: expected(6) });
});

test.each([
  ["ENOENT", 5],
  ["EIO", 1],
])("a read that fails with %s is attempted %d times", async (code, attempts) => {
  const { full, write, load, hooks, target } = compose();
  full(2);
  write("access", 2, 2, []);
  hooks.beforeRead = () => {
    throw systemError(code);
  };
  const counts = [];
  for (const read of [load, () => loadAccess(target), () => verifyBackup(target, {})]) {
    hooks.lists = 0;
    expect(await refusal(read())).toMatchObject({ code: "backup-target-failed", reason: code });
    counts.push(hooks.lists);
  }
  // Verification skips the missing full copy and continues with the access file.
  expect(counts).toEqual([attempts, attempts, code === "ENOENT" ? 1 + attempts : 1]);
});

test("progress is reported in bytes of keys and values, and the callback can abort the work by throwing", async () => {
  const { full, changes, load, target, files } = compose();
  const fullBytes = files.get(full(2))!.length;
  const totalBytes = fullBytes + files.get(changes(3, [3, 4]))!.length;
  const calls = [];
  const onProgress = (bytes: number, total: number) => calls.push(total === totalBytes && bytes);
  await load(undefined, { onProgress });
  expect(calls.splice(0)).toEqual([3, 6, 9]);
  await verifyBackup(target, { onProgress });
  expect(calls).toEqual([0, 3, fullBytes, fullBytes + 3, fullBytes + 6]);
  const stop = () => {
    throw new Error("stopped");
  };
  expect((await refusal(load(undefined, { onProgress: stop }))).message).toBe("stopped");
  expect((await refusal(verifyBackup(target, { onProgress: stop }))).message).toBe("stopped");
});

test("a restore reads only the files that it needs, and reports the time of the page that contains its revision", async () => {
  const { full, changes, load, hooks, files } = compose();
  const names = [full(2), changes(3, [4]), full(4), changes(5, [5, 6]), changes(7, [8])];
  const needed = names.slice(2, 4);
  for (const revision of [5, 6]) {
    const read = [];
    const totals = new Set();
    hooks.beforeRead = (name) => read.push(name);
    const { timeMs } = await load(atRevision(revision), {
      onProgress: (_, total) => totals.add(total),
    });
    const bytes = files.get(needed[0]).length + files.get(needed[1]).length;
    expect([read, timeMs, ...totals]).toEqual([needed, timeOf(revision), bytes]);
  }
});

test.each([
  ["is merged", 2, "no error"],
  ["is removed", 2, "not-in-backup"],
  ["ENOENT", 10, "backup-target-failed"],
  ["EIO", 1, "backup-target-failed"],
])(
  'a fault in a change file (%s) leads to %d listings and the result "%s"',
  async (fault, lists, result) => {
    const { full, changes, load, hooks, files } = compose();
    full(2);
    const name = changes(3, [4]);
    let fullReads = 0;
    hooks.beforeRead = (read) => {
      if (read.endsWith("full")) fullReads += 1;
      if (read !== name) return;
      if (fault.startsWith("E")) throw systemError(fault);
      files.delete(name);
      if (fault === "is merged") changes(3, [4, 5]);
    };
    const end = await refusal(load());
    expect([end.code ?? end, hooks.lists, fullReads]).toEqual([
      result,
      lists,
      Math.ceil(lists / 2),
    ]);
  },
);
