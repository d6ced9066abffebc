/** Leak checks for the end of a program: no lease, watch, timer or collection entry may remain. */

import { fieldsOf } from "../../../../scripts/shared/private-fields.ts";
import { snapshotBlocks } from "../../harness/snapshot-blocks.ts";
import { demand } from "../reference/replies.ts";
import { machineOf, type Testbed } from "./testbed.ts";

/**
 * Classes and fields that the leak check skips. New fields are checked unless they are listed here.
 */
const skipped = new Set([
  // These hold statistics or one entry per node.
  ...["SecureChannels", "Nodes", "AddressMap", "StoreTracker.#byNode", "Stalls", "Schema"],
  // These records keep at most 16 store IDs.
  ...["StoreTracker.#trusted", "StoreTracker.#superseded"],
  // A client remembers a restored store's predecessor, so that it never goes back to it.
  "StoreChanges.#rivals",
  // The status of a single store.
  "SplitCheck.#lastUsed",
  // The nodes that the last check has asked. Each check replaces the list.
  "SplitCheck.#lastCheck.nodes",
  // This is only cleared by the next write.
  "BusyLeader.#inflight",
  // This array keeps empty slots, so the map's size is checked instead.
  "SequentialMap.#values",
]);

/** Returns the size of each collection reachable from `root`, keyed by field path. */
function tablesOf(root: object): Map<string, number> {
  const sizes = new Map<string, number>();
  const visited = new Set<object>();
  const note = (path: string, size: number) => void sizes.set(path, (sizes.get(path) ?? 0) + size);
  const visit = (value: unknown, path: string): void => {
    if (typeof value === "number" && path.endsWith("#size")) return note(path, value);
    if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return;
    const type = value.constructor?.name ?? "Object";
    if (visited.has(value) || skipped.has(path) || skipped.has(type)) return;
    visited.add(value);
    if (Array.isArray(value)) return note(path, value.length);
    if (value instanceof Map || value instanceof Set) return note(path, value.size);
    for (const [name, field] of fieldsOf(value))
      visit(field, `${type === "Object" ? path : type}.${name}`);
  };
  visit(root, "");
  return sizes;
}

/**
 * Waits until `find` returns nothing, and fails if that takes too long. The wait is needed because
 * replies and their acknowledgments may still be in flight.
 */
function demandNone(testbed: Testbed, owner: string, find: () => Iterable<string>): void {
  for (let ms = 50; [...find()].length > 0; ms *= 2) {
    demand(ms < 60_000, "leftovers", `${owner} ${[...find()].join(", ")}`);
    testbed.advance(ms);
  }
}

/**
 * Checks that no client or stopped worker retains more collection entries than `fresh`, a lightly
 * used client.
 */
export function checkClients(testbed: Testbed, roots: readonly object[], fresh: object): void {
  const usual = tablesOf(fresh);
  const grown = (root: object): string[] =>
    [...tablesOf(root)]
      .filter(([path, size]) => size > (usual.get(path) ?? 0))
      .map(([path]) => path);
  demandNone(testbed, "a client keeps entries in", () => new Set(roots.flatMap(grown)));
}

export function checkNodes(testbed: Testbed): void {
  demandNone(testbed, "a node keeps", () =>
    testbed.servers.flatMap((server) => {
      const { byId, ttls } = machineOf(server).store.leases;
      const hasWatch = /\(filters [1-9]/.test(server.replica!.describe());
      return [...(byId.size + ttls.size > 0 ? ["a lease"] : []), ...(hasWatch ? ["a watch"] : [])];
    }),
  );
}

/** Checks that all nodes reach the same state, including the history of the keys. */
export function checkSameState(testbed: Testbed): void {
  demandNone(testbed, "the first node's state differs from that of", () => {
    const states = testbed.servers.map((server) => snapshotBlocks(machineOf(server)));
    return states.flatMap((state, at) => (Bun.deepEquals(state, states[0]) ? [] : `n${at + 1}`));
  });
}

export function checkClosed(testbed: Testbed): void {
  testbed.advance(1);
  for (const { timers, skipListeners } of testbed.machines) {
    demand(timers.size === 0, "leftovers", "a closed client keeps a timer");
    demand(skipListeners.size === 0, "leftovers", "a closed client keeps a listener");
  }
}
