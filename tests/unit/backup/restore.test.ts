/**
 * Tests the logic of a restore: the restore mark, the order of writes, the quota check and the
 * error messages.
 */
import { expect, spyOn, test } from "bun:test";
import { KeyCopy } from "../../../src/backup/key-copy.ts";
import * as load from "../../../src/backup/load.ts";
import * as plans from "../../../src/backup/restore/access.ts";
import * as fits from "../../../src/backup/restore/fit.ts";
import { abandonRestore, restoreBackup } from "../../../src/backup/restore/restore.ts";
import { AccessReader } from "../../../src/backup/saved-access.ts";
import { BackupSource } from "../../../src/backup/source.ts";
import { formatBytes } from "../../../src/base/byte-size.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import * as spaces from "../../../src/diagnostics/reports/cluster-space.ts";
import {
  attachedKeyBytes,
  itemBytesBy,
  leaseBytes,
  sizeRulesAt,
} from "../../../src/operations/sizes/size-rules.ts";

const version = (key, value = "v", fields = {}) => ({
  key,
  value: encodeUtf8(value),
  revision: 5,
  created: 5,
  version: 1,
  lease: 0,
  ...fields,
});
const markOf = (fields = {}) => ({
  target: "place",
  store: 7,
  revision: 10,
  at: null,
  overwrites: false,
  relation: "other",
  ...fields,
});
const marked = (fields = {}) => ({ restoreMark: JSON.stringify(markOf(fields)) });

/**
 * Runs a restore against a fake cluster. By default, the backup contains store 7 of cluster 3 up to
 * revision 10. `given.on` can override the store's replies.
 */
async function restore(given = {}, options = {}) {
  const { saved = [version("a")], current = [], space = null, level = 8 } = given;
  const identity = { id: 9, parent: null, unnamedUntil: 0, restoreMark: null, ...given.identity };
  const { store = 7, revision = 20 } = given;
  const seen = { writes: [], warned: [], progress: {}, begin: null, end: null, moment: null };
  using _load = spyOn(load, "loadBackup").mockImplementation(async (_, { moment, onProgress }) => {
    const copy = new KeyCopy();
    copy.revision = 10;
    copy.ttls.set(4, 1000);
    for (const item of saved) copy.add(item);
    seen.moment = moment;
    onProgress(1, 2);
    const fields = { cluster: 3, leadMs: 0, timeMs: 99, lastRevision: 10, warning: null };
    return { copy, store, plainFile: null, ...fields, ...given.loaded };
  });
  const access = { isAuthEnabled: false, isComplete: true, roles: [], users: [], keys: [] };
  using _access = spyOn(load, "loadAccess").mockResolvedValue(access);
  using _read = spyOn(AccessReader.prototype, "read").mockResolvedValue(access);
  using _key = spyOn(BackupSource.prototype, "hasNamedKey").mockResolvedValue(false);
  using _space = spyOn(spaces, "clusterSpace").mockReturnValue(space);
  using _statuses = spyOn(BackupSource.prototype, "statuses").mockResolvedValue([{ level }]);
  using _id = spyOn(BackupSource.prototype, "clusterId").mockResolvedValue(given.cluster ?? 3);
  function answer(operation) {
    const { kind } = operation;
    if (kind === "list") return { kind: "listed", items: current, revision, continueAfter: null };
    if (kind === "leases")
      return { kind: "leases-listed", items: given.leases ?? [], hasMore: false };
    if (kind === "time") return { kind, unixMs: 5000, realTime: 5000 };
    if (kind === "jump") return { kind: "jumped" };
    if (kind === "restore-begin") seen.begin = operation;
    if (kind === "restore-end") seen.end = operation;
    if (kind === "identity" || kind.startsWith("restore-")) return { kind: "identity", identity };
    seen.writes.push((operation.success ?? [operation]).map((one) => `${one.kind} ${one.key}`));
    return { kind: "transacted", branch: "then", revision: 30 };
  }
  const connection = {
    client: { now: 0 },
    send: async ({ operation, onBehalfOf }) => ({
      kind: "committed",
      reply: given.on?.(operation, onBehalfOf) ?? answer(operation),
    }),
  };
  const outcome = await (given.call ?? restoreBackup)({
    connection,
    target: { location: "place", list: async () => ({ owner: { id: store } }) },
    onWarning: (warning) => seen.warned.push(warning),
    onProgress: ({ stage, bytes }) => Object.assign(seen.progress, { [stage]: bytes }),
    ...options,
  }).then(
    (result) => ({ result }),
    (error) => ({ error: error.details ?? error }),
  );
  return { ...seen, ...outcome, mark: seen.begin && JSON.parse(seen.begin.mark) };
}

const overwrites = { overwrites: true };
const counts = (added, changed, deleted, unchanged) => ({ added, changed, deleted, unchanged });
const both = {
  saved: [version("a"), version("b", "long"), version("d")],
  current: [version("b"), version("c"), version("d")],
};

test("an empty store becomes the successor of the saved one", async () => {
  expect(await restore({ loaded: { warning: "older" } })).toMatchObject({
    result: { revision: 10, timeMs: 99, counts: counts(1, 0, 0, 0), warnings: ["older"] },
    begin: { successor: { parent: 7 }, replaces: undefined },
    mark: { target: "place", store: 7, revision: 10, at: null, overwrites: false },
    writes: [["put a"]],
    warned: ["older"],
    progress: { read: 1, restored: 2 },
  });
});

test("restoring into a non-empty store requires --overwrite, and deletes keys before adding any", async () => {
  expect((await restore(both, { choiceFlags: { at: "4" } })).error).toEqual({
    code: "cluster-not-empty",
    message: "cannot restore all keys into a cluster that is not empty",
    reason: "the restore would delete every key that is not in the backup",
    suggestions: [
      {
        purpose: "preview the changes",
        command: "cluster restore",
        args: ["place"],
        options: { at: "4", "dry-run": true },
      },
      "restore some keys with --prefix, or all keys with --overwrite",
    ],
    exitCode: 1,
    effect: "nothing was written",
  });
  expect(await restore(both, overwrites)).toMatchObject({
    result: { counts: counts(1, 1, 1, 1), warnings: [] },
    begin: { successor: null },
    end: { parent: 7 },
    mark: markOf(overwrites),
    writes: [["delete c"], ["put a", "put b"]],
    progress: { read: 1, compared: 9, restored: 9 },
  });
});

test("a dry run shows the differences except for lock keys, even while another restore is unfinished", async () => {
  const shown = [];
  const dryRun = ({ kind, version }) => shown.push(`${kind} ${version.key}`);
  const current = [...both.current, version("lock/x/000000000001", "", { lease: 4 })];
  const identity = marked({ store: 8 });
  expect(await restore({ ...both, current, identity }, { dryRun })).toMatchObject({
    result: { counts: counts(1, 1, 1, 1) },
    begin: null,
    writes: [],
    warned: ['the restore skips 1 key of locks, which belong to running processes: lock "x"'],
    progress: { read: 1, compared: 9 },
  });
  expect(shown).toEqual(["added a", "changed b", "deleted c"]);
});

test("a changed key is deleted if its saved TTL has expired", async () => {
  const saved = [version("a", "old", { lease: 4, expiresAt: 5000 })];
  expect(await restore({ saved, current: [version("a")] }, overwrites)).toMatchObject({
    result: { counts: counts(0, 0, 1, 0) },
    writes: [["delete a"]],
    warned: [expect.stringMatching(/^the restore skips 1 key whose TTL has expired: .?a.?$/)],
  });
});

test.each([
  ["own", { identity: { id: 7 } }],
  ["own", { identity: { parent: 7 } }],
  ["other", { identity: { parent: 8 } }],
  ["other", { identity: { parent: 7, unnamedUntil: 3 } }],
  ["own", { store: 0, identity: { unnamedUntil: 2 }, revision: 10 }],
  ["other", { store: 0, identity: { unnamedUntil: 2 }, revision: 9 }],
  ["other", { store: 0, identity: { unnamedUntil: 2 }, cluster: 4 }],
  ["other", { store: 0, identity: { unnamedUntil: 2 }, revision: 1, loaded: { lastRevision: 1 } }],
  ["other", { store: 0, identity: { unnamedUntil: 1 } }],
])('the store\'s relation to the backup is "%s" for %j', async (relation, given) => {
  const { mark, end } = await restore({ ...both, ...given }, overwrites);
  expect([mark.relation, "parent" in end]).toEqual([relation, relation === "other"]);
});

test("rerunning an interrupted restore finishes the marked revision and keeps what clients have written", async () => {
  const given = { ...both, identity: marked(), loaded: { lastRevision: 12 } };
  expect(await restore(given)).toMatchObject({
    moment: { kind: "revision", revision: 10 },
    result: { counts: counts(1, 0, 0, 3) },
    writes: [["put a"]],
    begin: { mark: marked().restoreMark, replaces: marked().restoreMark, successor: null },
    warned: [
      "this finishes the restore of revision 10; the backup has since reached revision 12, which you can restore afterwards with --overwrite",
      "the restore skipped 2 keys that clients wrote in the meantime",
    ],
  });
  expect(await restore({ ...given, identity: marked({ ...overwrites, at: "10" }) })).toMatchObject({
    moment: { kind: "revision", revision: 10 },
    result: { counts: counts(1, 1, 1, 1), warnings: [] },
  });
  expect((await restore(given, overwrites)).moment).toEqual({ kind: "latest" });
  const moment = { kind: "time", timeMs: 50 };
  expect(await restore(given, { moment, ...overwrites })).toMatchObject({
    moment,
    mark: { at: "@50" },
  });
  const repeated = await restore({ identity: marked({ at: "@50" }) }, { moment });
  expect(repeated).toMatchObject({ moment: { revision: 10 }, begin: { successor: null } });
});

test("the mark of another restore blocks this restore, unless the mark is replaced or abandoned", async () => {
  const instead =
    "to restore all keys from a different point in time or backup instead: --overwrite";
  const { error } = await restore({ identity: marked({ revision: 9 }) });
  expect(error.message).toBe("cannot start another restore");
  expect(error.suggestions.slice(2)).toEqual([
    "if the target has several stores, finish it with --store 000000000007",
    instead,
  ]);
  const identity = { restoreMark: "foreign" };
  expect((await restore({ identity })).error.suggestions.slice(2)).toEqual([instead]);
  expect((await restore({ identity }, overwrites)).begin.replaces).toBe("foreign");
  const codeOf = async (...given) => (await restore(...given)).error?.code;
  expect([
    await codeOf({ identity: marked() }, { prefix: "a" }),
    await codeOf({ store: 0, identity: marked({ store: 0, target: "elsewhere" }) }),
    await codeOf({ store: 0, identity: marked({ store: 0 }) }),
    await codeOf({ identity: marked({ target: "elsewhere" }) }),
  ]).toEqual(["restore-incomplete", "restore-incomplete", undefined, undefined]);
  expect(await restore({ identity, call: abandonRestore })).toMatchObject({
    result: "foreign",
    end: { mark: "foreign" },
  });
  expect(await restore({ call: abandonRestore })).toMatchObject({ result: null, end: null });
});

test("a restore is rejected if the store gains a key or a restore mark just before it begins", async () => {
  const refusing = (restoreMark) => ({
    loaded: { warning: "older" },
    on: ({ successor }) =>
      successor ? { kind: "restore-refused", identity: { restoreMark } } : null,
  });
  expect((await restore(refusing(null))).error.code).toBe("cluster-not-empty");
  expect((await restore(refusing("x"), overwrites)).error.code).toBe("restore-incomplete");
  expect(await restore(refusing(null), overwrites)).toMatchObject({
    writes: [["put a"]],
    warned: ["older"],
  });
});

test("the quota check counts keys, TTLs and leases, minus the keys that are replaced", async () => {
  using _held = spyOn(fits, "couldHaveHeld").mockReturnValue(false);
  const saved = [version("a", "v", { lease: 4 }), version("b", "v", { lease: 4 })];
  const keys = 2 * itemBytesBy(sizeRulesAt(8), 1, 1);
  const within = (quotaBytes, given = {}, options = overwrites) =>
    restore(
      {
        saved,
        space: {
          usedBytes: 900,
          quotaBytes,
          quota: { memoryBytes: 1 << 20, diskBytes: quotaBytes },
          resource: "disk",
        },
        ...given,
      },
      options,
    );
  for (const [needed, given] of [
    [900 + keys + 160, {}],
    [900 + keys / 2 + 160, { current: [version("c")] }],
  ]) {
    expect((await within(needed, given)).result.warnings).toEqual([]);
    expect((await within(needed - 1, given)).error.code).toBe("store-full");
  }
  const same = { saved: [version("a")], current: [version("c")] };
  expect((await within(1, same)).result.warnings).toEqual([]);
  const reason = `the store would take ${formatBytes(1060 + keys)}, but the nodes' disk allows only ${formatBytes(5)}`;
  expect((await within(5)).error).toEqual({
    code: "store-full",
    message: "the restore does not fit into the quota",
    reason,
    suggestions: [
      { purpose: "see which node sets the quota", command: "cluster doctor" },
      {
        commandLine: "give the nodes more disk, or restore some keys with --prefix",
        embedded: expect.stringMatching(/^give the nodes more disk space.* --prefix PREFIX`$/),
      },
    ],
    exitCode: 1,
    effect: "nothing was written",
  });
  const warned = [`the restore does not fit: ${reason}`];
  expect(await within(5, {}, { dryRun() {} })).toMatchObject({ warned });
});

test("the quota check subtracts what the replaced keys of a lease cost", async () => {
  using _held = spyOn(fits, "couldHaveHeld").mockReturnValue(false);
  const current = [version("c", "v", { lease: 8 })];
  const usedBytes = itemBytesBy(sizeRulesAt(8), 1, 1) + attachedKeyBytes(1) + leaseBytes;
  const saved = [version("a", "v".repeat(1000))];
  const needed = itemBytesBy(sizeRulesAt(8), 1, 1000);
  const codeWithin = async (bytes) => {
    const space = { usedBytes, quotaBytes: bytes, quota: { memoryBytes: bytes, diskBytes: bytes } };
    return (await restore({ saved, current, space }, overwrites)).error?.code;
  };
  expect([await codeWithin(needed - 1), await codeWithin(needed)]).toEqual([
    "store-full",
    undefined,
  ]);
});

test("at level 6, the quota check counts on the index that dropping the data of jobs frees", async () => {
  const mib = 1 << 20;
  const breakdown = {
    storedBytes: 10 * mib,
    indexBytes: 4 * mib,
    droppableBytes: 8 * mib,
    droppableIndexBytes: 2 * mib,
  };
  const codeWithin = async (bytes) => {
    const space = { breakdown, quotaBytes: bytes, quota: { memoryBytes: bytes, diskBytes: bytes } };
    return (await restore({ space }, { prefix: "a" })).error?.code;
  };
  // Without any data, the keys take 2 MiB, and 1 MiB of the index is charged.
  expect([await codeWithin(3 * mib), await codeWithin(3.5 * mib)]).toEqual([
    "store-full",
    undefined,
  ]);
});

test("a failed restore reports how many keys were written and how to continue", async () => {
  const failing = (failed, given, options) => {
    const on = ({ key }) => (key === failed ? { kind: "compacted" } : null);
    return restore({ saved: both.saved, on, ...given }, { batchKeysMax: 1, ...options });
  };
  const finish = {
    commandLine:
      "run the restore again to finish it; until then, the store is unavailable to other clients and to backups",
    embedded:
      "call `open` again to finish it; until then, the store is unavailable to other clients and to backups",
  };
  const repeat = (flags) =>
    `run the command again with ${flags}; it writes only the differences, and deletes keys that are not in the backup`;
  for (const [failed, given, options, written, advice, isApplied] of [
    ["a", {}, {}, "0 keys", finish, true],
    ["a", {}, { prefix: "a" }, "0 keys", repeat("--at 10"), false],
  ]) {
    const { error, end } = await failing(failed, given, options);
    expect(error).toMatchObject({
      message: "the restore is incomplete: the restore has failed",
      reason: `the reply "compacted" does not belong to this request; ${written} written, possibly more`,
      suggestions: [advice, { command: "cluster status" }],
      effect: "the keys written so far remain",
    });
    expect([error.applied === "yes", end]).toEqual([isApplied, null]);
  }
});

test.each([
  [{}, ["list", "list", "restore-begin", "*access", "*jump", "*list", "*put", "*restore-end"]],
  [
    { identity: marked() },
    ["*list", "*list", "*restore-begin", "*access", "*jump", "*list", "*put", "*restore-end"],
  ],
])(
  "with %j, users are written before keys, and requests are tagged to bypass the restore mark while it is set",
  async (given, expected) => {
    const plan = { relation: "blank", groups: [[{}]], warnings: ["lost"], restored: "users" };
    using planned = spyOn(plans, "planAccess").mockResolvedValue(plan);
    const sent = [];
    function on({ kind }, caller) {
      if (kind !== "identity") sent.push(caller === undefined ? kind : `*${kind}`);
      return kind === "access" ? { kind, answer: { kind: "changed" } } : null;
    }
    const { result, mark } = await restore(
      { ...given, on },
      { onWarning: undefined, onProgress: undefined },
    );
    expect([sent, result]).toMatchObject([expected, { access: "users", warnings: ["lost"] }]);
    expect(planned.mock.calls[0][2].relation).toBe(given.identity ? "other" : "new");
    if (mark !== null) expect(mark.relation).toBe(given.identity ? "other" : "blank");
  },
);

test.each([
  [{ identity: { id: 7 } }, false],
  [{ store: 0, identity: { unnamedUntil: 2 } }, false],
  [{ identity: { unnamedUntil: 2 } }, true],
  [{ identity: { parent: 7 } }, true],
])("whether an empty store with %j gets a new ID: %p", async (given, isNew) => {
  expect((await restore(given)).begin.successor !== null).toBe(isNew);
});

test.each([
  [7, { lease: 4, expiresAt: 8000 }, { lease: 4, expiresAt: 9000 }, 1],
  [9, { lease: 4 }, { lease: 4 }, 0],
  [9, { lease: 4 }, {}, 0],
  [9, {}, { lease: 6 }, 0],
  [9, { lease: 4 }, { lease: 5, expiresAt: 9000 }, 1],
  [9, { lease: 4, expiresAt: 8000 }, { lease: 5 }, 1],
  [9, { lease: 4, expiresAt: 8000 }, { lease: 5, expiresAt: 9000 }, 0],
  [9, { lease: 4, expiresAt: 1 }, { lease: 5, expiresAt: 1 }, 1],
])(
  "in store %d, restoring a key with %j over a key with %j counts as %d unchanged",
  async (id, was, is, unchanged) => {
    const leases = [
      { lease: 5, ttlMs: 1000, origin: "put" },
      { lease: 6, ttlMs: 10_000, origin: "put" },
    ];
    const given = {
      saved: [version("a", "v", was)],
      current: [version("a", "v", is)],
      leases,
      identity: { id },
    };
    expect((await restore(given, { dryRun() {} })).result.counts).toEqual(
      counts(0, 1 - unchanged, 0, unchanged),
    );
  },
);

test("an expired key is not restored but can still be deleted, and an unknown TTL results in a warning", async () => {
  const expired = { lease: 4, expiresAt: 1 };
  const saved = [version("a", "v", expired), version("b", "v", { lease: 5 })];
  for (const options of [overwrites, { dryRun() {} }])
    expect(await restore({ saved, current: [version("c", "v", expired)] }, options)).toMatchObject({
      result: { counts: counts(1, 0, 1, 0) },
      writes: options.dryRun ? [] : [["delete c"], ["put b"]],
      warned: [
        expect.stringMatching(/is unknown.*"b"$/),
        expect.stringMatching(/has expired: "a"$/),
      ],
    });
});

const jobKey = "queue/q/:waiting/1";

test.each([
  [{ prefix: "q" }, 9, [jobKey, "queue/q/:import", "rate-limit/r"], 2],
  [{ prefix: "q", dryRun() {} }, 9, [], 2],
  [{ prefix: "q", dryRun() {} }, 7, [], 1],
  [overwrites, 9, [], 2],
])(
  "only a prefix restore protects existing queues and rate limits (case %#)",
  async (options, id, expected, count) => {
    for (const current of [[], [version(jobKey, "long")]]) {
      const guarded = [];
      function on({ success }) {
        if (success?.[0].kind !== "txn") return null;
        guarded.push(success.flatMap((step) => step.success.map(({ key }) => key)));
        return {
          kind: "transacted",
          revision: 30,
          replies: success.map(() => ({ branch: "then" })),
        };
      }
      const saved = [version(jobKey), version("rate-limit/r", "1:2", { lease: 4 })];
      const { result, writes } = await restore({ saved, current, on, identity: { id } }, options);
      expect([guarded.flat(), result.counts.added + result.counts.changed]).toEqual([
        expected,
        count,
      ]);
      expect(writes.flat().includes("delete queue/q/:import")).toBe(expected.length > 0);
    }
  },
);

test("a key that a client adds during the restore counts as unchanged", async () => {
  const on = ({ condition }) =>
    condition?.kind === "absent" ? { kind: "condition-failed" } : null;
  expect((await restore({ on })).result.counts).toEqual(counts(0, 0, 0, 1));
});

test.each([
  [{ kind: "latest", text: "now" }, null],
  [{ kind: "revision", revision: 10 }, "10"],
  [{ kind: "time", timeMs: 5, text: "1h ago" }, "1h ago"],
])(
  "the restore mark records the restore point %j as %p, and a rerun uses the marked revision",
  async (moment, at) => {
    const { mark } = await restore({}, { moment, ...overwrites });
    expect(mark.at).toBe(at);
    const repeated = await restore({ identity: marked(mark) }, { moment, ...overwrites });
    expect([repeated.moment, repeated.warned]).toEqual([{ kind: "revision", revision: 10 }, []]);
    if (at !== null)
      expect((await restore({ identity: marked() }, { moment })).moment).toBe(moment);
  },
);

test("an abort is propagated, with a warning if the restore has already begun", async () => {
  const stopping = new AbortController();
  const on = ({ kind }) => (kind === "jump" ? stopping.abort("why") : null);
  expect(
    await restore({ on }, { throwIfAborted: () => stopping.signal.throwIfAborted() }),
  ).toMatchObject({
    error: "why",
    progress: expect.not.objectContaining({ restored: 2 }),
    warned: [
      expect.stringMatching(
        /^the restore is incomplete: 0 keys written, possibly more; run the restore again/,
      ),
    ],
  });
});

test.each([restoreBackup, abandonRestore])(
  "an unexpected reply to a change of the restore mark is not retried (case %#)",
  async (call) => {
    let count = 0;
    const on = ({ mark }) => (mark !== undefined && count++ === 0 ? { kind: "compacted" } : null);
    expect((await restore({ on, call, identity: marked() }, overwrites)).error.message).toBe(
      "the restore has failed",
    );
  },
);

test.each([
  ["waiting_grouped/1", overwrites, true],
  ["waiting/1", overwrites, false],
  ["waiting_grouped/1", {}, false],
])(
  "whether restoring the job %s with %j rewrites the round-robin order of the groups: %p",
  async (job, options, isRepeated) => {
    const keys = ["group/a", "turn", "turn/a", "turn/same", job].map((path) => `queue/q/:${path}`);
    const saved = keys.map((key) => version(key));
    const given = {
      saved,
      current: [saved[3]],
      identity: marked(),
    };
    const { writes, error } = await restore(given, { ...options, batchKeysMax: 2 });
    const [a, b, c, , last] = keys.map((key) => `put ${key}`);
    expect([error, ...writes]).toEqual([
      undefined,
      [a, b],
      [c, last],
      ...(isRepeated ? [[a, b], [c]] : []),
    ]);
  },
);

test("a prefix restore frees space before it writes the keys of a queue", async () => {
  const saved = ["q", jobKey].map((key) => version(key));
  const current = saved.map(({ key }) => version(key, "long"));
  const writesWith = async (options) => {
    const order = [];
    function on({ kind, key, success = [{ kind, key }] }) {
      const steps = success.flatMap((step) => step.success ?? step);
      order.push(...steps.filter((step) => step.kind === "put").map((step) => step.key));
      const replies = success.map(() => ({ branch: "then" }));
      return success[0].kind === "txn" ? { kind: "transacted", revision: 30, replies } : null;
    }
    await restore({ saved, current, on }, options);
    return order;
  };
  expect((await writesWith({ prefix: "q" })).slice(0, 2)).toEqual(["q", jobKey]);
  expect(await writesWith(overwrites)).toEqual(["q", jobKey]);
});

test("a store that is already the saved store's successor is not given a parent again", async () => {
  const { end } = await restore({ identity: { ...marked(), parent: 7 } });
  expect(end).toEqual({ kind: "restore-end", mark: marked().restoreMark });
});

test("a second attempt does not repeat a warning", async () => {
  const on = ({ successor }) =>
    successor && { kind: "restore-refused", identity: { restoreMark: null } };
  const { warned } = await restore({ on, saved: [version("a", "v", { lease: 5 })] }, overwrites);
  expect(warned).toEqual([expect.stringContaining("is unknown")]);
});
