/**
 * Runs the nodes, embedded nodes, library, workers and etcd gateway of the last release alongside
 * the current ones (docs/reference/compatibility.md). Nodes 1 and 2 are executables, and node 3 is
 * embedded.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { waitUntilHealthy } from "../../../scripts/shared/etcd-servers.ts";
import { buildRelease, lastRelease } from "../../../scripts/shared/releases.ts";
import { open } from "../../../src/embedded.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { recordings } from "../../support/harness/application-data.ts";
import { EtcdJson } from "../../support/harness/etcd-json.ts";
import { keepCalling, mixedCluster } from "../../support/harness/mixed-cluster.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  runProgram,
} from "../../support/harness/real-cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();
const timeoutMs = 60_000;

type Release = {
  readonly name: string;
  readonly executable: string;
  readonly connect: typeof connect;
  readonly open: typeof open;
  readonly etcdAddress: string;
};

describe.skipIf(lacksRelease(lastRelease))("a cluster running the last release", () => {
  const { level } = recordings.at(-1)!;
  const hasLowerLevel = level < latestLevel;
  const cluster = mixedCluster(basePort, ["--snapshot-every", "100"]);
  const { url, secretFile, run } = cluster;
  /** Waits longer than by default, because a silent node counts as holding back the level. */
  const status = async () =>
    JSON.parse((await run(executable, "cluster", "status", "--json", "--timeout=10s")).stdout);
  const current: Release = {
    ...{ name: "new", executable, connect, open, etcdAddress: `127.0.0.1:${basePort + 8}` },
  };
  let old: Release;
  let embedded: Boat | undefined;
  const etcdServers: Bun.Subprocess[] = [];

  const openEmbedded = (release: Release): Promise<Boat> =>
    release.open({ data: cluster.dataOf(3), id: 3, peers: cluster.peers, secretFile, timeoutMs });

  /** Restarts a node on the given release and makes it the leader. */
  async function replace(id: number, release: Release): Promise<void> {
    if (id < 3) await cluster.restart(id, release.executable);
    else {
      await embedded!.dispose();
      embedded = await openEmbedded(release);
      await cluster.caughtUp(3);
    }
    await eventually(`node ${id} leads`, async () =>
      (await run(executable, "cluster", "transfer", `${id}`)).exit === 0 ? true : null,
    );
  }

  beforeAll(async () => {
    await buildExecutable();
    const released = await buildRelease(lastRelease);
    old = {
      ...{
        name: "old",
        executable: released.executable,
        etcdAddress: `127.0.0.1:${basePort + 9}`,
      },
      connect: (await import(join(released.library!, "index.js"))).connect,
      open: (await import(join(released.library!, "embedded.js"))).open,
    };
    for (const id of [1, 2]) cluster.start(id, old.executable);
    embedded = await openEmbedded(old);
    await cluster.caughtUp(3);
    // If a node did not respond during the first election, the cluster would stay at level 1.
    expect((await cluster.upgrade(old.executable)).exit).toBe(0);
    for (const { executable, etcdAddress } of [old, current]) {
      const flags = [
        `--etcd=${etcdAddress}`,
        "--etcd-insecure",
        `--nodes=${url}`,
        `--secret-file=${secretFile}`,
      ];
      etcdServers.push(Bun.spawn([executable, "cluster", "etcd", ...flags], { stdout: "ignore" }));
      await waitUntilHealthy(etcdAddress);
    }
  });

  afterAll(async () => {
    for (const server of etcdServers) server.kill("SIGKILL");
    await Promise.all([embedded?.dispose(), cluster.stopAll()]);
  });

  /**
   * Starts an application that uses the given release and a named key. Each round uses a lock, a
   * rate limit and a queue, and calls the etcd API as an authenticated user.
   */
  async function startApplication(release: Release, secret: string, etcd: EtcdJson) {
    const boat = await release.connect({ nodes: url, secret, timeoutMs });
    const queue = boat.queue<string>("app/jobs");
    const seen = { rounds: 0, jobs: 0, counts: [] as number[], errors: [] as unknown[] };
    const worker = await queue.work(
      async ({ data }, { tx }) => {
        const before = (await tx.get(`app/done/${data}`))?.text() ?? "";
        tx.put(`app/done/${data}`, `${before}x`);
        seen.jobs += 1;
      },
      { onError: (error) => seen.errors.push(error) },
    );
    const mirror = await boat.mirror({ prefix: "app/done/" });
    async function round(): Promise<void> {
      await boat.lock("app/lock", { ttlMs: timeoutMs }, async () => {
        const count = Number((await boat.get("app/count"))?.text() ?? 0) + 1;
        await boat.put("app/count", `${count}`);
        seen.counts.push(count);
      });
      await boat.rateLimit("app/rate", rateLimit);
      const options = { priority: seen.rounds % 2 };
      await queue.add(`${release.name}-${seen.rounds}`, options);
      expect((await etcd.put(`app/etcd/${release.name}-${seen.rounds}`, "")).status).toBe(200);
      seen.rounds += 1;
    }
    let isDone = false;
    let isAwaited = false;
    const running = keepCalling(round, { isDone: () => isDone, isAwaited: () => isAwaited });
    return {
      ...{ boat, seen, worker, mirror },
      /**
       * Waits until the application has run `rounds` more rounds and the worker has processed
       * another job.
       */
      async goOn(rounds: number): Promise<void> {
        const [target, jobs] = [seen.rounds + rounds, seen.jobs];
        const look = () => (seen.rounds >= target && seen.jobs > jobs) || null;
        isAwaited = true;
        await Promise.race([running, eventually(`${release.name} continues`, look, timeoutMs)]);
        isAwaited = false;
      },
      stop(): Promise<void> {
        isDone = true;
        return running;
      },
    };
  }

  const rateLimit = { limit: 1_000_000, windowMs: 86_400_000 };
  const lastSnapshot = (id: number): number =>
    Math.max(
      0,
      ...readdirSync(cluster.dataOf(id)).map(
        (name) => +(/\.(\d+)\.snap(shot)?$/.exec(name)?.[1] ?? 0),
      ),
    );

  test("can be upgraded while applications of both releases are running", async () => {
    await step(
      "is upgraded node by node, with a rollback, while applications on both releases share the work",
      async () => {
        await using admin = await old.connect({ nodes: url, secretFile, timeoutMs });
        const secret = await admin.createKey("app", { write: ["app/"] });
        const root = await new EtcdJson(old.etcdAddress).enableAuth();
        await root.addUser("user", "app");
        // Each gateway is called with a token that the other gateway issued.
        const [first, second] = await Promise.all(
          [old, current].map(({ etcdAddress }) => new EtcdJson(etcdAddress).logIn("user")),
        );
        const applications = [
          await startApplication(old, secret, second!.at(old.etcdAddress)),
          await startApplication(current, secret, first!.at(current.etcdAddress)),
        ];
        const goOn = () => Promise.all(applications.map((one) => one.goOn(3)));
        try {
          await goOn();
          for (const id of [1, 2]) await replace(id, current).then(goOn);
          if (hasLowerLevel) {
            const heldBack = await cluster.upgrade();
            expect([heldBack.exit, heldBack.stderr]).toEqual([
              1,
              expect.stringContaining("node 3 runs release"),
            ]);
          }
          await replace(3, current);
          // Wait for a new snapshot, so that the old release starts from a snapshot and a log
          // written by the new one.
          const before = lastSnapshot(2);
          do await goOn();
          while (lastSnapshot(2) === before);
          for (const id of [2, 3]) await replace(id, old).then(goOn);
          const heldBackBy = hasLowerLevel ? [2, 3] : [];
          expect(await status()).toMatchObject({ level, possibleLevel: level, heldBackBy });
          for (const id of [2, 3]) await replace(id, current);
          if (hasLowerLevel)
            expect((await cluster.upgrade()).stdout).toBe(
              `raised the feature level from ${level} to ${latestLevel}\n`,
            );
          await goOn();
        } finally {
          await Promise.all(applications.map((one) => one.stop()));
        }

        const rounds = applications.reduce((sum, { seen }) => sum + seen.rounds, 0);
        const counts = applications.flatMap(({ seen }) => seen.counts).sort((a, b) => a - b);
        expect(counts).toEqual(Array.from({ length: rounds }, (_, at) => at + 1));
        expect((await admin.rateLimit("app/rate", rateLimit)).remaining).toBe(
          1_000_000 - rounds - 1,
        );
        expect(await embedded!.count({ prefix: "app/etcd/" })).toBe(rounds);
        expect(await admin.history("app/etcd/old-0")).toMatchObject([{ author: "user" }]);
        for (const { boat, mirror, worker, seen } of applications) {
          await eventually("each job is done", () => mirror.size === rounds || null, timeoutMs);
          await worker.stop();
          await boat.dispose();
          expect(seen.errors).toEqual([]);
        }
        const done = await admin.list({ prefix: "app/done/" });
        expect(done.map((entry) => entry.text())).toEqual(Array(rounds).fill("x"));
      },
    );

    await step(
      "still accepts new connections from the old library and the old etcd server",
      async () => {
        await using boat = await old.connect({ nodes: url, secretFile, timeoutMs });
        const lease = await boat.lease({ ttlMs: timeoutMs });
        await boat.put("app/leased", "1", { lease });
        await lease.revoke();
        expect(await boat.get("app/leased")).toBeNull();
        expect((await boat.status()).quorum).toBe("yes");
        const user = await new EtcdJson(old.etcdAddress).logIn("user");
        const { ID } = await user.call("lease/grant", { TTL: 60 });
        await user.call("kv/put", { key: btoa("app/leased"), lease: ID });
        expect(await boat.ttl("app/leased")).toBeGreaterThan(0);
        expect((await user.put("other", "")).body["message"]).toContain("permission denied");
      },
    );

    await step(
      "lets the old library, CLI and etcd server use the lease of a key with a TTL",
      async () => {
        await using boat = await old.connect({ nodes: url, secretFile, timeoutMs });
        const client = async (...words: string[]) =>
          JSON.parse((await run(old.executable, "client", ...words, "--json")).stdout);
        const { revision } = await boat.put("app/ttl/a", "1", { ttlMs: 600_000 });
        const { lease } = await client("get", "app/ttl/a");
        expect((await embedded!.get("app/ttl/a"))!.expiresAt).toBeGreaterThan(Date.now());
        expect(await boat.ttl("app/ttl/a")).toBeWithin(500_000, 600_001);
        const user = await new EtcdJson(old.etcdAddress).logIn("user");
        await user.call("kv/put", { key: btoa("app/ttl/b"), lease });
        const { grantedTTL, keys } = await user.call("lease/timetolive", {
          ID: lease,
          keys: true,
        });
        expect([grantedTTL, keys.map(atob)]).toEqual(["600", ["app/ttl/a", "app/ttl/b"]]);
        expect(await user.call("lease/keepalive", { ID: lease })).toMatchObject({
          result: { TTL: "600" },
        });
        expect(await boat.list({ prefix: "app/ttl/" })).toHaveLength(2);
        expect(await boat.history("app/ttl/a")).toHaveLength(1);
        await user.call("lease/revoke", { ID: lease });
        const types = [];
        for await (const { type } of boat.watch({ prefix: "app/ttl/", after: revision - 1 }))
          if (types.push(type) === 4) break;
        expect(types).toEqual(["put", "put", "delete", "delete"]);
      },
    );

    if (hasLowerLevel)
      await step(
        "can no longer be opened by the old executable or the old embedded node",
        async () => {
          await cluster.caughtUp(2);
          await cluster.caughtUp(3);
          await Promise.all([cluster.stop(2), embedded!.dispose()]);
          const tooOld = /release-too-old|log-incompatible/;
          const { exit, stderr } = await runProgram(old.executable, cluster.nodeWords(2));
          expect([exit, stderr]).toEqual([6, expect.stringMatching(tooOld)]);
          // If the new level appears only in the log, the node fails after `open` has returned.
          const failure = await new Promise<Error>((onFailure) => {
            const options = { data: cluster.dataOf(3), id: 3, peers: cluster.peers, secretFile };
            old.open({ ...options, onFailure }).catch(onFailure);
          });
          expect(failure.cause ?? failure).toMatchObject({ code: expect.stringMatching(tooOld) });
          embedded = await openEmbedded(current);
          expect(await embedded.increment("after")).toBe(1);
        },
      );
  });
});
