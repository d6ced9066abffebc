/**
 * Tests when `Backup` runs each of its steps and how it reacts to failures. The steps are stubs,
 * and time is simulated.
 */
import { afterEach, expect, mock, test } from "bun:test";
import { Backup, isClusterUnavailable } from "../../../src/backup/backup.ts";
import { TruncatedFileError } from "../../../src/backup/spool.ts";
import { RefusedError } from "../../../src/backup/storage.ts";
import { TargetError } from "../../../src/backup/target.ts";
import {
  NewStoreError,
  OlderStoreError,
  OtherStoreError,
} from "../../../src/backup/writing/ownership.ts";
import {
  RestoreMarkError,
  StoreBackup,
  StoreChangedError,
} from "../../../src/backup/writing/store-backup.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { errorTable } from "../../../src/client/failure.ts";
import { systemClock } from "../../../src/platform/system.ts";
import { restoreStubs, stub, stubTime, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const failure = (code) => new OperatorError({ code, message: code, reason: "", suggestions: [] });
const down = new TargetError("list", "b", new Error("down"));
const other = new OtherStoreError({ location: "b" }, "");
const stepNames = [
  "open",
  "fetch",
  "store",
  "saveAccess",
  "list",
  "removeObsolete",
  "verify",
  "writeFull",
];

/**
 * Creates a `Backup` with stubbed steps. For the first calls of each step, `plan` specifies a
 * duration, an error, or both. The returned `at` records the start times of each step.
 */
function create(plan = {}, fields = {}, { location = "b", ...options } = {}) {
  const time = stubTime();
  stub(Date, "now", time.now);
  const at = {};
  const events = [];
  const steps = {
    id: 7,
    fetched: 4,
    queuedBytes: 0,
    hasQueuedChanges: true,
    isCovered: true,
    isFullDue: false,
    catalog: { fulls: [1, 2, 3].map((timeMs) => ({ timeMs })) },
    restorable: () => ({ revision: 4, timeMs: time.now() - 30 }),
    neededFiles: () => [],
    [Symbol.dispose]() {},
    ...fields,
  };
  const results = { writeFull: { isFullDue: false }, store: { queuedBytes: 0 } };
  for (const name of stepNames) {
    at[name] = [];
    steps[name] = async (_, names) => {
      if (name === "verify") expect([...names]).toEqual(["file"]);
      const count = at[name].push(time.now());
      for (const part of [plan[name]?.[count - 1]].flat()) {
        if (part instanceof Error) throw part;
        if (part > 0) await time.sleep(part);
      }
      return Object.assign(steps, results[name]);
    };
  }
  const open = stub(StoreBackup, "open", steps.open);
  const stopping = new AbortController();
  const source = {
    throwIfAborted: () => stopping.signal.throwIfAborted(),
    reportStored: mock(async () => {}),
    identity: async () => ({ id: steps.id }),
    currentRevision: async () => 4,
  };
  const target = { location, with: () => target, removeUnfinished: mock() };
  const report = ({ kind, work, from }) => events.push(`${kind} ${work ?? from}`);
  const backup = new Backup({ source, target, report, ...options });
  async function follow(ms) {
    const ended = track(backup.follow());
    await time.advance(ms);
    return ended;
  }
  return { backup, steps, source, target, time, at, events, stopping, open, follow };
}

test("each step runs at its own interval, and an abort stores the changes fetched so far", async () => {
  const { follow, at, source, target, stopping, time, events } = create({ fetch: [30, 170] });
  const ended = await follow(4010);
  expect(at).toMatchObject({
    store: [0, 1000, 2000, 3000, 4000],
    list: [2000, 4000],
    removeObsolete: [0, 2000, 4000],
    writeFull: [],
  });
  expect([at.fetch.slice(0, 4), at.saveAccess.length]).toEqual([[0, 100, 270, 370], 41]);
  expect(source.reportStored.mock.calls).toEqual([0, 2000, 4000].map((ms) => [4, ms - 30]));
  expect([events, target.removeUnfinished.mock.calls]).toEqual([["following 5"], [[7]]]);
  stopping.abort("why");
  await time.advance(100);
  expect([ended.error, at.store.at(-1), time.timerCount()]).toEqual(["why", 4100, 0]);
});

test("an interval delays writes and checks, but not the first write, large changes, reports or the last write", async () => {
  const { follow, at, steps, time, source, stopping } = create(
    {},
    {},
    { intervalMs: 5000, location: "s3://b" },
  );
  await follow(1);
  steps.fetch = async () => (steps.queuedBytes += 1);
  await time.advance(8000);
  expect([at.store, at.list]).toEqual([
    [0, 1000, 6000],
    [2000, 7000],
  ]);
  expect(source.reportStored).toHaveBeenCalledTimes(5);
  steps.queuedBytes = 8 << 20;
  await time.advance(200);
  stopping.abort();
  await time.advance(100);
  expect(at.store.slice(3)).toEqual([8100, 8300]);
});

test("an interval does not delay the checks of a folder", async () => {
  const { follow, at } = create({}, {}, { intervalMs: 60_000 });
  await follow(5000);
  expect(at.list).toEqual([2000, 4000]);
});

test("a long listing does not count as lag while its pages arrive", async () => {
  const { follow, backup, steps } = create({ list: [9000] });
  await follow(5000);
  steps.pageListedAt = systemClock.now() - 100;
  expect(backup.status().lagMs).toBeCloseTo(100);
});

const due = { isFullDue: true };
const withFile = { ...due, neededFiles: () => [{ name: "file" }] };

test.each([
  ["listing uses 1% of the time", { list: [30] }, {}, { list: [2000, 5100] }],
  ["a large target is checked every 5 s", {}, { isTargetLarge: true }, { list: [2000, 7000] }],
  ["a slow listing is repeated after 10 s", { list: [200] }, {}, { list: [2000, 12_200] }],
  [
    "a listing after a failure is not treated as slow",
    { list: [down, 200] },
    {},
    { list: [2000, 3000, 5200] },
  ],
  ["a failed write is followed by a listing", { store: [[50, down]] }, {}, { list: [100] }],
  [
    "a slow write that fails is retried immediately",
    { store: [[2000, down]] },
    {},
    { store: [0, 2000] },
  ],
  ["saving the users uses 10% of the time", { saveAccess: [30] }, {}, { saveAccess: [0, 300] }],
  [
    "if reading the users is slow, they are read again after 10 s",
    { saveAccess: [2000] },
    {},
    { saveAccess: [0, 10_000] },
  ],
  ["a failed step is retried after 1 s", { fetch: [[500, down]] }, {}, { fetch: [0, 1000] }],
  [
    "a failed removal is retried",
    { removeObsolete: [down] },
    due,
    { removeObsolete: [0, 1000], writeFull: [100] },
  ],
  [
    "failing full copies use 25% of the time",
    { writeFull: [[500, down]] },
    due,
    { writeFull: [100, 2100] },
  ],
  [
    "a slow full copy that fails is retried after 10 s",
    { writeFull: [[3000, down]] },
    due,
    { writeFull: [100, 10_100] },
  ],
  [
    "a full copy waits until the users are saved",
    { saveAccess: [[250, down]] },
    due,
    { writeFull: [300] },
  ],
  [
    "a full copy waits until obsolete files are removed",
    { removeObsolete: [250] },
    due,
    { writeFull: [300], removeObsolete: [0, 350] },
  ],
  [
    "existing files are verified first",
    { verify: [250] },
    withFile,
    { verify: [0], removeObsolete: [300], writeFull: [350] },
  ],
  [
    "files with a gap are not verified",
    {},
    { ...withFile, isCovered: false },
    { verify: [], removeObsolete: [100] },
  ],
])("%s", async (_, plan, fields, expected) => {
  const { follow, at } = create(plan, fields);
  await follow(Math.max(...Object.values(expected).flat()) + 1);
  expect(at).toMatchObject(expected);
});

test("changes are stored as soon as 8 MiB are queued, and no progress is reported while nothing can be restored", async () => {
  const { follow, steps, time, at, source } = create({}, { restorable: () => null });
  await follow(1);
  for (const queuedBytes of [(8 << 20) - 1, 8 << 20]) {
    steps.queuedBytes = queuedBytes;
    await time.advance(100);
  }
  expect([at.store, source.reportStored.mock.calls]).toEqual([[0, 200], []]);
});

test("the status counts full copies, gaps and failures, and reports an overdue listing as lag", async () => {
  const { follow, backup, open, events } = create({
    fetch: [down, down, failure("x")],
    list: [9000],
  });
  await follow(3500);
  expect(events.slice(1)).toEqual(["failed changes", "failed changes", "recovered changes"]);
  for (const kind of ["full", "gap", "gap"]) open.mock.calls[0][0].report({ kind });
  expect(backup.status()).toEqual({
    lagMs: 1500,
    revision: 4,
    lastFullMs: 3,
    fullCopies: 1,
    gaps: 2,
    failures: 3,
    error: null,
  });
});

test.each([
  ["a target that is down", down, true, true],
  ["a cluster without a leader", failure("no-leader"), true, true],
  ["a restore", new RestoreMarkError(), true, true],
  ["wrong credentials", new TargetError("list", "b", new RefusedError("no")), false, true],
  ["a wrong key", failure("not-permitted"), false, true],
  ["a different store", other, false, false],
  ["a bug", new Error("bug"), false, false],
])(
  "the backup retries or stops as appropriate for %s, both at startup and later",
  async (_, error, atStart, later) => {
    const first = create({ open: [error] });
    expect((await first.follow(1001)).error).toBe(atStart ? undefined : error);
    expect(first.at.open).toEqual(atStart ? [0, 1000] : [0]);
    restoreStubs();
    expect((await create({ fetch: [error] }).follow(101)).error).toBe(later ? undefined : error);
  },
);

test.each(["no-leader", "no-quorum", "no-answer", "busy"])(
  "the error %s means that the cluster is unavailable",
  (kind) => {
    expect(isClusterUnavailable(failure(errorTable[kind].commandLine))).toBe(true);
  },
);

test.each([
  ["is replaced", new StoreChangedError(), false, [0, 100, 1100, 2100, 2100]],
  ["turns out to be a different store", other, false, [0, 100, 1100, 2100, 2100]],
  ["turns out to be a different store, if the backup is aborted", other, true, [0, 100, 1100]],
  ["triggers a bug", new Error("bug"), false, [0, 100]],
])(
  "the number of attempts to save the remaining changes is limited for a store that %s",
  async (_, error, aborts, times) => {
    const plan = { fetch: [error], store: [down, down, down], open: [0, 9000] };
    const { follow, at, stopping } = create(plan, { queuedBytes: 1 });
    if (aborts) setTimeout(() => stopping.abort(), 500);
    await follow(4000);
    expect(at.store).toEqual(times);
  },
);

test.each([
  ["the backup waits for a new store", 7, other, true],
  ["an older store stops the backup", 7, new OlderStoreError({}, {}), false],
  ["a bug stops the backup", 7, new Error("bug"), false],
])("after the store is replaced, %s", async (_, id, error, waits) => {
  const plan = { fetch: [new StoreChangedError()], saveAccess: [down], open: [0, error] };
  const { follow, backup, time, at } = create(plan, { id });
  expect((await follow(200)).error).toBe(waits ? undefined : error);
  expect([backup.status().revision, backup.status().error instanceof NewStoreError]).toEqual([
    0,
    waits,
  ]);
  await time.advance(901);
  expect(at.fetch).toEqual(waits ? [0, 1100] : [0]);
});

test("a backup whose temporary file has lost changes stops, so that a restart fetches them again", async () => {
  const truncated = new TruncatedFileError({ count: 1, length: 2 });
  expect((await create({ store: [truncated] }).follow(200)).error).toBe(truncated);
});

test("a step that fails because of an abort is not reported as a failure", async () => {
  const { follow, stopping, events } = create({ open: [[50, down]] });
  setTimeout(() => stopping.abort("why"), 1);
  expect([(await follow(51)).error, events]).toEqual(["why", []]);
});

test.each([true, false])(
  "catching up removes obsolete files and writes a full copy only if the files have a gap (no gap: %p)",
  async (isCovered) => {
    const { backup, at } = create({}, { isCovered });
    await backup.catchUp();
    const copy = isCovered ? [] : [0];
    expect(at).toMatchObject({
      saveAccess: [0],
      fetch: [0],
      store: [0],
      removeObsolete: copy,
      writeFull: copy,
    });
  },
);

test("a one-off backup removes unfinished files and reports the time at which its copy started", async () => {
  const { backup, time, source, target } = create({ open: [5], writeFull: [50] });
  await time.finish(backup.once());
  expect([source.reportStored.mock.calls[0][1], target.removeUnfinished.mock.calls]).toEqual([
    5,
    [[7]],
  ]);
});

test("catching up keeps fetching until it reaches the revision that was current when it started", async () => {
  const { backup, steps, at } = create({}, { fetched: 1 });
  steps.fetch = () => (steps.fetched += 1);
  await backup.catchUp();
  expect(at.store).toHaveLength(3);
});

test("a failed full copy is not retried once it is no longer due", async () => {
  const { follow, steps, at, events } = create({ writeFull: [down] }, due);
  setTimeout(() => Object.assign(steps, { isFullDue: false }), 500);
  await follow(1101);
  expect([at.writeFull, events.at(-1)]).toEqual([[100], "recovered full"]);
});
