/**
 * Writes the status of a node. client/status/node-status.ts reads it, and must learn a new field too.
 *
 *    (node 1 (role leader) (term 3) … (applied 42) … (journal …) (waiting …) (counters …))
 */

import { indexAfter, type NodeId } from "../base/ids.ts";
import type { Sexp } from "../base/sexpr.ts";
import { formatSexp, list, type SexpList, symbol, symbolOrString, tagged } from "../base/sexpr.ts";
import { firstLevel, latestLevel } from "../machine/feature-level.ts";
import { formatShortStatus, type ShortStatus } from "../protocol/short-status.ts";
import { describeState } from "../raft/describe.ts";
import type { RaftState } from "../raft/state.ts";
import type { Journal } from "../storage/journal.ts";
import { listGaps } from "../storage/partial-log.ts";
import type { FetchedSnapshot, SalvagedJournal } from "../storage/salvage.ts";
import type { DamagedRange } from "../storage/scan.ts";
import type { Applier } from "./applier.ts";
import type { Counters } from "./counters.ts";
import type { SnapshotManager } from "./snapshots/manager.ts";
import type { ReplicaTransportSettings } from "./transport.ts";

export function describeReplica(options: {
  short: ShortStatus;
  state: RaftState;
  applier: Applier;
  journal: Journal;
  snapshots: SnapshotManager;
  waiting: { writes: number; reads: number; messages: number };
  machine: readonly Sexp[];
  /** The fields of the machine's service and of its facts. */
  service: readonly Sexp[];
  counters: Counters;
  isCatchingUp: boolean;
  isRemoved: boolean;
  /** Peers that have not confirmed this server's incarnation yet. */
  unconfirmed: readonly NodeId[];
  /** The unconfirmed peers that know a different incarnation of this server. */
  rejecting: readonly NodeId[];
  /** "stalled": a write to the journal takes longer than an election timeout. */
  disk: "stalled" | "full" | null;
  secrets: readonly string[];
  gatewayProblems: readonly string[];
}): string {
  const { state, applier, journal, snapshots, waiting, service } = options;
  const { counters, unconfirmed, rejecting, gatewayProblems } = options;
  const short = formatShortStatus(options.short);
  const counts = counters.sorted().map(([name, count]) => list(symbolOrString(name), count));
  return formatSexp(
    tagged(
      "node",
      state.settings.me,
      ...describeState(state),
      ...describeSilentFollowers(state),
      ...short.addresses,
      tagged("secrets", ...options.secrets),
      ...short.software,
      ...short.level,
      tagged("applied", applier.applied),
      ...options.machine,
      tagged("journal", tagged("position", journal.position), tagged("durable", journal.durable)),
      ...describeSnapshots(snapshots),
      tagged(
        "waiting",
        tagged("writes", waiting.writes),
        tagged("reads", waiting.reads),
        tagged("messages", waiting.messages),
      ),
      ...service,
      tagged("counters", ...counts),
      ...(options.disk === null ? [] : [tagged("disk", symbol(options.disk))]),
      ...(options.isRemoved ? [tagged("removed")] : []),
      ...(options.isCatchingUp ? [tagged("catching-up")] : []),
      ...short.slowdown,
      ...(unconfirmed.length === 0 ? [] : [tagged("unconfirmed-by", ...unconfirmed)]),
      ...(rejecting.length === 0 ? [] : [tagged("rejected-by", ...rejecting)]),
      ...(gatewayProblems.length === 0 ? [] : [tagged("gateway-problems", ...gatewayProblems)]),
    ),
  );
}

/** Only on a leader: the followers that have not responded for a whole election timeout. */
function describeSilentFollowers({ role, now, settings }: RaftState): readonly SexpList[] {
  if (role.kind !== "leader") return [];
  const silent = [...role.followers]
    .filter(([, { lastContactAt }]) => now - lastContactAt > settings.timing.electionMsMax)
    .map(([id]) => id)
    .sort((a, b) => a - b);
  return silent.length === 0 ? [] : [tagged("silent-followers", ...silent)];
}

/** What every client asks for once a second. The full status does not fit a datagram. */
export function describeForClients(status: ShortStatus, machine: readonly Sexp[]): string {
  const { addresses, software, level, slowdown } = formatShortStatus(status);
  return formatSexp(
    tagged("node", status.id, ...addresses, ...software, ...level, ...machine, ...slowdown),
  );
}

type Software = Pick<ReplicaTransportSettings, "release" | "supportedLevel">;

export const softwareOf = ({
  release,
  supportedLevel,
}: Software): Pick<ShortStatus, "release" | "supportedLevel"> => ({
  release: release ?? null,
  supportedLevel: supportedLevel ?? latestLevel,
});

/** The current snapshot, `(snapshot (last 40 2) (bytes 4096))`, and the snapshots being taken, received, loaded and sent. */
function describeSnapshots({ current, inProgress, senders }: SnapshotManager): readonly SexpList[] {
  const { taking, receiving, loading } = inProgress;
  const about: SexpList[] = [];
  if (current !== null) {
    const { last, bytes } = current.id;
    about.push(tagged("snapshot", tagged("last", last.index, last.term), tagged("bytes", bytes)));
  }
  if (taking !== null) about.push(tagged("taking-snapshot", tagged("last", taking)));
  if (receiving !== null) {
    const { last, bytes } = receiving.id;
    const { receivedBytes } = receiving;
    const what = [tagged("last", last.index, last.term), tagged("bytes", bytes)];
    about.push(tagged("receiving-snapshot", ...what, tagged("received", receivedBytes)));
  }
  if (loading !== null) {
    const { last, bytes } = loading.snapshot.id;
    const what = [tagged("last", last.index, last.term), tagged("bytes", bytes)];
    about.push(tagged("loading-snapshot", ...what, tagged("loaded", loading.loadedBytes)));
  }
  for (const { to, last } of senders.targets) {
    about.push(tagged("sending-snapshot", tagged("to", to), tagged("last", last)));
  }
  return about;
}

/** The status of a server that repairs its journal, `(node 1 (role repairing) (term 3) … (missing 7) …)`. */
export function describeRepair(
  { identity, state, log }: SalvagedJournal,
  counters: Counters,
  {
    addresses,
    software,
  }: { readonly addresses: ReadonlyMap<NodeId, string>; readonly software: Software },
): string {
  const counts = counters.sorted().map(([name, count]) => list(symbolOrString(name), count));
  // Its level is unknown until it applies the log, so the status leaves that field out.
  const short = formatShortStatus({
    id: identity.node,
    addresses,
    ...softwareOf(software),
    level: firstLevel,
    slowdown: null,
  });
  return formatSexp(
    tagged(
      "node",
      identity.node,
      tagged("role", symbol("repairing")),
      tagged("term", state.hardState.term),
      tagged("commit", log.commitIndex),
      tagged("log", tagged("first", indexAfter(log.base.index)), tagged("last", log.last.index)),
      ...short.addresses,
      ...short.software,
      tagged("applied", log.base.index),
      tagged("missing", log.missingCount),
      tagged("counters", ...counts),
    ),
  );
}

/** `node1.log at byte 240 (136 bytes)` */
export const formatDamage = (
  salvage: Pick<SalvagedJournal, "damages" | "damagedSnapshots">,
): string => [...salvage.damages.map(formatLocation), ...salvage.damagedSnapshots].join(", ");

const formatLocation = ({ file, offset, bytes }: DamagedRange): string =>
  bytes === 0 ? `${file} at byte ${offset}` : `${file} at byte ${offset} (${bytes} bytes)`;

/** `entry 4`, `entries 4 to 7, 9` */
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
