/**
 * Tests that an application's backup and restore need no operator. The applications are real
 * processes, and clients keep writing throughout. The last release takes part if it is available.
 */
import { afterEach, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync, renameSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createApplication, packLibrary } from "../../../scripts/shared/application.ts";
import { buildRelease, lastRelease, type Release } from "../../../scripts/shared/releases.ts";
import { parseFiles } from "../../../src/backup/catalog.ts";
import { connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  jitVariables,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacks, lacksRelease } from "../../support/harness/skip.ts";

/** With GATE set, the application cannot list a folder, such as its backup, until that file exists. */
const application = `const { LIBRARY, OPTIONS, GATE } = process.env;
  const fs = require("node:fs");
  const { readdir } = fs.promises;
  if (GATE) fs.promises.readdir = async (...args) => {
    console.log("waiting at the gate");
    while (!fs.existsSync(GATE)) await new Promise((resolve) => setTimeout(resolve, 20));
    return readdir(...args);
  };
  const log = ({ level, message }) => console.log(level, message);
  require(LIBRARY + "/embedded.cjs").open({ ...JSON.parse(OPTIONS), log }).then((boat) => {
    process.once("SIGTERM", () => boat.dispose().then(() => process.exit(0)));
    console.log("open: done");
  }, (error) => console.log("open:", error.message));`;

let folder: string;
let current: Omit<Release, "tree">;
let released: typeof current;
const cleanups: (() => unknown)[] = [];
const timeoutMs = 60_000;

beforeAll(async () => {
  await buildExecutable();
  folder = await createApplication(await packLibrary(), { "app.cjs": application });
  current = { executable, library: join(folder, "node_modules/rusty-boat") };
  released = lacksRelease(lastRelease) ? current : await buildRelease(lastRelease);
});

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

const until = (what: string, holds: () => unknown) =>
  eventually(what, async () => (await holds()) || null);

async function site() {
  const root = temporaryFolder();
  const basePort = await freePorts();
  const addressOf = (id: number) => `127.0.0.1:${basePort + id}`;
  const backup = join(root, "backup");
  const secretFile = join(root, "secret");
  writeFileSync(secretFile, `peer:${crypto.getRandomValues(new Uint8Array(32)).toHex()}\n`, {
    mode: 0o600,
  });
  const flagsFor = (id: number) => ["--nodes", addressOf(id), "--secret-file", secretFile];

  function spawn(words: string[], variables = {}) {
    const env = { PATH: process.env.PATH, ...jitVariables, ...variables };
    const child = Bun.spawn(words, { cwd: root, env, stderr: "ignore" });
    const stop = (signal = "SIGKILL") => {
      child.kill(signal);
      return child.exited;
    };
    cleanups.push(stop);
    const running = {
      log: "",
      stop,
      logs: (text: string) => until(text, () => running.log.includes(text)),
    };
    void (async () => {
      for await (const chunk of child.stdout) running.log += Buffer.from(chunk);
    })();
    return running;
  }

  function startApp(
    id: number,
    options = {},
    { release = current, prefix = [], ...variables } = {},
  ) {
    const all = { id, data: `n${id}`, listen: addressOf(id), secretFile, backup, ...options };
    const words = [...prefix, Bun.which("node") ?? process.execPath, join(folder, "app.cjs")];
    return spawn(words, { ...variables, LIBRARY: release.library, OPTIONS: JSON.stringify(all) });
  }

  async function client(id: number, credentials = { secretFile }, library = { connect }) {
    const boat = await library.connect({ nodes: addressOf(id), timeoutMs, ...credentials });
    cleanups.push(() => boat.close());
    return boat;
  }

  const files = () => parseFiles(readdirSync(backup).map((name) => ({ name, bytes: 0 })));

  /** Writes a key, and waits until the backup has it in a file of the given kind. */
  async function save(boat, kind = "changes") {
    const { revision } = await boat.put("marker", kind);
    await until(`a ${kind} file has the write`, () =>
      files().some((file) => file.kind === kind && file.to >= revision),
    );
  }

  /** Checks that the backup is intact, and that it restores exactly what the store contains. */
  async function expectRestorable(id: number) {
    expect(await runExecutable(["cluster", "restore", backup, "--verify"])).toMatchObject({
      exit: 0,
    });
    const { stdout } = await runExecutable([
      "cluster",
      "restore",
      backup,
      "--dry-run",
      "--timeout=60s",
      "--json",
      ...flagsFor(id),
    ]);
    expect(JSON.parse(stdout.trim().split("\n").at(-1))).toMatchObject({
      added: 0,
      changed: 0,
      deleted: 0,
    });
  }

  mkdirSync(backup);
  const peersOf = (ids: number[]) => ids.map((id) => `${id}=${addressOf(id)}`).join();
  return {
    root,
    backup,
    secretFile,
    addressOf,
    peersOf,
    flagsFor,
    spawn,
    startApp,
    client,
    files,
    save,
    expectRestorable,
  };
}

async function opened(...apps) {
  for (const app of apps) {
    await app.logs("open: ");
    expect(app.log).toContain("open: done");
  }
}

/** Writes up to 20 times a second, and returns a function that stops the writes. */
function keepWriting(boat, valueBytes = 10) {
  let isWriting = true;
  const writing = (async () => {
    for (let count = 0; isWriting; count++) {
      const put = boat.put(`load/${count % 5}`, `${count}`.padEnd(valueBytes));
      await Promise.all([put.catch(() => undefined), Bun.sleep(50)]);
    }
  })();
  cleanups.push(() => {
    isWriting = false;
  });
  return () => {
    isWriting = false;
    return writing;
  };
}

/**
 * A restore ends all sessions, so a client that had to resend a waiting write cannot tell whether it
 * was applied. The callers check the count, which shows that it was not.
 */
const addOrder = (boat) =>
  boat.increment("orders").catch((error) => {
    expect(error.message).toContain("the nodes now have a different store");
    return boat.increment("orders");
  });

test.each([[[1]], [[1, 2, 3]]])(
  "clients wait for the restore after the instances %j have lost their disks",
  async (ids) => {
    const { root, secretFile, peersOf, flagsFor, startApp, client, save } = await site();
    const options = { peers: peersOf(ids), restoreIfEmpty: true };
    const lost = ids.map((id) => startApp(id, options));
    await opened(...lost);
    const releasedLibrary = require(released.library);
    const running = await client(1, { secretFile }, releasedLibrary);
    await running.put("orders", "40");
    const secret = await running.createKey("shop", { write: "orders", widePrefixes: true });
    keepWriting(running);
    await save(running);
    for (const app of lost) await app.stop("SIGTERM");

    const GATE = join(root, "gate");
    const apps = ids.map((id) => startApp(id, { ...options, data: `new${id}` }, { GATE }));
    for (const app of apps) await app.logs("waiting at the gate");
    const fresh = await client(1);
    await until("a write is told to wait for the restore", () =>
      fresh.put("early", "1", { timeoutMs: 1000 }).then(
        () => expect.unreachable("the write was accepted"),
        ({ message }) => message.includes("a restore into the store has not finished"),
      ),
    );
    const old = await client(1, { secretFile }, releasedLibrary);
    const named = await client(1, { secret });
    const waiting = Promise.all([old.get("marker"), addOrder(old), addOrder(named)]);
    await until(
      "the status is healthy",
      async () => (await runExecutable(["cluster", "status", ...flagsFor(1)])).exit === 0,
    );
    writeFileSync(GATE, "");
    await opened(...apps);
    const [marker, ...orders] = await waiting;
    expect([marker.text(), orders.sort()]).toEqual(["changes", [41, 42]]);
  },
);

// A released instance cannot join, because a single embedded node is at the latest feature level.
test("a second instance joins a node that awaits its restore, and takes the restore over", async () => {
  const { root, addressOf, startApp, client } = await site();
  const lost = startApp(1);
  await opened(lost);
  const boat = await client(1);
  await boat.put("orders", "40");
  await lost.stop("SIGTERM");
  const gate = { GATE: join(root, "never") };
  const founder = startApp(1, { data: "new", restoreIfEmpty: true }, gate);
  await founder.logs("waiting at the gate");
  await founder.stop();
  const restarted = startApp(1, { data: "new", restoreIfEmpty: true, bootstrap: false }, gate);
  await restarted.logs("waiting at the gate");
  const writer = await client(1);
  keepWriting(writer);
  // The long election timeout keeps the first node in the lead.
  const options = { join: addressOf(1), restoreIfEmpty: true, electionMs: 10_000 };
  await opened(startApp(2, options));
  expect(await addOrder(writer)).toBe(41);
});

test("followers keep the backup current under a standalone leader, also beside a released `cluster backup`", async () => {
  const {
    backup,
    addressOf,
    peersOf,
    flagsFor,
    spawn,
    startApp,
    client,
    files,
    save,
    expectRestorable,
  } = await site();
  const peers = peersOf([1, 2, 3]);
  const flags = `--id 3 --listen ${addressOf(3)} --peers ${peers} --data n3 --secret-file secret`;
  spawn([executable, "node", ...flags.split(" ")]);
  // The long election timeout lets the standalone node win every election.
  const options = { peers, electionMs: 10_000, backupKeepMs: 3000 };
  const [first, second] = [1, 2].map((id) => startApp(id, options));
  const boat = await client(3);
  const stopWriting = keepWriting(boat, 150_000);
  await first.logs("following the changes");
  await save(boat);
  await first.stop();
  await second.logs("following the changes");
  await save(boat);
  expect(await eventually("a leader is known", async () => (await boat.status()).leader)).toBe(3);

  const command = spawn([
    released.executable,
    "cluster",
    "backup",
    backup,
    "--follow",
    "--keep",
    "3s",
    ...flagsFor(3),
  ]);
  await command.logs("following the changes");
  // Each writer merges its files after 56 of these writes.
  const { revision } = await boat.put("marker", "both");
  // A busy machine commits only a few of them per second, so each stage has its own timeout.
  for (const writes of [40, 80, 120])
    await until(`both writers' files with the first ${writes} writes have expired`, () =>
      files().every(({ kind, to }) => kind === "access" || to > revision + writes),
    );
  await stopWriting();
  await save(boat);
  await command.stop("SIGTERM");
  await expectRestorable(3);
});

const canMount =
  Bun.which("unshare") !== null &&
  Bun.spawnSync(["unshare", "--map-root-user", "--mount", "true"]).success;

test.skipIf(lacks("mount namespaces", canMount))(
  "a backup with a small temporary folder takes full copies, and catches up after an outage of its target [soak]",
  async () => {
    const { root, backup, secretFile, startApp, client, save, expectRestorable } = await site();
    const TMPDIR = join(root, "small");
    mkdirSync(TMPDIR);
    const mount = 'mount -t tmpfs -o size=7m none "$TMPDIR" && exec "$@"';
    const prefix = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, "sh"];
    const target = join(root, "target");
    const pointTargetAt = (path: string) => {
      symlinkSync(path, `${target}.next`);
      renameSync(`${target}.next`, target);
    };
    pointTargetAt(backup);
    const app = startApp(1, { backup: target, backupKeepMs: 2000 }, { prefix, TMPDIR });
    await opened(app);
    const boat = await client(1);
    const rewrite = async () => {
      for (let at = 0; at < 13; at++)
        await boat.put(`large/${at}`, crypto.randomUUID().padEnd(500_000));
    };
    const stopWriting = keepWriting(boat);
    await rewrite();
    await save(boat, "full");
    pointTargetAt(secretFile);
    await app.logs("ENOTDIR");
    for (const _ of [1, 2, 3, 4]) await rewrite();
    pointTargetAt(backup);
    await save(boat, "full");
    await stopWriting();
    await save(boat);
    await expectRestorable(1);
    expect(app.log).not.toContain("ENOSPC");
  },
);
