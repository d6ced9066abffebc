/**
 * Finds a running cluster that already has this node as a member. A node that runs alone looks the
 * same whether it is new or has lost its disk, so only the other members can tell the difference.
 *
 * The members keep contacting the address of a node that they have lost. The node notes where those
 * datagrams come from, and requests the status of these addresses as a client. Only the statuses
 * count, because they are authenticated. Unlike replica/rejection-monitor.ts, this search also
 * works if the node has generated a new cluster ID, or if the members run an earlier release.
 */
import { type Address, addressesEqual, formatAddress } from "../base/address.ts";
import { exponentialBackoff } from "../base/duration.ts";
import { addMs, type NodeId } from "../base/ids.ts";
import { hasConfirmedQuorum } from "../client/status/confirmed-leaders.ts";
import { type NodeStatus, parseNodeStatus } from "../client/status/node-status.ts";
import { type QueryStatus, queryStatus } from "../connection/node-client.ts";
import { sleep } from "../platform/deferred.ts";
import { type Machine, openSecureSocket } from "../platform/secure-socket.ts";
import { randomId, systemClock } from "../platform/system.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { isPeerHello } from "../protocol/peer-hello.ts";
import {
  derivedClusterId,
  electionMsMaxFor,
  type NodeConfig,
  nodeDefaults,
  nodeLimits,
} from "./config.ts";
import { isOwnAddress } from "./own-address.ts";

const timing = {
  /**
   * How long a new node normally listens. In that time, a leader sends several heartbeats, and
   * members that have lost their leader send link probes (replica/link-monitor.ts).
   */
  listenMs: 500,
  /** Members probe each other at least this often, however long their election timeout is. */
  listenMsMax: 1300,
  responseMs: 1000,
  /** The delay before a running node searches. It doubles after each search. */
  delayMs: { min: 50, max: 5000 },
  /** The delay that is used instead while the members that were found have no leader. */
  leaderlessMs: 500,
} as const;

/** The members that have this node in their configuration. */
export type FoundMembers = {
  readonly ids: readonly NodeId[];
  /** The leader among them, or null if they have no leader with a quorum. */
  readonly leader: NodeId | null;
};

export type SearchOptions = {
  readonly config: NodeConfig;
  readonly keys: RoleKeys;
  /** The node's cluster ID, or 0 if it has not been generated yet. */
  readonly cluster: number;
  readonly query?: QueryStatus;
};

/** A bounded set of the addresses from which other nodes have contacted this node. */
class Senders {
  readonly #byName = new Map<string, Address>();

  add(address: Address): void {
    if (this.#byName.size < nodeLimits.nodesMax) this.#byName.set(formatAddress(address), address);
  }

  drain(): readonly Address[] {
    const addresses = [...this.#byName.values()];
    this.#byName.clear();
    return addresses;
  }
}

/** Returns a machine whose sockets report the hellos of other nodes. It has no direct route. */
function observeHellos(
  { openDirectRoute: _, ...machine }: Machine<UdpSocket>,
  onHello: (from: Address) => void,
): Machine<UdpSocket> {
  const openSocket: typeof machine.openSocket = (listen, events) =>
    machine.openSocket(listen, {
      ...events,
      onDatagram: (from, bytes) => {
        if (isPeerHello(bytes)) onHello(from);
        events.onDatagram(from, bytes);
      },
    });
  return { ...machine, openSocket };
}

/** Scales the time for listening with the election timeout, which the members probably share. */
function listenMsFor(electionMsMin: number): number {
  const scaledMs = (timing.listenMs * electionMsMin) / nodeDefaults.electionMsMin;
  const usualMs = Math.min(timing.listenMs, electionMsMaxFor(electionMsMin));
  return Math.max(usualMs, Math.min(scaledMs, timing.listenMsMax));
}

/** Listens on the node's address before the node creates a cluster. */
export async function listenForMembers(
  options: SearchOptions,
  { machine, stopRequested }: { machine: Machine<UdpSocket>; stopRequested: Promise<unknown> },
): Promise<FoundMembers | "stopped"> {
  const { id, listen, electionMsMin, datagramBytesMax } = options.config;
  const senders = new Senders();
  const observed = observeHellos(machine, (from) => senders.add(from));
  // The members send a hello only after this socket has told them that their old channel is gone.
  const socket = await openSecureSocket(observed, listen, {
    me: { cluster: options.cluster || randomId(), node: id, incarnation: randomId() },
    keys: options.keys,
    datagramBytesMax,
    onDatagram: () => undefined,
  });
  const stopped = stopRequested.then(() => "stopped" as const);
  const outcome = await Promise.race([sleep(listenMsFor(electionMsMin)), stopped]);
  socket.close();
  return outcome ?? findMembers(senders.drain(), options);
}

type MemberWatchOptions = SearchOptions & {
  /** Returns true while the node has never had another member. */
  readonly isFounderAlone: () => boolean;
  readonly onRejected: (leader: NodeId) => void;
  /** Called the first time that members without a leader are found. */
  readonly onLeaderless: (members: readonly NodeId[]) => void;
  readonly onError: (error: unknown) => void;
};

/**
 * Searches whenever another node contacts a running node that has never had another member. This
 * finds the members that were down or unreachable when the node created its cluster.
 */
export class MemberWatch {
  readonly #options: MemberWatchOptions;
  readonly #senders = new Senders();
  #state: "idle" | "searching" | "stopped" = "idle";
  #searchCount = 0;
  #hasFoundMembers = false;
  #cancelTimer: () => void = () => {};

  constructor(options: MemberWatchOptions) {
    this.#options = options;
  }

  /** Returns a machine whose sockets report other nodes' handshakes to this object. */
  observe(machine: Machine<UdpSocket>): Machine<UdpSocket> {
    if (!this.#options.isFounderAlone()) return machine;
    return { ...machine, ...observeHellos(machine, (from) => this.onPeer(from)) };
  }

  /** Notes that another node has sent a datagram from this address. */
  onPeer(from: Address): void {
    if (!this.#options.isFounderAlone()) return;
    this.#senders.add(from);
    if (this.#state !== "idle") return;
    this.#state = "searching";
    const delayMs = this.#hasFoundMembers
      ? timing.leaderlessMs
      : exponentialBackoff(timing.delayMs, this.#searchCount);
    this.#searchCount += 1;
    this.#cancelTimer = systemClock.scheduleAt(addMs(systemClock.now(), delayMs), () => {
      this.#search().catch(this.#options.onError);
    });
  }

  async #search(): Promise<void> {
    const { isFounderAlone, onRejected, onLeaderless } = this.#options;
    try {
      const { ids, leader } = await findMembers(this.#senders.drain(), this.#options);
      if (this.#state === "stopped" || !isFounderAlone() || ids.length === 0) return;
      if (leader !== null) onRejected(leader);
      else if (!this.#hasFoundMembers) onLeaderless(ids);
      this.#hasFoundMembers = true;
    } finally {
      if (this.#state === "searching") this.#state = "idle";
    }
  }

  stop(): void {
    this.#state = "stopped";
    this.#cancelTimer();
  }
}

type Answer = { readonly cluster: number; readonly status: NodeStatus };

/** Requests the status of the senders and of the members that they name. */
export async function findMembers(
  senders: readonly Address[],
  options: SearchOptions,
): Promise<FoundMembers> {
  const { id } = options.config;
  const first = await askNodes(senders, options);
  const unasked = new Map(
    first
      .flatMap(({ status }) => status.addresses)
      .filter((member) => member.id !== id && !first.some(({ status }) => status.id === member.id))
      .map(({ address }) => [formatAddress(address), address]),
  );
  const answers = [...first, ...(await askNodes([...unasked.values()], options))];
  for (const cluster of new Set(answers.map((answer) => answer.cluster))) {
    const statuses = answers.flatMap((answer) => (answer.cluster === cluster ? answer.status : []));
    const members = statuses.filter((status) => listsMember(status, id));
    if (members.length === 0 || !(await isOwnCluster(cluster, members, options))) continue;
    const leader = statuses.find((status) => hasConfirmedQuorum(status, statuses));
    // The leader has the last word, because a follower may not know that this node was removed.
    if (leader !== undefined && !listsMember(leader, id)) continue;
    const ids = [...new Set(members.map((member) => member.id))].sort((a, b) => a - b);
    return { ids, leader: leader?.id ?? null };
  }
  return { ids: [], leader: null };
}

async function askNodes(
  nodes: readonly Address[],
  { config, keys, query = queryStatus }: SearchOptions,
): Promise<readonly Answer[]> {
  const results = await query({ nodes, keys, timeoutMs: timing.responseMs });
  return results.flatMap((result) => {
    if (result.kind !== "answered") return [];
    const status = parseNodeStatus(result.text);
    const isOtherMember = status !== null && status.id !== config.id && status.role !== "removed";
    return isOtherMember ? { cluster: result.cluster, status } : [];
  });
}

const listsMember = ({ members }: NodeStatus, id: NodeId): boolean =>
  [...members.voters, ...members.outgoing, ...members.learners].includes(id);

/**
 * Returns true if the node that these members list is this node. If the cluster IDs differ, the
 * members may instead belong to an unrelated cluster that used this address before.
 */
async function isOwnCluster(
  cluster: number,
  members: readonly NodeStatus[],
  { config, cluster: ownCluster }: SearchOptions,
): Promise<boolean> {
  if (cluster === ownCluster) return true;
  // An operator who has chosen a cluster ID wants a different cluster.
  if (config.clusterId !== 0 && config.clusterId !== derivedClusterId(config.peers)) return false;
  // An initial member of a larger cluster would have been started with `--peers`. Earlier releases
  // do not report that flag, but it shows in their cluster ID.
  const wasFoundedTogether = ({ initialMembers, addresses }: NodeStatus): boolean =>
    initialMembers.includes(config.id) ||
    cluster === derivedClusterId(new Map(addresses.map(({ id, address }) => [id!, address])));
  if (members.some(wasFoundedTogether)) return false;
  const listed = members.flatMap(({ addresses }) => addresses.filter(({ id }) => id === config.id));
  const advertised = [config.advertise, config.advertiseClient ?? config.advertise];
  for (const { address } of listed) {
    if (advertised.some((own) => addressesEqual(own, address))) return true;
    if (await isOwnAddress(config.listen, address)) return true;
  }
  return false;
}
