/** Connects a node's replica to its socket, and to the checks that run around each turn. */
import { FsyncPolicy } from "../platform/disk.ts";
import { garbageCollector } from "../platform/garbage-collector.ts";
import { systemClock } from "../platform/system.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import type { ReplicaInput } from "../replica/inputs-and-effects.ts";
import { LocationRecorder } from "../storage/location-recorder.ts";
import { guardRejection } from "./bootstrap-guard.ts";
import { FolderKeeper } from "./folder-keeper.ts";
import type { OpenNode } from "./open-node.ts";
import { type ServedReplica, serveReplica } from "./serve-replica.ts";

/** A node whose replica runs on its socket. */
export type ServingNode = OpenNode & {
  readonly served: ServedReplica<UdpSocket>;
  readonly keeper: FolderKeeper;
  readonly locationRecorder: LocationRecorder;
};

/** Opens the node's socket. The replica's first turn runs after the promise has resolved. */
export async function serveNode(node: OpenNode): Promise<ServingNode> {
  const { replica, disk, journal, log } = node;
  const { incarnation } = journal.identity;
  const checkRejection = guardRejection(replica, { disk, incarnation, log });
  checkRejection();
  const keeper: FolderKeeper = new FolderKeeper(node, {
    clock: systemClock,
    rewriteLocation: () => locationRecorder.rewrite(),
  });
  const locationRecorder = startLocationRecorder(node, keeper);
  const served = await listen(node, {
    checkFolder: keeper.beforeTurn,
    afterTurn() {
      checkRejection();
      locationRecorder.onTurn();
      keeper.afterTurn();
    },
  });
  node.replica.channelUse = served.socket.limitUse;
  return { ...node, served, keeper, locationRecorder };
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
    afterTurn,
    checkFolder,
  }: {
    readonly checkFolder: FolderKeeper["beforeTurn"];
    readonly afterTurn: () => void;
  },
): Promise<ServedReplica<UdpSocket>> {
  return serveReplica({
    machine: host.machine,
    listen: config.listen,
    log,
    socket: {
      me: journal.identity,
      keys,
      links,
      datagramBytesMax: config.datagramBytesMax,
      isMtuFixed: config.isMtuFixed,
      clientBytesMax: monitor.budgets.pendingBytes,
      onConnectionRefused: (address) => {
        if (address !== undefined) push({ kind: "port-refused", address });
      },
      onDropped: (reason) => replica.counters.add(`dropped-${reason}`),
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
    onSent: (bytes) => {
      if (bytes > 0) garbageCollector.onTraffic(bytes);
      garbageCollector.onTurn();
    },
  });
}

const isWork = (input: ReplicaInput): boolean =>
  input.kind === "datagram" ? input.datagram.sender.role !== "peer" : input.kind !== "tick";
