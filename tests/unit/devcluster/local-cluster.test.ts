/**
 * Tests how a running local cluster tracks its leader and handles membership changes. The nodes are
 * fakes.
 */
import { afterEach, expect, onTestFinished, test } from "bun:test";
import { mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import * as nodeClients from "../../../src/connection/node-client.ts";
import { nodesWithJournal, readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import * as plans from "../../../src/devcluster/cluster-plan.ts";
import * as controls from "../../../src/devcluster/control.ts";
import { LocalCluster } from "../../../src/devcluster/local-cluster.ts";
import * as processes from "../../../src/devcluster/node-process.ts";
import { FolderClaim, isDataFile } from "../../../src/node/data-folder.ts";
import { executableLocks } from "../../../src/node/executable-claim.ts";
import { lacksPosix, posixTest } from "../../support/harness/skip.ts";
import { restoreStubs, stub, stubTime, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

/** Starts a cluster of three fake nodes, which report whatever the test writes to `status`. */
async function startCluster() {
  const time = stubTime();
  stub(Bun, "sleep", time.sleep);
  stub(plans, "assertPortFree", async () => {});
  stub(controls, "serveControl", () => ({ url: "http://127.0.0.1:1", close() {} }));
  const spawned = stub(processes, "spawnNode", () => {
    const { promise: exited, resolve } = Promise.withResolvers();
    return { pid: 100, exited, send() {}, signal: () => resolve({ code: 0, signal: null }) };
  });
  const status = { leader: null, term: 0, quorum: "yes", nodes: [] };
  stub(nodeClients, "queryCluster", async () => ({ ...status }));
  const folder = temporaryFolder();
  const nodes = [1, 2, 3].map((id) => ({ id, address: plans.addressAt(7100, id), joinedAs: null }));
  const file = { clusterId: 7, basePort: 7100, nodes, initialNodeCount: 3, highestNodeId: 3 };
  const events = [];
  const claim = await FolderClaim.take(folder, {
    purpose: "supervise",
    nodes: [],
    locks: executableLocks,
  });
  onTestFinished(() => claim.release());
  const cluster = new LocalCluster({
    plan: { dataFolder: folder, isFresh: false, file: { ...file, secretFile: null } },
    claim,
    argumentsFor: ({ id }) => [id],
    http: null,
    etcd: null,
    onEvent: (event) => events.push(event),
  });
  await cluster.start();
  return {
    cluster,
    claim,
    folder,
    time,
    status,
    events,
    startedIds: () => spawned.mock.calls.map(([[id]]) => id),
    savedIds: () => readClusterFile(folder).nodes.map(({ id }) => id),
  };
}

const addVoter = { kind: "add", as: "voter", replaces: null };

test("each loss and each return of a leader is reported once", async () => {
  const { time, status, events } = await startCluster();
  events.length = 0;
  for (const leader of [1, null, null, 1, 1, null, 2]) {
    status.leader = leader;
    await time.advance(400);
  }
  expect(events.map(({ kind, node }) => `${kind} ${node ?? ""}`.trim())).toEqual([
    "ready",
    "leader-lost",
    "leader 1",
    "leader-lost",
    "leader 2",
  ]);
});

test("the supervisor rotates every log into a file that `--fresh` deletes", async () => {
  const { rotateLog } = processes;
  stub(processes, "rotateLog", (path) => rotateLog(path, 1));
  const { folder, time } = await startCluster();
  const logs = ["cluster", "gateway", "node3"];
  for (const log of logs) writeFileSync(join(folder, `${log}.txt`), "line\n");
  await time.advance(400);
  const rotated = readdirSync(folder).filter((name) => name.includes(".old.") && isDataFile(name));
  expect(rotated.sort()).toEqual(logs.map((log) => `${log}.old.txt`));
});

test("a restart waits until the node responds, no matter how many polls that takes", async () => {
  const { cluster, time, status } = await startCluster();
  const restarted = track(cluster.execute({ kind: "restart", node: 2 }));
  await time.advance(200);
  expect(restarted.isSettled).toBe(false);
  status.quorum = "no";
  status.nodes = [{ id: 2, status: { members: { voters: [], learners: [] } } }];
  await time.advance(200);
  expect(restarted.value.states[2]).toBe("running");
});

test("a restart counts as applied even if the node does not respond", async () => {
  const { cluster, time } = await startCluster();
  const error = await time.finish(cluster.execute({ kind: "restart", node: 2 }));
  expect(error.details).toMatchObject({ code: "node-not-responding", applied: "yes" });
});

test("a removed node is forgotten, and its ID is not reused", async () => {
  const { cluster, savedIds } = await startCluster();
  await cluster.execute({ kind: "remove", node: 3 });
  const { added, states } = await cluster.execute(addVoter);
  expect([added, Object.keys(states), savedIds()]).toEqual([4, ["1", "2", "4"], [1, 2, 4]]);
});

test("two nodes that are added concurrently get different IDs", async () => {
  const { cluster, startedIds, savedIds } = await startCluster();
  const results = await Promise.all([cluster.execute(addVoter), cluster.execute(addVoter)]);
  expect(results.map(({ added }) => added)).toEqual([4, 5]);
  expect([startedIds(), savedIds()]).toEqual([
    [1, 2, 3, 4, 5],
    [1, 2, 3, 4, 5],
  ]);
});

for (const names of [[], ["cluster.json", "cluster.lock.sqlite"]]) {
  posixTest(
    `if its folder is replaced by one with ${names.length} files, the cluster stops and writes nothing there`,
    async () => {
      const { cluster, claim, folder, time } = await startCluster();
      const stop = track(cluster.stopRequested);
      rmSync(folder, { recursive: true });
      mkdirSync(folder);
      for (const name of names) writeFileSync(join(folder, name), "");
      await cluster.execute({ kind: "kill", node: 1 });
      await time.advance(400);
      claim.release();
      expect([stop.value?.details.code, readdirSync(folder).sort()]).toEqual([
        "folder-lost",
        names,
      ]);
    },
  );
}

test.skipIf(lacksPosix()).each([
  ["deleted", ({ moved }) => rmSync(moved, { recursive: true }), "folder-lost"],
  ["replaced", ({ folder }) => mkdirSync(folder), "folder-lost"],
  ["moved back", ({ folder, moved }) => renameSync(moved, folder), undefined],
])("the supervisor survives a move of its folder, which is then %s", async (_, change, code) => {
  const { cluster, folder, time } = await startCluster();
  const stop = track(cluster.stopRequested);
  const moved = join(temporaryFolder(), "moved");
  renameSync(folder, moved);
  await cluster.execute({ kind: "remove", node: 3 });
  await time.advance(400);
  expect(stop.isSettled).toBe(false);
  change({ folder, moved });
  await time.advance(400);
  expect(stop.value?.details.code).toBe(code);
});

for (const name of ["cluster.json", "cluster.lock.sqlite"]) {
  posixTest(`the cluster keeps running if only ${name} is deleted`, async () => {
    const { cluster, folder, time } = await startCluster();
    const stop = track(cluster.stopRequested);
    rmSync(join(folder, name));
    await time.advance(400);
    expect(stop.isSettled).toBe(false);
  });
}

test("the journals in a folder are listed in numeric order of node ID", () => {
  const folder = temporaryFolder();
  for (const id of [10, 9, 100]) writeFileSync(join(folder, `node${id}.log`), "");
  expect(nodesWithJournal(folder)).toEqual([9, 10, 100]);
});
