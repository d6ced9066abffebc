/** Connects a node's replica to its socket, and to the checks that run around each turn. */
import type { Address } from "../base/address.ts";
import { parseNodeStatus } from "../client/status/node-status.ts";
import { FsyncPolicy } from "../platform/disk.ts";
import { garbageCollector } from "../platform/garbage-collector.ts";
import { systemClock } from "../platform/system.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import type { ReplicaInput } from "../replica/inputs-and-effects.ts";
import { LocationRecorder } from "../storage/location-recorder.ts";
import { formatMembersWarning, guardRejection, warnOfBootstrap } from "./bootstrap-guard.ts";
import { FolderKeeper } from "./folder-keeper.ts";
import type { OpenNode } from "./open-node.ts";
import { createMemberSearch, observeHellos } from "./search-driver.ts";
import { type ServedReplica, serveReplica } from "./serve-replica.ts";

/** A node whose replica runs on its socket. */
export type ServingNode = OpenNode & {
  readonly served: ServedReplica<UdpSocket>;
  readonly keeper: FolderKeeper;
  readonly locationRecorder: LocationRecorder;
};

/** Registers a function that releases a resource once the node has stopped or failed. */
type Defer = (close: () => void) => void;

/** Opens the node's socket. The replica's first turn runs after the promise has resolved. */
export async function serveNode(node: OpenNode, defer: Defer): Promise<ServingNode> {
  const checkStart = guardStart(node);
  const onPeer = startMemberSearch(node, defer);
  const keeper: FolderKeeper = new FolderKeeper(node, {
    clock: systemClock,
    rewriteLocation: () => locationRecorder.rewrite(),
  });
  const locationRecorder = startLocationRecorder(node, keeper);
  const served = await listen(node, {
    onPeer,
    checkFolder: keeper.beforeTurn,
    afterTurn() {
      checkStart();
      locationRecorder.onTurn();
      keeper.afterTurn();
    },
  });
  node.replica.channelUse = served.socket.limitUse;
  node.replica.legacyClients = served.socket.legacyClients;
  return { ...node, served, keeper, locationRecorder };
}

/**
 * Throws if the cluster has rejected this node. Returns a function that repeats this check after
 * each turn, and that warns if the node's flags could create a second cluster.
 */
function guardStart({ config, log, disk, journal, replica }: OpenNode): () => void {
  const { incarnation } = journal.identity;
  const checkRejection = guardRejection(replica, { disk, incarnation, log });
  checkRejection();
  const checkBootstrapFlag = warnOfBootstrap(config, replica, log);
  return () => {
    checkRejection();
    checkBootstrapFlag();
  };
}

/**
 * Lets a node that runs alone find out whether another cluster lists it as a member. Returns the
 * function to call when a peer contacts the node.
 */
function startMemberSearch(node: OpenNode, defer: Defer): (from: Address) => void {
  const { config, log, keys, journal, replica, push } = node;
  let hasWarnedOfMembers = false;
  const search = createMemberSearch({
    config,
    keys,
    cluster: journal.identity.cluster,
    status() {
      const text = replica.describeIfAlone();
      return text === null ? null : parseNodeStatus(text);
    },
    onResult({ ids, leader }) {
      if (leader !== null) push({ kind: "rejected", by: leader });
      else if (ids.length > 0 && !hasWarnedOfMembers)
        log.warn(formatMembersWarning(config.id, ids));
      hasWarnedOfMembers ||= ids.length > 0;
    },
    onError: (error) => log.warn(`n${config.id} cannot ask the nodes that contact it: ${error}`),
  });
  defer(() => search.stop());
  return (from) => {
    if (replica.isFounderAlone) search.onPeer(from);
  };
}

function startLocationRecorder(
  { config, log, claim, journal }: OpenNode,
  keeper: FolderKeeper,
): LocationRecorder {
  const locationRecorder: LocationRecorder = new LocationRecorder({
    // The location recorder gets its own `Disk` instance, because its syncs must not block the
    // event loop or be mistaken for journal syncs.
    disk: claim.openDisk(
      (synced) => locationRecorder.onSynced(synced),
      new FsyncPolicy({ isNeverInline: true }),
    ),
    clock: systemClock,
    node: config.id,
    journal,
    isPaused: () => keeper.mayBeDeleted,
    warn: log.warn,
  });
  return locationRecorder;
}

/** Opens the node's socket, and runs the replica on it. */
function listen(
  { config, log, host, links, disk, keys, monitor, journal, replica, push, failed }: OpenNode,
  {
    onPeer,
    afterTurn,
    checkFolder,
  }: {
    readonly checkFolder: FolderKeeper["beforeTurn"];
    readonly onPeer: (from: Address) => void;
    readonly afterTurn: () => void;
  },
): Promise<ServedReplica<UdpSocket>> {
  const { machine } = host;
  return serveReplica({
    machine: replica.isFounderAlone ? observeHellos(machine, onPeer) : machine,
    listen: config.listen,
    log,
    socket: {
      me: journal.identity,
      keys,
      links,
      datagramBytesMax: config.datagramBytesMax,
      isMtuFixed: config.isMtuFixed,
      clientBytesMax: monitor.budgets.pendingBytes,
      onDatagram: ({ sender, from }) => {
        if (sender.role === "peer") onPeer(from);
      },
      onConnectionRefused: (address) => {
        if (address !== undefined) push({ kind: "port-refused", address });
      },
      onDropped: (reason) => replica.counters.add(`dropped-${reason}`),
      legacyPolicy: {
        allows: replica.legacyPeers.allows,
        onRefused: (peer) => push({ kind: "legacy-refused", peer }),
      },
    },
    driver: {
      replica,
      disk,
      beforeTurn(now, inputs) {
        checkFolder(now, inputs);
        monitor.beforeTurn(now, { isBusy: inputs.some(isWork), isWaking: replica.isAsleep });
      },
      afterTurn,
      onStopped: (error) => failed.reject(error),
    },
    onSent: (datagrams) => {
      for (const { body } of datagrams) garbageCollector.onTraffic(body.length);
      garbageCollector.onTurn();
    },
  });
}

const isWork = (input: ReplicaInput): boolean =>
  input.kind === "datagram" ? input.datagram.sender.role !== "peer" : input.kind !== "tick";
