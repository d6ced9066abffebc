/** When all is done, no lease, watch, timer or entry of a table is left. */

import { fieldsOf } from "../../../scripts/shared/private-fields.ts";
import { storeOf } from "../../../src/simulator/server.ts";
import { demand } from "../model/replies.ts";
import type { Testbed } from "./testbed.ts";

/** Classes and fields that are not searched. A new field is checked unless it is listed here. */
const skipped = new Set([
  // One entry for each node, and statistics.
  ...["SecureChannels", "Nodes", "AddressMap", "StoreTracker.#byNode", "Stalls", "Schema"],
  // The next write empties it.
  "BusyLeader.#inflight",
  // Its array keeps empty places. It has a size.
  "SequentialMap.#values",
]);

/** The numbers of entries in the tables that an object refers to, by their paths. */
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
 * Waits until `find` finds nothing. Replies and their acknowledgments are on their way for a while.
 */
function demandNone(testbed: Testbed, owner: string, find: () => Iterable<string>): void {
  for (let ms = 50; [...find()].length > 0; ms *= 2) {
    demand(ms < 60_000, "leftovers", `${owner} ${[...find()].join(", ")}`);
    testbed.advance(ms);
  }
}

/**
 * No client, and no worker that has stopped, has more entries than a client that has done little.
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
    testbed.servers.flatMap(({ replica }) => {
      const { byId, ttls } = storeOf(replica!).leases;
      const hasWatch = /\(filters [1-9]/.test(replica!.describe());
      return [...(byId.size + ttls.size > 0 ? ["a lease"] : []), ...(hasWatch ? ["a watch"] : [])];
    }),
  );
}

export function checkClosed(testbed: Testbed): void {
  testbed.advance(1);
  for (const { timers, skipListeners } of testbed.machines) {
    demand(timers.size === 0, "leftovers", "a closed client keeps a timer");
    demand(skipListeners.size === 0, "leftovers", "a closed client keeps a listener");
  }
}
