/** Tests that a rescue saves every write in the log, however far the node is behind in applying it. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { rescueStore } from "../../../src/node/rescue.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { salvageForRecovery } from "../../../src/storage/disaster-recovery.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { sweep } from "../../support/harness/sweep.ts";

useFastMachine();
const seeds = Array.from({ length: sweep({ sample: 2, whole: 30 }) }, (_, at) => 1 + at);

test.each(seeds)("each acknowledged write is in the snapshot or the log (seed %d)", (seed) => {
  const random = seededRandom(seed);
  const cluster = new SimCluster({ seed, servers: 2 });
  cluster.start();
  const client = cluster.client();
  const writes = [];
  const writeSome = (count: number): void => {
    for (let at = 0; at < count; at++) {
      const value = Buffer.alloc(random.below(2 ** random.below(18)), writes.length);
      writes.push({ value, call: client.submit(putOperation(`${writes.length}`, value)) });
      cluster.clock.advance(random.below(3));
    }
    cluster.runUntil(() => writes.every(({ call }) => call.result !== null), 9000);
  };
  writeSome(1 + random.below(10));
  const { id, replica } = [...cluster.servers.values()].find(
    (server) => !cluster.leaders().includes(server),
  );
  // The follower stops applying entries, and must not take turn after turn to catch up.
  replica.applier.applyCommitted = () => true;
  const handle = replica.handle.bind(replica);
  replica.handle = (now, inputs) => ({ ...handle(now, inputs), hasWork: false, wakeAt: now + 10 });
  writeSome(15 + random.below(15));

  const disk = new FileDisk(temporaryFolder(), () => {});
  const journal = { identity: { node: id, cluster: replica.cluster, incarnation: 1 } };
  rescueStore({ disk, journal, replica }, { name: "node.log", cause: "deleted" });
  const saved = new FileDisk(join(disk.folder, "rescued"), () => {});
  const { log, snapshot } = salvageForRecovery(saved, id, restoreStore).salvage;
  const unapplied = writes.filter(({ call }) => call.result.index > log.base.index);
  expect(unapplied.length).toBeGreaterThanOrEqual(15);
  expect(snapshot.content.keys.revision).toBe(1 + writes.length - unapplied.length);
  for (const { call, value } of unapplied) {
    const entry = log.entriesBeforeGap.find(({ index }) => index === call.result.index);
    expect(entry && Buffer.from(entry.body).includes(value)).toBe(true);
  }
});
