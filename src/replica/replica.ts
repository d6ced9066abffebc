/**
 * One server, deterministic and synchronous: datagrams, time and disk completions go in, effects come out.
 *
 * Each call of `handle` is a turn of five phases, always in this order:
 *   input    Raft messages and completed fsyncs become steps of Raft; reads and writes of clients wait for the next
 *            phase; other messages are handled at once
 *   propose  the turn's writes become one proposal, and its reads one read index request; timeouts are checked
 *   record   changes of term, vote and log are added to the journal's next write
 *   send     Raft messages are sent, unless they depend on state that is not durable yet
 *   apply    committed entries change the state machine; clients get their responses
 * All datagrams go through ReplicaTransport. The driver (platform/replica-driver.ts) performs the effects.
 */

import type { Address } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import type { OperatorError } from "../base/error.ts";
import {
  addMs,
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
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import { lostCommitsToSexp } from "../protocol/lost-commits.ts";
import type { LevelMessage, LinkProbe, RepairRequest } from "../protocol/peer-messages.ts";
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
import type { DiskRoomChanged } from "../storage/disk-queue.ts";
import type { Journal } from "../storage/journal.ts";
import type { RecoveredJournal } from "../storage/open-journal.ts";
import { AccessGate, type AccessSettings } from "./access-gate.ts";
import { ActivityRecorder, recentEntries } from "./activity-recorder.ts";
import { AdminHandler } from "./admin-handler.ts";
import { Applier, recoveredState } from "./applier.ts";
import { BackupServer } from "./backup-server.ts";
import { ClientService } from "./client-service.ts";
import { Counters } from "./counters.ts";
import { describeForClients, describeReplica, softwareOf } from "./describe.ts";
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
import { IdentityHandshake } from "./identity-handshake.ts";
import { IdlePolicy } from "./idle/idle-policy.ts";
import { LevelKeeper } from "./level-keeper.ts";
import { LinkMonitor } from "./link-monitor.ts";
import { LostCommitCheck } from "./lost-commit-check.ts";
import type { MachineDefinition, MachineService } from "./machine-definition.ts";
import { Persister } from "./persister.ts";
import { PlausibilityCheck } from "./plausibility.ts";
import { RepairServer, repairSourceOf } from "./repair/server.ts";
import { SnapshotManager } from "./snapshots/manager.ts";
import {
  completeSnapshotSettings,
  defaultSnapshotSettings,
  type SnapshotSettings,
  snapshotFile,
} from "./snapshots/snapshot-file.ts";
import { TimerProposer } from "./timer-proposer.ts";
import {
  type ClientMessage,
  type IncomingMessage,
  type PeerMessage,
  ReplicaTransport,
  type ReplicaTransportSettings,
} from "./transport.ts";

/** Inputs and effects are plain data: the simulator and the real platform use the same ones. */
export type ReplicaInput =
  | { readonly kind: "datagram"; readonly datagram: ReceivedDatagram }
  /** An fsync has completed. */
  | SyncCompleted
  | ReadCompleted
  | DiskRoomChanged
  | { readonly kind: "disk-failed"; readonly error: DiskError }
  /** A deadline has passed, or the caller only reports the current time. */
  | { readonly kind: "tick" }
  /** Transfer leadership to `target`; null: to the responsive voter with the longest log. */
  | { readonly kind: "transfer-leadership"; readonly target: NodeId | null }
  /** The answer to `probePort`: no process listens at the address. */
  | { readonly kind: "port-refused"; readonly address: Address }
  /**
   * The process will stop, and `snapshots.hasWorkBeforeStop` is true. The server takes a snapshot that shortens its next start, and
   * keeps serving until `snapshots.isReadyToStop`.
   */
  | { readonly kind: "snapshot-before-stop" }
  /** The process will stop. A leader tries to transfer its leadership until `hasHandedOver`. */
  | { readonly kind: "hand-over" }
  /** If the server is the only member and can do so now, it raises the feature level to the highest one that it supports. */
  | { readonly kind: "raise-level" }
  /**
   * The process is about to stop. The replica tells its clients, ignores further datagrams, completes its disk writes, and
   * writes the journal's trailer.
   */
  | { readonly kind: "prepare-stop" };

/**
 * The caller sends the datagrams first and then performs the disk effects in order. No datagram depends on these disk
 * effects: messages that wait for the disk are returned by a later call, after the fsync.
 */
export type ReplicaEffects = {
  readonly datagrams: readonly DatagramToSend[];
  readonly disk: readonly DiskEffect[];
  /** Events to report to the operator. */
  readonly events: readonly NodeEvent[];
  /** When to call again if no input arrives before. */
  readonly wakeAt: Millis;
  /** If not null, the server has failed and accepts no more input. */
  readonly stop: OperatorError | null;
};

/** The effects of a server that has failed. */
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
 * Maximum number of consecutive turns that may postpone applying committed entries. Limits the delay on a busy
 * follower.
 */
const deferredTurnsMax = 2;
/** Fewer entries are applied in less time than a further turn takes. */
const deferredEntriesMin = 3;

/** Interval between the steps in which an idle server frees memory. */
const reclaimMs = 1;

/** What is sent once a second may wait this long for the turn of a heartbeat. */
const periodicSlackMs = 250;

/** The senders of these messages retry, or ask another server. */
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
    /** Default: `defaultSnapshotSettings`. */
    readonly snapshots?: Partial<SnapshotSettings>;
    /** Size of the writes that may wait for their commit. Default: the value in `requestLimits`. */
    readonly pendingBytesMax?: number;
    /** The free space of the disk that a snapshot may use. Default: unlimited. */
    readonly spareDiskBytes?: () => number;
    /** Whether an idle server has fewer turns (idle/idle-policy.ts). */
    readonly idles?: boolean | undefined;
    /** Whether a follower finds out when it has caught up after its start (failover/catch-up-monitor.ts). */
    readonly checksCatchUp?: boolean | undefined;
    /** See `Network`. Without it, only the election timeout detects a dead leader. */
    readonly probePort?: ((address: Address) => void) | undefined;
    /** How old log entries are packed in memory. Only tests change it. */
    readonly packing?: PackingOptions;
  };

export class Replica<Machine extends StateMachine = StateMachine> {
  readonly state: RaftState;
  readonly #step: typeof step;
  readonly counters = new Counters();
  /** The channels are outside the replica, and are opened after it. */
  channelUse: (now: Millis) => MeasuredUse | null = () => null;
  readonly #limitMonitor: LimitMonitor;
  readonly #settings: ReplicaSettings;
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
  readonly #createService: () => MachineService | null;
  #service: MachineService | null;
  readonly #timerProposer: TimerProposer;
  readonly #levels: LevelKeeper;
  readonly #facts: readonly FactKeeper[];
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
  readonly #removal: RemovalMonitor;
  readonly #idle: IdlePolicy;
  /** The membership configuration that was last passed to the transport. */
  #transportConfiguration: Configuration;
  #now: Millis;
  #failure: OperatorError | null = null;
  /** Set by "prepare-stop". Datagrams are then ignored, because they could cause further writes to the journal. */
  #isStopping = false;
  /** The server then ignores Raft, so the other servers treat it as down: they keep no log for it, and do not slow writes. */
  #isDiskFull = false;
  readonly #events: NodeEvent[] = [];
  /** Number of consecutive turns that ended with committed entries not applied. */
  #deferredTurns = 0;

  constructor(options: {
    settings: ReplicaSettings;
    journal: Journal;
    definition: MachineDefinition<Machine>;
    recovered: RecoveredJournal<Machine>;
    random: Random;
    now: Millis;
    /** Runs a step of Raft. The simulator passes a function that also records the step. */
    step?: typeof step;
  }) {
    const { settings, definition, recovered, random, now } = options;
    this.#step = options.step ?? step;
    const { me, timing, preVote } = settings;
    this.#settings = settings;
    this.#definition = definition;
    this.#supportedLevel = settings.supportedLevel ?? latestLevel;
    this.#journal = options.journal;
    this.#now = now;
    const report = (event: NodeEvent) => this.#events.push(event);
    this.#transport = new ReplicaTransport({
      settings,
      codec: definition.codec,
      incarnations: recovered.peers,
      configuration: recovered.configuration,
      random,
      counters: this.counters,
      report,
      servesClients: true,
    });
    this.#identityHandshake = new IdentityHandshake({
      settings,
      transport: this.#transport,
      journal: this.#journal,
      report,
      now,
    });
    this.#recorder = new ActivityRecorder(now, this.counters);
    this.#linkMonitor = new LinkMonitor(now);
    this.#divergenceCheck = new DivergenceCheck(this.counters);
    this.#plausibilityCheck = new PlausibilityCheck((text) =>
      report({ code: "message-refused", text }),
    );
    this.applier = new Applier(recoveredState(recovered, definition.create), this.#divergenceCheck);
    const { appendBytesMax } = this.#transport;
    const packing = settings.packing === undefined ? {} : { packing: settings.packing };
    this.state = createRaftState(
      { me, timing, preVote, idles: settings.idles === true, appendBytesMax, ...packing },
      { ...recovered, baseTime: recovered.snapshot?.metadata.time ?? millis(0) },
      random,
    );
    const { state, applier, counters } = this;
    const transport = this.#transport;
    this.#lostCommitCheck = new LostCommitCheck(state, transport);
    const supportedLevel = this.#supportedLevel;
    const levels = new LevelKeeper({
      state,
      step: this.#step,
      applier,
      transport,
      supportedLevel,
    });
    this.#levels = levels;
    this.#gate = new AccessGate({
      settings,
      applier,
      transport,
      counters,
      upToDateAt: () => this.clientService.upToDateAt,
      refresh: () => this.clientService.requestReadIndexIfOlder(this.#now, -1),
    });
    this.#leaderMonitor = new LeaderMonitor({
      state,
      counters,
      step: this.#step,
      probePort: settings.probePort,
      addressOf: (peer) => transport.peers.addresses.streamTargetOf(peer),
    });
    this.#plannedStop = new PlannedStop({ state, transport, step: this.#step });
    this.#idle = new IdlePolicy({ state, applier, step: this.#step });
    this.clientService = new ClientService({
      awaitsLeader: (at) =>
        this.#plannedStop.awaitsLeader(at) || this.#leaderMonitor.awaitsLeader(at),
      isTimePending: () => this.#timerProposer.holdsReads,
      gate: this.#gate,
      levels,
      definition,
      state,
      step: this.#step,
      applier,
      transport,
      counters,
      pendingBytesMax: settings.pendingBytesMax,
      slowdown: () => this.snapshots.backlog.slowdown,
    });
    this.#catchUp = new CatchUpMonitor({
      state,
      reads: this.clientService,
      checksCatchUp: settings.checksCatchUp === true,
    });
    this.#removal = new RemovalMonitor({
      state,
      transport,
      onRemoved: () => {
        // A new service has no watchers.
        this.#service = this.#createService();
        this.#plannedStop.notifyClients(this.#removal.informant);
      },
    });
    this.adminHandler = new AdminHandler({ state, transport, levels, step: this.#step });
    this.snapshots = this.#createSnapshotManager(recovered, definition);
    const { snapshots } = this;
    const recorded = recovered.hardState;
    const journal = this.#journal;
    this.persister = new Persister({ journal, state, snapshots, recorded });
    this.repairServer = new RepairServer({
      transport,
      source: () => repairSourceOf(state.log, state.commitIndex),
      currentSnapshot: () => snapshots.current,
      chunkBytes: settings.snapshots?.chunkBytes ?? defaultSnapshotSettings.chunkBytes,
      now: () => this.#now,
      chunkReader: snapshots.chunkReader,
      counters,
    });
    this.backupServer = new BackupServer({
      transport,
      snapshots,
      hasDiskRoom: () => this.#hasRoomForSnapshot(),
      readChanges: (query, from) =>
        definition.readChanges?.(
          applier.machine,
          query,
          this.#transport.clients.routeTo(from).features,
        ) ?? { kind: "gone" },
    });
    this.#transportConfiguration = recovered.configuration;
    this.#applyConfiguration();
    this.#createService = () =>
      definition.createService?.({
        machine: () => applier.machine,
        now: () => state.now,
        ageMs: (at) => this.clientService.ageMs(at),
        checkReads: (caller, check) => this.#gate.checkReads(caller, check),
        clients: transport.clients,
        counters,
      }) ?? null;
    this.#service = this.#createService();
    this.#timerProposer = new TimerProposer({ state, applier, step: this.#step });
    const facts = definition.createFacts?.({
      me,
      startedAt: now,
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
    const meter = definition.createLimitMeter?.();
    this.#limitMonitor = new LimitMonitor({
      me,
      measure: (at) =>
        applier.isSettled
          ? [
              meter?.measure(applier.machine, at),
              this.#service?.limitUses(),
              this.channelUse(at),
            ].flatMap((uses) => uses ?? [])
          : null,
      warn: (text) => report({ code: "quota-near", text }),
    });
    const keeping = { state, applier, transport, proposer: this.#timerProposer };
    this.#facts = (facts ?? []).map((fact) => new FactKeeper(fact, keeping));
    this.#step(this.state, now, { kind: "start" });
    if (applier.level > supportedLevel) this.#stopAsTooOld(applier.level);
    this.#checkLevelsOf(recovered.entries);
  }

  /** Stops the server if an entry has a feature level that it does not support. Returns false then. */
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
      hasDiskRoom: () => this.#hasRoomForSnapshot(),
      onInstalled: (upTo) => {
        clientService.pendingWrites.dropWrites(upTo);
        // The service refers to the old state, which must be freed. Its clients continue as after a restart.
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

  #hasRoomForSnapshot(): boolean {
    const spareBytes = this.#settings.spareDiskBytes?.() ?? Number.POSITIVE_INFINITY;
    return spareBytes >= (this.applier.machine.pacing?.stateBytes() ?? 0);
  }

  get applied(): LogIndex {
    return this.applier.applied;
  }

  /** Whether it goes on with a full disk. The only member stops instead, with an error that says why. */
  get canWaitForDisk(): boolean {
    return this.#otherMembers().length > 0;
  }

  levelInLog(): FeatureLevel {
    return this.#levels.levelInLog();
  }

  /** Whether it can stop without causing an election timeout. See the input "hand-over". */
  get hasHandedOver(): boolean {
    return this.#plannedStop.hasHandedOver;
  }

  /** Whether it is the only member, and has no regular turns until the next input. */
  get isAsleep(): boolean {
    return this.#idle.isAsleep;
  }

  /** Id of the cluster. */
  get cluster(): number {
    return this.#settings.cluster;
  }

  /** The state machine after the last applied entry. Callers must not change it. */
  get machine(): Machine {
    return this.applier.machine;
  }

  /** Address and incarnation of a member, this server included. */
  memberInfo(node: NodeId): MemberInfo | null {
    return this.#transport.memberInfo(node);
  }

  isAddressOf(node: NodeId, address: Address): boolean {
    return this.#transport.peers.addresses.isAddressOf(node, address);
  }

  /** The node's status as an s-expression, for status requests and SIGUSR1. Equal states give equal text. */
  describe({ showsUsers } = { showsUsers: true }): string {
    const { state, applier, counters } = this;
    const { pendingWrites, pendingReadCount } = this.clientService;
    const waiting = {
      writes: pendingWrites.count,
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
      snapshots: this.snapshots,
      machine: this.#describeMachine(),
      service: [
        ...(this.#service?.describe() ?? []),
        ...this.#facts.flatMap((fact) => fact.describe()),
        ...this.backupServer.describe(this.#now),
        ...this.#limitMonitor.describe(this.#now, { showsUsers }),
        ...lostCommitsToSexp(this.#lostCommitCheck.reports),
      ],
      disk: this.#isDiskFull ? "full" : this.persister.isStalled(this.#now) ? "stalled" : null,
      isCatchingUp: this.#catchUp.isCatchingUp,
      isRemoved: this.#removal.isRemoved,
      unconfirmed: this.#identityHandshake.unconfirmed,
      rejecting: this.#identityHandshake.rejectingPeers,
      secrets: this.#settings.secretIds?.() ?? [],
      gatewayProblems: this.#settings.gatewayProblems?.() ?? [],
    });
  }

  #describeMachine(): readonly Sexp[] {
    const { isLoading, machine } = this.applier;
    return isLoading ? [] : (this.#definition.describe?.(machine) ?? []);
  }

  #shortStatus(): ShortStatus {
    return {
      id: this.#settings.me,
      addresses: this.#transport.peers.memberAddresses(),
      ...softwareOf(this.#settings),
      level: this.applier.level,
      slowdown: this.snapshots.backlog.slowdown,
    };
  }

  /** For the web page that shows the cluster: the events and entries since the page's previous request. */
  activity({ id, after, entriesAfter }: ActivityRequest, showsUsers = true): NodeActivity {
    const { startedAt, sync, commit } = this.#recorder;
    this.#recorder.recordCurrentProgress(this.#now, this.state, this.applied);
    return {
      id,
      startedAt,
      now: this.#now,
      status: this.describe({ showsUsers }),
      ...this.#recorder.eventsAfter(after),
      links: this.#otherMembers().map((from) => {
        const heardAt = this.#transport.peers.addresses.lastHeardAt(from);
        const silentMs = heardAt === null ? null : this.#now - heardAt;
        return { from, silentMs, ...this.#linkMonitor.measurementOf(from) };
      }),
      entries: recentEntries(this.state, this.#definition, entriesAfter),
      durations: { sync: sync.total, commit: commit.total },
    };
  }

  /** Whether the server takes no part in Raft. It then follows no leader, and starts no election. */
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
    this.#idle.beginTurn(this.#now, { unixMs: this.#gate.unixMs, hasInput });
    for (const fact of this.#facts) fact.beginTurn(this.#now);
    this.clientService.resetReadBudget();
    for (const input of inputs) {
      if (this.#failure === null) this.#processInput(input);
    }
    if (this.#failure !== null) return stopEffects(this.#failure, this.#events.splice(0));
    this.#handleRequestsAndTimers();
    this.persister.recordChanges();
    const effects = drainEffects(this.state);
    this.#events.push(...effects.events);
    this.#sendMessages(effects);
    this.#apply(effects, this.#canDeferApply(inputs));
    const { divergence } = this.#divergenceCheck;
    if (divergence !== null) this.#failure = storeDivergedError(this.#settings.me, divergence);
    if (this.#failure !== null) return stopEffects(this.#failure, this.#events.splice(0));
    const datagrams = this.#transport.drainDatagrams(this.#now);
    const disk = this.persister.drainDiskEffects(this.#now);
    const events = this.#events.splice(0);
    this.#recorder.onTurn(this.#now, this.state, this.applied, events);
    const isServing = this.clientService.isWaiting || (this.#service?.ageMsMax ?? null) !== null;
    this.#idle.endTurn(this.#now, isServing);
    return { datagrams, disk, events, wakeAt: this.#wakeAt(), stop: null };
  }

  /**
   * A commit waits for a follower's fsync, but not for the follower to apply entries. So a follower first writes and
   * acknowledges. It postpones applying committed entries until a turn has no inputs, but for at most
   * `deferredTurnsMax` turns. The leader applies at once, because its clients wait for the result.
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
        if (input.outcome.kind === "durable") return this.#onSynced(input.operationId);
        this.#failure = diskFailedError(input.outcome.error);
        return;
      case "read-done":
        return this.snapshots.chunkReader.onRead(input.operationId, input.bytes);
      case "disk-failed":
        this.#failure = diskFailedError(input.error);
        return;
      case "disk-room":
        return this.#onDiskRoom(input);
      case "tick":
        return;
      case "transfer-leadership":
        return this.#transferLeadership(input.target);
      case "port-refused":
        return this.#leaderMonitor.onRefused(this.#now, input.address);
      case "snapshot-before-stop":
        return this.snapshots.prepareStop();
      case "hand-over":
        return this.#plannedStop.startHandOver(this.#now);
      case "raise-level":
        if (this.#otherMembers().length === 0)
          this.adminHandler.handle(this.#now, { kind: "upgrade", level: this.#supportedLevel });
        return;
      case "prepare-stop":
        // The clients of the only member have no other node to turn to.
        if (this.#otherMembers().length > 0) this.#plannedStop.notifyClients();
        this.#isStopping = true;
        this.#timerProposer.recordTime(this.#now);
        return this.persister.prepareStop(this.#now);
      default:
        return unreachable(input);
    }
  }

  #onDiskRoom({ isFull }: DiskRoomChanged): void {
    this.#isDiskFull = isFull;
    const { me } = this.#settings;
    if (!isFull) return reportEvent(this.state, "disk-has-room", `n${me} can write again`);
    const text = `n${me} cannot write, because the disk of its data folder is full. It does not vote, and falls behind; free some space, and it catches up`;
    reportEvent(this.state, "disk-full", text);
  }

  #onDatagram(datagram: ReceivedDatagram): void {
    const { from, sender } = datagram;
    if (sender.role === "peer") {
      for (const message of this.#transport.receiveFromPeer(this.#now, datagram))
        if (this.#canHandle(message)) this.#onPeerMessage(message);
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
    if (this.#removal.isRemoved && asksForData(message)) return this.#redirect(from, message);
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

  /** On a removed server. After a stop notice, a client avoids the sender and turns to the named member. */
  #redirect(from: Address, message: ClientMessage): void {
    const { informant } = this.#removal;
    if (message.kind === "requests") this.clientService.redirect(from, message.requests, informant);
    this.#transport.sendStopNotice(new Set([from]), informant);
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
        return this.#identityHandshake.onIdentityMessage(this.#now, message.from, message.identity);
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
    // A term or an index that no working server can have sent must not reach Raft.
    if (!this.#plausibilityCheck.accepts(this.state, message))
      return this.counters.add("dropped-implausible");
    if (!this.#lostCommitCheck.accepts(message)) return;
    // The server must not store or acknowledge a level that it cannot apply. Raft rejects an append of an earlier term.
    const isAppend = message.kind === "append-request" && message.term >= this.state.term;
    if (isAppend && this.snapshots.backlog.refusesEntries && message.term === this.state.term)
      return this.counters.add("ignored-while-backlog-full");
    if (!isAppend || this.#checkLevelsOf(message.entries)) this.#step(this.state, this.#now, input);
  }

  /** If the entries are only in the journal, the peer repeats its request until a new snapshot contains them. */
  #onRepairRequest(from: NodeId, request: RepairRequest): void {
    // The peer must not be repaired with entries that the cluster has lost.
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

  #onSynced(operationId: number): void {
    if (this.#journal.isOwnSync(operationId)) this.#onDurable(operationId);
    else this.snapshots.onSynced(operationId);
  }

  #onDurable(operationId: number): void {
    const { durable, last, durationMs } = this.persister.onSynced(this.#now, operationId);
    this.#recorder.sync.add(durationMs);
    this.#step(this.state, this.#now, { kind: "durable", last });
    this.snapshots.onDurable(durable);
  }

  /**
   * The "propose" phase. It runs after all inputs, so that a message from the leader in this turn resets the election
   * timeout before that timeout is checked.
   */
  #handleRequestsAndTimers(): void {
    const now = this.#now;
    this.#levels.advanceFounding(now, this.#identityHandshake.unconfirmed.length > 0);
    if (!this.#isStopping) this.#leaderMonitor.advance(now);
    this.#plannedStop.advance(now);
    let isPrepared = true;
    for (const fact of this.#facts) isPrepared = fact.prepareRequests(now) && isPrepared;
    // The free space of the disk may have changed during the sleep.
    if (this.#idle.hasWoken) for (const fact of this.#facts) fact.advance(now);
    if (isPrepared) this.clientService.handleRequests(now);
    else this.clientService.holdRequests();
    const kind = this.persister.isStalled(now) ? "disk-stalled" : "tick";
    this.#step(this.state, now, { kind: this.#isWithdrawn ? "disk-full" : kind });
    this.snapshots.activateCompleted(now);
    this.backupServer.protectDisk();
    // The staleness of the state machine is computed from a recent read index.
    const ageMsMax = this.#service?.ageMsMax ?? null;
    if (ageMsMax !== null) this.clientService.requestReadIndexIfOlder(now, ageMsMax);
    this.#catchUp.advance(now);
    // First, because leases that expire all the time would always have a command in flight.
    for (const fact of this.#facts) fact.advance(now);
    this.#timerProposer.propose(now);
    this.clientService.startReads(now);
    const { mayIdle } = this.#idle;
    this.#step(this.state, now, { kind: "flush", routeTo: this.#transport.routeTo, mayIdle });
    this.#applyConfiguration();
    this.#removal.advance();
  }

  /**
   * A configuration takes effect as soon as it is in the log (dissertation 4.1). So the transport gets its addresses
   * and incarnations then too.
   */
  #applyConfiguration(): void {
    const { current } = this.state.membership;
    if (current === this.#transportConfiguration) return;
    this.#transportConfiguration = current;
    this.#transport.applyConfiguration(current);
    this.#identityHandshake.refresh(this.#now);
  }

  /** The only place that sends Raft messages. Those that wait for the disk are sent in a later turn. */
  #sendMessages(effects: RaftEffects): void {
    const { snapshots } = this;
    const { messages } = effects;
    messages.push(...snapshots.onRaftEffects(effects), ...snapshots.drainMessages());
    for (const message of this.persister.releaseMessages(messages)) {
      // If the term has changed since the message was created, the message is obsolete.
      if (message.term < this.state.term || !this.#identityHandshake.maySend(message)) continue;
      this.#lostCommitCheck.beforeSend(message);
      this.#transport.sendMessage(message);
    }
    if (this.persister.durabilityGate.waitingCount === 0) this.#plannedStop.announceNextLeader();
    this.#identityHandshake.sendDue(this.#now);
    const request = snapshots.backlog.drainRequest();
    if (request !== null)
      this.#transport.sendLevelMessage(request.to, { kind: "slow-writes", step: request.step });
    const probe = this.#linkMonitor.nextProbe(this.#now);
    if (probe === null) return;
    for (const to of this.#otherMembers()) this.#transport.sendLinkProbe(to, probe);
  }

  #apply({ readsFailed, readsReady }: RaftEffects, isDeferred: boolean): void {
    const { clientService, applier, state } = this;
    clientService.failReads(readsFailed);
    clientService.onReadsConfirmed(readsReady);
    if (!isDeferred && !applier.applyCommitted(state, clientService)) {
      const at = { index: indexAfter(applier.applied), level: applier.level };
      this.#failure = unknownCommandError(this.#settings.me, at);
    }
    this.#deferredTurns = applier.applied < state.commitIndex ? this.#deferredTurns + 1 : 0;
    if (!applier.isLoading)
      this.#transport.responseTrailer = this.#definition.responseTrailer?.(applier.machine) ?? null;
    if (!this.#timerProposer.holdsReads) clientService.answerConfirmedReads(this.#now);
    this.#broadcastHash();
    this.#limitMonitor.advance(this.#now);
    state.log.packApplied(applier.applied);
    if (applier.isSettled) this.#service?.serve(this.#now);
    const { pacing } = applier.machine;
    if (pacing?.canReclaim() === true) pacing.reclaim();
  }

  /** The leader periodically sends the hash of its store, so that a follower detects if its own store differs. */
  #broadcastHash(): void {
    const { role } = this.state;
    if (role.kind !== "leader" || !this.applier.isSettled) return;
    const { applied, machine } = this.applier;
    const hash = this.#divergenceCheck.nextHash(this.#now, applied, machine.hash);
    if (hash === null) return;
    for (const to of role.followers.keys()) this.#transport.sendStoreHash(to, hash);
  }

  #wakeAt(): Millis {
    const { applier } = this;
    if (applier.applied < this.state.commitIndex && !applier.isLoading) return this.#now;
    const isLeader = this.state.role.kind === "leader";
    if (isLeader && this.#facts.some((fact) => fact.needsTurn)) return this.#now;
    if (applier.machine.pacing?.canReclaim() === true) return addMs(this.#now, reclaimMs);
    // While the disk stalls, Raft gets no ticks, so its deadline may be in the past. The server then wakes once per
    // heartbeat interval, and when the fsync completes.
    const raft =
      this.#isWithdrawn || this.persister.isStalled(this.#now)
        ? addMs(this.#now, this.#settings.timing.heartbeatMs)
        : this.isAsleep
          ? noDeadline
          : nextDeadline(this.state);
    const probeSlackMs = this.state.settings.idles === true ? periodicSlackMs : 0;
    return Math.min(
      raft,
      this.#isStopping ? noDeadline : this.#leaderMonitor.nextDeadline(),
      this.#isStopping ? noDeadline : this.#plannedStop.nextDeadline(this.#now),
      this.#transport.nextDeadline(),
      this.#identityHandshake.nextDeadline(),
      this.isAsleep ? noDeadline : this.#linkMonitor.nextDeadline() + probeSlackMs,
      this.#limitMonitor.nextDeadline(),
      this.persister.nextDeadline(),
      this.snapshots.nextDeadline(this.#now),
      (applier.isSettled ? this.#service?.nextDeadline() : undefined) ?? noDeadline,
      this.#timerProposer.nextDeadline(),
    ) as Millis;
  }
}
