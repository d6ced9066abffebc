/**
 * Checks that no memory stays in use for finished work after clients have left, followers have
 * lagged and servers have restarted. Also checks that a restart does not change a server's state.
 */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { type HeldObjects, heldObjects, observeMaps } from "../../support/harness/heap.ts";
import { SteadyCluster } from "../../support/harness/steady-cluster.ts";

observeMaps();

/**
 * Returns true for objects that are not counted. These are the parts of the simulation itself,
 * structures with a high fixed limit (the channels and the events for the web UI), and a log's
 * spare blocks, which each compaction replaces.
 */
const isIgnored = (path: string): boolean =>
  /\.(disk|localClock|#clock|#?network|#socket|events|hooks|#?random|channels|recorder|#spareBlocks)$/.test(
    path,
  );

const steady = new SteadyCluster(1);

/** Returns the objects that the servers and a client hold while idle. */
function heldAtRest(): HeldObjects {
  steady.cluster.clock.advance(40_000);
  const servers = [...steady.cluster.servers.values()];
  return heldObjects({ servers, client: steady.client }, isIgnored);
}

test("servers and clients use no more memory after many faults than after a few", () => {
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

/**
 * Returns the server's status, without the fields that are specific to the process, followed by its
 * file names.
 */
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
    // Long enough for a link probe from the other follower to arrive.
    steady.cluster.clock.advance(2500);
    expect(stateOf(follower)).toEqual(before);
  }
});
