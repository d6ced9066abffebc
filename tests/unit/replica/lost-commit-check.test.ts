/**
 * Tests the detection of lost commits. If a disk loses synced writes and a leader is elected
 * without them, the node that still has those writes must report the loss and keep them.
 */
import { describe, expect, test } from "bun:test";
import { formatAddress } from "../../../src/base/address.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { isWarning } from "../../../src/base/node-event.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { diagnoseCluster } from "../../../src/diagnostics/diagnosis.ts";
import { readinessProblem } from "../../../src/diagnostics/health-checks.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { readCandidate } from "../../../src/storage/disaster-recovery.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { sweep } from "../../support/harness/sweep.ts";

const statusOf = ({ replica }: SimServer) => parseNodeStatus(replica!.describe())!;
const warningsOf = ({ events }: SimServer) => events.filter(({ code }) => code === "commits-lost");

/**
 * Sets up a cluster that has lost committed writes.
 *
 * While `lagging` is down, `holder` and `forgetful` commit 20 writes. Both then stop, and the disk
 * of `forgetful` loses those writes. If `losesVote` is set, the writes happen in a new term, and
 * that term is lost too. Finally, `forgetful` and `lagging` elect a leader while `holder` stays
 * down.
 */
function loseWrites({ seed = 1, losesVote = false, snapshots = {} } = {}) {
  const cluster = new SimCluster({ seed, servers: 3, settings: { snapshots } });
  cluster.start();
  const write = (count: number): void => {
    const client = cluster.client();
    for (let at = 0; at < count; at++) {
      const request = client.submit(putOperation(`k${at}`, encodeUtf8(`${cluster.clock.now()}`)));
      cluster.runUntil(() => request.result !== null, 20_000);
      expect(request.result?.kind).toBe("committed");
    }
    cluster.clock.advance(500);
  };
  const elect = (): void =>
    expect(cluster.runUntil(() => cluster.leaders().length === 1, 20_000)).toBe(true);
  write(2);
  const [holder] = cluster.leaders();
  const [forgetful, lagging] = [...cluster.servers.values()].filter((one) => one !== holder);
  lagging.kill();
  forgetful.kill();
  forgetful.start();
  const file = `node${forgetful.id}.log`;
  const keptBytes = forgetful.disk.size(file);
  if (losesVote) {
    holder.kill();
    holder.start();
    elect();
  }
  write(20);
  const { commit } = statusOf(holder);
  for (const server of [holder, forgetful]) server.kill();
  forgetful.disk.loseEnd(file, keptBytes, "nothing");
  for (const server of [forgetful, lagging]) server.start();
  elect();
  const diagnose = () =>
    diagnoseCluster(
      [...cluster.servers.values()].map(({ id, replica }) => ({
        ...{ at: cluster.clock.now(), node: id, address: formatAddress(cluster.addressOf(id)) },
        activity: replica?.activity({ id: 1, after: 0, entriesAfter: 0 }) ?? null,
        error: replica === null ? "connection refused" : null,
      })),
    );
  return { cluster, holder, commit, write, elect, diagnose };
}

type Scene = ReturnType<typeof loseWrites>;

function replaceLeader({ cluster, elect }: Scene): void {
  const [leader] = cluster.leaders();
  leader.kill();
  leader.start();
  elect();
}

const beforeReturn: [string, Parameters<typeof loseWrites>[0], (scene: Scene) => void][] = [
  ["is shorter", {}, () => {}],
  ["has grown longer than the returning node's log", {}, ({ write }) => write(40)],
  [
    "is longer and has a different leader",
    {},
    (scene) => {
      scene.write(40);
      replaceLeader(scene);
    },
  ],
  [
    "is compacted",
    { snapshots: { everyEntries: 60, keptEntriesMax: 0 } },
    ({ write }) => write(90),
  ],
  ["has different entries in the same term", { losesVote: true }, ({ write }) => write(40)],
];

describe.each(beforeReturn)("if the cluster's log %s", (_, options, prepare) => {
  test.each(sweep({ sample: [1], whole: [1, 2, 3] }))(
    "the returning node reports the lost writes and keeps them (seed %i)",
    (seed) => {
      const scene = loseWrites({ ...options, seed });
      const { cluster, holder, commit, write, diagnose } = scene;
      prepare(scene);
      holder.start();
      cluster.clock.advance(2500);
      expect(holder.failure).toBeNull();
      const leader = cluster.leaders()[0].id;
      expect(statusOf(holder).lostCommits).toEqual([{ node: holder.id, leader, commit }]);
      expect(readinessProblem(statusOf(holder), ["journal"])).toContain("the leader lacks");
      expect(diagnose()).toEqual({
        state: "degraded",
        text: expect.stringContaining(`node ${holder.id} has committed entries up to ${commit}`),
      });

      write(70);
      replaceLeader(scene);
      write(1);
      const [warning, ...more] = warningsOf(holder);
      expect([isWarning(warning.code), more]).toEqual([true, []]);
      expect(warning.text).toContain(`cluster recover --data saved --from ${holder.id}`);
      expect(statusOf(holder)).toMatchObject({
        role: "follower",
        leader: null,
        commit,
        last: commit,
      });
      holder.kill();
      expect(readCandidate(holder.disk, holder.id, restoreStore).last.index).toBe(commit);
    },
  );
});

test("the node reports lost writes again after a restart, and even while there is no leader", () => {
  const { cluster, holder, diagnose } = loseWrites();
  for (const starts of [1, 2]) {
    holder.start();
    cluster.clock.advance(2500);
    expect(warningsOf(holder)).toHaveLength(starts);
    if (starts === 1) holder.kill();
  }
  cluster.leaders()[0].kill();
  cluster.clock.advance(10_000);
  expect(cluster.leaders()).toEqual([]);
  expect(diagnose()).toEqual({
    state: "broken",
    text: expect.stringContaining("acknowledged writes are lost"),
  });
});

test("the leader reports a follower whose commit index is ahead of its log, until that follower is removed", () => {
  const { cluster, holder, commit } = loseWrites({ losesVote: true });
  holder.start();
  cluster.clock.advance(2500);
  const [leader] = cluster.leaders();
  expect(statusOf(leader).lostCommits).toEqual([{ node: holder.id, leader: leader.id, commit }]);
  expect(warningsOf(leader)).toHaveLength(1);
  const { adminHandler, state } = leader.replica!;
  const changes = [{ kind: "remove", id: holder.id }];
  const command = { kind: "change", changes, expectedVersion: state.membership.configurationIndex };
  cluster.runUntil(() => adminHandler.handle(cluster.clock.now(), command).kind === "done", 10_000);
  expect(statusOf(leader).lostCommits).toEqual([]);
});
