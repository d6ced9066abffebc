/**
 * The deterministic, synchronous core of a server. It takes datagrams, the time and disk
 * completions as input, and returns the I/O to perform as *effects*.
 *
 * Each call to `handle` is a *turn*, which runs five phases in this order:
 *
 * 1. Input: Raft messages and completed fsyncs are fed to Raft. Client reads and writes are queued
 *    for the next phase. Other messages are handled immediately.
 * 2. Propose: the turn's writes are batched into one proposal, and its reads into one read index
 *    request. Timeouts are checked.
 * 3. Record: changes to the term, vote and log are added to the journal's next write.
 * 4. Send: Raft messages are sent, unless they depend on state that is not yet durable.
 * 5. Apply: committed entries are applied to the state machine, and clients get their responses.
 *    This work is bounded (admission/turn-budget.ts), and continues in the next turn.
 *
 * All datagrams pass through ReplicaTransport. The driver (platform/replica-driver.ts) performs the
 * effects.
 */

import type { Address } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import type { OperatorError } from "../base/error.ts";
import {
  addMs,
  distantPast,
  type FeatureLevel,
  indexAfter,
  type LogIndex,
  type Millis,
  millis,
  type NodeId,
  noDeadline,
} from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { Random } from "../base/random.ts";
import type { Sexp } from "../base/sexpr.ts";
import { type Caller, isRestricted } from "../machine/access.ts";
import { latestLevel } from "../machine/feature-level.ts";
import { LimitMonitor } from "../machine/limit-monitor.ts";
import type { MeasuredUse } from "../machine/shared-limits.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import type { ActivityRequest, NodeActivity } from "../protocol/activity.ts";
import { isChangesQuery } from "../protocol/backup-messages.ts";
import type { LegacyPeer } from "../protocol/channel/host.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import { lostCommitsToSexp } from "../protocol/lost-commits.ts";
import type {
  IdentityMessage,
  LevelMessage,
  LinkProbe,
  RepairRequest,
} from "../protocol/peer-messages.ts";
import type { TransferMessage } from "../protocol/reliable-transfer.ts";
import type { ShortStatus } from "../protocol/short-status.ts";
import { membersRequestId } from "../protocol/status-messages.ts";
import { bestTransferTarget } from "../raft/leadership-transfer.ts";
import { estimatedEntryBytes, type PackingOptions } from "../raft/log.ts";
import { memberIds } from "../raft/membership.ts";
import type { Message } from "../raft/message.ts";
import { drainEffects, nextDeadline, step } from "../raft/raft.ts";
import { clusterTimeAfter } from "../raft/roles.ts";
import {
  createRaftState,
  type RaftEffects,
  type RaftState,
  type RaftTiming,
  reportEvent,
} from "../raft/state.ts";
import type { Configuration, Entry, MemberInfo } from "../raft/types.ts";
import type { DiskEffect, DiskError, ReadCompleted, SyncCompleted } from "../storage/disk.ts";
import type { DiskSpaceChanged } from "../storage/disk-queue.ts";
import type { Journal } from "../storage/journal.ts";
import type { RecoveredJournal } from "../storage/open-journal.ts";
import { AccessGate, type AccessSettings } from "./access-gate.ts";
import { ActivityRecorder, recentEntries } from "./activity-recorder.ts";
import { AdminHandler } from "./admin-handler.ts";
import { HeldAppends } from "./admission/held-appends.ts";
import { requestLimits } from "./admission/limits.ts";
import { Applier, recoveredState } from "./applier.ts";
import { BackupServer } from "./backup-server.ts";
import { PaceMonitor } from "./catch-up/pace-monitor.ts";
import { ClientService } from "./client-service.ts";
import { Counters } from "./counters.ts";
import {
  describeElectionTimer,
  describeForClients,
  describeReplica,
  describeSlowFollowers,
  type StartFlags,
  softwareOf,
} from "./describe.ts";
import { DivergenceCheck } from "./divergence-check.ts";
import {
  diskFailedError,
  receivedSnapshotError,
  releaseTooOldError,
  storeDivergedError,
  unknownCommandError,
} from "./errors.ts";
import { FactKeeper } from "./fact-keeper.ts";
import { CatchUpMonitor } from "./failover/catch-up-monitor.ts";
import { LeaderMonitor } from "./failover/leader-monitor.ts";
import { PlannedStop } from "./failover/planned-stop.ts";
import { RemovalMonitor } from "./failover/removal-monitor.ts";
import { SaturationMonitor } from "./failover/saturation-monitor.ts";
import { IdentityHandshake } from "./identity-handshake.ts";
import { IdlePolicy } from "./idle/idle-policy.ts";
import { LegacyPeers } from "./legacy-peers.ts";
import { LevelKeeper } from "./level-keeper.ts";
import { LinkMonitor } from "./link-monitor.ts";
import { LostCommitCheck } from "./lost-commit-check.ts";
import type { MachineDefinition, MachineService } from "./machine-definition.ts";
import { Persister } from "./persister.ts";
import { PlausibilityCheck } from "./plausibility.ts";
import { RejectionMonitor } from "./rejection-monitor.ts";
import { RepairServer, repairSourceOf } from "./repair/server.ts";
import { RepeatedStalls } from "./repeated-stalls.ts";
import { SnapshotManager } from "./snapshots/manager.ts";
import {
  completeSnapshotSettings,
  defaultSnapshotSettings,
  type SnapshotSettings,
  snapshotFile,
} from "./snapshots/snapshot-file.ts";
import { StrangerFilter } from "./stranger-filter.ts";
import { TimerProposer } from "./timer-proposer.ts";
import {
  type ClientMessage,
  type IncomingMessage,
  type PeerMessage,
  ReplicaTransport,
  type ReplicaTransportSettings,
} from "./transport.ts";

/**
 * An input to `Replica.handle`. Inputs and effects are plain data, so the simulator and the real
 * platform can share these types.
 */
export type ReplicaInput =
  | { readonly kind: "datagram"; readonly datagram: ReceivedDatagram }
  /** An fsync has completed. */
  | SyncCompleted
  | ReadCompleted
  | DiskSpaceChanged
  | { readonly kind: "disk-failed"; readonly error: DiskError }
  /** Wakes the replica because a deadline has passed, or just to report the current time. */
  | { readonly kind: "tick" }
  /**
   * The driver runs this turn while it is still reading a flood of datagrams. It cannot report
   * completed fsyncs until it has read them all, so the turn should be short.
   */
  | { readonly kind: "flooded" }
  /**
   * Transfers leadership to `target`, or to the responsive voter with the longest log if `target`
   * is null.
   */
  | { readonly kind: "transfer-leadership"; readonly target: NodeId | null }
  /**
   * A probe sent with `probePort` was refused, which means that no process is listening at the
   * address.
   */
  | { readonly kind: "port-refused"; readonly address: Address }
  /** The channels have refused a process, because `legacyPeers` does not allow its handshake. */
  | { readonly kind: "legacy-refused"; readonly peer: LegacyPeer }
  /**
   * Asks the server to take a snapshot before shutting down, which speeds up the next start. This
   * input is sent only if `snapshots.hasWorkBeforeStop` is true. The server keeps serving requests
   * until `snapshots.isReadyToStop` becomes true.
   */
  | { readonly kind: "snapshot-before-stop" }
  /**
   * Asks for a snapshot that covers `index`, to replace a lost file. It has to be repeated until that
   * entry has been applied.
   */
  | { readonly kind: "snapshot-needed"; readonly index: LogIndex }
  /**
   * Starts a graceful shutdown. A leader keeps trying to transfer its leadership until
   * `hasHandedOver` becomes true.
   */
  | { readonly kind: "hand-over" }
  /**
   * Raises the feature level to the highest level that this server supports. This input has no
   * effect unless the server is the only member, is the leader, and has applied the entries from
   * earlier terms.
   */
  | { readonly kind: "raise-level" }
  /**
   * A leader with a quorum knows this server by a different data folder
   * (client/stores/member-search.ts).
   */
  | { readonly kind: "rejected"; readonly by: NodeId }
  /**
   * The last step before the process stops. The replica notifies its clients, ignores further
   * datagrams, completes its disk writes and writes the journal's trailer.
   */
  | { readonly kind: "prepare-stop" };

/**
 * The I/O that the caller must perform after a replica turn: first send the datagrams, then run the
 * disk operations in order. The datagrams never depend on the disk operations of the same turn.
 * Messages that must wait for an fsync are returned by a later turn.
 */
export type ReplicaEffects = {
  readonly datagrams: readonly DatagramToSend[];
  readonly disk: readonly DiskEffect[];
  /** Events to report to the operator. */
  readonly events: readonly NodeEvent[];
  /** The time at which to call `handle` again, unless an input arrives first. */
  readonly wakeAt: Millis;
  /** True if the turn has left work for the next one, which should not wait for a timer. */
  readonly hasWork?: boolean;
  /**
   * The fatal error if the server has failed, and null otherwise. A failed server accepts no more
   * input.
   */
  readonly stop: OperatorError | null;
};

/**
 * Returns the effects for a failed server. They consist only of the error and the server's final
 * events.
 */
export const stopEffects = (
  failure: OperatorError,
  events: readonly NodeEvent[],
): ReplicaEffects => ({
  datagrams: [],
  disk: [],
  events,
  wakeAt: noDeadline,
  stop: failure,
});

/**
 * Maximum number of consecutive turns in which a follower may defer applying committed entries.
 * This bounds how far a busy follower falls behind.
 */
const deferredTurnsMax = 2;
/**
 * The apply phase is deferred only if at least this many committed entries are waiting. With fewer
 * entries, it is faster to apply them immediately than to run an extra replica turn.
 */
const deferredEntriesMin = 3;

/**
 * During a flood, a leader applies entries and answers reads in only one of this many turns.
 * Otherwise clients could refill the socket faster than the leader reads it.
 */
const floodedTurnsMax = 4;

/** Interval between incremental memory reclamation steps on an idle server. */
const reclaimMs = 1;

/**
 * The maximum delay for a link probe, which is due once a second. Delaying the probe lets the node
 * send it together with a heartbeat instead of waking up twice.
 */
const periodicSlackMs = 250;

/** A member counts as unheard once two of its link probes are overdue. */
const unheardMs = 2500;

/**
 * Returns true if handling the message requires a fully loaded state machine. While the state
 * machine is loading, the replica can safely drop such a message. The sender will retry or ask
 * another server.
 */
const needsMachine = (message: IncomingMessage): boolean =>
  message.kind === "service" ||
  message.kind === "store-hash" ||
  (message.kind === "backup-request" && isChangesQuery(message.request.query));

const asksForData = ({ kind }: ClientMessage): boolean =>
  kind === "requests" || kind === "service" || kind === "backup-request";

export type ReplicaSettings = ReplicaTransportSettings &
  AccessSettings & {
    readonly timing: RaftTiming;
    readonly preVote: boolean;
    /** Overrides for `defaultSnapshotSettings`. */
    readonly snapshots?: Partial<SnapshotSettings>;
    /**
     * Maximum total size of the writes waiting to be committed. Defaults to
     * `requestLimits.writeBytesMax`.
     */
    readonly pendingBytesMax?: number;
    /**
     * Returns the free disk space that is available for a snapshot and for the log of lagging
     * followers. If omitted, space is assumed to be unlimited.
     */
    readonly spareDiskBytes?: () => number;
    /** If true, the server wakes up less often while it is idle (see idle/idle-policy.ts). */
    readonly idles?: boolean | undefined;
    /**
     * If true, a follower tracks whether it has caught up since it started (see
     * failover/catch-up-monitor.ts).
     */
    readonly checksCatchUp?: boolean | undefined;
    /**
     * Probes whether a process is listening at an address (see `Network`). If omitted, a dead
     * leader is detected only by the election timeout.
     */
    readonly probePort?: ((address: Address) => void) | undefined;
    /** Options for packing old log entries compactly in memory. Only tests override them. */
    readonly packing?: PackingOptions;
    /** The leader that rejected this server before its restart (storage/rejection-mark.ts). */
    readonly rejectedBy?: NodeId | undefined;
    /** Reported in the server's status. */
    readonly startFlags?: StartFlags;
  };

type ReplicaOptions<Machine extends StateMachine> = {
  readonly settings: ReplicaSettings;
  readonly journal: Journal;
  readonly definition: MachineDefinition<Machine>;
  readonly recovered: RecoveredJournal<Machine>;
  readonly random: Random;
  readonly now: Millis;
  /** Overrides the Raft step function. The simulator passes a wrapper that also records each step. */
  readonly step?: typeof step;
};

export class Replica<Machine extends StateMachine = StateMachine> {
  readonly state: RaftState;
  readonly #step: typeof step;
  readonly counters = new Counters();
  /**
   * Reports how close the server is to its limit on encrypted channels. The channels live outside
   * the replica and do not exist yet when the replica is constructed, so this function is assigned
   * later.
   */
  channelUse: (now: Millis) => MeasuredUse | null = () => null;
  /** Lists the clients that use the legacy handshake. It is assigned later, like `channelUse`. */
  legacyClients: (since: Millis) => readonly LegacyPeer[] = () => [];
  readonly legacyPeers: LegacyPeers;
  readonly #limitMonitor: LimitMonitor;
  readonly #settings: ReplicaSettings;
  /** Whether the last "raise-level" input was refused, because the state lacks the space. */
  isRaiseRefused = false;
  readonly #definition: MachineDefinition<Machine>;
  readonly #journal: Journal;
  readonly #transport: ReplicaTransport;
  readonly persister: Persister;
  readonly #divergenceCheck: DivergenceCheck;
  readonly #plausibilityCheck: PlausibilityCheck;
  readonly #lostCommitCheck: LostCommitCheck;
  readonly applier: Applier<Machine>;
  readonly clientService: ClientService;
  readonly #gate: AccessGate;
  #service: MachineService | null;
  readonly #timerProposer: TimerProposer;
  readonly #levels: LevelKeeper;
  readonly #facts: readonly FactKeeper[];
  /** The facts that must be in the log before requests are handled. */
  readonly #preconditions: readonly FactKeeper[];
  readonly #supportedLevel: FeatureLevel;
  readonly #identityHandshake: IdentityHandshake;
  readonly adminHandler: AdminHandler;
  readonly snapshots: SnapshotManager;
  readonly repairServer: RepairServer;
  readonly backupServer: BackupServer;
  readonly #recorder: ActivityRecorder;
  readonly #linkMonitor: LinkMonitor;
  readonly #leaderMonitor: LeaderMonitor;
  readonly #plannedStop: PlannedStop;
  readonly #catchUp: CatchUpMonitor;
  readonly #pace: PaceMonitor;
  readonly #removal: RemovalMonitor;
  readonly #rejection: RejectionMonitor;
  readonly #strangers: StrangerFilter;
  readonly #idle: IdlePolicy;
  readonly #stalls: RepeatedStalls;
  readonly #saturation: SaturationMonitor;
  /** The membership configuration that was last passed to the transport. */
  #transportConfiguration: Configuration;
  #now: Millis;
  #failure: OperatorError | null = null;
  /**
   * Set by the "prepare-stop" input. Datagrams are ignored from then on, because they could cause
   * more journal writes.
   */
  #isStopping = false;
  /**
   * True while the disk is full. This server then ignores Raft messages, so its peers treat it as
   * down. The peers neither retain log entries nor throttle writes on this server's behalf.
   */
  #isDiskFull = false;
  readonly #events: NodeEvent[] = [];
  readonly #report = (event: NodeEvent): void => {
    this.#events.push(event);
  };
  /** Number of consecutive turns that have ended with committed entries still unapplied. */
  #deferredTurns = 0;
  /** Whether this turn has a "flooded" input, and how many such turns have skipped their work. */
  #isFlooded = false;
  #floodedTurns = 0;
  readonly #heldAppends: HeldAppends;

  /** The order matters, because each `#create…` method uses the components created before it. */
  constructor(options: ReplicaOptions<Machine>) {
    const { settings, definition, journal, recovered, now } = options;
    this.#step = options.step ?? step;
    this.#settings = settings;
    this.#definition = definition;
    this.#supportedLevel = settings.supportedLevel ?? latestLevel;
    this.#journal = journal;
    this.#now = now;
    const report = this.#report;
    const transport = this.#createTransport(options);
    this.#transport = transport;
    this.#identityHandshake = new IdentityHandshake({ settings, transport, journal, report, now });
    this.#recorder = new ActivityRecorder(now, this.counters);
    this.#linkMonitor = new LinkMonitor(now);
    this.#divergenceCheck = new DivergenceCheck(this.counters);
    this.#plausibilityCheck = new PlausibilityCheck((text) =>
      report({ code: "message-refused", text }),
    );
    this.applier = new Applier(recoveredState(recovered, definition.create), this.#divergenceCheck);
    this.state = this.#createRaftState(options);
    const { state, applier } = this;
    this.#heldAppends = new HeldAppends({ state, applier, pendingBytesMax: this.#pendingBytesMax });
    this.#lostCommitCheck = new LostCommitCheck(state, transport);
    const levels = this.#createLevelKeeper();
    this.#levels = levels;
    this.#gate = this.#createAccessGate();
    this.#leaderMonitor = this.#createLeaderMonitor();
    this.#plannedStop = new PlannedStop({ state, transport, step: this.#step });
    this.#idle = new IdlePolicy({ state, applier, step: this.#step });
    this.clientService = this.#createClientService();
    const checksCatchUp = settings.checksCatchUp === true;
    this.#catchUp = new CatchUpMonitor({ state, reads: this.clientService, checksCatchUp });
    this.#stalls = new RepeatedStalls({ state, step: this.#step });
    this.#saturation = this.#createSaturationMonitor();
    this.#removal = this.#createRemovalMonitor();
    this.#rejection = this.#createRejectionMonitor();
    this.#strangers = new StrangerFilter({ state, transport, linkMonitor: this.#linkMonitor });
    this.adminHandler = new AdminHandler({ state, transport, levels, step: this.#step });
    const snapshots = this.#createSnapshotManager(recovered, definition);
    this.snapshots = snapshots;
    this.persister = new Persister({ journal, state, snapshots, recorded: recovered.hardState });
    this.#pace = new PaceMonitor({ state, journal, snapshots, counters: this.counters });
    this.repairServer = this.#createRepairServer();
    this.backupServer = this.#createBackupServer();
    this.#transportConfiguration = recovered.configuration;
    this.#applyConfiguration();
    this.#service = this.#createService();
    this.#timerProposer = new TimerProposer({ state, applier, step: this.#step });
    this.#facts = this.#createFactKeepers();
    this.#preconditions = this.#facts.filter((fact) => fact.hasPrecondition);
    this.#limitMonitor = this.#createLimitMonitor();
    this.legacyPeers = this.#createLegacyPeers();
    this.#step(state, now, { kind: "start" });
    if (applier.level > this.#supportedLevel) this.#stopAsTooOld(applier.level);
    this.#checkLevelsOf(recovered.entries);
  }

  get #pendingBytesMax(): number {
    return this.#settings.pendingBytesMax ?? requestLimits.writeBytesMax;
  }

  #createTransport({ recovered, random }: ReplicaOptions<Machine>): ReplicaTransport {
    return new ReplicaTransport({
      settings: this.#settings,
      codec: this.#definition.codec,
      incarnations: recovered.peers,
      configuration: recovered.configuration,
      random,
      counters: this.counters,
      report: this.#report,
      servesClients: true,
    });
  }

  #createRaftState({ settings, recovered, random }: ReplicaOptions<Machine>): RaftState {
    const { me, timing, preVote } = settings;
    const { appendBytesMax } = this.#transport;
    const packing = settings.packing === undefined ? {} : { packing: settings.packing };
    return createRaftState(
      { me, timing, preVote, idles: settings.idles === true, appendBytesMax, ...packing },
      { ...recovered, baseTime: recovered.snapshot?.metadata.time ?? millis(0) },
      random,
    );
  }

  #createLevelKeeper(): LevelKeeper {
    const { state, applier } = this;
    return new LevelKeeper({
      state,
      step: this.#step,
      applier,
      transport: this.#transport,
      supportedLevel: this.#supportedLevel,
      fillsUpAt: (level) => {
        const isAlone = this.#otherMembers().length === 0;
        return this.#definition.fillsUpAt?.(applier.machine, { level, isAlone }) ?? false;
      },
    });
  }

  #createAccessGate(): AccessGate {
    return new AccessGate({
      settings: this.#settings,
      applier: this.applier,
      transport: this.#transport,
      counters: this.counters,
      upToDateAt: () => this.clientService.upToDateAt,
      refresh: () => this.clientService.requestReadIndexIfOlder(this.#now, -1),
    });
  }

  #createLeaderMonitor(): LeaderMonitor {
    return new LeaderMonitor({
      state: this.state,
      counters: this.counters,
      step: this.#step,
      probePort: this.#settings.probePort,
      addressOf: (peer) => this.#transport.peers.addresses.streamTargetOf(peer),
    });
  }

  #createClientService(): ClientService {
    return new ClientService({
      awaitsLeader: (at) =>
        this.#plannedStop.awaitsLeader(at) || this.#leaderMonitor.awaitsLeader(at),
      isTimePending: () => this.#timerProposer.holdsReads,
      gate: this.#gate,
      levels: this.#levels,
      definition: this.#definition,
      state: this.state,
      step: this.#step,
      applier: this.applier,
      transport: this.#transport,
      counters: this.counters,
      pendingBytesMax: this.#pendingBytesMax,
      slowdown: () => this.snapshots.backlog.slowdown,
      deliveryMs: () => this.#saturation.quorumDeliveryMs(),
    });
  }

  #createSaturationMonitor(): SaturationMonitor {
    return new SaturationMonitor({
      state: this.state,
      step: this.#step,
      applier: this.applier,
      streamTo: this.#transport.streamTo,
      hasQueuedWritesSince: (time) =>
        this.clientService.admission.writes
          .waitingSince(time)
          .some(({ acceptedAt }) => acceptedAt <= time),
    });
  }

  #createRemovalMonitor(): RemovalMonitor {
    return new RemovalMonitor({
      state: this.state,
      transport: this.#transport,
      onRemoved: () => this.#dismissClients(this.#removal.informant),
    });
  }

  #createRejectionMonitor(): RejectionMonitor {
    return new RejectionMonitor({
      state: this.state,
      incarnation: this.#settings.incarnation,
      rejectedBy: this.#settings.rejectedBy ?? null,
      transport: this.#transport,
      reads: this.clientService,
      onRejected: (leader) => this.#dismissClients(leader),
    });
  }

  #createSnapshotManager(
    { snapshot, identity, entries, replayed }: RecoveredJournal,
    { restore, create }: MachineDefinition<Machine>,
  ): SnapshotManager {
    const last = snapshot?.metadata.last.index ?? 0;
    let bytesAfterSnapshot = replayed?.bytes ?? 0;
    for (const entry of entries)
      if (entry.index > last) bytesAfterSnapshot += estimatedEntryBytes(entry);
    const { state, applier, counters, clientService } = this;
    return new SnapshotManager({
      settings: completeSnapshotSettings(this.#settings.snapshots),
      cluster: identity.cluster,
      state,
      step: this.#step,
      applier,
      restore,
      create,
      journal: this.#journal,
      counters,
      recovered: snapshot && snapshotFile(identity.node, snapshot.id, snapshot.metadata),
      bytesAfterSnapshot,
      hasDiskRoom: () => this.#hasSpaceForSnapshot(),
      spareDiskBytes: () => this.#spareDiskBytes(),
      onInstalled: (upTo) => {
        clientService.writes.pending.dropWrites(upTo);
        // The service holds references to the old state machine. Replacing the service allows the
        // old state machine to be garbage collected. The service's clients reconnect as they would
        // after a restart.
        if (applier.isLoading) this.#service = this.#createService();
      },
      onUnreadable: (file, failure) => {
        this.#failure = receivedSnapshotError(file, failure);
      },
      supportedLevel: this.#supportedLevel,
      onTooNew: () => this.#stopAsTooOld(null),
      pinnedUntil: (file) =>
        millis(Math.max(this.repairServer.pinnedUntil(file), this.backupServer.pinnedUntil(file))),
    });
  }

  #createRepairServer(): RepairServer {
    const { state, snapshots, counters } = this;
    return new RepairServer({
      transport: this.#transport,
      source: () => repairSourceOf(state.log, state.commitIndex),
      currentSnapshot: () => snapshots.current,
      chunkBytes: this.#settings.snapshots?.chunkBytes ?? defaultSnapshotSettings.chunkBytes,
      now: () => this.#now,
      chunkReader: snapshots.chunkReader,
      counters,
    });
  }

  #createBackupServer(): BackupServer {
    return new BackupServer({
      transport: this.#transport,
      snapshots: this.snapshots,
      hasDiskRoom: () => this.#hasSpaceForSnapshot(),
      readChanges: (query, from) =>
        this.#definition.readChanges?.(
          this.applier.machine,
          query,
          this.#transport.clients.routeTo(from).features,
        ) ?? { kind: "gone" },
    });
  }

  #createService(): MachineService | null {
    const { state, applier, counters } = this;
    const service = this.#definition.createService?.({
      machine: () => applier.machine,
      now: () => state.now,
      ageMs: (at) => this.clientService.ageMs(at),
      checkReads: (caller, check) => this.#gate.checkReads(caller, check),
      clients: this.#transport.clients,
      counters,
    });
    return service ?? null;
  }

  #createFactKeepers(): readonly FactKeeper[] {
    const { state, applier } = this;
    const facts = this.#definition.createFacts?.({
      me: this.#settings.me,
      startedAt: this.#now,
      now: () => this.#now,
      members: () => memberIds(state.membership.current),
      voters: () => state.membership.current.voters,
      leadership: () => {
        const { role, term } = state;
        if (role.kind !== "leader") return null;
        return { term, clusterTime: clusterTimeAfter(state, role, this.#now - state.now) };
      },
      configuration: () => state.membership.current,
      machine: () => (applier.isLoading ? null : applier.machine),
      report: (code, text) => reportEvent(state, code, text),
    });
    const keeping = { state, applier, transport: this.#transport, proposer: this.#timerProposer };
    return (facts ?? []).map((fact) => new FactKeeper(fact, keeping));
  }

  #createLimitMonitor(): LimitMonitor {
    const { applier } = this;
    const meter = this.#definition.createLimitMeter?.();
    return new LimitMonitor({
      me: this.#settings.me,
      measure: (at) =>
        applier.isSettled
          ? [
              meter?.measure(applier.machine, at),
              this.#service?.limitUses(),
              this.channelUse(at),
            ].flatMap((uses) => uses ?? [])
          : null,
      warn: (text) => this.#report({ code: "quota-near", text }),
    });
  }

  #createLegacyPeers(): LegacyPeers {
    return new LegacyPeers({
      me: this.#settings.me,
      isEnabled: this.#settings.legacyHandshake ?? true,
      level: () => this.applier.level,
      clientsSince: (since) => this.legacyClients(since),
      warn: (text) => this.#report({ code: "legacy-refused", text }),
    });
  }

  /**
   * Returns true if this server supports every feature level set by `entries`. Otherwise marks the
   * server as failed and returns false.
   */
  #checkLevelsOf(entries: readonly Entry[]): boolean {
    for (const entry of entries)
      if (entry.kind === "level" && entry.body > this.#supportedLevel)
        this.#stopAsTooOld(entry.body);
    return this.#failure === null;
  }

  #stopAsTooOld(level: FeatureLevel | null): void {
    const supportedLevel = this.#supportedLevel;
    this.#failure = releaseTooOldError(this.#settings.me, { level, supportedLevel });
  }

  #raiseOwnLevel(): void {
    if (this.#otherMembers().length > 0) return;
    const upgrade = { kind: "upgrade", level: this.#supportedLevel } as const;
    this.isRaiseRefused = this.adminHandler.handle(this.#now, upgrade).kind === "refused";
  }

  #spareDiskBytes(): number {
    return this.#settings.spareDiskBytes?.() ?? Number.POSITIVE_INFINITY;
  }

  #hasSpaceForSnapshot(): boolean {
    return this.#spareDiskBytes() >= (this.applier.machine.pacing?.stateBytes() ?? 0);
  }

  get applied(): LogIndex {
    return this.applier.applied;
  }

  /**
   * True if the server can keep running while its disk is full. False in a single-node cluster,
   * where a full disk shuts the server down with an explanatory error.
   */
  get canWaitForDisk(): boolean {
    return this.#otherMembers().length > 0;
  }

  levelInLog(): FeatureLevel {
    return this.#levels.levelInLog();
  }

  /**
   * True if the server can stop without making the others wait for an election timeout. See the
   * "hand-over" input.
   */
  get hasHandedOver(): boolean {
    return this.#plannedStop.hasHandedOver;
  }

  /**
   * True if this server is the only node in the cluster and is idle. It then stops waking up
   * periodically, and sleeps until the next input arrives.
   */
  get isAsleep(): boolean {
    return this.#idle.isAsleep;
  }

  /**
   * The leader that has rejected this server's data folder, or null. A rejected server serves no
   * clients. The caller must record the rejection on disk (storage/rejection-mark.ts).
   */
  get rejectedBy(): NodeId | null {
    return this.#rejection.rejectedBy;
  }

  /** True if this server started its cluster alone, and the membership has never changed. */
  get isFounderAlone(): boolean {
    const { voters, memberInfo } = this.state.membership.current;
    return memberInfo === undefined && voters.length === 1 && voters[0] === this.#settings.me;
  }

  /** The cluster ID. */
  get cluster(): number {
    return this.#settings.cluster;
  }

  /** The state machine as of the last applied entry. Callers must not modify it. */
  get machine(): Machine {
    return this.applier.machine;
  }

  /** Returns the address and incarnation of a member, which may be this server. */
  memberInfo(node: NodeId): MemberInfo | null {
    return this.#transport.memberInfo(node);
  }

  isAddressOf(node: NodeId, address: Address): boolean {
    return this.#transport.peers.addresses.isAddressOf(node, address);
  }

  /**
   * Returns the node's status as an s-expression, for status requests and SIGUSR1. The same state
   * always produces the same text.
   */
  describe({ showsUsers } = { showsUsers: true }, extra: readonly Sexp[] = []): string {
    const { state, applier, counters } = this;
    const { admission, pendingReadCount } = this.clientService;
    const waiting = {
      writes: admission.writeCount,
      reads: pendingReadCount,
      messages: this.persister.durabilityGate.waitingCount,
    };
    return describeReplica({
      short: this.#shortStatus(),
      state,
      applier,
      journal: this.#journal,
      counters,
      waiting,
      logWindow: this.state.role.kind === "leader" ? admission.describeWindow() : [],
      snapshots: this.snapshots,
      machine: this.#describeMachine(),
      cluster: this.cluster,
      advertised: this.#settings.addresses.get(this.#settings.me) ?? null,
      service: [
        ...(applier.isLoading ? [] : (this.#definition.describeInFull?.(applier.machine) ?? [])),
        ...(this.#service?.describe() ?? []),
        ...this.#facts.flatMap((fact) => fact.describe()),
        ...this.backupServer.describe(this.#now),
        ...this.#limitMonitor.describe(this.#now, { showsUsers }),
        ...(showsUsers ? this.legacyPeers.describe(this.#now) : []),
        ...(showsUsers ? admission.heldBack.describe(this.#now) : []),
        ...lostCommitsToSexp(this.#lostCommitCheck.reports),
        ...describeSlowFollowers(this.#pace.slowFollowers),
        ...extra,
      ],
      disk: this.#isDiskFull ? "full" : this.persister.isStalled(this.#now) ? "stalled" : null,
      isCatchingUp: this.#catchUp.isCatchingUp,
      isRemoved: this.#removal.isRemoved,
      unconfirmed: this.#identityHandshake.unconfirmed,
      rejecting: this.#rejectingPeers(),
      startFlags: this.#settings.startFlags,
      secrets: this.#settings.secretIds?.() ?? [],
      gatewayProblems: this.#settings.gatewayProblems?.() ?? [],
    });
  }

  #rejectingPeers(): readonly NodeId[] {
    const { rejectedBy } = this;
    const peers = this.#identityHandshake.rejectingPeers;
    return rejectedBy === null || peers.includes(rejectedBy) ? peers : [...peers, rejectedBy];
  }

  #describeMachine(): readonly Sexp[] {
    const { isLoading, machine } = this.applier;
    return isLoading ? [] : (this.#definition.describe?.(machine) ?? []);
  }

  #shortStatus(): ShortStatus {
    return {
      id: this.#settings.me,
      addresses: this.#transport.peers.memberAddresses(),
      unheard: this.#otherMembers().filter((id) => {
        const heardAt = this.#transport.peers.addresses.lastHeardAt(id) ?? distantPast;
        return this.#now - heardAt > unheardMs;
      }),
      ...softwareOf(this.#settings),
      level: this.applier.level,
      slowdown: this.snapshots.backlog.slowdown,
    };
  }

  /**
   * Builds the activity report for the web UI. The report contains the events and log entries that
   * are new since the UI's previous request.
   */
  activity({ id, after, entriesAfter }: ActivityRequest, showsUsers = true): NodeActivity {
    const { startedAt, sync, commit } = this.#recorder;
    const { queueWait } = this.clientService.admission;
    this.#recorder.recordCurrentProgress(this.#now, this.state, this.applied);
    return {
      id,
      startedAt,
      now: this.#now,
      status: this.describe({ showsUsers }, describeElectionTimer(this.state, startedAt)),
      ...this.#recorder.eventsAfter(after),
      links: this.#otherMembers().map((from) => {
        const heardAt = this.#transport.peers.addresses.lastHeardAt(from);
        const silentMs = heardAt === null ? null : this.#now - heardAt;
        return { from, silentMs, ...this.#linkMonitor.measurementOf(from) };
      }),
      entries: recentEntries(this.state, this.#definition, entriesAfter),
      durations: { sync: sync.total, commit: commit.total, queue: queueWait.total },
    };
  }

  /**
   * True if the server has stopped participating in Raft, so it neither follows a leader nor starts
   * elections.
   */
  get #isWithdrawn(): boolean {
    return this.#isDiskFull || this.#lostCommitCheck.isAhead;
  }

  #otherMembers(): readonly NodeId[] {
    const { membership, settings } = this.state;
    return memberIds(membership.current).filter((id) => id !== settings.me);
  }

  handle(now: Millis, inputs: readonly ReplicaInput[]): ReplicaEffects {
    if (now > this.#now) this.#now = now;
    this.#gate.advanceTo(this.#now);
    const hasInput = inputs.some(({ kind }) => kind !== "tick");
    const { unixMs } = this.#gate;
    this.#idle.beginTurn(this.#now, { unixMs, hasInput });
    this.#stalls.beginTurn(this.#now, unixMs, this.#timerProposer.holdsReads);
    for (const fact of this.#preconditions) fact.beginTurn(this.#now);
    if (this.#heldAppends.canRelease) this.#releaseAppends();
    this.#isFlooded = false;
    for (const input of inputs) {
      if (this.#failure === null) this.#processInput(input);
    }
    if (this.#failure !== null) return stopEffects(this.#failure, this.#events.splice(0));
    this.#handleRequestsAndTimers();
    this.persister.recordChanges();
    const effects = drainEffects(this.state);
    this.#events.push(...effects.events);
    this.#sendMessages(effects);
    const isFlooded = this.#isFlooded && this.state.role.kind === "leader" && !this.#isStopping;
    this.#floodedTurns = isFlooded ? (this.#floodedTurns + 1) % floodedTurnsMax : 0;
    this.#apply(effects, this.#floodedTurns > 0 || this.#canDeferApply(inputs));
    const { divergence } = this.#divergenceCheck;
    if (divergence !== null) this.#failure = storeDivergedError(this.#settings.me, divergence);
    if (this.#failure !== null) return stopEffects(this.#failure, this.#events.splice(0));
    const canReclaim = this.#reclaim();
    const datagrams = this.#transport.drainDatagrams(this.#now);
    const disk = this.persister.drainDiskEffects(this.#now);
    const events = this.#events.splice(0);
    this.#recorder.onTurn(this.#now, this.state, this.applier.applied, events);
    const isServing = this.clientService.isWaiting || (this.#service?.ageMsMax ?? null) !== null;
    this.#idle.endTurn(this.#now, isServing);
    const canApply = this.#deferredTurns > 0 && !this.applier.isLoading;
    const hasWork = canApply || this.#heldAppends.canRelease || this.clientService.hasWork;
    const wakeAt = hasWork ? this.#now : this.#wakeAt(canReclaim);
    return { datagrams, disk, events, wakeAt, hasWork, stop: null };
  }

  #releaseAppends(): void {
    for (const message of this.#heldAppends.release())
      if (!this.#isStopping && this.#failure === null)
        this.#onRaftMessage({ kind: "message", message });
  }

  /**
   * Returns true if applying committed entries can be put off until a later replica turn.
   *
   * For an entry to be committed, followers must fsync the entry but need not apply it. A follower
   * therefore writes and acknowledges entries first. The follower applies the entries in the next
   * turn that has no inputs, or after `deferredTurnsMax` turns at the latest. In contrast, the
   * leader does not defer entries, because clients are waiting for the results.
   */
  #canDeferApply(inputs: readonly ReplicaInput[]): boolean {
    if (this.state.role.kind === "leader" || this.#deferredTurns >= deferredTurnsMax) return false;
    if (this.state.commitIndex - this.applier.applied < deferredEntriesMin) return false;
    return inputs.some(({ kind }) => kind !== "tick");
  }

  #processInput(input: ReplicaInput): void {
    switch (input.kind) {
      case "datagram":
        return this.#isStopping ? undefined : this.#onDatagram(input.datagram);
      case "synced":
        if (input.outcome.kind === "durable") return this.#onSynced(input);
        this.#failure = diskFailedError(input.outcome.error);
        return;
      case "read-done":
        return this.snapshots.chunkReader.onRead(input.operationId, input.bytes);
      case "disk-failed":
        this.#failure = diskFailedError(input.error);
        return;
      case "disk-room":
        return this.#onDiskSpaceChanged(input);
      case "tick":
        return;
      case "flooded":
        this.#isFlooded = true;
        return;
      case "transfer-leadership":
        return this.#transferLeadership(input.target);
      case "port-refused":
        return this.#leaderMonitor.onRefused(this.#now, input.address);
      case "legacy-refused":
        this.#levels.onLegacyRefused(this.#now, input.peer);
        return this.legacyPeers.onRefused(this.#now, input.peer);
      case "snapshot-before-stop":
        return this.snapshots.prepareStop();
      case "snapshot-needed":
        // A snapshot must be newer than the one that it replaces, even if the store is idle.
        if (input.index > this.state.log.lastIndex) this.#timerProposer.proposeTime(this.#now);
        return this.snapshots.request(input.index);
      case "hand-over":
        return this.#plannedStop.startHandOver(this.#now);
      case "raise-level":
        return this.#raiseOwnLevel();
      case "rejected":
        return this.#rejection.onRejection(input.by, this.#settings.incarnation);
      case "prepare-stop":
        // A single-node cluster sends no stop notice, because its clients have no other node to
        // switch to.
        if (this.#otherMembers().length > 0) this.#plannedStop.notifyClients();
        this.#isStopping = true;
        this.clientService.admission.lift();
        this.#timerProposer.recordTime(this.#now);
        return this.persister.prepareStop(this.#now);
      default:
        return unreachable(input);
    }
  }

  #onDiskSpaceChanged({ isFull }: DiskSpaceChanged): void {
    this.#isDiskFull = isFull;
    const { me } = this.#settings;
    if (!isFull) return reportEvent(this.state, "disk-has-room", `n${me} can write again`);
    const text = `n${me} cannot write, because the disk of its data folder is full. It cannot vote and is falling behind; it will catch up once you free some space`;
    reportEvent(this.state, "disk-full", text);
  }

  #onDatagram(datagram: ReceivedDatagram): void {
    const { from, sender } = datagram;
    if (sender.role === "peer") {
      for (const message of this.#transport.receiveFromPeer(this.#now, datagram)) {
        // A server that runs alone leaves the decision to client/stores/member-search.ts.
        const isHeartbeat = message.kind === "message" && message.message.kind === "heartbeat";
        if (isHeartbeat && !this.isFounderAlone)
          this.#rejection.onHeartbeat(this.#now, message.message.from);
        if (!this.#strangers.admits(sender, message)) this.counters.add("dropped-from-stranger");
        else if (this.#canHandle(message)) this.#onPeerMessage(message);
      }
      return;
    }
    const caller = this.#gate.callerOf(sender);
    for (const message of this.#transport.receiveFromClient(this.#now, datagram)) {
      const admitted = this.#gate.admit(from, caller, message);
      if (admitted === null) continue;
      this.#plannedStop.onClient(from);
      if (this.#canHandle(admitted)) this.#onClientMessage(from, caller, admitted);
    }
  }

  #canHandle(message: IncomingMessage): boolean {
    if (this.applier.isSettled || !needsMachine(message)) return true;
    this.counters.add("ignored-while-loading");
    return false;
  }

  #onClientMessage(from: Address, caller: Caller, message: ClientMessage): void {
    const isExcluded = this.#removal.isRemoved || this.rejectedBy !== null;
    if (isExcluded && asksForData(message)) return this.#redirect(from, message);
    switch (message.kind) {
      case "requests":
        return this.clientService.receive(from, caller, message.requests);
      case "service":
        return this.#onServiceMessage(from, caller, message.message);
      case "status-request": {
        const text =
          message.id === membersRequestId
            ? describeForClients(this.#shortStatus(), this.#describeMachine())
            : this.describe({ showsUsers: !isRestricted(caller) });
        return this.#transport.sendStatus({ to: from, id: message.id, text });
      }
      case "activity-request": {
        const activity = this.#gate.redact(
          caller,
          this.activity(message.request, !isRestricted(caller)),
        );
        return this.#transport.sendActivity(from, activity);
      }
      case "admin-request": {
        const { id, command } = message.request;
        const outcome = this.adminHandler.handle(this.#now, command);
        return this.#transport.sendAdminResponse(from, { id, outcome });
      }
      case "backup-request":
        return this.backupServer.onRequest(this.#now, from, message.request);
      default:
        return unreachable(message);
    }
  }

  /**
   * Redirects a client that contacts this server after the cluster has removed or rejected the
   * server. The server sends a stop notice, which tells the client to avoid this server and switch
   * to the member named in the notice.
   */
  #redirect(from: Address, message: ClientMessage): void {
    const informant = this.rejectedBy ?? this.#removal.informant;
    if (message.kind === "requests") this.clientService.redirect(from, message.requests, informant);
    this.#transport.sendStopNotice(new Set([from]), informant);
  }

  /** Ends all watches, and tells the clients to switch to `member`. */
  #dismissClients(member: NodeId | null): void {
    // Replace the service with a new one to drop all watchers.
    this.#service = this.#createService();
    this.#plannedStop.notifyClients(member);
  }

  #onPeerMessage(message: PeerMessage): void {
    switch (message.kind) {
      case "message":
        return this.#onRaftMessage(message);
      case "level-exchange":
        return this.#onLevelMessage(message.from, message.message);
      case "new-peer":
        this.#journal.recordPeer(message.peer, message.incarnation);
        return this.#identityHandshake.refresh(this.#now);
      case "identity":
        return this.#onIdentityMessage(message.from, message.identity);
      case "wrong-incarnation":
        return this.#rejection.onWrongIncarnation(this.#now, message.from, message.incarnation);
      case "store-hash": {
        if (this.#lostCommitCheck.isAhead) return;
        const { applied, machine } = this.applier;
        return this.#divergenceCheck.onPeerHash(message.from, message.hash, {
          applied,
          ours: machine.hash,
        });
      }
      case "link-probe":
        return this.#onLinkProbe(message.from, message.probe);
      case "repair-request":
        return this.#onRepairRequest(message.from, message.request);
      case "repair-response":
        return;
      default:
        return unreachable(message);
    }
  }

  #onIdentityMessage(from: NodeId, message: IdentityMessage): void {
    if (message.kind === "rejection") return this.#rejection.onRejection(from, message.incarnation);
    // A `check` that arrives here has the expected incarnation, and needs no response.
    if (message.kind !== "check")
      this.#identityHandshake.onIdentityMessage(this.#now, from, message);
  }

  #onLevelMessage(from: NodeId, message: LevelMessage): void {
    if (message.kind === "request" || message.kind === "response")
      return this.#levels.onMessage(from, message);
    if (message.kind === "slow-writes") return this.snapshots.backlog.onRequest(from, message.step);
    if (message.kind === "not-a-member") return this.#removal.onNotice(from, message.index);
    if (message.kind === "term-start") return this.#lostCommitCheck.onTermStart(from, message);
    for (const fact of this.#facts) fact.onMessage(this.#now, from, message);
  }

  #onRaftMessage(input: { readonly kind: "message"; readonly message: Message }): void {
    const { message } = input;
    if (this.#isDiskFull) return this.counters.add("ignored-while-disk-full");
    if (!this.#identityHandshake.mayReceive(message))
      return this.counters.add("dropped-wrong-incarnation");
    // Drop the message before it reaches Raft if it has a term or index that no healthy server
    // could have sent.
    if (!this.#plausibilityCheck.accepts(this.state, message))
      return this.counters.add("dropped-implausible");
    if (!this.#lostCommitCheck.accepts(message)) return;
    if (message.kind === "heartbeat-response")
      this.clientService.admission.onHeartbeatResponse(message, this.#now);
    // The server must not store or acknowledge entries that require an unsupported feature level.
    // Append requests from earlier terms need no level check, because Raft rejects those requests
    // anyway.
    const isAppend = message.kind === "append-request" && message.term >= this.state.term;
    if (isAppend && this.snapshots.backlog.refusesEntries && message.term === this.state.term)
      return this.counters.add("ignored-while-backlog-full");
    if (isAppend && message.term === this.state.term && this.#heldAppends.hold(message)) return;
    if (!isAppend || this.#checkLevelsOf(message.entries)) this.#step(this.state, this.#now, input);
  }

  /**
   * Handles a repair request from a peer. If the requested entries exist only in the journal and
   * are no longer in memory, this server takes a new snapshot that covers them. The peer retries
   * until the snapshot is ready.
   */
  #onRepairRequest(from: NodeId, request: RepairRequest): void {
    // Ignore the request if this server has entries that the rest of the cluster has lost. Those
    // entries must not spread to the peer.
    if (this.#lostCommitCheck.isAhead) return;
    const { base } = this.state.log;
    const isDropped = request.kind === "entries" && request.previous.index < base.index;
    if (isDropped && !this.snapshots.isContinuedByLog) return this.snapshots.request(base.index);
    this.repairServer.onRequest(from, request);
  }

  #onServiceMessage(from: Address, caller: Caller, message: TransferMessage): void {
    const service = this.#service;
    const problem =
      service === null ? "not-for-servers" : service.onMessage(this.#now, from, message, caller);
    if (problem !== null) this.counters.add(`dropped-${problem}`);
  }

  #onLinkProbe(from: NodeId, { kind, sequence }: LinkProbe): void {
    if (kind === "request") {
      this.#linkMonitor.onProbe(from, sequence);
      this.#removal.onProbe(from);
      return this.#transport.sendLinkProbe(from, { kind: "response", sequence });
    }
    this.#linkMonitor.onAnswer(this.#now, from, sequence);
  }

  #transferLeadership(target: NodeId | null): void {
    const transferee = target ?? bestTransferTarget(this.state);
    if (transferee === null) return;
    this.#step(this.state, this.#now, { kind: "transfer-leadership", target: transferee });
  }

  #onSynced({ operationId, blockedMs }: SyncCompleted): void {
    if (!this.#journal.isOwnSync(operationId)) return this.snapshots.onSynced(operationId);
    const blocksOnlyMember = blockedMs !== undefined && this.#otherMembers().length === 0;
    this.clientService.admission.scaleTurns(blockedMs ?? 0, blocksOnlyMember);
    this.#onDurable(operationId);
  }

  #onDurable(operationId: number): void {
    const synced = this.persister.onSynced(this.#now, operationId);
    if (synced === null) return;
    const { durable, last, durationMs } = synced;
    this.#recorder.sync.add(durationMs);
    this.clientService.admission.onSynced(durationMs);
    this.#step(this.state, this.#now, { kind: "durable", last });
    this.snapshots.onDurable(durable);
  }

  /**
   * Runs the "propose" phase of a turn, which also checks the timers. This phase runs after all
   * inputs have been handled, so a message from the leader can still reset the election timer
   * before the timer is checked.
   */
  #handleRequestsAndTimers(): void {
    const now = this.#now;
    if (!this.#isStopping) this.#leaderMonitor.advance(now);
    this.#plannedStop.advance(now);
    let isPrepared = true;
    for (const fact of this.#preconditions) isPrepared = fact.prepareRequests(now) && isPrepared;
    // The free disk space may have changed while the server was asleep. Before handling requests,
    // the server therefore refreshes the information that it announces to its peers, such as its
    // capacity.
    if (this.#idle.hasWoken) for (const fact of this.#facts) fact.advance(now);
    if (isPrepared) this.clientService.handleRequests(now);
    else this.clientService.holdRequests();
    if (this.#isFlooded) this.clientService.admission.onFlooded();
    const kind =
      this.persister.isStalled(now) && !this.persister.waitsOutStalls ? "disk-stalled" : "tick";
    // A flooded leader cannot judge its disk or its quorum, because it has not read their responses.
    if (this.#isWithdrawn) this.#step(this.state, now, { kind: "disk-full" });
    else if (!this.#isFlooded || this.state.role.kind !== "leader")
      this.#step(this.state, now, { kind });
    // The tick elects a single server, whose first write must already contain its level.
    this.#levels.advanceFounding(now, this.#identityHandshake.unconfirmed.length > 0);
    this.snapshots.activateCompleted(now);
    this.backupServer.protectDisk();
    // To serve watches, the service needs an upper bound on how stale the local state is. A recent
    // read index provides that bound.
    const ageMsMax = this.#service?.ageMsMax ?? null;
    if (ageMsMax !== null) this.clientService.requestReadIndexIfOlder(now, ageMsMax);
    this.#catchUp.advance(now);
    this.#pace.advance();
    this.#saturation.advance();
    // Propose per-member information (fact-keeper.ts) before timer commands such as lease
    // expirations. The information cannot be proposed while a timer command is in flight. In the
    // opposite order, a steady stream of expirations could delay it indefinitely.
    for (const fact of this.#facts) fact.advance(now);
    this.#timerProposer.propose(now);
    this.clientService.startReads(now);
    const { mayIdle } = this.#idle;
    this.#step(this.state, now, { kind: "flush", routeTo: this.#transport.routeTo, mayIdle });
    this.#applyConfiguration();
    this.#removal.advance();
  }

  /**
   * Passes the members' addresses and incarnations to the transport when the configuration changes.
   * A configuration takes effect as soon as it is in the log (dissertation 4.1), so this method
   * does not wait for the configuration to be committed.
   */
  #applyConfiguration(): void {
    const { current } = this.state.membership;
    if (current === this.#transportConfiguration) return;
    this.#transportConfiguration = current;
    this.#transport.applyConfiguration(current);
    this.#identityHandshake.refresh(this.#now);
  }

  /**
   * Runs the "send" phase of a turn, which is the only place where Raft messages are sent. Messages
   * that must wait for an fsync are sent in a later turn.
   */
  #sendMessages(effects: RaftEffects): void {
    const { snapshots } = this;
    const { messages } = effects;
    messages.push(...snapshots.onRaftEffects(effects), ...snapshots.drainMessages());
    for (const message of this.persister.releaseMessages(messages)) {
      // A message is obsolete if the term has changed since it was created.
      if (message.term < this.state.term || !this.#identityHandshake.maySend(message)) continue;
      this.#lostCommitCheck.beforeSend(message);
      this.#transport.sendMessage(message);
    }
    if (this.persister.durabilityGate.waitingCount === 0) this.#plannedStop.announceNextLeader();
    this.#identityHandshake.sendDue(this.#now);
    const request = snapshots.backlog.drainRequest();
    if (request !== null)
      this.#transport.sendLevelMessage(request.to, { kind: "slow-writes", step: request.step });
    const probe = this.#linkMonitor.nextProbe(this.#now, this.#hurryProbesFrom());
    if (probe === null) return;
    for (const to of this.#otherMembers()) this.#transport.sendLinkProbe(to, probe);
  }

  /**
   * Returns the time from which this server probes the other members more often, because it has
   * lost its leader. A first node that restarts on an empty disk listens only briefly for members
   * (client/stores/member-search.ts). If they have a leader, it hears the heartbeats instead.
   */
  #hurryProbesFrom(): Millis {
    const { role, membership, lastLeaderContactAt, settings } = this.state;
    const hasGrown = membership.current.memberInfo !== undefined;
    if (role.kind === "leader" || !hasGrown || this.#removal.isRemoved) return noDeadline;
    return addMs(lastLeaderContactAt, settings.timing.electionMsMin / 2);
  }

  #apply({ readsFailed, readsReady }: RaftEffects, isDeferred: boolean): void {
    const { clientService, applier, state } = this;
    if (readsFailed.length > 0) clientService.failReads(readsFailed);
    if (readsReady.length > 0) clientService.onReadsConfirmed(readsReady);
    const appliedBefore = applier.applied;
    const shouldApply = !isDeferred && appliedBefore < state.commitIndex;
    if (shouldApply && !applier.applyCommitted(state, clientService)) {
      const at = { index: indexAfter(applier.applied), level: applier.level };
      this.#failure = unknownCommandError(this.#settings.me, at);
    }
    const { applied, machine } = applier;
    const isBehind = applied < state.commitIndex;
    if (isBehind && applied > appliedBefore)
      this.snapshots.onBurst(this.#now, clientService.admission.writeCount);
    if (!isDeferred && (isBehind || this.#deferredTurns > 0)) this.#heldAppends.measure();
    this.#deferredTurns = isBehind ? this.#deferredTurns + 1 : 0;
    if (!applier.isLoading)
      this.#transport.responseTrailer = this.#definition.responseTrailer?.(machine) ?? null;
    if (!this.#timerProposer.holdsReads) clientService.queueConfirmedReads(this.#now);
    if (this.#floodedTurns === 0) clientService.answerQueuedReads(this.#now);
    this.#rejection.sendDue();
    this.#broadcastHash(applied, machine);
    this.#limitMonitor.advance(this.#now);
    state.log.packApplied(applied);
    if (applier.isSettled) this.#service?.serve(this.#now);
  }

  /** Frees a little of the state machine's unused memory. Returns true if more can be freed. */
  #reclaim(): boolean {
    const { pacing } = this.applier.machine;
    if (pacing?.canReclaim() !== true) return false;
    pacing.reclaim();
    return pacing.canReclaim();
  }

  /**
   * On the leader, periodically sends the store's hash to the followers so that they can detect if
   * their own stores have diverged.
   */
  #broadcastHash(applied: LogIndex, machine: Machine): void {
    const { role } = this.state;
    if (role.kind !== "leader" || !this.applier.isSettled) return;
    const hash = this.#divergenceCheck.nextHash(this.#now, applied, machine.hash);
    if (hash === null) return;
    for (const to of role.followers.keys()) this.#transport.sendStoreHash(to, hash);
  }

  #wakeAt(canReclaim: boolean): Millis {
    const { applier, isAsleep } = this;
    const isLeader = this.state.role.kind === "leader";
    if (isLeader && this.#preconditions.some((fact) => fact.needsTurn)) return this.#now;
    if (canReclaim) return addMs(this.#now, reclaimMs);
    // Raft receives no ticks while the disk is stalled, so Raft's next deadline may be in the past.
    // The replica ignores that deadline during a stall. Instead, the replica wakes up once per
    // heartbeat interval and when the pending fsync completes.
    const raft =
      this.#isWithdrawn || this.persister.isStalled(this.#now)
        ? addMs(this.#now, this.#settings.timing.heartbeatMs)
        : isAsleep
          ? noDeadline
          : nextDeadline(this.state);
    const probeSlackMs = this.state.settings.idles === true ? periodicSlackMs : 0;
    return Math.min(
      raft,
      this.#isStopping ? noDeadline : this.#leaderMonitor.nextDeadline(),
      this.#isStopping ? noDeadline : this.#plannedStop.nextDeadline(this.#now),
      this.#transport.nextDeadline(),
      this.#identityHandshake.nextDeadline(),
      isAsleep ? noDeadline : this.#linkMonitor.nextDeadline() + probeSlackMs,
      this.#linkMonitor.hurriedDeadline(this.#hurryProbesFrom()),
      this.#limitMonitor.nextDeadline(),
      this.persister.nextDeadline(),
      this.snapshots.nextDeadline(this.#now),
      (applier.isSettled ? this.#service?.nextDeadline() : undefined) ?? noDeadline,
      this.#timerProposer.nextDeadline(),
    ) as Millis;
  }
}
