/**
 * Formats a node's status as an s-expression. When you add a field here, also add it to the parser
 * in client/status/node-status.ts.
 *
 *     (node 1 (role leader) (term 3) … (applied 42) … (journal …) (waiting …) (counters …))
 */

import { type Address, formatAddress, isWildcard } from "../base/address.ts";
import { formatClusterId, indexAfter, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import type { Sexp } from "../base/sexpr.ts";
import { formatSexp, list, type SexpList, symbol, symbolOrString, tagged } from "../base/sexpr.ts";
import { firstLevel, latestLevel } from "../machine/feature-level.ts";
import type { SlowFollower } from "../machine/slowdown.ts";
import { formatShortStatus, type ShortStatus } from "../protocol/short-status.ts";
import { describeState } from "../raft/describe.ts";
import { isVoter } from "../raft/membership.ts";
import type { RaftState } from "../raft/state.ts";
import type { Journal } from "../storage/journal.ts";
import { listGaps } from "../storage/partial-log.ts";
import type { FetchedSnapshot, SalvagedJournal } from "../storage/salvage.ts";
import type { DamagedRange } from "../storage/scan.ts";
import type { Applier } from "./applier.ts";
import type { Counters } from "./counters.ts";
import type { SnapshotManager } from "./snapshots/manager.ts";
import type { ReplicaTransportSettings } from "./transport.ts";

/** The flags that decide what a node does if it starts on an empty data folder. */
export type StartFlags = {
  /** The IDs in `--peers`, if that flag lists several nodes. */
  readonly initialMembers: readonly NodeId[];
  /** True if the node would create a single-node cluster. */
  readonly bootstrapsAlone: boolean;
  /** True if `cluster up` chooses these flags at each start, so that the user cannot change them. */
  readonly isSupervised?: boolean;
};

/**
 * Describes a voter's election timer, if it is running. `due-ms` counts from `startedAt`, because a
 * client has its own clock. Only activity reports include this field, since it changes with every
 * heartbeat.
 */
export function describeElectionTimer(state: RaftState, startedAt: Millis): readonly SexpList[] {
  const { role, membership, settings, electionDeadline, leaderSlackMs } = state;
  if (role.kind === "leader" || electionDeadline === noDeadline) return [];
  if (!isVoter(membership.current, settings.me)) return [];
  const due = tagged("due-ms", Math.max(0, Math.round(electionDeadline - startedAt)));
  const max = tagged("max-ms", Math.round(settings.timing.electionMsMax + leaderSlackMs));
  return [tagged("election-timer", due, max)];
}

export function describeReplica(options: {
  short: ShortStatus;
  cluster: number;
  /** The address that this server gives to the other members. */
  advertised: Address | null;
  state: RaftState;
  applier: Applier;
  journal: Journal;
  snapshots: SnapshotManager;
  waiting: { writes: number; reads: number; messages: number };
  /** Goes inside `waiting`, because `cluster show` of any release prints all unknown top-level fields. */
  logWindow: readonly Sexp[];
  machine: readonly Sexp[];
  /**
   * Additional status fields. Some come from the state machine's service. The rest describe
   * information that each member announces about itself, such as its capacity (fact-keeper.ts).
   */
  service: readonly Sexp[];
  counters: Counters;
  isCatchingUp: boolean;
  isRemoved: boolean;
  /** Peers that have not yet confirmed this server's incarnation. */
  unconfirmed: readonly NodeId[];
  /** The peers whose recorded incarnation for this server differs from its current one. */
  rejecting: readonly NodeId[];
  startFlags: StartFlags | undefined;
  /**
   * The current disk problem, if any. "stalled" means that a journal write has been running for
   * longer than an election timeout.
   */
  disk: "stalled" | "full" | null;
  secrets: readonly string[];
  gatewayProblems: readonly string[];
}): string {
  const { state, applier, journal, snapshots, waiting, service } = options;
  const { counters, unconfirmed, rejecting, gatewayProblems, advertised } = options;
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
      tagged("cluster-id", formatClusterId(options.cluster)),
      ...(advertised === null || isWildcard(advertised.host) || advertised.port === 0
        ? []
        : [tagged("advertises", formatAddress(advertised))]),
      ...describeStartFlags(options.startFlags),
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
        ...options.logWindow,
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

function describeStartFlags(flags: StartFlags | undefined): readonly SexpList[] {
  if (flags === undefined) return [];
  const { initialMembers, bootstrapsAlone, isSupervised = false } = flags;
  if (initialMembers.length > 0) return [tagged("initial-members", ...initialMembers)];
  if (!bootstrapsAlone) return [];
  return [tagged("bootstraps-alone"), ...(isSupervised ? [tagged("supervised")] : [])];
}

/**
 * Returns the status field that lists the followers that have not responded for a full election
 * timeout. Only a leader reports this field.
 */
function describeSilentFollowers({ role, now, settings }: RaftState): readonly SexpList[] {
  if (role.kind !== "leader") return [];
  const silent = [...role.followers]
    .filter(([, { lastContactAt }]) => now - lastContactAt > settings.timing.electionMsMax)
    .map(([id]) => id)
    .sort((a, b) => a - b);
  return silent.length === 0 ? [] : [tagged("silent-followers", ...silent)];
}

/** Returns the status field `(slow-followers (NODE RECEIVED WRITTEN) …)`, in bytes per second. */
export function describeSlowFollowers(followers: readonly SlowFollower[]): readonly SexpList[] {
  const items = followers.map(({ node, receivedBytesPerSecond, writtenBytesPerSecond }) =>
    list(node, receivedBytesPerSecond, writtenBytesPerSecond),
  );
  return items.length === 0 ? [] : [tagged("slow-followers", ...items)];
}

/**
 * Formats the short status that every client polls once a second. The full status would not fit in
 * one datagram.
 */
export function describeForClients(status: ShortStatus, machine: readonly Sexp[]): string {
  const { addresses, software, level, settled, slowdown, replies } = formatShortStatus(status);
  const fields = [
    ...addresses,
    ...software,
    ...level,
    ...settled,
    ...machine,
    ...slowdown,
    ...replies,
  ];
  return formatSexp(tagged("node", status.id, ...fields));
}

type Software = Pick<ReplicaTransportSettings, "release" | "supportedLevel">;

export const softwareOf = ({
  release,
  supportedLevel,
}: Software): Pick<ShortStatus, "release" | "supportedLevel"> => ({
  release: release ?? null,
  supportedLevel: supportedLevel ?? latestLevel,
});

/**
 * Returns the status fields for the current snapshot, such as
 * `(snapshot (last 40 2) (bytes 4096))`, and for any snapshots being taken, received, loaded or
 * sent.
 */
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

/**
 * Formats the status of a server that is repairing its journal, such as
 * `(node 1 (role repairing) (term 3) … (missing 7) …)`.
 */
export function describeRepair(
  { identity, state, log }: SalvagedJournal,
  counters: Counters,
  {
    addresses,
    software,
  }: { readonly addresses: ReadonlyMap<NodeId, string>; readonly software: Software },
): string {
  const counts = counters.sorted().map(([name, count]) => list(symbolOrString(name), count));
  // The feature level is unknown until the log has been applied. The level passed here is a
  // placeholder and is left out of the status.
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

/**
 * Lists the damaged journal ranges and snapshots, for example `node1.log at byte 240 (136 bytes)`.
 */
export const formatDamage = (
  salvage: Pick<SalvagedJournal, "damages" | "damagedSnapshots">,
): string => [...salvage.damages.map(formatLocation), ...salvage.damagedSnapshots].join(", ");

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
