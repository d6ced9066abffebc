/**
 * After clients have left, followers have lagged, and servers have restarted, nothing is held in memory for what has ended.
 * A restart changes nothing either.
 */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { type HeldObjects, heldObjects, observeMaps } from "../../harness/heap.ts";
import { SteadyCluster } from "../../harness/steady-cluster.ts";

observeMaps();

/**
 * Parts of the simulation, and what has a high fixed limit: the channels, and the events for the page. The spare blocks of a log are
 * replaced by each compaction.
 */
const isIgnored = (path: string): boolean =>
  /\.(disk|localClock|#clock|#?network|#socket|events|hooks|#?random|channels|#recorder|#spareBlocks)$/.test(
    path,
  );

const steady = new SteadyCluster(1);

/** What the servers and a client hold when nothing is in progress. */
function heldAtRest(): HeldObjects {
  steady.cluster.clock.advance(40_000);
  const servers = [...steady.cluster.servers.values()];
  return heldObjects({ servers, client: steady.client }, isIgnored);
}

test("after many faults, servers and clients hold no more in memory than after a few", () => {
  let round = 0;
  for (; round < 2; round++) steady.disturb(round);
  const before = heldAtRest();
  for (; round < 8; round++) steady.disturb(round);
  // The length of the log varies, but does not double.
  const growth = [...heldAtRest()].flatMap(([path, count]) => {
    const known = before.get(path) ?? 0;
    return count - known < 5 || count < 2 * known ? [] : [`${path}: ${known}, later ${count}`];
  });
  expect(growth).toEqual([]);
});

/** The status without what belongs to the process, and the names of the files. */
function stateOf({ replica, disk }: SimServer): readonly string[] {
  const status = must(replica, "the server runs").describe();
  const lasting = status.replace(/\(journal .*?\)\) /, "").replace(/\(channels .*/, "");
  return [...lasting.split(" ("), ...disk.list()];
}

test("a follower that restarts has the same log, store and files as before", () => {
  for (const follower of steady.followers) {
    const before = stateOf(follower);
    follower.kill();
    follower.start();
    steady.cluster.clock.advance(1000);
    expect(stateOf(follower)).toEqual(before);
  }
});
