/**
 * Runs the steps that load a node's snapshot and replay the log, regularly yielding to the event
 * loop between steps. During a long replay, a `ReplayingReplica` listens on the node's port and
 * tells callers that the node is still replaying.
 */
import type { Address } from "../base/address.ts";
import type { Network } from "../base/network.ts";
import type { Progress, Steps } from "../base/steps.ts";
import type { FileDisk } from "../platform/disk.ts";
import type { ReplicaDriverOptions } from "../platform/replica-driver.ts";
import type { Machine, SecureSocketOptions } from "../platform/secure-socket.ts";
import { systemClock } from "../platform/system.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import type { MachineDefinition } from "../replica/machine-definition.ts";
import { ReplayingReplica } from "../replica/replaying-replica.ts";
import type { ReplicaTransportSettings } from "../replica/transport.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import type { SegmentHeader } from "../storage/record.ts";
import { fileSource, RecordReader } from "../storage/record-reader.ts";
import { StartCanceled } from "./life-cycle.ts";
import type { Logger } from "./logger.ts";
import { type ServedReplica, serveReplica } from "./serve-replica.ts";

const timing = {
  /** How long the replay may run before it yields to the event loop. */
  sliceMs: 20,
  /**
   * How long the replay runs before the node opens a temporary socket to answer clients. When the
   * regular socket later replaces the temporary socket, clients have to set up their secure
   * channels again. The delay spares them that cost during short replays.
   */
  quietMs: 500,
  /** Interval between the log lines that report the progress. */
  progressMs: 2000,
} as const;

/** The options that a node needs to answer requests before its replica exists. */
export type StandInOptions = {
  readonly disk: FileDisk;
  readonly machine: Machine;
  /**
   * The address to listen on. Port 0 means that this is an embedded node, which is reachable only
   * by processes that share its data folder. Those processes use the folder's Unix socket to find
   * out that the node is starting (embedded/sharing/greeting.ts).
   */
  readonly listen: Address;
  readonly isMtuFixed: boolean;
  /**
   * Transport settings, except for the cluster ID and incarnation, which are read from the journal.
   */
  readonly transport: Omit<ReplicaTransportSettings, "cluster" | "incarnation">;
  readonly definition: Pick<MachineDefinition, "codec">;
  readonly keys: RoleKeys;
  readonly log: Logger;
  /** Resolves when the node is asked to stop. */
  readonly stopRequested: Promise<string>;
};

/**
 * Runs `steps` to completion and returns their result. Throws `StartCanceled` if the node is
 * stopped first. Either way, the node's port is free again afterwards.
 */
export async function runReplay<Result>(
  steps: Steps<Result>,
  options: StandInOptions,
): Promise<Result> {
  const isStopped = trackSettled(options.stopRequested);
  const announceAt = systemClock.now() + timing.quietMs;
  let stopAnswering: (() => void) | null = null;
  let reportAt = systemClock.now() + timing.progressMs;
  let progress: Progress | undefined;
  try {
    while (!isStopped()) {
      const pauseAt = systemClock.now() + timing.sliceMs;
      do {
        const step = steps.next();
        if (step.done === true) return step.value;
        progress = step.value;
      } while (systemClock.now() < pauseAt);
      if (stopAnswering === null && systemClock.now() >= announceAt) {
        options.log.info(`n${options.transport.me} is replaying its log`);
        stopAnswering = await startAnswering(options);
      }
      if (systemClock.now() >= reportAt) {
        options.log.info(`n${options.transport.me} is ${formatProgress(progress)}`);
        reportAt = systemClock.now() + timing.progressMs;
      }
      await nextTurn();
    }
    throw new StartCanceled();
  } finally {
    stopAnswering?.();
  }
}

function formatProgress(progress: Progress | undefined): string {
  if (progress === undefined) return "still reading its files";
  return `${progress.activity}: ${Math.floor((100 * progress.done) / progress.total)} %`;
}

/**
 * Returns a function that reports whether `promise` has resolved.
 *
 * Do not inline this function. The promise retains its callback for as long as the node runs. If
 * the callback were created inside `runReplay`, it would capture that function's scope and keep all
 * replayed entries in memory.
 */
function trackSettled(promise: Promise<unknown>): () => boolean {
  let isSettled = false;
  void promise.then(() => (isSettled = true));
  return () => isSettled;
}

const nextTurn = (): Promise<void> => new Promise((resolve) => systemClock.defer(resolve));

/**
 * Starts answering requests with a `ReplayingReplica`. Returns a function that stops it and closes
 * the socket.
 */
async function startAnswering(options: StandInOptions): Promise<() => void> {
  const { listen, transport, log } = options;
  const header = listen.port === 0 ? null : readActiveHeader(options);
  if (header === null) return () => undefined;
  const { identity } = header;
  const streamTo: StreamTo = (to, receiver) => socket.streamTo(to, receiver);
  const { cluster, incarnation } = identity;
  const replica = new ReplayingReplica({
    settings: { ...transport, cluster, incarnation, streamTo },
    codec: options.definition.codec,
    header,
    now: systemClock.now(),
  });
  const { socket, close } = await serveStandIn(options, identity, {
    replica,
    onDropped: () => undefined,
    onStopped: (error) => log.warn(`n${identity.node} cannot answer during its replay: ${error}`),
  });
  return close;
}

/** Serves a replica that answers on the node's port until the regular replica exists. */
export function serveStandIn(
  { machine, listen, log, disk, keys, transport, isMtuFixed }: StandInOptions,
  me: SecureSocketOptions["me"],
  {
    onDropped,
    ...driver
  }: Pick<ReplicaDriverOptions, "replica" | "onStopped"> &
    Required<Pick<SecureSocketOptions, "onDropped">>,
): Promise<ServedReplica<Network>> {
  const { datagramBytesMax } = transport;
  return serveReplica({
    machine,
    listen,
    log,
    socket: { me, keys, datagramBytesMax, isMtuFixed, onDropped },
    driver: { ...driver, disk },
  });
}

/**
 * Returns the header of the journal's active segment, or null if the header cannot be read. Errors
 * are safe to ignore here, because the replay runs into the same error. If the cause is an
 * interrupted segment rotation, the replay completes the rotation. Otherwise the replay reports the
 * error.
 */
function readActiveHeader({ disk, transport }: StandInOptions): SegmentHeader | null {
  const name = activeSegmentName(transport.me);
  try {
    const first = new RecordReader(fileSource(disk, name)).next();
    return first.kind === "record" && first.record.kind === "header" ? first.record : null;
  } catch {
    return null;
  }
}
