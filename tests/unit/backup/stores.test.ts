/** Tests how a store is selected when a target contains backups of several stores. */
import { expect, test } from "bun:test";
import { backupFileName, parseBackupFileName } from "../../../src/backup/backup-file.ts";
import {
  catalogsOf,
  chooseCatalog,
  lastSuccessor,
  parseStoreWord,
} from "../../../src/backup/stores.ts";
import { KnownFiles } from "../../../src/backup/writing/known-files.ts";
import { revision } from "../../../src/base/ids.ts";
import { removedFiles } from "./removed-files.ts";

/**
 * Builds catalogs from a compact notation. `2<1@30` is a full copy of store 2, the successor of
 * store 1, at revision 30 and time 30. `+` marks a change file, and `^` marks an upgraded store.
 */
const catalogs = (text: string) =>
  catalogsOf(
    text.split(" ").map((word) => {
      const [, id, parent, upgraded, at, changes] = /^(\d)(?:<(\d))?(\^)?@(\d+)(\+)?$/.exec(word)!;
      const owner = {
        id: Number(id),
        parent: parent ? Number(parent) : null,
        isUpgraded: !!upgraded,
      };
      const [to, timeMs] = [revision(Number(at)), Number(at)];
      const name = backupFileName({
        kind: changes ? "changes" : "full",
        from: to,
        to,
        timeMs,
        owner,
      });
      return { name, bytes: 1 };
    }),
  );

function outcome(choose: () => { owner: { id: number } } | null): unknown {
  try {
    return choose()?.owner.id ?? null;
  } catch (error) {
    return (error as { details: { code: string } }).details.code;
  }
}

test.each([
  ["", 0, null, false],
  [".00000000002a", 42, null, false],
  [".00000000002a-upgraded", 42, null, true],
  [".00000000002a-from-000000000007", 42, 7, false],
  [".00000000002a-from-000000000000", 42, 0, false],
])("the owner is parsed from a file name that contains %j", (part, id, parent, isUpgraded) => {
  const name = `000000000000042.20260301T120000.000Z${part}.full`;
  expect(parseBackupFileName(name)?.owner).toEqual({ id, parent, isUpgraded });
});

test.each([
  ["1@10", {}, 1],
  ["1@1 2@10", {}, 2],
  ["1@1", {}, 1],
  ["1@1 2@1 3@1", {}, 3],
  ["1^@20 0@20", {}, 1],
  ["1^@10 1^@30 1^@15 0@20", {}, 1],
  ["2@10 1^@20", {}, "several-stores"],
  ["3@30 1@10 2@20", { moment: { kind: "time", timeMs: 9 } }, 1],
  ["1@10 2@20 2@40 3@30", { moment: { kind: "revision", revision: 40 } }, 2],
  ["1@10 2@20 2@40 3@30", { moment: { kind: "revision", revision: 25 } }, 2],
  ["1@10 2@20 2@40 3@30", { moment: { kind: "revision", revision: 30 } }, 3],
  ["0@10 1^@20 1@30", {}, 1],
  ["0@10 1^@20 0@30", {}, "several-stores"],
  ["0@10 1@20", {}, "several-stores"],
  ["0@10 1@20", { store: 0 }, 0],
  ["1@10 2<1@20", {}, "several-stores"],
  ["1@10 2<1@20", { store: 2 }, 2],
  ["1@10 2<1@20", { store: 3 }, "not-in-backup"],
  ["1@10 2<1@20", { moment: { kind: "time", timeMs: 19 } }, 1],
  ["1@10 2<1@20", { moment: { kind: "time", timeMs: 20 } }, 2],
  ["1@10 2<1@20", { moment: { kind: "time", timeMs: 9 } }, 1],
  ["1@10 2<1@20", { moment: { kind: "time", timeMs: 21 } }, 2],
  ["1@10 2<1@20 2<1@22 1@30", { moment: { kind: "time", timeMs: 25 } }, 1],
  ["1@10 2<1@20 2<1@22 1@30", { moment: { kind: "time", timeMs: 21 } }, "several-stores"],
  ["1@10 2@10", { moment: { kind: "revision", revision: 10 } }, "several-stores"],
  ["1@10 2<1@20", { moment: { kind: "revision", revision: 10 } }, 1],
  ["1@10 2<1@20", { moment: { kind: "revision", revision: 20 } }, 2],
  ["1@10 2<1@20", { moment: { kind: "revision", revision: 15 } }, 1],
] as [string, object, unknown][])(
  "given the files %s, the store selection for %j results in %p",
  (files, choice, expected) => {
    expect(outcome(() => chooseCatalog(catalogs(files), { location: "t", ...choice }))).toBe(
      expected,
    );
  },
);

test.each([
  ["1@1", null],
  ["1@10 2<1@20 3<2@30", 3],
  ["0@10 2<0@20", 2],
  ["0@10 1^@15 2<0@20", 2],
  ["1@10 2<1@20+", 1],
  ["1@10 2<1@20+ 3<1@30", 3],
  ["1@10+", 1],
  ["1@10 2<1@10", 2],
  ["1@10 2<0@20", "several-stores"],
  ["1^@10 2<3@20", "several-stores"],
  ["1@10 2<1@20 1@21+", "several-stores"],
  ["1@10 2<1@20 3<1@30", "several-stores"],
  ["1@10 2@20", "several-stores"],
])(
  "given the files %s, selecting the latest store results in %p for an application, and a restore follows the same rule",
  (files, expected) => {
    const choice = { location: "t", moment: { kind: "latest" } } as const;
    // Unlike an application, a restore also accepts a store that has never had a key.
    expect(outcome(() => chooseCatalog(catalogs(files), choice))).toBe(expected ?? 1);
    expect(outcome(() => lastSuccessor(catalogs(files), "t"))).toBe(expected);
  },
);

// In every row, the store being backed up is store 9.
test.each([
  ["1@10 1@11+ 9<1@20", 20, "1@10 1@11"],
  ["1@10 1@11+ 9<1@20", 19, ""],
  ["1@10 1@12 9<1@20", 19, "1@10"],
  ["1@10 9<1@20+", 30, ""],
  ["1@10 2<1@20 9<2@30", 25, "1@10"],
  ["1@10 2<1@20 9<2@30", 30, "1@10 2@20"],
  ["0@10 1^@15 9<1@20", 20, "0@10 1@15"],
  ["0@10 9<0@20", 20, "0@10"],
  ["1@10 2<1@12 3<2@14+ 9<1@20", 20, "3@14 2@12 1@10"],
  ["1@10 2<1@20 9<1@20 9<1@30", 20, "2@20 1@10"],
  ["1@10 1@11+ 1@12 9<1@20 9<1@21", 30, "1@10 1@11 1@12"],
  ["3@5 1@10 9<1@20", 20, "1@10"],
  ["1<2@10 2<1@10 9<1@20", 20, "2@10 1@10"],
  // In these rows, a store is unrelated, is newer, or has kept running alongside store 9.
  ["1@10 9@20", 30, ""],
  ["9@10 1<9@20", 30, ""],
  ["1@10 1@12 9<1@20 1@21+", 30, ""],
  ["1@10 9<1@20 2<1@21", 30, "1@10"],
])(
  "given the files %s and a retention cutoff at time %d, the obsolete files are [%s]",
  async (files, cutoffMs, expected) => {
    const all = catalogs(files);
    const own = all.find(({ owner }) => owner.id === 9)!;
    const others = all.filter((catalog) => catalog !== own);
    const obsolete = (await removedFiles(own, others, cutoffMs)).filter(
      ({ owner }) => owner.id !== 9,
    );
    expect(obsolete.map(({ owner, to }) => `${owner!.id}@${to}`).join(" ")).toBe(expected);
  },
);

test('--store accepts a store ID or "unnamed"', () => {
  const words = ["00000000002A", "unnamed", "2a", "00000000002ab", ""];
  expect(words.map(parseStoreWord)).toEqual([42, 0, null, null, null]);
});

test.each([
  ["1@10 1@11+ 1@12+", 1, 10],
  ["1@10 1@11+ 1@12+", 0, undefined],
  ["1@10 1@12 1@11+ 1@12+ 1@13+", 0, 13],
  ["1@10 1@12 1@11+ 1@12+ 1@13+", 1, 11],
  ["1@10 1@12 1@11+ 1@12+ 1@13+", 2, 13],
  ["1@10 1@12 1@11+ 1@12+ 1@13+", 3, 13],
  ["1@10 1@12 1@11+ 1@12+ 1@13+", 4, 12],
])(
  "given the files %s with file %d damaged, the latest restorable revision is %p",
  (files, at, expected) => {
    const [catalog] = catalogs(files);
    const known = new KnownFiles(catalog!);
    known.onDamaged(catalog!.files[at]!.name);
    expect<unknown>(known.catalog.spans().at(-1)?.to).toBe(expected);
  },
);

test("selection errors list the stores in the target", async () => {
  const all = catalogs("1@10 1@20 1@30 2<5@40+");
  const reason =
    "store 000000000001: revisions 10 to 30 (1970-01-01T00:00:00.010Z to 1970-01-01T00:00:00.030Z); store 000000000002, successor of 000000000005: no full copy";
  const several = { message: "t contains backups of 2 stores", reason };
  const unknown = {
    message: "t contains no backup of store unnamed",
    suggestions: ["check the path and --store"],
  };
  for (const [choose, details] of [
    [
      () => chooseCatalog(all, { location: "t" }),
      { ...several, suggestions: ["choose one with --store ID"] },
    ],
    [
      () => lastSuccessor(all, "t"),
      { ...several, suggestions: [expect.stringContaining("move the other stores' files")] },
    ],
    [
      () => chooseCatalog(all, { location: "t", store: 0 }),
      { ...unknown, reason: `it contains ${reason}` },
    ],
    [
      () => chooseCatalog([], { location: "t", store: 0 }),
      { reason: "it contains no backup files" },
    ],
  ])
    await expect(Promise.try(choose)).rejects.toMatchObject({ details });
});
