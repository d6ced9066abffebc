/**
 * Tests `open({ shared: true })` and the folder's socket within one process.
 * `bun run verify frameworks` also covers multiple processes and crashes.
 */
import { afterAll, expect, spyOn, test } from "bun:test";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nodeId } from "../../../src/base/ids.ts";
import { embeddedAdvice, endpointOf, resolveTarget } from "../../../src/cli/args/target.ts";
import { DirectClients } from "../../../src/embedded/direct-route.ts";
import { NodeThread } from "../../../src/embedded/node-thread.ts";
import { inheritTuning, mergeTuning } from "../../../src/embedded/sharing/folder-settings.ts";
import { Frames } from "../../../src/embedded/sharing/frames.ts";
import { enter, findServingProcess, receiveGuest } from "../../../src/embedded/sharing/greeting.ts";
import { SharedNode } from "../../../src/embedded/sharing/shared-node.ts";
import { ClientNetwork } from "../../../src/embedded/thread-network.ts";
import { type LogEntry, open } from "../../../src/embedded.ts";
import { Gateway } from "../../../src/gateway/server.ts";
import { Boat, connect } from "../../../src/index.ts";
import { acquireSocketLock } from "../../../src/platform/locks/socket-lock.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { eventually } from "../../support/harness/real-cluster.ts";
import { posixTest } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const folder = mkdtempSync(join(tmpdir(), "rusty-boat-shared-"));
afterAll(() => rmSync(folder, { recursive: true }));
const at = (name: string): string => join(folder, name);
const common = { shared: true, timeoutMs: 60_000, log: () => {} };

test("across two takeovers, each write is applied once, a lock stays held, and a watch misses no changes [slow]", async () => {
  const lines: string[] = [];
  const log = ({ message }: LogEntry): void => void lines.push(message);
  // This path is too long to be a socket address.
  const options = { ...common, data: at("x".repeat(120)), log };
  const first = await open(options);
  const [second, last] = await Promise.all([open(options), open(options)]);
  const lock = await last.lock("job", { ttlMs: 600_000 });
  const watch = last.watch({ key: "count" });
  const sums: number[] = [];
  const add = () => last.increment("count").then((sum) => sums.push(sum));
  for (const ending of [first, second]) {
    await add();
    let hasEnded = false;
    const writers = [1, 2, 3].map(async () => {
      while (!hasEnded) await add();
    });
    await ending.dispose();
    hasEnded = true;
    await Promise.all(writers);
  }
  await add();
  expect(sums.toSorted((a, b) => a - b)).toEqual(sums.map((_, index) => index + 1));
  for (let sum = 1; sum <= sums.length; sum++)
    expect((await watch.next()).value.text()).toBe(`${sum}`);
  expect(lock.signal.aborted).toBe(false);
  expect(await last.count({ prefix: "lock/job/" })).toBe(1);
  expect(lines).toContain("this process has taken over the node");
  await last.dispose();
  expect(readdirSync(options.data).filter((name) => name.startsWith("."))).toEqual([]);
});

test("only one of four clients starts a thread to take over the node [slow]", async () => {
  const options = { ...common, data: at("turn") };
  const holder = await open(options);
  const guests = await Promise.all([1, 2, 3, 4].map(() => open(options)));
  const start = spyOn(NodeThread, "start");
  await holder.dispose();
  const sums = await Promise.all(guests.map((guest) => guest.increment("calls")));
  const threads = start.mock.calls.length;
  start.mockRestore();
  await Promise.all(guests.map((guest) => guest.dispose()));
  expect([threads, sums.toSorted()]).toEqual([1, [1, 2, 3, 4]]);
});

posixTest(
  "an owner without `shared` still serves clients and the CLI, and a second unshared `open` suggests the option [slow]",
  async () => {
    const data = at("plain");
    const holder = await open({ ...common, data, shared: false });
    await expect(open({ data })).rejects.toMatchObject({
      code: "folder-locked",
      message: expect.stringMatching(/this process has already opened it.*`shared: true`/s),
    });
    expect(statSync(join(data, ".node1.lock")).mode & 0o777).toBe(0o700);
    await expect(
      open({ ...common, data, listen: `127.0.0.1:${basePort}`, insecure: true }),
    ).rejects.toThrow(
      `its node has no port and no secret, but this caller expects the address 127.0.0.1:${basePort}`,
    );

    const target = await endpointOf(await resolveTarget({ data }));
    await using command = await Boat.open(target, common.timeoutMs);
    const large = "x".repeat(1 << 20);
    await command.put("large", large);
    const gateway = new Gateway({
      ...{ ...target, clusterId: target.cluster, listen: { host: "127.0.0.1", port: 0 } },
      ...{ tls: null, ownNode: null, hasSecret: false, origins: [], path: "", token: null },
      ...{ control: async () => {}, controlsProcesses: false, isInsecure: true },
    });
    await using page = await connect({
      nodes: `ws://127.0.0.1:${gateway.port}`,
      timeoutMs: 60_000,
    });
    expect(await page.count()).toBe(1);
    page.close();
    await gateway.drain();

    await holder.dispose();
    const stopped = await resolveTarget({ data });
    expect(stopped.source).toContain("no application has open");
    expect(embeddedAdvice(stopped)).toMatchObject([
      expect.stringContaining("start the application"),
      { command: "inspect", args: [join(data, "node1.log")] },
    ]);
    await using early = await Boat.open(await endpointOf(stopped), common.timeoutMs);
    await using _ = await open({ ...common, data });
    for (const boat of [command, early]) expect((await boat.get("large"))?.text()).toBe(large);
  },
);

test("a client without network options keeps the node's port when it takes over [slow]", async () => {
  const data = at("port");
  const holder = await open({
    ...common,
    data,
    id: 7,
    listen: `127.0.0.1:${basePort + 1}`,
    insecure: true,
  });
  await using script = await open({ ...common, data });
  await script.put("k", "v");
  await holder.dispose();
  expect((await script.get("k"))?.text()).toBe("v");
  expect((await resolveTarget({ data })).nodes[0]).toMatchObject({
    id: 7,
    address: { port: basePort + 1 },
  });
});

const mib = 2 ** 20;

/** Returns the maximum store size that the node can hold, in bytes. */
const capacityOf = async (boat: Boat): Promise<number> =>
  Number(/^rusty_boat_capacity_bytes\S* (\d+)$/m.exec(await boat.metrics())![1]);

test("one caller's `memoryBytes` applies even if another caller opened the folder first, and stays in effect after it closes [slow]", async () => {
  const options = { ...common, data: at("memory") };
  await using first = await open(options);
  await using second = await open(options);
  const lock = await first.lock("job", { ttlMs: 600_000 });
  const watch = first.watch({ key: "count" });
  expect(await first.increment("count")).toBe(1);
  const small = { ...options, memoryBytes: 128 * mib };
  await using alone = await open({ ...small, data: at("memory alone") });
  expect(await capacityOf(first)).toBeGreaterThan(await capacityOf(alone));
  const application = await open(small);
  expect(await capacityOf(application)).toBe(await capacityOf(alone));
  expect(await second.increment("count")).toBe(2);
  for (const sum of ["1", "2"]) expect((await watch.next()).value.text()).toBe(sum);
  expect(lock.signal.aborted).toBe(false);
  await application.dispose();
  await first.dispose();
  expect(await second.increment("count")).toBe(3);
  expect(await capacityOf(second)).toBe(await capacityOf(alone));
});

test("merging options picks the larger memory limit and the slower timing, and keeps heartbeatMs and electionMs together", () => {
  const one = { memoryBytes: 200, heartbeatMs: 20, electionMs: 300 };
  const other = { memoryBytes: 300, heartbeatMs: 50 };
  const merged = { ...one, memoryBytes: 300 };
  expect([mergeTuning(one, other), mergeTuning(other, one)]).toEqual([merged, merged]);
  expect([mergeTuning(other, {}), mergeTuning({}, other)]).toEqual([other, other]);
  expect(inheritTuning({ heartbeatMs: 50 }, { last: one })).toEqual({
    memoryBytes: 200,
    heartbeatMs: 50,
  });
  expect(inheritTuning({ memoryBytes: 100 }, { last: one })).toEqual({ ...one, memoryBytes: 100 });
});

test("a node that a script started adopts the port and secret of an application that opens the folder later [slow]", async () => {
  const data = at("later port");
  const secretFile = at("secret");
  writeFileSync(secretFile, `peer:${"5a".repeat(32)}\n`, { mode: 0o600 });
  const withPort = { ...common, data, listen: `127.0.0.1:${basePort + 2}`, secretFile };
  await using script = await open({ ...common, data });
  const otherOptions = {
    code: "folder-locked",
    message: expect.stringContaining("different options"),
  };
  // The options are rejected while a second client is connected without a port, because that client
  // would lose access to the node.
  const guest = await open({ ...common, data });
  await expect(open(withPort)).rejects.toMatchObject(otherOptions);
  await guest.dispose();
  const taken = await Bun.udpSocket({ hostname: "127.0.0.1", port: basePort + 2 });
  await expect(open(withPort)).rejects.toMatchObject(otherOptions);
  taken.close();
  expect(await script.increment("calls")).toBe(1);
  await using application = await open(withPort);
  await using remote = await connect({ nodes: withPort.listen, secretFile, timeoutMs: 60_000 });
  for (const [index, boat] of [script, application, remote].entries())
    expect(await boat.increment("calls")).toBe(index + 2);
});

/**
 * Creates a folder and locks it, with `serve` handling connections to the lock. Returns the
 * location for a client to connect to, which requires proofs of write access as on Windows.
 */
async function withHolder(name: string, serve?: (frames: Frames) => unknown) {
  mkdirSync(at(name));
  const onConnection = serve && ((socket: Socket) => void serve(new Frames(socket)));
  const lock = await acquireSocketLock(at(name), ".node1.lock", { isShared: false, onConnection });
  const release = () => lock.kind === "acquired" && lock.release();
  return { folder: at(name), node: nodeId(1), needsProof: true, [Symbol.dispose]: release };
}

test("`open` fails instead of waiting if the folder's owner does not accept clients", async () => {
  using place = await withHolder("old");
  await expect(open({ ...common, data: place.folder })).rejects.toMatchObject({
    code: "folder-locked",
    message: expect.stringContaining("cannot share it"),
  });
});

test.each([
  ["both prove that they may write the folder", true, true, "welcome"],
  ["the guest proves nothing", true, false, null],
  ["the holder proves nothing", false, true, "refused"],
])(
  "on a named pipe, the handshake succeeds only with two proofs of access: %s",
  async (name, holderProves, guestProves, expected) => {
    const { signal } = new AbortController();
    using place = await withHolder(name, async (frames) => {
      if (await receiveGuest(frames, { ...place, needsProof: holderProves }))
        frames.sendMessage({ text: "welcome" });
      else frames.close();
    });
    const holder = await findServingProcess(place, signal);
    if (holder.kind !== "serving") throw new Error(holder.kind);
    const result = await enter(holder, { ...place, needsProof: guestProves }, signal).then(
      (welcome) => (welcome as { text?: string } | null)?.text ?? null,
      () => "refused",
    );
    holder.frames.close();
    expect(result).toBe(expected);
    expect(readdirSync(place.folder)).toEqual(process.platform === "win32" ? [] : [".node1.lock"]);
  },
);

posixTest(
  "a new store inside build output is refused, an existing one opens with a warning, and if it is deleted, writes fail and no client starts an empty store [slow]",
  async () => {
    const data = at(".next/state");
    await expect(open({ ...common, data })).rejects.toMatchObject({
      code: "folder-in-build-output",
    });
    expect(existsSync(at(".next"))).toBe(false);
    await (await open({ ...common, data: at("built/state") })).dispose();
    renameSync(at("built"), at(".next"));
    const warnings: string[] = [];
    const log = ({ level, message }: LogEntry) => void (level === "warn" && warnings.push(message));
    await using holder = await open({ ...common, data, log });
    await using guest = await open({ ...common, data });
    expect(warnings).toEqual([expect.stringContaining("the next build")]);
    await guest.put("k", "v");
    rmSync(data, { recursive: true });
    for (const boat of [holder, guest])
      await expect(boat.put("k", "w")).rejects.toMatchObject({
        code: "node-failed",
        cause: { code: "folder-lost" },
      });
    expect(readdirSync(at(".next"))).toEqual([]);
  },
);

test("each backup target is handled by one process: the owner, or one client if the owner has a different target [slow]", async () => {
  const settings = { data: at("backup") };
  const start = async (backup: string | null) => {
    const node = new SharedNode({ settings, backup }, common, {
      network: new ClientNetwork(),
      direct: new DirectClients(),
    });
    await node.start();
    return node;
  };
  const holder = await start("target");
  const maker = await start("other target");
  const guests = await Promise.all([start("target"), start("other target")]);
  const makers = (): boolean[] => [holder, ...guests].map((node) => node.makesBackup());
  expect([maker.makesBackup(), ...makers()]).toEqual([true, true, false, false]);
  await maker.stop();
  await eventually("another guest makes it", () => guests[1].makesBackup() || null);
  expect(makers()).toEqual([true, false, true]);
  await Promise.all(guests.map((node) => node.stop()));
  await holder.stop();
});
