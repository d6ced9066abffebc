/**
 * Describes a conflict between two stores (store-verdict.ts) for people and for `--json`. The advice
 * never includes a step that deletes data.
 */
import { formatBytes } from "../../base/byte-size.ts";
import { formatClusterId, formatStoreId, noStore } from "../../base/ids.ts";
import { formatNodes } from "../status/format-nodes.ts";
import type { StoreFacts } from "./store-facts.ts";
import type { Conflict } from "./store-verdict.ts";

const nameOf = ({ id }: StoreFacts): string =>
  id === noStore ? "a store without an id" : `store ${formatStoreId(id)}`;

const nodesOf = ({ nodes }: StoreFacts): string => formatNodes(nodes.map(({ id }) => id));

/** Names the nodes with their addresses, because both stores can have a node with the same ID. */
function locate(store: StoreFacts): string {
  const addresses = store.nodes.flatMap(({ addresses }) => addresses[0] ?? []);
  const places = addresses.length === 0 ? "" : ` (${addresses.join(", ")})`;
  const isPartial = store.isLive && store.nodes.length < store.newest.members.voters.length;
  return nodesOf(store) + places + (isPartial ? " and the rest of that cluster" : "");
}

function describeStore(store: StoreFacts): string {
  const { leader, newest } = store;
  const { voters } = newest.members;
  const position = `at revision ${newest.revision ?? "unknown"}`;
  if (leader === null) return `${nameOf(store)} is on ${nodesOf(store)}, ${position}`;
  const members = voters.length === 1 ? "alone" : `with voters ${voters.join(", ")}`;
  return `node ${leader} leads ${nameOf(store)} ${members}, ${position}`;
}

function compareAge({ kind, earlier, later, real }: Conflict): string {
  if (real !== null || kind === "superseded") return `${nameOf(earlier)} is older`;
  if (earlier.beganAt === null || later.beganAt === null) return "their ages were not recorded";
  return `${nameOf(earlier.beganAt <= later.beganAt ? earlier : later)} is older`;
}

function compareSize({ earlier, later }: Conflict): string {
  const [one, other] = [earlier, later].map(({ newest }) => newest.space?.usedBytes);
  if (one === undefined || other === undefined) return "their sizes are unknown";
  // The size may be too low, because the log cannot be applied without a leader.
  for (const store of [earlier, later])
    if (store.newest.leader === null && store.newest.applied < store.newest.last)
      return `${nameOf(store)} shows its size only once it has a leader`;
  if (one === other) return "both have the same amount of data";
  const sizes = `${formatBytes(Math.max(one, other))} against ${formatBytes(Math.min(one, other))}`;
  return `${nameOf(one > other ? earlier : later)} has more data (${sizes})`;
}

function summarize({ earlier, later, kind }: Conflict): string {
  if (kind !== "superseded")
    return "the nodes have split into separate clusters that each accept writes";
  const origin = later.origin === "unknown" ? "restored or recovered" : later.origin;
  return `${nameOf(later)} was ${origin} after ${nameOf(earlier)}, and may lack its last writes`;
}

/** Says what the conflict is, which store is older, and which has more data. */
export function explainConflict(conflict: Conflict): string {
  const stores = [conflict.earlier, conflict.later].sort(
    (a, b) => (a.leader ?? Infinity) - (b.leader ?? Infinity),
  );
  const details = [...stores.map(describeStore), compareAge(conflict), compareSize(conflict)];
  return `${summarize(conflict)}: ${details.join("; ")}`;
}

export function adviseOnConflict({ kind, earlier, later, real }: Conflict): string {
  if (real === later)
    return `stop ${locate(earlier)}, and keep the data folders until you are sure`;
  if (kind === "superseded")
    return `to keep ${nameOf(earlier)}, stop ${locate(later)}${earlier.isLive ? "" : ` and start the other members of ${nameOf(earlier)}`}; to keep ${nameOf(later)}, stop ${locate(earlier)}; in both cases, keep the data folders`;
  return "if the clusters are meant to be separate, pass the addresses of only one; otherwise stop the nodes of one store, and keep their data folders";
}

/** Returns the explanation and the advice as two sentences. */
export const formatConflict = (conflict: Conflict): string =>
  [explainConflict(conflict), adviseOnConflict(conflict)]
    .map((text) => `${text[0]!.toUpperCase()}${text.slice(1)}.`)
    .join(" ");

/** Returns the warning for a client that has found a conflict, and continues with `used`. */
export const formatClientWarning = (conflict: Conflict, used: StoreFacts): string =>
  `this client uses ${nameOf(used)}, but reaches another store too. ${formatConflict(conflict)}`;

export const formatUnknownKeyWarning = (used: StoreFacts): string =>
  `this client uses ${nameOf(used)}, but also reaches a store that does not know its key. Run \`rusty-boat cluster doctor\` with the addresses of all nodes.`;

export const storeIdJson = ({ id }: StoreFacts): string | null =>
  id === noStore ? null : formatStoreId(id);

export const conflictJson = ({ kind, earlier, later, real }: Conflict): object => ({
  verdict: kind,
  stores: [earlier, later].map((store) => ({
    store: storeIdJson(store),
    cluster: store.cluster === 0 ? null : formatClusterId(store.cluster),
    origin: store.origin,
    beganAt: store.beganAt,
    nodes: store.nodes.map(({ id }) => id),
    leader: store.leader,
    revision: store.newest.revision,
    usedBytes: store.newest.space?.usedBytes ?? null,
    isReal: real === null ? null : real === store,
  })),
});
