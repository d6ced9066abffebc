/**
 * Tests the decisions that `restoreIfEmpty` makes. The store, the backup target and the restore
 * itself are fakes.
 */
import { afterEach, expect, spyOn, test } from "bun:test";
import { Destination } from "../../../src/backup/destination.ts";
import * as restoring from "../../../src/backup/restore/restore.ts";
import { BackupSource } from "../../../src/backup/source.ts";
import * as stores from "../../../src/backup/stores.ts";
import { TargetError } from "../../../src/backup/target.ts";
import { exitCodes, OperatorError } from "../../../src/base/error.ts";
import { formatRestoreMark } from "../../../src/client/restore-mark.ts";
import { restoreIfEmpty } from "../../../src/embedded/backup/restore-if-empty.ts";
import * as checks from "../../../src/embedded/backup/store-check.ts";
import { noIdentity } from "../../../src/operations/identity.ts";
import { restoreStubs, stub, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const failure = (code: string, exitCode: number = exitCodes.negative) =>
  new OperatorError({ code, message: "", reason: `it is ${code}`, suggestions: [], exitCode });
const away = failure("unreachable", exitCodes.unreachable);
const identity = { ...noIdentity, id: 5 };
const saved = (id) => ({ isBlank: false, owner: { id, parent: null }, fulls: [] });
const restored = { revision: 7, timeMs: 0, counts: { added: 2, unchanged: 1 } };

/**
 * Runs `restoreIfEmpty` against a scripted store. Each check of the store takes `lookMs` and sees
 * the next item of `looks`, and the last item repeats.
 *
 * An item can set the store's `keys` and `revision`, a description of the backup data that the
 * store is missing (`lack`, or `lackOf` to derive it from the backed-up stores), the `identities` that successive reads return, or an `error`. If it
 * sets `isSilent`, the node does not report its status.
 */
async function run(looks, { lookMs = 0, restores = [restored], ...options } = {}) {
  const { hasPeers = false, isInCharge = true, isChecked = false } = options;
  const { list = async () => [saved(9)], status = { identity, revision: 1 } } = options;
  const { signal } = options.stopping ?? new AbortController();
  const time = stubTime();
  let now = 0;
  let look = {};
  const seen = { looks: 0, lists: 0, log: [], restoredAt: [] };
  const node = {
    access: () => ({}),
    isInCharge: () => isInCharge,
    async status() {
      now += lookMs;
      look = looks[Math.min(seen.looks++, looks.length - 1)];
      if (look.isSilent) return null;
      return status && { ...status, revision: look.revision ?? status.revision };
    },
  };
  const target = {
    location: "/backup",
    with: (view) => ({ ...target, ...view }),
    stores() {
      seen.lists += 1;
      return list(this);
    },
  };
  stub(performance, "now", () => now);
  using _identity = spyOn(BackupSource.prototype, "identity").mockImplementation(async () =>
    look.error ? Promise.reject(look.error) : { ...identity, ...look.identities?.shift() },
  );
  using _revision = spyOn(BackupSource.prototype, "currentRevision").mockImplementation(
    async () => look.revision ?? 1,
  );
  using _keys = spyOn(Destination.prototype, "expect").mockImplementation(async ({ limit }) => ({
    items: (look.keys ?? []).slice(0, limit).map((key) => ({ key })),
    continueAfter: null,
  }));
  using _lack = spyOn(checks, "explainMissingData").mockImplementation(
    async (_candidate, catalogs) => look.lackOf?.(catalogs) ?? look.lack ?? null,
  );
  using _last = spyOn(stores, "lastSuccessor").mockImplementation((all) => all.at(-1));
  using _restore = spyOn(restoring, "restoreBackup").mockImplementation(async (given) => {
    seen.restoredAt.push(now);
    const result = restores.shift();
    if (result instanceof Error) throw result;
    return typeof result === "function" ? result(given, (ms) => (now += ms)) : result;
  });
  const error = await time.finish(
    restoreIfEmpty({
      node,
      cluster: 1,
      hasPeers,
      folder: "/data",
      checked: { has: () => isChecked },
      target,
      signal,
      log: ({ level, message }) => seen.log.push(`${level}: ${message}`),
    }),
  );
  restoreStubs();
  expect(time.timerCount()).toBe(0);
  return { ...seen, error, waitedMs: time.now() };
}

const source = `store ${stores.storeWord(9)} in /backup`;
const result = `was restored from ${source}: 3 keys at revision 7 (1970-01-01T00:00:00.000Z)`;
const waits = (reason) => `warn: open is waiting because of \`restoreIfEmpty\`: ${reason}`;
const used = (keys) => ({ revision: 4, lack: "it lacks something", keys });

test("a restore logs its warnings, its progress every ten seconds, and its result", async () => {
  function restore({ target, onWarning, onProgress }, pass) {
    expect(target.store).toBe(9);
    onWarning("a warning");
    for (const [ms, bytes] of [
      [9999, 1],
      [1, 2],
      [9999, 3],
    ]) {
      pass(ms);
      onProgress({ stage: "read", bytes, totalBytes: 3 });
    }
    return restored;
  }
  expect((await run([{}], { restores: [restore] })).log).toEqual([
    `info: restoring ${source}`,
    "warn: a warning",
    "info: read 66% of the backup",
    `warn: the store was empty, and ${result}`,
  ]);
});

test("restoring over a store whose keys were all deleted drops its history and logs a warning", async () => {
  expect((await run([used([])])).log.at(-1)).toBe(
    `warn: the folder contained a different store whose keys had all been deleted; its history was dropped, and it ${result}`,
  );
});

test.each([
  [["a", "b", "c"], '"a", "b", "c"'],
  [["a", "b", "c", "d"], '"a", "b", "c" and more'],
])(
  "if the folder has a different store with the keys %j, the error lists them and nothing is restored",
  async (keys, named) => {
    const { error, restoredAt } = await run([used(keys)]);
    expect(restoredAt).toEqual([]);
    expect(error.details).toMatchObject({
      code: "backup-of-other-store",
      message: "/data is missing data from the backup in /backup",
      reason: `it lacks something. A restore would delete the keys in the folder (${named}), so nothing was changed`,
      suggestions: [
        expect.stringMatching(/^to restore the backup, stop the applications/),
        expect.stringContaining("the same `backup` and `restoreIfEmpty`"),
        expect.stringMatching(/^to keep this store instead/),
      ],
    });
    const { reason } = (await run([{ keys }])).error.details;
    expect(reason).toStartWith("the folder has a new store. A restore");
  },
);

test("if a different store contains only locks, and fewer than 100, they get 20 s to expire", async () => {
  const locks = (count) => Array.from({ length: count }, (_, at) => `lock/${at}/000000000001`);
  const held = await run([used(locks(99))], { lookMs: 10_000 });
  const reason = waits("the folder contains a different store whose locks are still held");
  expect(held).toMatchObject({ looks: 4, log: [reason, reason, reason], lists: 1 });
  expect(held.error.details.code).toBe("backup-of-other-store");
  expect((await run([used(locks(1)), used([])])).restoredAt).toEqual([0]);
  expect((await run([used(locks(100))])).looks).toBe(1);
  expect((await run([used([...locks(1), "key"])])).looks).toBe(1);
});

test("an instance that is not the leader takes over the restore after 15 s without a write", async () => {
  const looks = [used([]), used([]), { ...used([]), revision: 5 }];
  const { restoredAt, log } = await run(looks, { lookMs: 7500, isInCharge: false });
  const waiting = waits("another instance is restoring the store");
  expect([restoredAt, log.slice(0, 3)]).toEqual([
    [45_000],
    [waiting, waiting, `info: restoring ${source}`],
  ]);
});

test.each(["cluster-not-empty", "store-replaced", "outcome-unknown", "outcome-expired"])(
  "a restore that fails with %s is treated as a lost race, and the target is listed again",
  async (code) => {
    const seen = await run([{}, { revision: 4 }], { restores: [failure(code)] });
    expect(seen).toMatchObject({ error: undefined, lists: 2, restoredAt: [0] });
  },
);

test("any other error from the store or the restore is returned immediately", async () => {
  for (const error of [failure("not-permitted"), new RangeError()]) {
    expect((await run([{ error }])).error).toBe(error);
    expect((await run([{}], { restores: [error] })).error).toBe(error);
  }
});

test("`open` waits while the store is unreadable, and logs the reason", async () => {
  const looks = [{ error: away }, { error: failure("restore-incomplete") }, { revision: 4 }];
  expect(await run(looks, { lookMs: 10_000 })).toMatchObject({
    error: undefined,
    log: [waits("it is unreachable"), waits("it is restore-incomplete")],
  });
});

test.each([
  ["has files in the target", { identity, revision: 2 }, [saved(9), saved(5)], true],
  ["has no backup anywhere", { identity, revision: 2 }, [], true],
  ["once had no ID", { identity: { ...identity, unnamedUntil: 2 }, revision: 2 }, [saved(0)], true],
  [
    "always had an ID",
    { identity: { ...identity, unnamedUntil: 1 }, revision: 2 },
    [saved(0)],
    false,
  ],
  ["is not the one in the backup", { identity, revision: 2 }, [saved(9)], false],
  ["is new", { identity, revision: 1 }, [saved(5)], false],
  ["is being restored", { identity: { ...identity, restoreMark: "" }, revision: 2 }, [], false],
  ["does not respond", null, [saved(0)], false],
])(
  "without a leader, an instance opens only if its store is safe to use: the store %s",
  async (_, status, catalogs, opens) => {
    const stop = new RangeError();
    const options = { hasPeers: true, status, list: async () => catalogs };
    const { error } = await run([{ error: away }, { error: stop }], options);
    expect(error).toBe(opens ? undefined : stop);
  },
);

test("an empty backup causes a warning, unless the store has data and was already checked against that target", async () => {
  const list = async () => [{ ...saved(9), isBlank: true }];
  const log = ["warn: /backup contains no backup with keys, so there is nothing to restore"];
  expect((await run([{}], { list, isChecked: true })).log).toEqual(log);
  expect((await run([{ revision: 2 }], { list })).log).toEqual(log);
  expect((await run([{ revision: 2 }], { list, isChecked: true })).log).toEqual([]);
});

test("if the target is unreachable, a store opens only if it has data and was already checked against that target", async () => {
  const error = new Error();
  const list = () => Promise.reject(error);
  expect((await run([{ revision: 2 }], { list, isChecked: true })).error).toBeUndefined();
  expect((await run([{ revision: 2 }], { list })).error).toBe(error);
  expect((await run([{}], { list, isChecked: true })).error).toBe(error);
});

test.each([
  [
    formatRestoreMark({
      target: "t",
      store: 9,
      revision: 7,
      at: null,
      overwrites: false,
      relation: "new",
    }),
    { store: 9 },
    source,
  ],
  ["foreign", {}, "the backup in /backup"],
])("an interrupted restore with the mark %s is completed", async (restoreMark, view, from) => {
  function restore({ target }) {
    expect("store" in target ? { store: target.store } : {}).toStrictEqual(view);
    return restored;
  }
  const seen = await run([{ identities: [{ restoreMark }] }], { restores: [restore] });
  expect([seen.error, seen.lists, seen.log[0]]).toEqual([undefined, 0, `info: restoring ${from}`]);
});

test.each([{ id: 6 }, { restoreMark: "m" }])(
  "if the store's identity changes to %j while its keys are being read, they are attributed to another instance's restore",
  async (change) => {
    const looks = [
      { keys: ["a"], identities: [{}, change] },
      { revision: 4, identities: [{ id: 6 }] },
    ];
    expect(await run(looks, { lookMs: 10_000 })).toMatchObject({
      error: undefined,
      lists: 2,
      waitedMs: 100,
      log: [waits("another instance is restoring the store")],
    });
  },
);

test("time without a leader does not count toward a takeover, and a restore is retried if the cluster is unreachable", async () => {
  const options = { lookMs: 10_000, isInCharge: false, restores: [away, restored] };
  expect((await run([{}, { error: away }, {}], options)).restoredAt).toEqual([40_000, 50_000]);
});

test.each([
  [true, false, 5000],
  [true, true, 0],
  [false, true, 9000],
])(
  "listing a slow target is cut short only for a checked store (checked: %p, request retried: %p, wait: %d ms)",
  async (isChecked, retries, ms) => {
    const list = ({ signal, onRetry }) =>
      new Promise((resolve, reject) => {
        const timer = setTimeout(() => resolve([]), 9000);
        signal?.addEventListener("abort", () => reject(clearTimeout(timer)));
        if (retries) onRetry?.();
      });
    expect(await run([{ revision: 2 }], { list, isChecked })).toMatchObject({
      error: undefined,
      waitedMs: ms,
    });
  },
);

test("without a leader, a missing target folder means that there is no backup, but an unavailable target makes `open` wait", async () => {
  const [stop, bug] = ["stop", "bug"].map((text) => new Error(text));
  const [missing, down] = ["ENOENT", "EIO"].map((code) => new TargetError("list", "b", { code }));
  const errorWith = async (cause, hasPeers = true) =>
    (await run([{ error: away }, { error: stop }], { hasPeers, list: () => Promise.reject(cause) }))
      .error;
  expect(await errorWith(missing)).toBeUndefined();
  expect([await errorWith(missing, false), await errorWith(down), await errorWith(bug)]).toEqual([
    stop,
    stop,
    bug,
  ]);
});

test("without a leader, a store does not open if a restore has replaced it", async () => {
  stub(checks, "findReplacement", () => saved(9));
  const looks = [{ error: away, revision: 2 }, { error: "stop" }];
  expect((await run(looks, { hasPeers: true, list: async () => [saved(5)] })).error).toBe("stop");
});

test("an abort cancels a wait, a listing or a restore, and the abort reason is returned", async () => {
  const stopping = new AbortController();
  stopping.abort("why");
  for (const [looks, options] of [
    [[{ error: away }, { revision: 2 }], {}],
    [[{ revision: 2 }], { isChecked: true, list: () => Promise.reject(away) }],
    [[{}], { restores: [new Error("other")] }],
  ])
    expect((await run(looks, { ...options, stopping })).error).toBe("why");
});
