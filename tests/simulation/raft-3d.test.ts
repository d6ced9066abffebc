/**
 * MIT 6.5840 lab 3D, snapshots, with the course's test names. As in the course, the servers take a
 * snapshot every ten entries. The course limits the log to 2,000 bytes, whereas the limit here is a
 * number of entries. Chunks are small so that each snapshot has several.
 */
import { expect, test } from "bun:test";
import { streamBudgets } from "../../src/protocol/stream/streams.ts";
import { Lab } from "./lab.ts";
import type { Reliability } from "./wiretap.ts";

const every = 10;
const iterations = 30;
/**
 * The maximum log length. It allows for the entries kept from before a snapshot, those added since
 * that snapshot was started, and those added while the next one is being written.
 */
const logMax = 4 * every;

const newLab = (seed = 1): Lab =>
  new Lab({
    servers: 3,
    seed,
    snapshots: { everyEntries: every, keptEntriesMax: 2, chunkBytes: 64 },
  });

type Course = {
  readonly victim: "stays" | "is-cut-off" | "crashes";
  readonly network: Reliability;
};

/**
 * Implements the course's `snapcommon`, in which a follower or the leader misses so many entries
 * that it needs a snapshot.
 */
function play({ victim: fate, network }: Course): Lab {
  const lab = newLab();
  lab.tap.reliability = network;
  lab.one(lab.command(), 3, true);
  let leader = lab.checkOneLeader();
  let longest = 0;
  for (let at = 0; at < iterations; at++) {
    const isLeaders = at % 3 === 1;
    const victim = isLeaders ? leader : leader + 1;
    const sender = isLeaders ? leader + 1 : leader;
    if (fate === "is-cut-off") lab.disconnect(victim);
    if (fate === "crashes") lab.crash(victim);
    if (fate !== "stays") lab.one(lab.command(), 2, true);
    const count = every / 2 + lab.random.below(every);
    for (let sent = 0; sent < count; sent++) lab.start(sender, lab.command());
    lab.one(lab.command(), fate === "stays" ? 3 : 2, true);
    for (const one of lab.all)
      if (one !== victim % 3) longest = Math.max(longest, lab.logLength(one));
    if (fate === "stays") continue;
    if (fate === "is-cut-off") {
      // Until a stream gives up, it would retransmit the missed entries.
      lab.cluster.clock.advance(streamBudgets.silenceMsMax);
      lab.connect(victim);
    } else lab.restart(victim);
    lab.one(lab.command(), 3, true);
    leader = lab.checkOneLeader();
  }
  expect(longest).toBeLessThanOrEqual(logMax);
  expect(lab.eventCount("snapshot-taken")).toBeGreaterThan(iterations);
  return lab;
}

const installed = (lab: Lab): number => lab.eventCount("snapshot-installed");

test("SnapshotBasic3D: the log stays short, and no server needs a snapshot from the leader", () => {
  const lab = play({ victim: "stays", network: "reliable" });
  expect(installed(lab)).toBe(0);
});

test("SnapshotInstall3D: a server that was disconnected installs a snapshot and continues from it [slow]", () => {
  expect(installed(play({ victim: "is-cut-off", network: "reliable" }))).toBeGreaterThan(5);
});

test("SnapshotInstallUnreliable3D: a server that was disconnected installs a snapshot over an unreliable network [slow]", () => {
  expect(installed(play({ victim: "is-cut-off", network: "unreliable" }))).toBeGreaterThan(5);
});

test("SnapshotInstallCrash3D: a restarted server keeps its entries and receives the missing ones [slow]", () => {
  expect(installed(play({ victim: "crashes", network: "reliable" }))).toBeGreaterThan(5);
});

test("SnapshotInstallUnCrash3D: a restarted server receives the missing entries over an unreliable network [slow]", () => {
  expect(installed(play({ victim: "crashes", network: "unreliable" }))).toBeGreaterThan(5);
});

test("SnapshotAllCrash3D: the log index never decreases when all servers crash repeatedly", () => {
  const lab = newLab();
  lab.one(lab.command(), 3, true);
  for (let round = 0; round < 5; round++) {
    const count = every / 2 + lab.random.below(every);
    for (let at = 0; at < count; at++) lab.one(lab.command(), 3, true);
    const before = lab.one(lab.command(), 3, true);
    for (const at of lab.all) lab.crash(at);
    for (const at of lab.all) lab.restart(at);
    expect(lab.one(lab.command(), 3, true)).toBeGreaterThan(before);
  }
});

test("SnapshotInit3D: a snapshot and later entries survive two crashes of all servers", () => {
  const lab = newLab();
  for (let at = 0; at <= every; at++) lab.one(lab.command(), 3, true);
  expect(lab.eventCount("snapshot-taken")).toBeGreaterThan(0);
  for (let round = 0; round < 2; round++) {
    for (const at of lab.all) lab.crash(at);
    for (const at of lab.all) lab.restart(at);
    lab.one(lab.command(), 3, true);
  }
  for (const at of lab.all) expect(lab.server(at).replica?.state.log.base.index).toBeGreaterThan(0);
});
