/**
 * Connects the search for members (client/stores/member-search.ts) to a node's sockets and flags.
 */
import type { Address } from "../base/address.ts";
import { type NodeStatus, parseNodeStatus } from "../client/status/node-status.ts";
import {
  type FoundMembers,
  MemberSearch,
  type MemberSearchOptions,
  searchTiming,
  statusOfFounder,
} from "../client/stores/member-search.ts";
import type { StoreReport } from "../client/stores/store-facts.ts";
import { type QueryStatus, queryStatus } from "../connection/node-client.ts";
import { deferred } from "../platform/deferred.ts";
import { type Machine, openSecureSocket } from "../platform/secure-socket.ts";
import { randomId, systemClock } from "../platform/system.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { isPeerHello } from "../protocol/peer-hello.ts";
import { derivedClusterId, electionMsMaxFor, type NodeConfig, nodeDefaults } from "./config.ts";
import { StartCanceled } from "./life-cycle.ts";
import { isOwnAddress } from "./own-address.ts";

export type SearchOptions = {
  readonly config: NodeConfig;
  readonly keys: RoleKeys;
  /** The node's cluster ID, or 0 if it has not been generated yet. */
  readonly cluster: number;
  /** Returns the node's status, or null if the node is not running alone. */
  readonly status: () => NodeStatus | null;
  readonly onResult: MemberSearchOptions["onResult"];
  readonly onError: (error: unknown) => void;
  readonly query?: QueryStatus;
};

export function createMemberSearch(options: SearchOptions): MemberSearch {
  const { config, keys, cluster, onResult, onError, query = queryStatus } = options;
  /** The addresses at which the members list this node, and which lead to its socket. */
  let aliases: readonly Address[] = [];
  const ask = async (address: Address): Promise<StoreReport | null> => {
    const [result] = await query({ nodes: [address], keys, timeoutMs: searchTiming.responseMs });
    if (result?.kind !== "answered") return null;
    const status = parseNodeStatus(result.text);
    if (status === null) return null;
    const found = await findAliases(config, status);
    if (found.length > 0) aliases = found;
    return { status, cluster: result.cluster };
  };
  return new MemberSearch({
    clock: systemClock,
    self() {
      const status = options.status();
      const addresses = [config.advertise, config.advertiseClient ?? config.advertise, ...aliases];
      return status && { status, cluster, addresses };
    },
    ask(address, onReport) {
      const onFailure = (error: unknown): null => {
        onError(error);
        return null;
      };
      ask(address).catch(onFailure).then(onReport).catch(onError);
    },
    mayBeMemberOf: (other) => mayBeMemberOf(config, other),
    onResult,
  });
}

async function findAliases(
  { id, listen }: NodeConfig,
  status: NodeStatus,
): Promise<readonly Address[]> {
  const listed = status.addresses.filter((one) => one.id === id);
  const areOwn = await Promise.all(listed.map(({ address }) => isOwnAddress(listen, address)));
  return listed.filter((_, at) => areOwn[at]).map(({ address }) => address);
}

function mayBeMemberOf(config: NodeConfig, { status, cluster }: StoreReport): boolean {
  // An operator who has chosen a cluster ID wants a different cluster.
  if (config.clusterId !== 0 && config.clusterId !== derivedClusterId(config.peers)) return false;
  // An initial member of a larger cluster would have been started with `--peers`. Releases before
  // 0.5.0 do not report that flag, but it shows in their cluster ID.
  const peers = new Map(status.addresses.map(({ id, address }) => [id!, address]));
  return !status.initialMembers.includes(config.id) && cluster !== derivedClusterId(peers);
}

/** Returns a machine whose sockets report the hellos of other nodes. */
export function observeHellos(
  machine: Machine<UdpSocket>,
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
  const scaledMs = (searchTiming.listenMs * electionMsMin) / nodeDefaults.electionMsMin;
  const usualMs = Math.min(searchTiming.listenMs, electionMsMaxFor(electionMsMin));
  return Math.max(usualMs, Math.min(scaledMs, searchTiming.listenMsMax));
}

/** Listens on the node's address, and searches once, before the node creates a cluster. */
export async function listenForMembers(
  options: Pick<SearchOptions, "config" | "keys" | "cluster">,
  { machine, stopRequested }: { machine: Machine<UdpSocket>; stopRequested: Promise<unknown> },
): Promise<FoundMembers> {
  const { id, listen, electionMsMin, datagramBytesMax } = options.config;
  const found = deferred<FoundMembers>();
  const search = createMemberSearch({
    ...options,
    status: () => statusOfFounder(id),
    onResult: found.resolve,
    onError: found.reject,
  });
  const { openDirectRoute: _, ...observed } = observeHellos(machine, (from) => search.onPeer(from));
  // The members send a hello only after this socket has told them that their old channel is gone.
  const socket = await openSecureSocket(observed, listen, {
    me: { cluster: options.cluster || randomId(), node: id, incarnation: randomId() },
    keys: options.keys,
    datagramBytesMax,
    onDatagram: () => undefined,
  });
  search.searchAfter(listenMsFor(electionMsMin));
  try {
    const members = await Promise.race([found.promise, stopRequested.then(() => null)]);
    if (members === null) throw new StartCanceled();
    return members;
  } finally {
    search.stop();
    socket.close();
  }
}
