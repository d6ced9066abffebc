/**
 * Checks the bit-rot fault against the journal. The journal must refuse to open if provably durable
 * data is corrupt, and must truncate any other corruption. A fault that did more damage than
 * intended would make the simulator report bugs that do not exist.
 */

import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { SimDisk } from "../../../src/simulator/disk.ts";
import { batchHeaderRecordBytes } from "../../../src/storage/record.ts";
import { salvageJournal } from "../../../src/storage/salvage.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import {
  corruptRandomRange,
  corruptRecord,
  DiskFaultInjector,
  readActiveSegment,
  unprovenRecords,
} from "../../support/simulator/faults/disk-faults.ts";
import { drawPlan, faultKinds } from "../../support/simulator/plan.ts";
import { StoreWorld } from "../../support/simulator/store-world.ts";
import type { World } from "../../support/simulator/world.ts";
import { me, open, performRandomStep, Workbench } from "../../unit/storage/workbench.ts";

const active = "node1.log";

/**
 * Opens the journal and describes the outcome, which is "right", the offset of the truncation, or
 * the error code.
 */
function opening(disk: SimDisk): string {
  try {
    const { truncatedTail: cut } = open(disk).recovered;
    return cut === null ? "right" : `cut at ${cut.offset}`;
  } catch (error) {
    if (error instanceof OperatorError) return error.details.code;
    throw error;
  }
}

/**
 * Returns a disk after a power cut, with a journal that ends in small batches and batch headers.
 */
function randomDisk(random: Random): SimDisk {
  const bench = new Workbench();
  for (let step = random.below(20); step > 0; step--) performRandomStep(bench, random);
  if (bench.states.length === 1) bench.recordState(1, me);
  for (let step = random.below(20); step > 0; step--) {
    bench.recordEntry(new Uint8Array(random.below(200)).fill(step));
    bench.finishSync();
    bench.flush();
    if (random.below(2) === 0) bench.finishSync();
    bench.writeTrailer();
  }
  bench.disk.crash(random);
  return bench.disk;
}

describe("a batch header after a gap (seed 11920)", () => {
  /**
   * Builds a journal with the layout `header, state, entry | trailer | header, entry`.
   *
   * The first batch is durable. The trailer was not synced and is lost. The next batch was not
   * synced either, but its header reached the disk, and that header proves the same thing as the
   * trailer would.
   */
  function gapBeforeHeader(): { disk: SimDisk; batch: number; gapStart: number } {
    const bench = new Workbench();
    const { disk } = bench;
    bench.recordState(1, me);
    bench.syncAll();
    const batch = disk.size(active);
    bench.recordEntry(new Uint8Array(100).fill(1));
    bench.syncAll();
    const gapStart = disk.size(active);
    bench.writeTrailer();
    bench.recordEntry(new Uint8Array(100).fill(2));
    bench.flush();
    // The sector that ends inside the header's frame was not written. The header can still be found
    // by its own checksum.
    disk.overwrite(active, gapStart, new Uint8Array(batchHeaderRecordBytes + 8));
    return { disk, batch, gapStart };
  }

  test("proves that everything before the gap is durable", () => {
    const { disk, batch, gapStart } = gapBeforeHeader();
    const read = must(readActiveSegment({ disk, id: me }), "the file is there");
    const { provenDurable, records } = read;
    expect(records.at(-1)).toMatchObject({ record: { kind: "entry" } });
    expect(batch).toBeLessThan(gapStart);
    expect(provenDurable).toBe(gapStart);
    expect(unprovenRecords(read)).toEqual([]);
  });

  test("makes damage before the gap a startup error, while an undamaged journal is truncated at the gap", () => {
    const { disk, batch, gapStart } = gapBeforeHeader();
    const damaged = disk.copy();
    damaged.overwrite(active, batch + 4, new Uint8Array([0xff]));
    expect(opening(damaged)).toBe("log-damaged");
    expect(opening(disk)).toBe(`cut at ${gapStart}`);
  });
});

test("a corrupted tail is truncated at the corruption, whatever state a power cut left the file in", () => {
  let lost = 0;
  for (let seed = 1; seed <= 1000; seed++) {
    const disk = randomDisk(seededRandom(seed));
    const file = must(readActiveSegment({ disk, id: me }), "the file is there");
    const first = unprovenRecords(file)[0];
    if (first === undefined) continue;
    corruptRecord({ disk, id: me }, first);
    expect(opening(disk), `seed ${seed}`).toBe(`cut at ${first.offset}`);
    lost += 1;
  }
  expect(lost).toBeGreaterThan(400);
});

test("damage to provably durable data prevents opening until the data is restored", () => {
  for (let seed = 1; seed <= 300; seed++) {
    const random = seededRandom(seed);
    const disk = randomDisk(random);
    const before = opening(disk.copy());
    const undo = must(
      corruptRandomRange({ disk, id: me }, random),
      "a header proves its own durability",
    );
    expect(opening(disk), `seed ${seed}`).toBe("log-damaged");
    undo();
    expect(opening(disk), `seed ${seed}`).toBe(before);
  }
});

test("damage with `sparesPeers` leaves the peer identity records readable", () => {
  let damaged = 0;
  for (let seed = 1; seed <= 300; seed++) {
    const random = seededRandom(seed);
    const bench = new Workbench();
    bench.recordState(1, me);
    bench.journal.recordPeer(nodeId(2), 77);
    for (let step = 0; step < 5; step++) {
      bench.recordEntry(new Uint8Array(random.below(200)));
      bench.finishSync();
      bench.flush();
    }
    bench.finishSync();
    const serverDisk = { disk: bench.disk, id: me };
    if (corruptRandomRange(serverDisk, random, { sparesPeers: true }) === null) continue;
    damaged += 1;
    const records = must(readActiveSegment(serverDisk), "the file exists").records;
    expect(
      records.some(({ record }) => record.kind === "peer"),
      `seed ${seed}`,
    ).toBe(true);
  }
  expect(damaged).toBeGreaterThan(100);
});

/**
 * A server that loses these records in a repair waits until every member has confirmed its identity
 * (docs/internals/file-format.md, "Repair"). If a member is lost, it would wait forever (seed
 * 17981082210944).
 */
describe("identity records are never damaged while a member is lost", () => {
  const members = 5;

  function runningWorld(): { readonly world: World; readonly disks: DiskFaultInjector } {
    const plan = drawPlan(1, { without: new Set(faultKinds) });
    const world = new StoreWorld({ ...plan, servers: members, damagedJournalPolicy: "repair" });
    const disks = new DiskFaultInjector(world);
    for (const server of world.servers) world.start(server);
    world.cluster.clock.advance(3 * plan.timing.electionMsMax);
    expect(world.haveAllPeersConfirmed()).toBe(true);
    return { world, disks };
  }

  /** Damages the first server's journal. Returns whether a repair would lose identity records. */
  function damage({ world, disks }: ReturnType<typeof runningWorld>, random: Random): boolean {
    const server = must(world.servers[0], "the world has servers");
    disks.inject("bit-rot", server, random);
    const result = salvageJournal(server.disk, { node: server.id, cluster: 0 }, restoreStore);
    return result.kind === "salvaged" && result.salvage.state.peers.size < members;
  }

  /**
   * Tries to wipe a single server rather than a majority. Returns whether the server is permanently
   * lost.
   */
  const wipeOne = ({ world, disks }: ReturnType<typeof runningWorld>): boolean => {
    const server = must(world.servers[4], "the world has five servers");
    disks.inject("wipe", server, { ...seededRandom(1), below: (limit) => limit - 1 });
    return world.isLostPermanently(server.id);
  };

  test("damage after a member is lost spares the records", () => {
    for (let seed = 1; seed <= 12; seed++) {
      const running = runningWorld();
      expect(wipeOne(running)).toBe(true);
      expect(damage(running, seededRandom(seed)), `seed ${seed}`).toBe(false);
    }
  });

  test("after the records are damaged, no member is lost until all have confirmed the identity again", () => {
    let damaged = 0;
    for (let seed = 1; seed <= 12; seed++) {
      const running = runningWorld();
      const isLossPossible = !damage(running, seededRandom(seed));
      expect(wipeOne(running), `seed ${seed}`).toBe(isLossPossible);
      if (!isLossPossible) damaged += 1;
    }
    expect(damaged).toBeGreaterThan(1);
  });
});
