/**
 * Starts one node in the current thread. Several nodes can run side by side. `runNode` opens the
 * journal, runs the replica on a socket, joins the cluster, and stops. See also life-cycle.ts.
 *
 * Signals, exit codes and gateways are handled by the `node` command. Embedded nodes run this same
 * code, also on Node.js. `NodeHost` abstracts over the differences between these environments.
 */

import type { Address } from "../base/address.ts";
import { formatAddress } from "../base/address.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import type { FeatureLevel, NodeId } from "../base/ids.ts";
import { latestLevel } from "../machine/feature-level.ts";
import type { SecureSocket } from "../platform/secure-socket.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import { memberIds } from "../raft/membership.ts";
import type { NodeConfig } from "./config.ts";
import { checkFirstStart } from "./first-start.ts";
import { updateMembership } from "./join.ts";
import { NodeLifeCycle, StartCanceled, type StopMode } from "./life-cycle.ts";
import type { BlockedLinks } from "./link-filter.ts";
import { LinkFilter } from "./link-filter.ts";
import type { Logger } from "./logger.ts";
import { checkLogNotLost } from "./lost-log-guard.ts";
import type { NodeHost } from "./node-host.ts";
import { type OpenNode, openNode, type StartingNode } from "./open-node.ts";
import { pollUntil } from "./poll.ts";
import { withRescueAdvice } from "./rescue-advice.ts";
import { type ServingNode, serveNode } from "./serve-node.ts";
import { stopGracefully } from "./stop-node.ts";
import { checkNewStoreFolder, findBuildOutput } from "./surroundings.ts";

/**
 * When the node of a single-member cluster raises the feature level, it waits up to `waitMs` for
 * the new level to take effect.
 */
const levelTiming = { waitMs: 30_000, pollMs: 10 } as const;
/** After raising its level, a node waits up to `waitMs` for the first snapshot of that level. */
const extensionTiming = { waitMs: 30_000, pollMs: 10 } as const;

type RaiseOutcome = "raised" | "reserved-keys" | "timed-out";

/** Information about the cluster, available once the node is a member. */
export type Admission = {
  readonly cluster: number;
  readonly members: readonly NodeId[];
  /** The feature level found in the journal at startup, or null if the log was empty. */
  readonly level: FeatureLevel | null;
  /** Raises the feature level to the latest one if this node is the only member. */
  readonly raiseLevel: () => Promise<RaiseOutcome>;
  /** Returns the store's current size, as counted against the quota. */
  readonly storeBytes: () => number;
};

export type NodeHandle = {
  /**
   * Resolves with the node's address once it is listening, or with null if it stops before that.
   */
  readonly listening: Promise<Address | null>;
  /**
   * Resolves once the node is listening and, if it is new, has been added to the cluster. Never
   * settles if the node stops first.
   */
  readonly admitted: Promise<Admission>;
  /**
   * Resolves once the node has stopped and released its files and socket. Rejects if the node
   * fails.
   */
  readonly stopped: Promise<void>;
  /**
   * Stops the node gracefully and returns `stopped`. By default, a leader first transfers
   * leadership.
   */
  stop(options?: { readonly transfersLeadership: boolean }): Promise<void>;
  /** Returns the node's state as an s-expression. */
  describe(): string;
  /** Simulates a network partition. */
  blockLinks(blocked: BlockedLinks): void;
};

type NodeListener = {
  readonly onListening: (address: Address) => void;
  readonly onAdmitted: (admission: Admission) => void;
};

export function startNode(config: NodeConfig, log: Logger, host: NodeHost): NodeHandle {
  const stopRequest = Promise.withResolvers<StopMode>();
  const listening = Promise.withResolvers<Address | null>();
  const admitted = Promise.withResolvers<Admission>();
  const lifeCycle = new NodeLifeCycle();
  const links = new LinkFilter((id, address) => lifeCycle.isAddressOf(id, address));
  const stopped = runNode(
    { config, log, host, lifeCycle, links, stopRequested: stopRequest.promise },
    { onListening: listening.resolve, onAdmitted: admitted.resolve },
  ).finally(() => listening.resolve(null));
  return {
    listening: listening.promise,
    admitted: admitted.promise,
    stopped,
    stop: ({ transfersLeadership } = { transfersLeadership: true }) => {
      stopRequest.resolve(transfersLeadership ? "transfer" : "no-transfer");
      return stopped;
    },
    describe: () => lifeCycle.describe(),
    blockLinks: (blocked) => links.apply(blocked),
  };
}

/** Takes the node through its phases, and holds its data folder in the meantime. */
async function runNode(
  starting: Omit<StartingNode, "claim">,
  listener: NodeListener,
): Promise<void> {
  const { config, log, host, lifeCycle } = starting;
  checkNewStoreFolder(config.dataFolder);
  const obstacle = await checkFirstStart(config);
  if (obstacle !== null)
    log.warn(
      `n${config.id} cannot check that its id matches its address in --peers, because ${obstacle}`,
    );
  using claim = await host.claimFolder(config, log);
  checkLogNotLost(config.dataFolder, [config.id], { hasBackup: host.hasBackup });
  const output = findBuildOutput(config.dataFolder);
  if (output !== null)
    log.warn(
      `the data folder ${config.dataFolder} is inside ${output}, which the next build or installation will delete; stop the node, move the folder, and pass its new path as --data`,
    );
  try {
    const opened = await openNode({ ...starting, claim });
    const { replica } = opened;
    lifeCycle.enter({ kind: "open", replica });
    const node = await serveNode(opened);
    lifeCycle.enter({ kind: "serving", replica, served: node.served });
    await serveUntilStopped(node, listener).then(
      () => closeNode(node, null),
      (failure: unknown) => closeNode(node, failure),
    );
  } catch (error) {
    if (error instanceof StartCanceled) return;
    // If the node is restarted automatically, this may be the only error that its operator reads.
    const isDamaged =
      error instanceof OperatorError && error.details.exitCode === exitCodes.dataDamaged;
    throw isDamaged ? withRescueAdvice(error, config.dataFolder, config.id) : error;
  }
}

/** Joins the cluster if necessary, waits for the request to stop, and then stops gracefully. */
async function serveUntilStopped(node: ServingNode, listener: NodeListener): Promise<void> {
  const { config, log, lifeCycle, replica, served, stopRequested, failed } = node;
  const aborter = new AbortController();
  try {
    logListening(config, served.socket, log);
    listener.onListening(served.socket.address);
    becomeMember(node, listener, aborter.signal).catch(failed.reject);
    const mode = await Promise.race([stopRequested, failed.promise]);
    lifeCycle.enter({ kind: "stopping", replica, served });
    await stopGracefully(node, mode);
  } finally {
    aborter.abort();
    log.info(`n${config.id} has stopped`);
  }
}

/** Frees the port, and rescues the store if its files are lost. Throws if the node has failed. */
async function closeNode(node: ServingNode, failure: unknown): Promise<void> {
  const { lifeCycle, replica, served, locationRecorder, keeper } = node;
  served.close();
  lifeCycle.enter({ kind: "closed", replica, served });
  locationRecorder.stop();
  await keeper.finish(failure);
  if (failure !== null) throw failure;
}

async function becomeMember(
  node: OpenNode,
  listener: NodeListener,
  signal: AbortSignal,
): Promise<void> {
  const { config, log, keys, journal, replica, start } = node;
  const { identity } = journal;
  const onMember = (): void =>
    listener.onAdmitted({
      cluster: replica.cluster,
      members: memberIds(replica.state.membership.current),
      level: start.isLogEmpty ? null : replica.levelInLog(),
      raiseLevel: () => raiseLevel(node, signal),
      storeBytes: () => {
        const { pacing } = replica.applier.machine;
        return (pacing?.memoryBytes() ?? 0) - (pacing?.evictableBytes?.() ?? 0);
      },
    });
  await updateMembership({ config, identity, start, replica, log, keys, signal, onMember });
}

async function raiseLevel({ replica, push }: OpenNode, signal: AbortSignal): Promise<RaiseOutcome> {
  const isRaised = (): boolean => replica.applier.level >= replica.highestLevel;
  const isDone = (): boolean => isRaised() || signal.aborted;
  await pollUntil(isDone, levelTiming, () => push({ kind: "raise-level" }));
  if (!isRaised()) return "timed-out";
  // A short run must not leave the store in a `.snap` file (storage/file-names.ts).
  await pollUntil(() => !replica.snapshots.isChangingExtension || signal.aborted, extensionTiming);
  return replica.applier.level < latestLevel ? "reserved-keys" : "raised";
}

function logListening(config: NodeConfig, socket: SecureSocket<UdpSocket>, log: Logger): void {
  const { receiveBuffer } = socket;
  const buffer =
    receiveBuffer.kind === "enlarged"
      ? `${receiveBuffer.bytes} bytes`
      : `system default (${receiveBuffer.reason})`;
  log.info(`n${config.id} listens on ${formatAddress(socket.address)}; receive buffer: ${buffer}`);
}
