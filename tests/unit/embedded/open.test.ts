/**
 * Tests `open` with real threads, files and sockets. `bun run verify embedded` also covers multiple
 * processes, crashes and Node.js.
 */
import { afterAll, expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import { acceptCopiedData, type LogEntry, open } from "../../../src/embedded.ts";
import { BoatError } from "../../../src/index.ts";
import { nodeDefaults } from "../../../src/node/config.ts";
import { FileDisk, FsyncPolicy } from "../../../src/platform/disk.ts";
import { overwritesInPlace } from "../../../src/platform/resources.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { lacksLinux } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const folder = mkdtempSync(join(tmpdir(), "rusty-boat-embedded-"));
afterAll(() => rmSync(folder, { recursive: true }));
const at = (name: string): string => join(folder, name);
const timeoutMs = 60_000;

test("a folder cannot be opened twice and keeps its data, and a copy opens only after acceptCopiedData", async () => {
  const data = at("single");
  const first = await open({ data, timeoutMs, electionMs: 1000 * nodeDefaults.electionMsMin });
  const large = "x".repeat(1 << 20);
  await first.put("large", large);
  expect((await first.status()).nodes).toMatchObject([{ address: "127.0.0.1:0", role: "leader" }]);
  await expect(open({ data })).rejects.toMatchObject({ name: "BoatError", code: "folder-locked" });
  first.close();
  const second = await open({ data, timeoutMs });
  expect((await second.get("large"))?.text()).toBe(large);
  await second.dispose();
  expect(readdirSync(data).filter((name) => name.startsWith("."))).toEqual([]);

  const copy = at("copy");
  cpSync(data, copy, { recursive: true });
  // Without the seal, `open` has to check the journal's feature level.
  rmSync(join(copy, "node1.lock.sqlite"));
  await expect(open({ data: copy })).rejects.toThrow("call acceptCopiedData() once");
  expect(await acceptCopiedData({ data: copy })).toBe(true);
  await using third = await open({ data: copy, timeoutMs });
  expect(await third.count()).toBe(1);
});

test("the log is preallocated with zeros on file systems that benefit, and the zeros are removed on close [slow]", async () => {
  const data = at("zeros");
  const size = (): number => statSync(join(data, "node1.log")).size;
  const boat = await open({ data, timeoutMs });
  await boat.put("k", "v");
  expect(size()).toBeWithin(...(overwritesInPlace(data) ? [266_240, 266_241] : [0, 4096]));
  await boat.dispose();
  expect(size()).toBeLessThan(4096);
});

test.skipIf(lacksLinux())(
  "preallocation is used only on ext4 and XFS, including under overlayfs",
  () => {
    expect(overwritesInPlace(at("missing"))).toBe(false);
    using statfs = spyOn(fs, "statfsSync");
    const usual = { files: 65_536, bsize: 4096 };
    const fileSystems = {
      ext4: { type: 0xef53 },
      xfs: { type: 0x58465342 },
      overlay: { type: 0x794c7630 },
      "overlay on btrfs": { type: 0x794c7630, files: 0 },
      "overlay on zfs": { type: 0x794c7630, bsize: 131_072 },
      btrfs: { type: 0x9123683e, files: 0 },
      tmpfs: { type: 0x1021994 },
    };
    const helped = Object.entries(fileSystems).filter(([, fields]) => {
      statfs.mockReturnValue({ ...usual, ...fields });
      return overwritesInPlace(folder);
    });
    expect(helped.map(([name]) => name)).toEqual(["ext4", "xfs", "overlay"]);
  },
);

test("`open` waits for the folder's previous node to stop, no matter how long that takes [slow]", async () => {
  const data = at("slow");
  const first = await open({ data, timeoutMs });
  await first.put("k", "v");
  const post = spyOn(Worker.prototype, "postMessage").mockImplementation(() => undefined);
  first.close();
  const [threads, messages] = [[...post.mock.contexts], [...post.mock.calls]];
  post.mockRestore();
  expect(messages.at(-1)![0]).toEqual({ kind: "stop" });

  const started: unknown[] = [];
  const onWorker = (worker: unknown): void => void started.push(worker);
  process.on("worker", onWorker);
  const opening = open({ data: `${data}/.`, timeoutMs });
  await new Promise(setImmediate);
  const startedEarly = started.length;
  (threads.at(-1) as Worker).postMessage({ kind: "stop" });
  await using second = await opening;
  process.off("worker", onWorker);
  expect([startedEarly, started.length, (await second.get("k"))?.text()]).toEqual([0, 1, "v"]);
});

test("a second node can `join` a single node, which transfers leadership when it is disposed [slow]", async () => {
  const lines: string[] = [];
  const log = ({ message }: LogEntry): void => void lines.push(message);
  const promoted = Promise.withResolvers<void>();
  const common = { insecure: true, timeoutMs };
  const [one, two] = [`127.0.0.1:${basePort}`, `127.0.0.1:${basePort + 1}`];
  const alone = await open({ data: at("one"), timeoutMs });
  await alone.put("k", "v");
  await alone.dispose();

  await using first = await open({
    ...common,
    data: at("one"),
    listen: one,
    bootstrap: false,
    log,
  });
  await using second = await open({
    ...{ ...common, data: at("two"), id: 2, listen: two, join: one },
    log: ({ message }) => message.includes("is a voter") && promoted.resolve(),
  });
  await promoted.promise;
  expect((await second.get("k"))?.text()).toBe("v");
  await first.dispose();
  expect(lines).toContain("n1 transfers leadership to n2");
  await expect(open({ data: at("one") })).rejects.toMatchObject({
    code: "listen-required",
    message:
      "node 1 cannot run without a port: it is not the only member: its cluster has members 1, 2\n  - pass its address as `listen`, and the secret as `secretFile`",
  });
});

test("a script that takes over a shared member inherits `bootstrap` with its address [slow]", async () => {
  const [one, two] = [`127.0.0.1:${basePort + 2}`, `127.0.0.1:${basePort + 3}`];
  const script = { data: at("shared-one"), shared: true, timeoutMs };
  await (await open(script)).dispose();
  await using first = await open({ ...script, insecure: true, listen: one, bootstrap: false });
  const joining = { data: at("shared-two"), id: 2, listen: two, join: one, learner: true };
  await using _ = await open({ ...joining, insecure: true, timeoutMs });
  await using guest = await open(script);
  await first.dispose();
  await guest.put("k", "v");
  expect((await guest.get("k"))?.text()).toBe("v");
});

test("if the node fails, its calls, watches and locks fail too, and the folder is released [slow]", async () => {
  const data = at("failing");
  const failures: BoatError[] = [];
  const reported = Promise.withResolvers<void>();
  const boat = await open({
    ...{ data, timeoutMs, memoryBytes: 128 << 20, log: () => {} },
    onFailure: (error) => reported.resolve(void failures.push(error)),
  });
  const lock = await boat.lock("job");
  const watched = boat.watch({ key: "quiet" }).next();
  const leaders = boat.observe("nobody");
  await leaders.next();
  const ends = Promise.allSettled([watched, leaders.next(), boat.lock("job")]);
  // This directory prevents the node from creating its next segment.
  mkdirSync(join(data, "node1.log.new"));
  const write = async (): Promise<void> => {
    for (;;) await boat.put("k", new Uint8Array(1 << 20));
  };
  const failed = { code: "node-failed", message: expect.stringContaining("node1.log.new") };
  await expect(write()).rejects.toMatchObject(failed);
  await expect(boat.get("k")).rejects.toMatchObject({ ...failed, applied: "no" });
  expect(await ends).toMatchObject([1, 2, 3].map(() => ({ reason: failed })));
  expect(lock.signal.aborted).toBe(true);
  await reported.promise;
  expect(failures).toEqual([expect.any(BoatError)]);
  await boat.dispose();

  rmSync(join(data, "node1.log.new"), { recursive: true });
  await using again = await open({ data, timeoutMs });
  expect((await again.get("k"))?.bytes.length).toBe(1 << 20);
});

test("an ordinary disk that shares the thread pool reports each sync before the call returns [slow]", () => {
  const synced: number[] = [];
  const policy = new FsyncPolicy({ sharesPool: true });
  const disk = new FileDisk(at("disk"), ({ operationId }) => synced.push(operationId), policy);
  disk.create("file", new Uint8Array(0));
  disk.append("file", new Uint8Array(1 << 20));
  disk.startSync("file", 1);
  disk.startFolderSync(2);
  disk.close();
  expect(synced).toEqual([1, 2]);
});

test("the worker thread's bundle does not use Bun.sleep, which Node.js lacks [slow]", async () => {
  const { outputs } = await Bun.build({
    entrypoints: [join(import.meta.dir, "../../../src/embedded/worker.ts")],
    ...{ target: "bun", minify: { whitespace: true } },
  });
  expect((await outputs[0]!.text()).match(/Bun\.sleep/g)).toBeNull();
});

test("a small write does not overtake a burst of values of up to 16 KiB [slow]", async () => {
  await using boat = await open({ data: at("order") });
  for (const key of ["a", "b", "c"]) await boat.put(key, "", { timeoutMs });
  const value = new Uint8Array(16_000);
  const puts = Array.from({ length: 1100 }, (_, n) => boat.put(`k${n % 10}`, value));
  const [last, ...earlier] = await Promise.all([boat.put("done", ""), ...puts]);
  // A busy node can make the client retry some writes, which then arrive late.
  expect(earlier.filter(({ revision }) => revision < last.revision).length).toBeGreaterThan(300);
});
