/**
 * Runs the steps in which a node loads its snapshot and replays its log, and lets the event loop run between them. If they take long,
 * a `ReplayingReplica` listens on the node's port meanwhile and tells callers so.
 */
import type { Address } from "../base/address.ts";
import type { Steps } from "../base/steps.ts";
import type { FileDisk } from "../platform/disk.ts";
import { ReplicaDriver } from "../platform/replica-driver.ts";
import { type Machine, openSecureSocket } from "../platform/secure-socket.ts";
import { systemClock, systemRandom } from "../platform/system.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import type { MachineDefinition } from "../replica/machine-definition.ts";
import { ReplayingReplica } from "../replica/replaying-replica.ts";
import type { ReplicaTransportSettings } from "../replica/transport.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import type { SegmentHeader } from "../storage/record.ts";
import { fileSource, RecordReader } from "../storage/record-reader.ts";
import type { Logger } from "./logger.ts";

const timing = {
  /** The event loop runs after this much work. */
  sliceMs: 20,
  /** A shorter replay is not worth a socket: its clients would have to open their channels twice. */
  quietMs: 500,
} as const;

/** What a node needs to listen before its replica exists. */
export type StandInOptions = {
  readonly disk: FileDisk;
  readonly machine: Machine;
  /** Port 0: only the guests of an embedded node can call, and the folder's socket tells them (embedded/sharing/greeting.ts). */
  readonly listen: Address;
  readonly isMtuFixed: boolean;
  /** Cluster id and incarnation are read from the journal. */
  readonly transport: Omit<ReplicaTransportSettings, "cluster" | "incarnation">;
  readonly definition: Pick<MachineDefinition, "codec">;
  readonly keys: RoleKeys;
  readonly log: Logger;
  /** Resolves when the node must stop. */
  readonly stopRequested: Promise<string>;
};

/** Returns "stopped" if the node was stopped first. The port is free again when this returns. */
export async function runReplay<Result>(
  steps: Steps<Result>,
  options: StandInOptions,
): Promise<Result | "stopped"> {
  const isStopped = trackSettled(options.stopRequested);
  const announceAt = systemClock.now() + timing.quietMs;
  let stopAnswering: (() => void) | null = null;
  try {
    while (!isStopped()) {
      const pauseAt = systemClock.now() + timing.sliceMs;
      do {
        const step = steps.next();
        if (step.done === true) return step.value;
      } while (systemClock.now() < pauseAt);
      if (stopAnswering === null && systemClock.now() >= announceAt) {
        options.log.info(`n${options.transport.me} is replaying its log`);
        stopAnswering = await startAnswering(options);
      }
      await nextTurn();
    }
    return "stopped";
  } finally {
    stopAnswering?.();
  }
}

/**
 * The promise keeps its callback as long as the node runs. A callback inside `runReplay` would share
 * that function's scope, and so keep all replayed entries in memory.
 */
function trackSettled(promise: Promise<unknown>): () => boolean {
  let isSettled = false;
  void promise.then(() => (isSettled = true));
  return () => isSettled;
}

const nextTurn = (): Promise<void> => new Promise((resolve) => systemClock.defer(resolve));

/** Returns the function that closes the socket. */
async function startAnswering(options: StandInOptions): Promise<() => void> {
  const { listen, transport, disk, log } = options;
  const header = listen.port === 0 ? null : readActiveHeader(options);
  if (header === null) return () => undefined;
  const { identity } = header;
  const streamTo: StreamTo = (to, receiver) => socket.streamTo(to, receiver);
  const { cluster, incarnation } = identity;
  const replica = new ReplayingReplica({
    settings: { ...transport, cluster, incarnation, streamTo },
    codec: options.definition.codec,
    header,
    random: systemRandom(),
    now: systemClock.now(),
  });
  const socket = await openSecureSocket(options.machine, listen, {
    me: identity,
    keys: options.keys,
    datagramBytesMax: transport.datagramBytesMax,
    isMtuFixed: options.isMtuFixed,
    onDatagram: (datagram) => driver.onDatagram(datagram),
    onDropped: () => undefined,
  });
  const driver = new ReplicaDriver({
    replica,
    disk,
    clock: systemClock,
    log: ({ text }) => log.info(text),
    send: (datagrams) => socket.send(datagrams),
    onStopped: (error) => log.warn(`n${identity.node} cannot answer during its replay: ${error}`),
  });
  return () => {
    driver.stop();
    socket.close();
  };
}

/** Returns null if the header is not readable. The steps report that, or complete the rotation that has left no active segment. */
function readActiveHeader({ disk, transport }: StandInOptions): SegmentHeader | null {
  const name = activeSegmentName(transport.me);
  try {
    const first = new RecordReader(fileSource(disk, name)).next();
    return first.kind === "record" && first.record.kind === "header" ? first.record : null;
  } catch {
    return null;
  }
}
