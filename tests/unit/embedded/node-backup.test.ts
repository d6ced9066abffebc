/** Tests when an embedded node starts, pauses and stops its backup. Time is simulated. */
import { afterEach, expect, mock, test } from "bun:test";
import { getEventListeners } from "node:events";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import * as backups from "../../../src/backup/backup.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { OlderStoreError, OtherStoreError } from "../../../src/backup/writing/ownership.ts";
import { OperatorError } from "../../../src/base/error.ts";
import * as statuses from "../../../src/client/status/node-status.ts";
import { Client } from "../../../src/connection/client.ts";
import { CheckedStores } from "../../../src/embedded/backup/checked-stores.ts";
import { loadKey, NodeBackup } from "../../../src/embedded/backup/node-backup.ts";
import { OwnNode } from "../../../src/embedded/backup/own-node.ts";
import * as restoring from "../../../src/embedded/backup/restore-if-empty.ts";
import * as embedded from "../../../src/library/embedded-node.ts";
import { restoreStubs, stub, stubTime, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const leader = { role: "leader" };
const follower = { role: "follower", leader: null };
const failure = (code) => new OperatorError({ code, message: code, reason: "r", suggestions: [] });
const untilAborted = (signal) =>
  new Promise((_, reject) => signal.addEventListener("abort", () => reject(new Error("ended"))));

/**
 * Sets up a fake application instance that runs node 2. `runs` records the options of each `Backup`
 * that is created. A fake backup keeps following changes until its target is aborted.
 */
function instance(status = leader) {
  const state = { status, makesBackup: true, lines: [], runs: [], catchUp: mock(async () => {}) };
  const client = {
    now: 50,
    close: mock(),
    report: () => [],
    timeOutAll: mock(),
    submit: mock((_, done) => done({ kind: "committed", reply: { kind: "listed", revision: 1 } })),
    submitToNode: mock(async () => ({
      kind: state.status === null ? "unknown" : "node-response",
      response: { kind: "status", text: state.status ?? leader },
    })),
  };
  const nodes = [1, 2].map((id) => ({ id, address: `n${id}` }));
  stub(embedded, "targetOfEmbedded", async () => ({ nodes }));
  stub(statuses, "parseNodeStatus", (parsed) => parsed);
  stub(BackupTarget.prototype, "with", (view) => view);
  stub(backups, "Backup", (options) => {
    const { promise, reject: fail } = Promise.withResolvers();
    const run = { ...options, fail, error: null };
    state.runs.push(run);
    return {
      follow: () => Promise.race([promise, untilAborted(options.target.signal)]),
      catchUp: (earlier) => state.catchUp(options, earlier),
      status: () => ({ lagMs: 5, revision: 9, error: run.error }),
    };
  });
  const { promise: failed, resolve: fail } = Promise.withResolvers();
  const makesBackup = () => state.makesBackup;
  const own = { id: 2, address: { host: "127.0.0.1", port: 7102 } };
  const node = { nodes: [own], cluster: 7, hasPeers: true, failed, makesBackup };
  const log = ({ level, message }) => state.lines.push(`${level} ${message}`);
  const settings = { folder: "/data", location: "/backup", keepMs: 1000, log };
  return Object.assign(state, {
    client,
    node,
    fail,
    time: stubTime(),
    connect: stub(Client, "open", async () => client),
    restore: stub(restoring, "restoreIfEmpty", async () => {}),
    addChecked: stub(CheckedStores.prototype, "add", () => {}),
    start: (more = {}) => NodeBackup.start(node, { ...settings, ...more }),
  });
}

test("a status request to the instance's own node times out after one second", async () => {
  const { node, client } = instance();
  const own = await OwnNode.connect(node);
  expect(await own.status()).toBe(leader);
  const [{ address, deadline }] = client.submitToNode.mock.lastCall;
  expect([address, deadline - 50]).toEqual(["n2", 1000]);
  client.submitToNode.mockResolvedValue({ kind: "node-response", response: { kind: "other" } });
  expect(await own.status()).toBeNull();
  const { now } = own.access(AbortSignal.abort()).connection.client;
  expect(now).toBe(50);
});

test("the backup runs only in the designated process while its node is the leader, and continues if the node stops responding", async () => {
  const app = instance(null);
  const backup = await app.start();
  const own = { lagMs: 5, revision: 9, error: null, encrypted: false, recipientCount: 0 };
  const unknown = { ...own, lagMs: Infinity, revision: 0 };
  for (const [change, runs, status] of [
    [{}, 0, unknown],
    [{ status: leader, makesBackup: false }, 0, unknown],
    [{ makesBackup: true }, 1, own],
    [{ status: { ...leader, identity: { id: 5 } } }, 1, own],
    [{ status: null }, 1, own],
    [{ status: { ...follower, backup: { ageMs: 7, revision: 9 } } }, 1, { ...own, lagMs: 7 }],
    [{ status: leader }, 2, own],
  ]) {
    Object.assign(app, change);
    await app.time.advance(501);
    expect([app.runs.length, await backup.status()]).toEqual([runs, status]);
  }
  expect(() => app.runs[0].source.throwIfAborted()).toThrow();
  expect(app.client.timeOutAll).toHaveBeenCalledTimes(1);
  expect([app.lines, app.restore.mock.calls, app.addChecked.mock.calls]).toEqual([[], [], []]);
  app.runs[1].error = new Error("slow");
  expect([app.runs[1].keepMs, (await backup.status()).error]).toEqual([1000, "slow"]);
});

test("a failed backup restarts after 10 s, and each new error is logged once", async () => {
  const app = instance();
  const { time, runs } = app;
  const backup = await app.start();
  const errorNow = async () => (await backup.status()).error;
  await time.advance(0);
  const other = new OtherStoreError({ location: "/backup" }, "r");
  for (const [at, error] of [new Error("full"), new Error("full"), other].entries()) {
    runs[at].fail(error);
    await time.advance(9999);
    expect([runs.length, await errorNow()]).toEqual([at + 1, error.message]);
    await time.advance(1);
  }
  runs[3].report({ kind: "failed", work: "start", error: new Error("down") });
  expect(await errorNow()).toBe(other.message);
  runs[3].report({ kind: "following", from: 2 });
  expect(await errorNow()).toBeNull();
  expect(app.lines).toEqual([
    "error backup: it is not running: full",
    `error backup: it is not running: ${other.message}; use another target, or open an empty folder with \`restoreIfEmpty\``,
    "warn backup: down; the backup waits",
    "info backup: following the changes from revision 2; the backup is not encrypted",
  ]);
  runs[3].fail(other);
  app.status = follower;
  await time.advance(500);
  expect(await errorNow()).toBeNull();
});

test("a follower warns once if the backup is more than a minute behind", async () => {
  const { start, time, lines } = instance(follower);
  await start();
  await time.advance(60_000);
  expect(lines).toEqual([]);
  await time.advance(2000);
  expect(lines).toEqual([
    "warn backup: it is more than a minute behind; check that the cluster has a leader, and see the logs of the other instances, one of which runs the backup",
  ]);
});

test("the warning about lag allows for the interval", async () => {
  const { start, time, lines } = instance(follower);
  const backup = await start({ intervalMs: 5000 });
  await time.advance(65_000);
  expect([lines, (await backup.status()).intervalMs]).toEqual([[], 5000]);
  await time.advance(1000);
  expect(lines).toHaveLength(1);
});

test("with an interval, shutdown lets the backup write its changes, and then continues from it", async () => {
  const { start, time, runs, catchUp } = instance();
  const backup = await start({ intervalMs: 60_000 });
  await time.advance(0);
  const stopped = backup.stop();
  await time.advance(3000);
  expect([runs[0].intervalMs, runs[0].target.signal.aborted]).toEqual([60_000, false]);
  runs[0].fail(new Error("stored"));
  await time.finish(stopped);
  expect(catchUp.mock.lastCall[1]).toHaveProperty("follow");
});

test("an empty target is reported once, and only if it has held the same store", async () => {
  const { start, time, runs, lines } = instance();
  const folder = temporaryFolder();
  for (const [location, store, hasFiles, warnings] of [
    ["/a", 5, false, 0],
    ["/a", 5, true, 0],
    ["/b", 5, false, 0],
    ["/a", 6, false, 0],
    ["/a", 5, false, 1],
  ]) {
    await start({ folder, location });
    await time.advance(0);
    for (const _ of "12") runs.at(-1).onPresence(store, hasFiles);
    expect(lines).toHaveLength(warnings);
  }
  expect(lines[0]).toStartWith("warn backup: /a held a backup of this store");
});

test("an undefined option for encryption is an error, unless another one has a key", async () => {
  const backupKey = await (await import("age-encryption")).generateIdentity();
  for (const [options, fails] of [
    [{}, false],
    [{ backupKey: undefined }, true],
    [{ backupKeyFile: undefined }, true],
    [{ backupRecipients: undefined }, true],
    [{ backupKeyFile: undefined, backupKey }, false],
  ]) {
    const found = await loadKey(options, { folder: "/data", location: "/backup", log() {} });
    expect(found.details?.code).toBe(fails ? "backup-key-invalid" : undefined);
  }
});

test.each([
  ["RUSTY_BOAT_BACKUP_KEY", ""],
  ["RUSTY_BOAT_BACKUP_KEY", "backup.key"],
  ["RUSTY_BOAT_BACKUP_KEY_FILE", "backup.key"],
])("%s=%s is an error, because the backup would not be encrypted", async (name, value) => {
  process.env[name] = value;
  const found = await loadKey({}, { folder: "/data", location: "/backup", log() {} }).finally(
    () => delete process.env[name],
  );
  expect(found.details.code).toBe("backup-key-invalid");
});

const away = failure("no-leader");
const bothReads = ["linearizable 1500", "stale 5000"];

test.each([
  ["succeeds", [], bothReads.slice(0, 1), []],
  ["hits a bug", [new Error("bug")], bothReads.slice(0, 1), ["bug"]],
  ["is denied", [failure("denied")], bothReads.slice(0, 1), ["denied (r)"]],
  ["finds no leader", [away], bothReads, []],
  ["is behind the target", [away, new OlderStoreError({}, {})], bothReads, []],
  ["fails twice", [away, new Error("down")], bothReads, ["down"]],
])(
  "on shutdown, an instance cleans up and logs any risk of missing writes if its final backup %s",
  async (_, errors, reads, problems) => {
    const { start, time, catchUp, client, lines, runs } = instance();
    catchUp.mockImplementation(async ({ source }) => {
      await source.currentRevision();
      if (errors.length > 0) throw errors.shift();
    });
    const backup = await start();
    await time.advance(0);
    await time.finish(Promise.all([backup.stop(), backup.stop()]));
    const sent = client.submit.mock.calls.map(([one]) => `${one.consistency} ${one.deadline - 50}`);
    expect(sent).toEqual(reads);
    expect(lines).toEqual(
      problems.map((why) => `error backup: it may be missing the latest writes: ${why}`),
    );
    expect([time.now(), time.timerCount(), runs[0].target.signal.aborted]).toEqual([0, 0, true]);
    expect(client.close).toHaveBeenCalledTimes(1);
  },
);

test("the final backup stops retrying after 10 s, and no other backup starts in the meantime", async () => {
  const { start, time, catchUp, lines, runs } = instance();
  catchUp.mockImplementation(async ({ target }) => {
    for (; ; await time.sleep(5000)) {
      target.onRetry(failure("slow"));
      target.signal.throwIfAborted();
    }
  });
  await time.finish((await start()).stop());
  expect([time.now(), runs.length]).toEqual([15_000, 1]);
  expect(lines).toEqual(["error backup: it may be missing the latest writes: r"]);
});

const cutShort = "the final backup did not finish within the `timeoutMs` of `dispose`";
const missing = `error backup: it may be missing the latest writes: ${cutShort}`;

test.each([
  [
    { ...leader, revision: 12 },
    `${missing}; only revisions up to 9 are known to be saved, and the store is at revision 12`,
  ],
  [
    { ...follower, revision: 12, backup: { revision: 11 } },
    `${missing}; only revisions up to 11 are known to be saved, and the store is at revision 12`,
  ],
  [
    { ...leader, revision: 9 },
    `warn backup: ${cutShort}, but all writes up to revision 9 were saved earlier`,
  ],
  [null, `${missing}; only revisions up to 9 are known to be saved`],
])(
  "an abandoned final backup ends even if its target hangs, and reports what is not saved (%j)",
  async (status, line) => {
    const { start, time, catchUp, lines, runs, client } = instance(status);
    catchUp.mockImplementation(() => new Promise(() => {}));
    const backup = await start();
    await time.advance(0);
    const stopped = track(backup.stop());
    await time.advance(60_000);
    expect(stopped.isSettled).toBe(false);
    backup.abandon();
    await time.advance(0);
    expect([stopped.isSettled, runs.at(-1).target.signal.aborted, lines]).toEqual([
      true,
      true,
      [line],
    ]);
    expect(client.close).toHaveBeenCalledTimes(1);
  },
);

test("after the node fails, abandoning the backup ends the wait for a write in progress", async () => {
  const { start, time, fail, runs, lines } = instance();
  const backup = await start();
  await time.advance(0);
  fail(new Error("disk"));
  await time.advance(3000);
  const stopped = backup.stop();
  backup.abandon();
  await time.finish(stopped);
  expect([time.now(), time.timerCount(), runs[0].target.signal.aborted]).toEqual([3000, 0, true]);
  expect(lines).toEqual([`${missing}; only revisions up to 9 are known to be saved`]);
});

test.each([3000, 10_000])(
  "after the node fails, shutdown waits %d ms for a backup write that is in progress",
  async (ms) => {
    const { start, time, fail, runs, catchUp } = instance();
    const backup = await start();
    await time.advance(0);
    fail(new Error("disk"));
    await time.advance(3000);
    if (ms === 3000) runs[0].fail(new Error("stored"));
    await time.finish(backup.stop());
    expect([time.now(), time.timerCount(), catchUp.mock.calls]).toEqual([ms, 0, []]);
  },
);

test.each([[null], [follower], [{ identity: { id: 5 } }]])(
  "after a restore, the first store ID that the node reports is marked as checked (initial status %j)",
  async (status) => {
    const app = instance(status);
    const { signal } = new AbortController();
    await app.start({ restoresIfEmpty: true, signal });
    expect(app.restore.mock.calls).toMatchObject([
      [{ cluster: 7, hasPeers: true, folder: "/data" }],
    ]);
    expect(app.addChecked).toHaveBeenCalledTimes(status?.identity ? 1 : 0);
    for (const id of [5, 6]) {
      app.status = { identity: { id } };
      await app.time.advance(500);
    }
    expect([app.addChecked.mock.calls, getEventListeners(signal, "abort")]).toEqual([[[5]], []]);
  },
);

test.each([
  ["refused", 0, ({ connect }) => connect.mockRejectedValue(new Error("refused"))],
  ["damaged", 1, ({ restore }) => restore.mockRejectedValue(new Error("damaged"))],
  ["early", 1, (_, stopping) => stopping.abort(new Error("early"))],
  ["aborted", 1, (_, stopping) => setTimeout(() => stopping.abort(), 1)],
  ["disk", 1, ({ fail }) => setTimeout(() => fail(new Error("disk")), 1)],
])("if the backup fails to start, `start` returns the cause: %s", async (cause, closes, harm) => {
  const app = instance();
  const stopping = new AbortController();
  app.restore.mockImplementation(({ target }) => untilAborted(target.signal));
  harm(app, stopping);
  const started = track(app.start({ restoresIfEmpty: true, signal: stopping.signal }));
  await app.time.advance(1);
  expect(started.value.message).toContain(cause);
  expect(app.client.close).toHaveBeenCalledTimes(closes);
});
