/**
 * Tests every error that stops a node or prevents it from starting. Each error must have the right
 * code, mention the relevant facts and have no missing parts. The CLI and an embedded node must
 * show the same advice.
 */
import { expect, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { toBoatError } from "../../../src/embedded/errors.ts";
import * as replica from "../../../src/replica/errors.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import * as storage from "../../../src/storage/errors.ts";

const place = { folder: "/d", node: 2 };
const known = { segment: 4, bytes: 900 };
const diskError = (code: string, file = "f.log") =>
  Object.assign(Object.create(DiskError.prototype), { code, file, message: `it says ${code}` });

function openFailed(code: string) {
  try {
    storage.withOpenErrors(place, () => {
      throw diskError(code);
    });
  } catch (error) {
    return error;
  }
}

const unreadable = (problem: object) =>
  storage.unreadableJournalError("/d/node2.log", { offset: 77, ...problem }, "entries 1 to 5");
const damaged = (proof: object) => unreadable({ kind: "damaged", reason: "checksum", proof });
const first = damaged({ kind: "closed" });
const repairFailed = (...reasons: string[]) =>
  replica.repairFailedError(first, {
    salvage: { identity: { node: 2 }, log: { missingCount: 0, base: { index: 40 } } },
    reasons: new Map(reasons.map((reason, at) => [at + 3, reason])),
  });
const snapshot = (reason: string) =>
  storage.unreadableSnapshotError(place, "s.snap", { offset: 77, reason });
const mismatch = (node: number) =>
  storage.identityMismatchError(place, { node: 2, cluster: 0xaa }, { node, cluster: 0xbb });

const each = (names: string, toCase) => names.split(/\s+/).map(toCase);
const replace = "cluster replace 2";
const damagedAt = "/d/node2.log is damaged at byte 77";

/**
 * Each case has the error, its code and exit code, and the strings or patterns that its text must
 * contain.
 */
const cases = [
  [
    first,
    "log-damaged 6",
    damagedAt,
    "before it: entries 1 to 5",
    "--repair",
    "older copy: it lacks votes",
    "before it was closed",
  ],
  [damaged({ kind: "header" }), "log-damaged 6", "got its name"],
  [
    damaged({ kind: "batch-header", batchHeader: { offset: 300, durableOffset: 200 } }),
    "log-damaged 6",
    "at byte 300",
    "before byte 200 was durable",
  ],
  [unreadable({ kind: "torn-write", reason: "truncated" }), "log-damaged 6", "an unfinished write"],
  ...each("truncated no-record checksum unknown-kind unknown-version malformed", (reason) => [
    unreadable({ kind: "incompatible", reason }),
    "log-incompatible 6",
    "cannot read /d/node2.log from byte 77",
    "or a newer one",
  ]),
  ...each("segment-missing other-identity chain-broken header-mismatch", (reason) => [
    unreadable({ kind: "segment-order", reason }),
    "log-damaged 6",
    "previous file",
  ]),
  ...each(
    `entry-gap committed-entry-replaced entry-term-decreases entry-of-unknown-term term-decreases vote-changed commit-decreases
    snapshot-decreases snapshot-of-unknown-entry batch-header-mismatch commit-of-unknown-entry gap-too-long`,
    (inconsistency) => [
      unreadable({ kind: "inconsistent", inconsistency }),
      "log-damaged 6",
      damagedAt,
    ],
  ),
  ...Object.keys(storage.unrecoverableReasons).map((reason) => [
    storage.unrecoverableJournalError(first, { node: 2, reason }),
    "log-damaged 6",
    damagedAt,
    "entries 1 to 5; repair is not possible",
    "--repair",
    replace,
  ]),
  [
    snapshot("missing"),
    "snapshot-damaged 6",
    "/d/s.snap is missing",
    "leave node 2 stopped",
    "inspect --verify /d/node2.log",
  ],
  ...each("truncated trailing-data checksum malformed id-mismatch", (reason) => [
    snapshot(reason),
    "snapshot-damaged 6",
    "/d/s.snap is not valid from byte 77",
    "restore the file",
  ]),
  ...each("unknown-version unknown-section", (reason) => [
    snapshot(reason),
    "snapshot-incompatible 6",
    "or a newer one",
  ]),
  [
    storage.activeSegmentMissingError(place, "node2.log"),
    "log-damaged 6",
    "/d/node2.log is missing",
    "leave node 2 stopped",
  ],
  [
    mismatch(2),
    "wrong-folder 6",
    "/d/node2.log does not belong",
    /cluster 0*bb, not to 0*aa/,
    /--cluster-id 0*bb/,
  ],
  [mismatch(3), "wrong-folder 6", "to node 3, not to node 2", /^(?!.*--cluster-id).*--data/s],
  [
    storage.copiedJournalError(place, null),
    "journal-copied 6",
    "node2.log may be a copy",
    "node2.location-",
    "node 2 may have voted",
    replace,
    "--accept-copied-data",
  ],
  [
    storage.copiedJournalError(place, {}),
    "journal-copied 6",
    "node2.log is a copy",
    "restored from a backup",
  ],
  [
    storage.rolledBackJournalError(place, { end: { segment: 3, bytes: 70 }, known }),
    "journal-rolled-back 6",
    "/d/node2.log",
    "byte 70 of segment 3",
    "byte 900 of segment 4",
    replace,
  ],
  [
    storage.damagedEndError(place, { offset: 77, known }),
    "log-damaged 6",
    damagedAt,
    "up to byte 900",
    "where the log ended",
    replace,
  ],
  ...each("disk-full permission", (code) => [
    openFailed(code),
    `${code} 7`,
    "journal in /d",
    `it says ${code}`,
  ]),
  ...each("too-many-files missing exists io", (code) => [
    openFailed(code),
    "disk-failed 7",
    `it says ${code}`,
  ]),
  [
    replica.diskFailedError(diskError("disk-full")),
    "disk-full 7",
    "cannot write f.log",
    "free some space",
  ],
  [
    replica.diskFailedError(diskError("io", "")),
    "disk-failed 7",
    "cannot write the data folder",
    "it says io",
  ],
  [
    replica.receivedSnapshotError("s.snap", { offset: 77, reason: "checksum" }),
    "disk-failed 7",
    "s.snap",
    "byte 77 (checksum)",
    "--repair",
  ],
  [
    replica.storeDivergedError(2, { index: 40, peer: 3, theirs: 0xaa, ours: 0xbb }),
    "store-diverged 6",
    "node 3 after entry 40",
    /bb on node 2 and \w*aa on node 3/,
    "possible causes",
    "inspect --diff node3.log node2.log",
    "inspect --at 40 node2.log",
    "cluster restart 2",
  ],
  [
    replica.releaseTooOldError(2, { level: 9, supportedLevel: 3 }),
    "release-too-old 6",
    "is at feature level 9",
    "up to 3",
    "cluster status",
  ],
  [
    replica.releaseTooOldError(2, { level: null, supportedLevel: 3 }),
    "release-too-old 6",
    "is at a higher feature level",
  ],
  [
    replica.unknownCommandError(2, { index: 40, level: 3 }),
    "unknown-command 6",
    "node 2 cannot apply entry 40",
    "level 3",
    "inspect --verify node2.log",
  ],
  [
    repairFailed(),
    "journal-unrepairable 6",
    damagedAt,
    "before entry 41: there is no other node",
    /^(?!.*cluster replace)/s,
  ],
  [
    repairFailed("lagging", "damaged", "compacted", "other-snapshot"),
    "journal-unrepairable 6",
    /node 3 has [^,]+, node 4 has [^,]+, node 5 has [^,]+, node 6 has \w/,
    replace,
    "cluster recover --dry-run",
  ],
];

/**
 * Matches a complete phrase: not empty, and with no sign of a missing value, such as "undefined" or
 * a double space.
 */
const phrase = /^(?!.*(undefined|null|NaN|\[object| {2}| [,;:]|\(\)))[\w/].* .*[\w)/]$/;

function linesOf({ message, reason, effect, suggestions }): string[] {
  const advice = suggestions.flatMap((one) => {
    if (typeof one === "string") return [one];
    if ("commandLine" in one) return [one.commandLine];
    const { purpose, command, dataFiles = [], args = [] } = one;
    return [
      [command, ...dataFiles, ...args].join(" "),
      ...(purpose === undefined ? [] : [purpose]),
    ];
  });
  return [message, reason, effect, ...advice];
}

test.each(cases.map(([error, codes, ...parts]) => [error.message, error, codes, parts]))(
  "%s",
  (_, error, codes, parts) => {
    expect(error).toBeInstanceOf(OperatorError);
    const { code, exitCode, suggestions } = error.details;
    expect(`${code} ${exitCode}`).toBe(codes);
    expect(suggestions.length).toBeGreaterThan(0);
    const lines = linesOf(error.details);
    for (const line of lines) expect(line).toMatch(phrase);
    for (const part of parts) expect(lines.join("\n")).toMatch(part);

    const embedded = toBoatError({ kind: "operator", details: error.details }, "/d");
    expect(embedded).toMatchObject({ code, applied: "no" });
    const [head, ...advice] = embedded.message.split("\n  - ");
    expect(head).toStartWith(`${error.details.message}: `);
    expect(advice).toHaveLength(suggestions.length);
    // The embedded `open` has no command-line flags, so only a suggested CLI command may mention
    // `--data`.
    for (const line of advice)
      expect(line.replace(/(rusty-boat cluster .*) --data \/d$/, "$1")).toMatch(
        /^(?!.*(undefined|cluster replace|--(data|repair|cluster-id|accept)| node\d\.log))\w.* /,
      );
  },
);

test("different causes have different messages", () => {
  expect(new Set(cases.map(([error]) => error.message)).size).toBe(cases.length);
});
