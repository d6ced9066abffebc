/**
 * Converts the state of a replica's parts into values for its status (protocol/status.ts), and
 * describes a journal repair. status-reporter.ts assembles the status of a serving replica.
 */

import { indexAfter, type NodeId } from "../base/ids.ts";
import { latestLevel } from "../machine/feature-level.ts";
import { fullStatus, type StatusFields, type StatusValues } from "../protocol/status.ts";
import { listGaps } from "../storage/partial-log.ts";
import type { FetchedSnapshot, SalvagedJournal } from "../storage/salvage.ts";
import type { DamagedRange } from "../storage/scan.ts";
import type { Counters } from "./counters.ts";
import type { SnapshotManager } from "./snapshots/manager.ts";
import type { ReplicaTransportSettings } from "./transport.ts";

/** The flags that decide what a node does if it starts on an empty data folder. */
export type StartFlags = {
  /** The IDs in `--peers`, if that flag lists several nodes. */
  readonly initialMembers: readonly NodeId[];
  /** True if the node would create a single-node cluster. */
  readonly bootstrapsAlone: boolean;
};

export const describeStartFlags = (
  flags: StartFlags | undefined,
): StatusValues<"initialMembers" | "bootstrapsAlone"> => ({
  initialMembers: flags?.initialMembers,
  bootstrapsAlone: flags?.bootstrapsAlone,
});

type Software = Pick<ReplicaTransportSettings, "release" | "supportedLevel">;

export const softwareOf = ({
  release,
  supportedLevel,
}: Software): { readonly release: string | null; readonly supportedLevel: number } => ({
  release: release ?? null,
  supportedLevel: supportedLevel ?? latestLevel,
});

export const describeAddresses = (
  addresses: ReadonlyMap<NodeId, string>,
): StatusFields["addresses"] => [...addresses].map(([id, address]) => ({ id, address }));

export const describeCounters = (counters: Counters): StatusFields["counters"] =>
  counters.sorted().map(([name, count]) => ({ name, count }));

export function describeSnapshots({
  current,
  inProgress,
  senders,
}: SnapshotManager): StatusValues<
  | "currentSnapshot"
  | "takingSnapshot"
  | "receivingSnapshot"
  | "loadingSnapshot"
  | "sendingSnapshots"
> {
  const { taking, receiving, loading } = inProgress;
  return {
    currentSnapshot: current?.id,
    takingSnapshot: taking === null ? undefined : { last: taking },
    receivingSnapshot:
      receiving === null ? undefined : { ...receiving.id, receivedBytes: receiving.receivedBytes },
    loadingSnapshot:
      loading === null ? undefined : { ...loading.snapshot.id, loadedBytes: loading.loadedBytes },
    sendingSnapshots: senders.targets,
  };
}

/**
 * Formats the status of a server that is repairing its journal, such as
 * `(node 1 (role repairing) (term 3) … (missing 7) …)`. It has no feature level, because the level
 * is unknown until the log has been applied.
 */
export function describeRepair(
  { identity, state, log }: SalvagedJournal,
  counters: Counters,
  {
    addresses,
    software,
  }: { readonly addresses: ReadonlyMap<NodeId, string>; readonly software: Software },
): string {
  return fullStatus.format({
    id: identity.node,
    role: "repairing",
    term: state.hardState.term,
    commit: log.commitIndex,
    log: { first: indexAfter(log.base.index), last: log.last.index },
    addresses: describeAddresses(addresses),
    ...softwareOf(software),
    applied: log.base.index,
    missing: log.missingCount,
    counters: describeCounters(counters),
  });
}

/**
 * Lists the damaged journal ranges and snapshots, for example `node1.log at byte 240 (136 bytes)`.
 */
export const formatDamage = (
  salvage: Pick<SalvagedJournal, "damages" | "damagedSnapshots">,
): string =>
  [...salvage.damages.map(formatLocation), ...salvage.damagedSnapshots].join(", ") ||
  "a file is missing";

const formatLocation = ({ file, offset, bytes }: DamagedRange): string =>
  bytes === 0 ? `${file} at byte ${offset}` : `${file} at byte ${offset} (${bytes} bytes)`;

/** Lists the gaps in a salvaged log, for example `entry 4` or `entries 4 to 7, 9`. */
export function formatMissingEntries(log: SalvagedJournal["log"]): string {
  const gaps = listGaps(log).map(({ from, to }) => (from === to ? `${from}` : `${from} to ${to}`));
  return gaps.length === 1 && !gaps[0]!.includes("to")
    ? `entry ${gaps[0]}`
    : `entries ${gaps.join(", ")}`;
}

export function formatRepairSummary(
  salvage: SalvagedJournal,
  received: {
    readonly sources: ReadonlyMap<NodeId, number>;
    readonly fetched: FetchedSnapshot | null;
  },
): string {
  const from = [...received.sources].map(([id, count]) => `${count} from n${id}`);
  const entries =
    from.length === 0 ? "no entry was missing" : `entries fetched: ${from.join(", ")}`;
  const snapshot =
    received.fetched === null
      ? ""
      : `; fetched a snapshot up to entry ${received.fetched.id.last.index}`;
  const { node } = salvage.identity;
  return `n${node} has repaired its journal (damage: ${formatDamage(salvage)}): ${entries}${snapshot}`;
}
