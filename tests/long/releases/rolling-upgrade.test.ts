/**
 * Runs the nodes and clients of the released commit f6f3598a alongside the current ones
 * (docs/reference/compatibility.md).
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import { buildRelease, type Release } from "../../../scripts/shared/releases.ts";
import { connect } from "../../../src/index.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { keepCalling, mixedCluster } from "../../support/harness/mixed-cluster.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runProgram,
} from "../../support/harness/real-cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();

describe.skipIf(lacksRelease("f6f3598a"))("a cluster running f6f3598a", () => {
  const cluster = mixedCluster(basePort, ["--snapshot-every", "200"]);
  const { ids, folder, secretFile, url, nodeWords, logOf } = cluster;
  const { run, start, stop, caughtUp, restart } = cluster;
  /** Waits longer than by default, because a silent node counts as holding back the level. */
  const status = async () =>
    JSON.parse((await run(executable, "cluster", "status", "--json", "--timeout=10s")).stdout);
  const leaderField = async (name: string): Promise<number | null> => {
    const { stdout } = await run(executable, "cluster", "show", "leader");
    return Number(stdout.match(`\\(${name} (\\d+)\\)`)?.[1]) || null;
  };
  let released: Release;
  let oldLibrary: { connect: typeof connect };

  beforeAll(async () => {
    await buildExecutable();
    released = await buildRelease("f6f3598a");
    oldLibrary = await import(join(released.library!, "index.js"));
    for (const id of ids) start(id, released.executable);
    for (const id of ids) await caughtUp(id);
  });

  afterAll(cluster.stopAll);

  /** Makes every kind of call that the released library supports. */
  async function expectAllCallsToWork(open: typeof connect, prefix: string): Promise<void> {
    await using boat = await open({ nodes: url, secretFile, timeoutMs: 30_000 });
    const { revision } = await boat.put(`${prefix}a`, "1");
    const lease = await boat.lease({ ttlMs: 60_000 });
    await boat.put(`${prefix}b`, "2", { lease });
    await boat.txn({
      if: [{ key: `${prefix}a`, revision }],
      do: [{ put: `${prefix}c`, value: "3" }],
    });
    expect(await boat.increment(`${prefix}a`)).toBe(2);
    await lease.revoke();
    expect((await boat.list({ prefix })).map((entry) => entry.text())).toEqual(["2", "3"]);
    expect((await boat.get(`${prefix}a`, { at: revision }))?.text()).toBe("1");
    expect(await boat.lock(prefix, ({ token }) => token)).toBeGreaterThan(revision);
    expect(await boat.delete({ prefix })).toBe(2);
    const types: string[] = [];
    for await (const { type } of boat.watch({ prefix, after: revision }))
      if (types.push(type) === 6) break;
    expect(types).toEqual(["put", "put", "put", "delete", "delete", "delete"]);
    expect((await boat.status()).quorum).toBe("yes");
  }

  async function expectLevelTooLow(): Promise<void> {
    await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });
    const error = await boat.put("k", "v", { keepLease: true }).catch((thrown) => thrown);
    expect(error).toMatchObject({ code: "level-too-low", applied: "no" });
    const large = await boat.put("k", new Uint8Array(1_400_000)).catch((thrown) => thrown);
    expect(large).toMatchObject({ code: "level-too-low", applied: "no" });
    const { exit, stderr } = await run(executable, "client", "put", "k", "v", "--keep-lease");
    expect([exit, stderr]).toEqual([4, expect.stringContaining("requires feature level 2")]);
  }

  test("can be upgraded, and then works with old clients but not with old nodes", async () => {
    await step(
      "serves the new library, which reports when a call needs a higher feature level",
      async () => {
        await expectAllCallsToWork(connect, "new/");
        await expectLevelTooLow();
      },
    );

    await step(
      "is upgraded node by node, with a rollback, while an old client increments a counter without errors",
      async () => {
        await using boat = await oldLibrary.connect({ nodes: url, secretFile, timeoutMs: 30_000 });
        const counts: number[] = [];
        let isDone = false;
        let target = 0;
        const count = () =>
          keepCalling(async () => counts.push(await boat.increment("counter")), {
            isDone: () => isDone,
            isAwaited: () => counts.length < target,
          });
        const counting = Promise.all([count(), count(), count(), count()]);
        /**
         * Waits for `by` more increments. With more entries than the log keeps, the next node must
         * receive a snapshot or start from one.
         */
        const countOn = async (by: number) => {
          target = counts.length + by;
          await Promise.race([
            counting,
            eventually("the counter grows", () => (counts.length >= target ? true : null), 60_000),
          ]);
        };
        try {
          await restart(1, executable);
          await restart(2, executable);
          const heldBack = await cluster.upgrade();
          expect([heldBack.exit, heldBack.stderr]).toEqual([
            1,
            expect.stringContaining("node 3 runs release 0.1.0"),
          ]);
          expect((await run(executable, "cluster", "doctor", "--timeout=10s")).stdout).toContain(
            "held back: node 3",
          );
          await restart(3, executable);
          await run(executable, "cluster", "transfer", "1");
          await expectLevelTooLow();
          // The old executable must read the snapshots that the new one writes and sends.
          await countOn(220);
          await stop(2);
          const commit = await eventually("the leader reports its commit index", () =>
            leaderField("commit"),
          );
          // A node that lacks only a small part of the state would be served from the journal.
          await countOn(Math.max(440, counts.length));
          // The leader keeps the log for node 2 until that node has been silent for a while.
          const isCompacted = async () => (await leaderField("first")) > commit + 1 || null;
          await eventually("the leader drops the entries that node 2 lacks", isCompacted, 60_000);
          await restart(2, released.executable);
          expect(await logOf(2).text()).toContain("snapshot");
          expect(await status()).toMatchObject({ level: 1, possibleLevel: 1, heldBackBy: [2] });
          await restart(2, executable);
          expect((await cluster.upgrade()).stdout).toBe(
            `raised the feature level from 1 to ${latestLevel}\n`,
          );
          await countOn(10);
        } finally {
          isDone = true;
          await counting;
        }
        expect(counts.toSorted((a, b) => a - b)).toEqual(counts.map((_, at) => at + 1));
        expect((await boat.get("counter"))?.text()).toBe(`${counts.length}`);
      },
    );

    await step(
      "supports the level 2 commands afterwards, and still serves old clients",
      async () => {
        await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });
        await boat.put("k", "v", { ttlMs: 60_000 });
        await boat.put("k", "w", { keepLease: true });
        const stored = JSON.parse(
          (await run(released.executable, "client", "get", "k", "--json")).stdout,
        );
        expect(stored).toMatchObject({ value: "w", lease: expect.any(Number) });
        await expectAllCallsToWork(oldLibrary.connect, "old/");
        expect((await run(released.executable, "cluster", "doctor")).stdout).toMatch(
          /^Node \d leads/,
        );
        expect((await cluster.upgrade()).stdout).toBe(
          `the feature level is already ${latestLevel}\n`,
        );
      },
    );

    await step(
      "returns an error to old clients for data that they cannot decode, while new clients read, watch and back it up",
      async () => {
        await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });
        await using old = await oldLibrary.connect({ nodes: url, secretFile, timeoutMs: 30_000 });
        const { revision: after } = await boat.put("big/start", "");
        const [long, value] = [`big/${"k".repeat(70_000)}`, new Uint8Array(3 << 19).fill(1)];
        await boat.put("big/small", "");
        await boat.put(long, "1");
        await boat.put("big/value", value);
        for (const read of [() => old.get("big/value"), () => old.list({ prefix: "big/k" })])
          await expect(read()).rejects.toThrow("versions of client and nodes probably differ");
        const seenByOld: string[] = [];
        const follow = async () => {
          for await (const { key } of old.watch({ prefix: "big/", after })) seenByOld.push(key);
        };
        await expect(follow()).rejects.toMatchObject({ code: "compacted" });
        expect(seenByOld).toEqual(["big/small"]);

        // Revoking this lease produces a single revision of 2 MB.
        const lease = await boat.lease({ ttlMs: 60_000 });
        const keys = Array.from({ length: 12_000 }, (_, at) => `many/${at}`.padEnd(160, "-"));
        for (let at = 0; at < keys.length; at += 6000)
          await boat.txn({
            do: keys.slice(at, at + 6000).map((put) => ({ put, value: "", lease })),
          });
        const { revision } = await boat.put("before-the-end", "");
        await lease.revoke();
        for await (const { changes } of boat
          .watch({ prefix: "many/", after: revision })
          .batches()) {
          expect(changes.map(({ key }) => key).join() === keys.sort().join()).toBe(true);
          break;
        }
        for await (const { key } of boat.watch({ key: long, after })) {
          expect(key.length).toBe(long.length);
          break;
        }
        const file = join(folder, "export");
        await Bun.write(file, (await run(executable, "client", "export", "big/")).stdout);
        expect(await boat.delete({ prefix: "big/" })).toBe(4);
        expect((await run(executable, "client", "import", file)).exit).toBe(0);
        expect(Bun.hash((await boat.get("big/value")).bytes)).toBe(Bun.hash(value));
        expect((await boat.get(long)).text()).toBe("1");
      },
    );

    await step(
      "can no longer be opened by the old executable, and the attempt changes nothing",
      async () => {
        await using boat = await connect({ nodes: url, secretFile, timeoutMs: 30_000 });
        for (const entries of [0, 600]) {
          await Promise.all(Array.from({ length: entries }, () => boat.increment("counter")));
          await caughtUp(3);
          await stop(3);
          const journal = () => Bun.file(join(folder, "3", "node3.log")).bytes();
          const before = Bun.hash(await journal());
          expect((await runProgram(released.executable, nodeWords(3))).exit).toBe(6);
          expect(Bun.hash(await journal())).toBe(before);
          await restart(3, executable);
        }
      },
    );

    await step(
      "rejects a new member that runs the old executable, but accepts it with the new one",
      async () => {
        start(4, released.executable);
        const leaderSays = async () =>
          (await Promise.all(ids.map((id) => logOf(id).text()))).join("");
        await eventually("the leader says why", async () =>
          (await leaderSays()).includes("cannot add n4") ? true : null,
        );
        expect((await status()).members).toMatchObject({ voters: ids, learners: [] });
        await stop(4);
        start(4, executable);
        await eventually(
          "node 4 votes",
          async () => ((await status()).members?.voters.includes(4) ? true : null),
          60_000,
        );
      },
    );
  });

  test("moves to the latest level when started by the old `cluster up` and restarted by the new one", async () => {
    const old = await RealCluster.up({
      size: 3,
      basePort: basePort + 11,
      program: released.executable,
    });
    await old.interrupt();
    const cluster = await RealCluster.up({
      size: 3,
      basePort: basePort + 11,
      folder: old.folder,
      flags: ["--http=off"],
    });
    try {
      await eventually("the latest level", async () =>
        (await cluster.status())["level"] === latestLevel ? true : null,
      );
    } finally {
      await cluster.destroy();
    }
  });
});
