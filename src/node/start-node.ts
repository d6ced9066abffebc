/**
 * Starts one node in the current thread. Several nodes can run side by side. See `serve` for the
 * lifecycle: open the journal, run the replica on a socket, join the cluster, and stop.
 *
 * Signals, exit codes and gateways are handled by the `node` command. Embedded nodes run this same
 * code, even on Node.js 20. `NodeHost` abstracts over the differences between these environments.
 */

import type { Address } from "../base/address.ts";
import { formatAddress } from "../base/address.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import type { FeatureLevel, NodeId } from "../base/ids.ts";
import { formatNodes } from "../client/status/format-nodes.ts";
import { statusIfAlone } from "../client/stores/member-search.ts";
import { latestLevel } from "../machine/feature-level.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import { type Deferred, deferred, sleep } from "../platform/deferred.ts";
import { FsyncPolicy, listFolder } from "../platform/disk.ts";
import { garbageCollector } from "../platform/garbage-collector.ts";
import { canSendTo } from "../platform/local-hosts.ts";
import { isSealed } from "../platform/locks/journal-lock.ts";
import type { ReplicaDriver } from "../platform/replica-driver.ts";
import { HostResolver } from "../platform/resolve-host.ts";
import { containerMemoryBytes, overwritesInPlace } from "../platform/resources.ts";
import { followSecretFile } from "../platform/secret-file.ts";
import type { Machine, SecureSocket } from "../platform/secure-socket.ts";
import { randomId, systemClock, systemRandom } from "../platform/system.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import { formatKeyId, type RoleKeys, wellKnownKeys } from "../protocol/encryption.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import { emptyConfiguration, memberIds } from "../raft/membership.ts";
import type { Configuration } from "../raft/types.ts";
import { replayOptions } from "../replica/applier.ts";
import { drainTiming, startDrain } from "../replica/failover/drain.ts";
import type { ReplicaInput } from "../replica/inputs-and-effects.ts";
import type { MachineDefinition } from "../replica/machine-definition.ts";
import type { AddressSettings } from "../replica/peer-addresses.ts";
import { Replica } from "../replica/replica.ts";
import type { ReplicaSettings } from "../replica/settings.ts";
import { defaultCostRule } from "../replica/snapshots/cost-policy.ts";
import { checkNotCopied, isJournalDeleted, recordLocation } from "../storage/copy-detection.ts";
import { extensionBytesDefault, type Journal } from "../storage/journal.ts";
import { LocationRecorder } from "../storage/location-recorder.ts";
import {
  type OpenedJournal,
  openJournalInSteps,
  type RecoveredJournal,
} from "../storage/open-journal.ts";
import { readRejectionMark } from "../storage/rejection-mark.ts";
import { type Application, storeDefinition } from "../store/machine.ts";
import { chooseStoreId } from "../store/operations/revision-jump.ts";
import { nodesInFolder } from "../upgrade/detect-format.ts";
import {
  bootstrapsAlone,
  checkBootstrap,
  formatMembersWarning,
  guardRejection,
  warnOfBootstrap,
} from "./bootstrap-guard.ts";
import { type CapacityMonitor, startCapacityMonitor } from "./capacity-monitor.ts";
import { derivedClusterId, electionMsMaxFor, type NodeConfig, snapshotModeOf } from "./config.ts";
import type { NodeClaim } from "./data-folder.ts";
import { checkFirstStart } from "./first-start.ts";
import { FolderKeeper } from "./folder-keeper.ts";
import { discoverClusterId, type StartState, updateMembership } from "./join.ts";
import type { BlockedLinks } from "./link-filter.ts";
import { LinkFilter } from "./link-filter.ts";
import type { Logger } from "./logger.ts";
import { release } from "./release.ts";
import { openOrRepair, type RepairOptions } from "./repair.ts";
import { runReplay } from "./replay-runner.ts";
import { rescueNotices, withRescueAdvice } from "./rescue-advice.ts";
import { checkNoPendingRescue } from "./rescue-guard.ts";
import { createMemberSearch, observeHellos } from "./search-driver.ts";
import { type ServedReplica, serveReplica } from "./serve-replica.ts";
import { findBuildOutput, logMemory, outgrownWarning } from "./surroundings.ts";

/** On shutdown, a leader waits up to `waitMs` for another node to take over as leader. */
const transferTiming = { waitMs: 1500, pollMs: 2 } as const;
/** On shutdown, a node waits up to `waitMs` for its final snapshot. */
const lastSnapshotTiming = { waitMs: 2000, pollMs: 2 } as const;
/** On shutdown, a node waits up to `waitMs` for its final fsync. */
const lastSyncTiming = { waitMs: 1000, pollMs: 5 } as const;
/**
 * When the node of a single-member cluster raises the feature level, it waits up to `waitMs` for
 * the new level to take effect.
 */
const levelTiming = { waitMs: 30_000, pollMs: 10 } as const;

/**
 * The environment that a node runs in: the executable (process-host.ts), or a thread in an
 * application (embedded/).
 */
export type NodeHost = {
  readonly machine: Machine<UdpSocket>;
  /**
   * True if the node has the runtime's thread pool to itself. If false, other work can saturate the
   * pool.
   */
  readonly ownsThreadPool: boolean;
  /**
   * Claims the data folder for the node to serve from. Throws an `OperatorError` if this host
   * cannot use the journal.
   */
  readonly claimFolder: (config: NodeConfig, log: Logger) => Promise<NodeClaim>;
  /** Set if the node is embedded. */
  readonly application?: Application;
};

type RaiseOutcome = "raised" | "no-space" | "timed-out";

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

/** State shared between `serve` and the node's `NodeHandle`. */
type NodeControl = {
  /**
   * The object that currently reports the node's state. It is a placeholder at first, then the
   * repairing replica if the journal is damaged, and finally the regular replica.
   */
  running: Pick<Replica, "describe" | "isAddressOf">;
  readonly links: LinkFilter;
  readonly stopRequested: Promise<"transfer" | "no-transfer">;
  readonly host: NodeHost;
  readonly onListening: (address: Address) => void;
  readonly onAdmitted: (admission: Admission) => void;
};

export function startNode(config: NodeConfig, log: Logger, host: NodeHost): NodeHandle {
  const stopRequest = deferred<"transfer" | "no-transfer">();
  const listening = deferred<Address | null>();
  const admitted = deferred<Admission>();
  const control: NodeControl = {
    host,
    onAdmitted: admitted.resolve,
    running: { describe: () => "(starting)", isAddressOf: () => false },
    links: new LinkFilter((id, address) => control.running.isAddressOf(id, address)),
    stopRequested: stopRequest.promise,
    onListening: listening.resolve,
  };
  const stopped = serveLocked(config, log, control).finally(() => listening.resolve(null));
  return {
    listening: listening.promise,
    admitted: admitted.promise,
    stopped,
    stop: ({ transfersLeadership } = { transfersLeadership: true }) => {
      stopRequest.resolve(transfersLeadership ? "transfer" : "no-transfer");
      return stopped;
    },
    describe: () => control.running.describe(),
    blockLinks: (blocked) => control.links.apply(blocked),
  };
}

async function serveLocked(config: NodeConfig, log: Logger, control: NodeControl): Promise<void> {
  const obstacle = await checkFirstStart(config);
  if (obstacle !== null)
    log.warn(
      `n${config.id} cannot check that its id matches its address in --peers, because ${obstacle}`,
    );
  using claim = await control.host.claimFolder(config, log);
  checkNoPendingRescue(config.dataFolder, [config.id]);
  const output = findBuildOutput(config.dataFolder);
  if (output !== null)
    log.warn(
      `the data folder ${config.dataFolder} is inside ${output}, which the next build or installation will delete; pass a path outside it as --data`,
    );
  const closers: (() => void)[] = [];
  try {
    await serve(config, log, { control, claim, defer: (close) => closers.unshift(close) });
  } catch (error) {
    // If the node is restarted automatically, this may be the only error that its operator reads.
    const isDamaged =
      error instanceof OperatorError && error.details.exitCode === exitCodes.dataDamaged;
    throw isDamaged ? withRescueAdvice(error, config.dataFolder, config.id) : error;
  } finally {
    for (const close of closers) close();
  }
}

type ServeContext = {
  readonly control: NodeControl;
  readonly claim: NodeClaim;
  /** Registers the cleanup function of a resource. These functions run in reverse order. */
  readonly defer: (close: () => void) => void;
};

/** A node whose journal is open. */
type OpenNode = ServeContext &
  OpenedReplica &
  Pick<OpenOptions, "disk" | "keys" | "log" | "monitor"> & {
    readonly config: NodeConfig;
    /** Passes an input to the replica. It must not be called before the node listens. */
    readonly push: (input: ReplicaInput) => void;
    /** Rejected when the node fails. */
    readonly failed: Deferred<never>;
  };

/** Runs the node until it stops. */
async function serve(config: NodeConfig, log: Logger, context: ServeContext): Promise<void> {
  const { control, claim } = context;
  const { stopRequested, host } = control;
  const { machine } = host;
  const addresses = addressSettings(config, log);
  const keys = keysOf(config, log);
  const push = (input: ReplicaInput): void => driver.push(input);
  const disk = claim.openDisk(push, new FsyncPolicy({ sharesPool: !host.ownsThreadPool }));
  const checked = await checkBootstrap(config, { disk, keys, log, machine, stopRequested });
  if (checked === "stopped") return;
  garbageCollector.setMemoryMax(config.memoryBytesMax);
  logMemory(config, containerMemoryBytes(), log);
  const monitor = await startCapacityMonitor(config);
  const opened = await openReplica(config, {
    machine,
    monitor,
    streamTo: (to, receiver) => socket.streamTo(to, receiver),
    probePort: (address) => socket.probePort?.(address),
    definition: defineStore(config, { monitor, log }, host),
    disk,
    addresses,
    keys,
    log,
    stopRequested,
    onRepairStarted: (describe) => {
      control.running = { ...control.running, describe };
    },
  });
  if (opened === "stopped") return;
  const { replica } = opened;
  control.running = replica;
  const failed = deferred<never>();
  const node: OpenNode = { ...context, ...opened, config, log, disk, keys, monitor, push, failed };
  const checkStart = guardStart(node);
  const onPeer = startMemberSearch(node);
  const keeper: FolderKeeper = new FolderKeeper(node, {
    clock: systemClock,
    rewriteLocation: () => locationRecorder.rewrite(),
  });
  const locationRecorder = startLocationRecorder(node, keeper);
  const { socket, driver, close }: ServedReplica<UdpSocket> = await listen(node, {
    onPeer,
    checkFolder: keeper.beforeTurn,
    afterTurn() {
      checkStart();
      locationRecorder.onTurn();
      keeper.afterTurn();
    },
  });
  let failure: unknown = null;
  try {
    replica.channelUse = socket.limitUse;
    replica.legacyClients = socket.legacyClients;
    logListening(config, socket, log);
    control.onListening(socket.address);
    await runAsMember(node, { driver, locationRecorder, keeper });
  } catch (error) {
    failure = error;
  }
  close();
  locationRecorder.stop();
  await keeper.finish(failure);
  if (failure !== null) throw failure;
}

function defineStore(
  config: NodeConfig,
  { monitor, log }: Pick<OpenOptions, "monitor" | "log">,
  { application }: NodeHost,
): MachineDefinition {
  return storeDefinition({
    hashSeed: randomId(),
    watchBytesMax: monitor.budgets.watchBytes,
    capacity: monitor.capacity,
    fallback: monitor.fallbackCapacity && {
      capacity: monitor.fallbackCapacity,
      onOutgrown: (usedBytes) => log.warn(outgrownWarning(config, usedBytes)),
    },
    chooseId: () => chooseStoreId(systemRandom(), Date.now()),
    unixMs: Date.now,
    onWork: (bytes) => garbageCollector.onWork(bytes),
    clientUrls: () => config.clientUrls ?? [],
    application,
  });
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
function startMemberSearch(node: OpenNode): (from: Address) => void {
  const { config, log, keys, journal, replica, push, defer } = node;
  let hasWarnedOfMembers = false;
  const search = createMemberSearch({
    config,
    keys,
    cluster: journal.identity.cluster,
    status: () => statusIfAlone(replica),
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
  { config, log, control, disk, keys, monitor, journal, replica, push, failed }: OpenNode,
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
  const { machine } = control.host;
  return serveReplica({
    machine: replica.isFounderAlone ? observeHellos(machine, onPeer) : machine,
    listen: config.listen,
    log,
    socket: {
      me: journal.identity,
      keys,
      links: control.links,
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

/** Joins the cluster if necessary, waits for the request to stop, and then stops gracefully. */
async function runAsMember(
  { config, log, control, keys, journal, replica, start, failed }: OpenNode,
  {
    driver,
    locationRecorder,
    keeper,
  }: {
    readonly driver: ReplicaDriver;
    readonly locationRecorder: LocationRecorder;
    readonly keeper: FolderKeeper;
  },
): Promise<void> {
  const { identity } = journal;
  const aborter = new AbortController();
  const { signal } = aborter;
  const onMember = (): void =>
    control.onAdmitted({
      cluster: replica.cluster,
      members: memberIds(replica.state.membership.current),
      level: start.isLogEmpty ? null : replica.levelInLog(),
      raiseLevel: () => raiseLevel(driver, replica, signal),
      storeBytes: () => replica.applier.machine.pacing?.memoryBytes() ?? 0,
    });
  updateMembership({ config, identity, start, replica, log, keys, signal, onMember }).catch(
    failed.reject,
  );
  try {
    const reason = await Promise.race([control.stopRequested, failed.promise]);
    await keeper.prepareStop(failed.promise);
    if (reason === "transfer") await Promise.race([handOver(driver, replica), failed.promise]);
    await Promise.race([takeLastSnapshot(driver, replica), failed.promise]);
    locationRecorder.stop();
    await Promise.race([completeWrites(driver, journal, locationRecorder), failed.promise]);
    locationRecorder.recordNow();
  } finally {
    aborter.abort();
    log.info(`n${config.id} has stopped`);
  }
}

const isWork = (input: ReplicaInput): boolean =>
  input.kind === "datagram" ? input.datagram.sender.role !== "peer" : input.kind !== "tick";

type OpenOptions = Pick<
  RepairOptions,
  "definition" | "machine" | "disk" | "keys" | "log" | "stopRequested" | "onRepairStarted"
> & {
  readonly addresses: AddressSettings;
  readonly monitor: CapacityMonitor;
  readonly streamTo: StreamTo;
  readonly probePort: (address: Address) => void;
};

type OpenedReplica = {
  readonly journal: Journal;
  readonly replica: Replica;
  readonly start: StartState;
};

/**
 * Opens the journal and creates the replica from it. The result deliberately omits the recovered
 * entries and store. If they were included, `serve` would keep them in memory for as long as the
 * node runs.
 */
async function openReplica(
  config: NodeConfig,
  options: OpenOptions,
): Promise<OpenedReplica | "stopped"> {
  const { definition, keys, log, streamTo, probePort } = options;
  const startedAt = systemClock.now();
  const opened = await openNodeJournal(config, options);
  if (opened === "stopped") return opened;
  const { journal, recovered } = opened;
  checkMembers(config, recovered);
  const mark = readRejectionMark(options.disk, config.id);
  logRecovery(config, recovered, log, systemClock.now() - startedAt);

  const secretIds = () => keys.of("peer").map(formatKeyId);
  const settings = {
    ...replicaSettings(config, options, recovered),
    secretIds,
    streamTo,
    probePort,
    keys,
    unixMs: Date.now,
    rejectedBy: mark?.incarnation === recovered.identity.incarnation ? mark.by : undefined,
  };
  const random = systemRandom();
  const replica = new Replica({
    settings,
    definition,
    journal,
    recovered,
    random,
    now: systemClock.now(),
  });
  skipElectionTimeoutIfAlone(replica);
  warnAboutUnknownPeers(config, replica.state.membership.current, log);
  const { origin, entries, base } = recovered;
  const start = {
    isFirstStart: origin === "created",
    isLogEmpty: entries.length === 0 && base.index === 0,
  };
  return { journal, replica, start };
}

/**
 * Makes the only member of a cluster start an election immediately, since there is no other leader
 * to wait for.
 */
function skipElectionTimeoutIfAlone({ state }: Replica): void {
  const isAlone = memberIds(state.membership.current).join() === `${state.settings.me}`;
  if (isAlone) state.electionDeadline = state.now;
}

/**
 * Opens or creates the node's journal. Returns "stopped" if the node is stopped while discovering
 * the cluster ID, repairing the journal, or replaying the log.
 */
async function openNodeJournal(
  config: NodeConfig,
  { addresses, monitor, ...options }: OpenOptions,
): Promise<OpenedJournal<StateMachine> | "stopped"> {
  const { id: node, listen, datagramBytesMax } = config;
  const { disk } = options;
  const cluster = await clusterIdOf(config, options);
  if (cluster === "stopped") return cluster;
  const create = { incarnation: randomId(), configuration: initialConfiguration(config) };
  const journal = {
    disk,
    node,
    cluster,
    create,
    segmentBytesMax: monitor.budgets.segmentBytes,
    extensionBytes: overwritesInPlace(disk.folder) ? extensionBytesDefault : 0,
    restore: options.definition.restore,
    replay: replayOptions(options.definition.create, {
      logBytesMax: monitor.budgets.keptLogBytes,
      supportedLevel: latestLevel,
    }),
  };
  if (isJournalDeleted(disk, node))
    options.log.warn(
      [
        `n${node} had a journal in ${disk.folder}, but its log files were deleted, so it is starting without their data`,
        ...rescueNotices(disk.folder),
      ].join("; "),
    );
  checkNotCopied(disk, node);
  const transport = { ...addresses, datagramBytesMax, release };
  // The feature level is unknown until the journal is open, so only the operator's setting applies.
  const legacyPolicy = { allows: () => config.legacyHandshake !== false, onRefused: () => {} };
  const standIn = { ...options, listen, transport, legacyPolicy, isMtuFixed: config.isMtuFixed };
  const opened = config.repair
    ? await openOrRepair({ ...standIn, journal })
    : await runReplay(openJournalInSteps(journal), standIn);
  // Record the journal's current end in the location file before the node votes or acknowledges
  // anything. If the journal is later replaced with an older copy, the recorded position lets the
  // node detect the replacement.
  if (opened !== "stopped") recordLocation(disk, node, opened.journal.end);
  return opened;
}

/**
 * Transfers leadership before the node stops, so that the cluster does not have to wait for an
 * election timeout.
 */
async function handOver(driver: ReplicaDriver, replica: Replica): Promise<void> {
  driver.push({ kind: "hand-over" });
  const deadline = systemClock.now() + transferTiming.waitMs;
  while (!replica.hasHandedOver && systemClock.now() < deadline) await sleep(transferTiming.pollMs);
}

/**
 * Takes a final snapshot to speed up the next start, if that is cheap. The node keeps serving in
 * the meantime.
 */
async function takeLastSnapshot(driver: ReplicaDriver, replica: Replica): Promise<void> {
  const isDrained = startDrain(replica);
  const drainDeadline = systemClock.now() + drainTiming.waitMs;
  while (!isDrained() && systemClock.now() < drainDeadline) await sleep(drainTiming.pollMs);
  const { snapshots } = replica;
  if (!snapshots.hasWorkBeforeStop) return;
  driver.push({ kind: "snapshot-before-stop" });
  const deadline = systemClock.now() + lastSnapshotTiming.waitMs;
  while (!snapshots.isReadyToStop && systemClock.now() < deadline)
    await sleep(lastSnapshotTiming.pollMs);
}

async function raiseLevel(
  driver: ReplicaDriver,
  replica: Replica,
  signal: AbortSignal,
): Promise<RaiseOutcome> {
  const deadline = systemClock.now() + levelTiming.waitMs;
  while (replica.applier.level < latestLevel) {
    if (replica.isRaiseRefused) return "no-space";
    if (systemClock.now() >= deadline || signal.aborted) return "timed-out";
    driver.push({ kind: "raise-level" });
    await sleep(levelTiming.pollMs);
  }
  return "raised";
}

/**
 * Waits for the last fsync and for the journal's trailer. The trailer is a marker proving that the
 * last write was synced. Without the trailer, later corruption of that write could be mistaken for
 * a torn write.
 */
async function completeWrites(
  driver: ReplicaDriver,
  journal: Journal,
  locationRecorder: LocationRecorder,
): Promise<void> {
  driver.prepareStop();
  const deadline = systemClock.now() + lastSyncTiming.waitMs;
  while ((!journal.hasTrailer || locationRecorder.isSyncing) && systemClock.now() < deadline)
    await sleep(lastSyncTiming.pollMs);
}

const initialConfiguration = ({ peers, join }: NodeConfig): Configuration =>
  join === null
    ? { voters: [...peers.keys()].sort((a, b) => a - b), outgoing: [], learners: [] }
    : emptyConfiguration;

/**
 * Returns the cluster ID. A new node that is joining asks the cluster for it. Returns 0 (unknown)
 * if the ID should be read from the existing journal.
 */
async function clusterIdOf(
  { clusterId, join, dataFolder, id, peers }: NodeConfig,
  { keys, stopRequested }: Pick<OpenOptions, "keys" | "stopRequested">,
): Promise<number | "stopped"> {
  const hasJournal = nodesInFolder(listFolder(dataFolder)).includes(id);
  // A seal file indicates that an embedded node has used the data folder. An embedded single-node
  // cluster does not derive its ID from the node's address, so the default ID computed from the
  // peers would not match the journal. In that case, use the ID in the journal.
  const isGuessed = peers.size === 1 && clusterId === derivedClusterId(peers);
  if (hasJournal && (clusterId === 0 || (isGuessed && isSealed(dataFolder, id)))) return 0;
  if (clusterId !== 0) return clusterId;
  if (join === null) return randomId();
  const stop = new AbortController();
  void stopRequested.then(() => stop.abort());
  return discoverClusterId(join.addresses, keys, stop.signal);
}

/**
 * Returns the replica's address settings. A peer can move to a new address, and the peer's host
 * name may not resolve yet at startup. The node therefore keeps resolving host names while it runs.
 */
function addressSettings(config: NodeConfig, log: Logger): AddressSettings {
  const resolver = new HostResolver({
    onFailure: (host) => log.warn(`cannot resolve the host name ${host}; trying again`),
    onFirstAddresses: (host, addresses) => {
      if (addresses.some((address) => canSendTo(config.listen.host, address))) return;
      log.warn(
        `cannot reach ${host} (${addresses.join(", ")}), because this node listens on ${config.listen.host}, which uses the other IP version; listen on [::]`,
      );
    },
  });
  return {
    me: config.id,
    addresses: new Map(config.peers).set(config.id, config.advertise),
    clientAddress: config.advertiseClient,
    joinAddresses: config.join?.addresses ?? [],
    resolveHost: resolver.addressesOf,
  };
}

const keysOf = ({ id, secretFile }: NodeConfig, log: Logger): RoleKeys =>
  secretFile === null
    ? wellKnownKeys
    : followSecretFile(secretFile, ({ details }) =>
        log.warn(`n${id} keeps its current keys: ${details.message}: ${details.reason}`),
      );

const replicaSettings = (
  config: NodeConfig,
  { addresses, monitor: { budgets, spareDiskBytes } }: OpenOptions,
  { identity }: RecoveredJournal,
): ReplicaSettings => ({
  ...addresses,
  cluster: identity.cluster,
  incarnation: identity.incarnation,
  // After taking a snapshot, the node keeps the log entries since the previous snapshot, so that
  // lagging followers can still catch up from the log.
  snapshots: {
    costRule: snapshotModeOf(config) === "adaptive" ? defaultCostRule : null,
    everyEntries: config.snapshotEntries,
    keptEntriesMax: config.snapshotEntries,
    everyBytes: budgets.logBytes,
    keptBytesMax: budgets.keptLogBytes,
    backlogBytesMax: budgets.backlogBytes,
    stateBytesMax: budgets.storeBytes,
    borrowedStateBytes: budgets.borrowedStoreBytes,
    secondStateBytesMax: budgets.secondStateBytes,
    sliceBytesMax: budgets.sliceBytes,
    chunkBytes: budgets.chunkBytes,
  },
  pendingBytesMax: budgets.pendingBytes,
  spareDiskBytes,
  datagramBytesMax: config.datagramBytesMax,
  timing: {
    heartbeatMs: config.heartbeatMs,
    electionMsMin: config.electionMsMin,
    electionMsMax: electionMsMaxFor(config.electionMsMin),
  },
  gatewayProblems: config.gatewayProblems,
  legacyHandshake: config.legacyHandshake,
  startFlags: {
    initialMembers: config.peers.size > 1 ? initialConfiguration(config).voters : [],
    bootstrapsAlone: bootstrapsAlone(config),
    isSupervised: config.isSupervised === true,
  },
  preVote: true,
  idles: true,
  checksCatchUp: true,
  release,
});

/**
 * Throws if `--peers` lists different members than the journal, because the flag cannot change the
 * membership. The check is skipped for a joining node, and once the membership has changed or the
 * log has been compacted. The log or the snapshot then defines the members, and `--peers` only
 * supplies addresses that are missing there.
 */
function checkMembers(config: NodeConfig, recovered: RecoveredJournal): void {
  const { configuration, origin, entries, base } = recovered;
  const configured = [...config.peers.keys()].sort((a, b) => a - b);
  const known = memberIds(configuration);
  if (origin === "created" || config.join !== null || configured.join() === known.join()) return;
  if (base.index > 0 || entries.some(({ kind }) => kind === "configuration")) return;
  throw new OperatorError({
    code: "peers-mismatch",
    message: `--peers does not match the members of the cluster`,
    reason: `--peers contains nodes ${configured.join(", ")}; the journal of node ${config.id} contains ${known.join(", ")}`,
    suggestions: ["pass the cluster's initial members as --peers; only their addresses may change"],
    exitCode: exitCodes.usage,
  });
}

/** Warns if a single node was given `--peers` in an attempt to add members. */
function warnAboutUnknownPeers(
  { id, peers }: NodeConfig,
  configuration: Configuration,
  log: Logger,
): void {
  if (memberIds(configuration).join() !== `${id}`) return;
  const known = [id, ...(configuration.memberInfo ?? []).map((member) => member.id)];
  const unknown = [...peers.keys()].filter((peer) => !known.includes(peer));
  if (unknown.length === 0) return;
  log.warn(
    `n${id} runs alone, because --peers cannot add ${formatNodes(unknown)} to an existing cluster; start each new node on an empty folder with --join instead`,
  );
}

function logRecovery(
  config: NodeConfig,
  recovered: RecoveredJournal,
  log: Logger,
  ms: number,
): void {
  const name = `n${config.id}`;
  const { truncatedTail, entries, origin, hardState } = recovered;
  if (origin === "created") log.info(`${name} created an empty journal in ${config.dataFolder}`);
  else {
    const elapsed = `${Math.round(ms)} ms`;
    const snapshotIndex = recovered.snapshot?.metadata.last.index ?? 0;
    const count = entries.length + Math.max(0, recovered.base.index - snapshotIndex);
    log.info(`${name} read ${count} log entries in ${elapsed}; term ${hardState.term}`);
  }
  if (truncatedTail === null) return;
  log.warn(
    `${name} removed an unfinished write from ${truncatedTail.file}: ${truncatedTail.bytes} bytes from byte ${truncatedTail.offset}, ` +
      `saved as ${truncatedTail.savedAs}`,
  );
}

function logListening(config: NodeConfig, socket: SecureSocket<UdpSocket>, log: Logger): void {
  const { receiveBuffer } = socket;
  const buffer =
    receiveBuffer.kind === "enlarged"
      ? `${receiveBuffer.bytes} bytes`
      : `system default (${receiveBuffer.reason})`;
  log.info(`n${config.id} listens on ${formatAddress(socket.address)}; receive buffer: ${buffer}`);
}
