/**
 * The deterministic, synchronous core of a server. It takes datagrams, the time and disk
 * completions as input, and returns the I/O to perform as *effects*.
 *
 * Each call to `handle` is a *turn*, which runs five stages in this order:
 *
 * 1. Input: Raft messages and completed fsyncs are fed to Raft. Client reads and writes are queued
 *    for the next stage. Other messages are handled immediately.
 * 2. Propose: the turn's writes are batched into one proposal, and its reads into one read index
 *    request. Timeouts are checked.
 * 3. Record: changes to the term, vote and log are added to the journal's next write.
 * 4. Send: Raft messages are sent, unless they depend on state that is not yet durable.
 * 5. Apply: committed entries are applied to the state machine, and clients get their responses.
 *    This work is bounded (admission/turn-budget.ts), and continues in the next turn.
 *
 * The components are created in components.ts, and message-router.ts passes messages to them.
 * life-cycle.ts defines the phases that a replica goes through. The driver
 * (platform/replica-driver.ts) performs the effects.
 */

import type { Address } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import {
  addMs,
  type FeatureLevel,
  indexAfter,
  type LogIndex,
  type Millis,
  type NodeId,
  noDeadline,
} from "../base/ids.ts";
import type { MeasuredUse } from "../machine/shared-limits.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import type { ActivityRequest, NodeActivity } from "../protocol/activity.ts";
import { bestTransferTarget } from "../raft/leadership-transfer.ts";
import { drainEffects, nextDeadline } from "../raft/raft.ts";
import { type RaftEffects, type RaftState, reportEvent } from "../raft/state.ts";
import type { MemberInfo } from "../raft/types.ts";
import type { SyncCompleted } from "../storage/disk.ts";
import type { DiskSpaceChanged } from "../storage/disk-queue.ts";
import type { AdminHandler } from "./admin-handler.ts";
import type { Applier } from "./applier.ts";
import type { BackupServer } from "./backup-server.ts";
import type { ClientService } from "./client-service.ts";
import { ReplicaComponents } from "./components.ts";
import type { Counters } from "./counters.ts";
import { diskFailedError, storeDivergedError, unknownCommandError } from "./errors.ts";
import { type ReplicaEffects, type ReplicaInput, stopEffects } from "./inputs-and-effects.ts";
import { MessageRouter } from "./message-router.ts";
import type { Persister } from "./persister.ts";
import type { RepairServer } from "./repair/server.ts";
import type { ReplicaOptions } from "./settings.ts";
import type { SnapshotManager } from "./snapshots/manager.ts";
import { StatusReporter } from "./status-reporter.ts";

/**
 * Maximum number of consecutive turns in which a follower may defer applying committed entries.
 * This bounds how far a busy follower falls behind.
 */
const deferredTurnsMax = 2;
/**
 * The apply stage is deferred only if at least this many committed entries are waiting. With fewer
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

/** A summary of a turn's inputs. */
type Turn = {
  /** False if the replica was only woken by a timer or a "tick". */
  readonly hasInput: boolean;
  readonly isFlooded: boolean;
};

export class Replica<Machine extends StateMachine = StateMachine> {
  /**
   * Reports how close the server is to its limit on encrypted channels. The channels live outside
   * the replica and do not exist yet when the replica is constructed, so this function is assigned
   * later.
   */
  channelUse: (now: Millis) => MeasuredUse | null = () => null;
  readonly #components: ReplicaComponents<Machine>;
  readonly #status: StatusReporter<Machine>;
  readonly #router: MessageRouter<Machine>;
  /** Number of consecutive turns that have ended with committed entries still unapplied. */
  #deferredTurns = 0;
  /** Number of consecutive turns in which a flooded leader has neither applied nor read. */
  #floodedTurns = 0;

  constructor(options: ReplicaOptions<Machine>) {
    const components = new ReplicaComponents(options, this);
    this.#components = components;
    this.#status = new StatusReporter(components);
    this.#router = new MessageRouter(components, this.#status);
    const { now, state, step, applier, supportedLevel } = components;
    step(state, now, { kind: "start" });
    if (applier.level > supportedLevel) components.stopAsTooOld(applier.level);
    components.checkLevelsOf(options.recovered.entries);
  }

  /** Runs one turn. The methods below follow in the order in which it calls them. */
  handle(now: Millis, inputs: readonly ReplicaInput[]): ReplicaEffects {
    const { state, lifeCycle, persister, events } = this.#components;
    if (now > this.#components.now) this.#components.now = now;
    const turn: Turn = {
      hasInput: inputs.some(({ kind }) => kind !== "tick"),
      isFlooded: inputs.some(({ kind }) => kind === "flooded"),
    };
    this.#beginTurn(turn);

    this.#handleInputs(inputs);
    if (lifeCycle.failure !== null) return stopEffects(lifeCycle.failure, events.splice(0));

    this.#propose(turn);
    persister.recordChanges();
    const effects = drainEffects(state);
    events.push(...effects.events);
    this.#send(effects);
    this.#apply(effects, turn);
    if (lifeCycle.failure !== null) return stopEffects(lifeCycle.failure, events.splice(0));

    return this.#endTurn();
  }

  #beginTurn({ hasInput }: Turn): void {
    const { now, gate, idle, stalls, timerProposer, preconditions } = this.#components;
    gate.advanceTo(now);
    const { unixMs } = gate;
    idle.beginTurn(now, { unixMs, hasInput });
    stalls.beginTurn(now, unixMs, timerProposer.holdsReads);
    for (const fact of preconditions) fact.beginTurn(now);
  }

  #handleInputs(inputs: readonly ReplicaInput[]): void {
    const { heldAppends, lifeCycle } = this.#components;
    if (heldAppends.canRelease) this.#router.releaseAppends();
    for (const input of inputs) {
      if (lifeCycle.failure === null) this.#handleInput(input);
    }
  }

  #handleInput(input: ReplicaInput): void {
    const { now, state, lifeCycle, snapshots, leaderMonitor } = this.#components;
    const { timerProposer, plannedStop } = this.#components;
    switch (input.kind) {
      case "datagram":
        return lifeCycle.isRunning ? this.#router.onDatagram(input.datagram) : undefined;
      case "synced":
        if (input.outcome.kind === "durable") return this.#onSynced(input);
        return lifeCycle.fail(diskFailedError(input.outcome.error));
      case "read-done":
        return snapshots.chunkReader.onRead(input.operationId, input.bytes);
      case "disk-failed":
        return lifeCycle.fail(diskFailedError(input.error));
      case "disk-room":
        return this.#onDiskSpaceChanged(input);
      case "tick":
      case "flooded":
        return;
      case "transfer-leadership":
        return this.#transferLeadership(input.target);
      case "port-refused":
        return leaderMonitor.onRefused(now, input.address);
      case "snapshot-before-stop":
        return snapshots.prepareStop();
      case "snapshot-needed":
        // A snapshot must be newer than the one that it replaces, even if the store is idle.
        if (input.index > state.log.lastIndex) timerProposer.proposeTime(now);
        return snapshots.request(input.index);
      case "hand-over":
        return plannedStop.startHandOver(now);
      case "raise-level":
        return this.#raiseOwnLevel();
      case "prepare-stop":
        return this.#prepareStop();
      default:
        return unreachable(input);
    }
  }

  #onSynced({ operationId, blockedMs }: SyncCompleted): void {
    const { journal, snapshots, clientService } = this.#components;
    if (!journal.isOwnSync(operationId)) return snapshots.onSynced(operationId);
    const blocksOnlyMember =
      blockedMs !== undefined && this.#components.otherMembers().length === 0;
    clientService.admission.scaleTurns(blockedMs ?? 0, blocksOnlyMember);
    this.#onDurable(operationId);
  }

  #onDurable(operationId: number): void {
    const { now, state, persister, recorder, clientService, step, snapshots } = this.#components;
    const synced = persister.onSynced(now, operationId);
    if (synced === null) return;
    const { durable, last, durationMs } = synced;
    recorder.sync.add(durationMs);
    clientService.admission.onSynced(durationMs);
    step(state, now, { kind: "durable", last });
    snapshots.onDurable(durable);
  }

  #onDiskSpaceChanged({ isFull }: DiskSpaceChanged): void {
    const { state, lifeCycle, settings } = this.#components;
    if (isFull) lifeCycle.withdraw("disk-full");
    else lifeCycle.onDiskSpaceFreed();
    const { me } = settings;
    if (!isFull) return reportEvent(state, "disk-has-room", `n${me} can write again`);
    const text = `n${me} cannot write, because the disk of its data folder is full. It cannot vote and is falling behind; it will catch up once you free some space`;
    reportEvent(state, "disk-full", text);
  }

  #transferLeadership(target: NodeId | null): void {
    const { now, state, step } = this.#components;
    const transferee = target ?? bestTransferTarget(state);
    if (transferee === null) return;
    step(state, now, { kind: "transfer-leadership", target: transferee });
  }

  /** The level that the "raise-level" input aims for. */
  get highestLevel(): FeatureLevel {
    return this.#components.levels.highestLevel;
  }

  #raiseOwnLevel(): void {
    const { now, adminHandler } = this.#components;
    if (this.#components.otherMembers().length > 0) return;
    adminHandler.handle(now, { kind: "upgrade", level: this.highestLevel });
  }

  #prepareStop(): void {
    const { now, plannedStop, lifeCycle, clientService, timerProposer } = this.#components;
    const { persister } = this.#components;
    // A single-node cluster sends no stop notice, because its clients have no other node to use.
    if (this.#components.otherMembers().length > 0) plannedStop.notifyClients();
    lifeCycle.stop();
    clientService.admission.lift();
    timerProposer.recordTime(now);
    persister.prepareStop(now);
  }

  /**
   * Proposes the turn's requests and checks the timers. This runs after all inputs have been
   * handled, so a message from the leader can still reset the election timer before it is checked.
   *
   * The comments on the steps state the order that they need. A new step that appends no entry
   * usually belongs in `#runUpkeep`.
   */
  #propose({ isFlooded }: Turn): void {
    const { now, levels, identityHandshake } = this.#components;
    this.#advanceFailover();
    this.#handleRequests(isFlooded);
    this.#tickRaft(isFlooded);
    // The tick elects a single server, whose first write must already contain its level.
    levels.advance(now, identityHandshake.unconfirmed.length > 0);
    this.#runUpkeep();
    this.#proposeOwnCommands();
    this.#flushRaft();
  }

  /** Finds out whether a new leader is expected. If so, `#handleRequests` holds the requests. */
  #advanceFailover(): void {
    const { now, lifeCycle, leaderMonitor, plannedStop } = this.#components;
    if (lifeCycle.isRunning) leaderMonitor.advance(now);
    plannedStop.advance(now);
  }

  #handleRequests(isFlooded: boolean): void {
    const { now, preconditions, idle, facts, clientService } = this.#components;
    let isPrepared = !this.#components.levels.holdsRequests;
    for (const fact of preconditions) isPrepared = fact.prepareRequests(now) && isPrepared;
    // The free disk space may have changed while the server was asleep. Before handling requests,
    // the server therefore refreshes the information that it announces to its peers, such as its
    // capacity.
    if (idle.hasWoken) for (const fact of facts) fact.advance(now);
    if (isPrepared) clientService.handleRequests(now);
    else clientService.holdRequests();
    // This discards the idle time that `handleRequests` has just started to measure.
    if (isFlooded) clientService.admission.onFlooded();
  }

  #tickRaft(isFlooded: boolean): void {
    const { now, state, lifeCycle, step, persister } = this.#components;
    if (lifeCycle.obstacles.length > 0) return void step(state, now, { kind: "withdraw" });
    // A flooded leader cannot judge its disk or its quorum, because it has not read their responses.
    if (isFlooded && state.role.kind === "leader") return;
    const isStalled = persister.isStalled(now) && !persister.waitsOutStalls;
    step(state, now, { kind: isStalled ? "disk-stalled" : "tick" });
  }

  /**
   * Runs the steps that need no order among themselves. They follow the tick, which updates Raft's
   * clock and role. They precede the flush, because they can ask for a read index or step down.
   */
  #runUpkeep(): void {
    const { now, snapshots, backupServer, clientService, catchUp, pace } = this.#components;
    const { saturation } = this.#components;
    snapshots.activateCompleted(now);
    backupServer.protectDisk();
    // To serve watches, the service needs an upper bound on how stale the local state is. A recent
    // read index provides that bound.
    const ageMsMax = this.#components.service?.ageMsMax ?? null;
    if (ageMsMax !== null) clientService.requestReadIndexIfOlder(now, ageMsMax);
    catchUp.advance(now);
    pace.advance();
    saturation.advance();
  }

  /**
   * Proposes the commands that no client has asked for. This follows the tick, so a leader that has
   * lost its quorum or its disk steps down before it can expire a lease.
   */
  #proposeOwnCommands(): void {
    const { now, facts, timerProposer } = this.#components;
    // Propose per-member information (fact-keeper.ts) before timer commands such as lease
    // expirations. The information cannot be proposed while a timer command is in flight. In the
    // opposite order, a steady stream of expirations could delay it indefinitely.
    for (const fact of facts) fact.advance(now);
    timerProposer.propose(now);
  }

  /**
   * Lets Raft create the messages for the turn's entries and reads. This comes last, because a later
   * entry or read would not be sent until the next turn.
   */
  #flushRaft(): void {
    const { now, state, clientService, idle, step, transport, removal } = this.#components;
    clientService.startReads(now);
    const { mayIdle } = idle;
    step(state, now, { kind: "flush", routeTo: transport.routeTo, mayIdle });
    // The flush can continue a membership change, so these two steps follow it.
    this.#components.applyConfiguration();
    removal.advance();
  }

  /**
   * This is the only place where Raft messages are sent. Messages that must wait for an fsync are
   * sent in a later turn.
   */
  #send(effects: RaftEffects): void {
    const { now, state, snapshots, persister, identityHandshake } = this.#components;
    const { lostCommitCheck, transport, plannedStop, linkMonitor } = this.#components;
    const { messages } = effects;
    messages.push(...snapshots.onRaftEffects(effects), ...snapshots.drainMessages());
    for (const message of persister.releaseMessages(messages)) {
      // A message is obsolete if the term has changed since it was created.
      if (message.term < state.term || !identityHandshake.maySend(message)) continue;
      lostCommitCheck.beforeSend(message);
      transport.sendMessage(message);
    }
    if (persister.durabilityGate.waitingCount === 0) plannedStop.announceNextLeader();
    identityHandshake.sendDue(now);
    const request = snapshots.backlog.drainRequest();
    if (request !== null)
      transport.sendLevelMessage(request.to, { kind: "slow-writes", step: request.step });
    const probe = linkMonitor.nextProbe(now);
    if (probe === null) return;
    for (const to of this.#components.otherMembers()) transport.sendLinkProbe(to, probe);
  }

  #apply({ readsFailed, readsReady }: RaftEffects, turn: Turn): void {
    const { now, state, clientService, applier, lifeCycle, transport } = this.#components;
    const { definition, timerProposer, rejection, limitMonitor } = this.#components;
    const { divergenceCheck, settings } = this.#components;
    const isFlooded = turn.isFlooded && state.role.kind === "leader" && lifeCycle.isRunning;
    this.#floodedTurns = isFlooded ? (this.#floodedTurns + 1) % floodedTurnsMax : 0;
    const isDeferred = this.#floodedTurns > 0 || this.#canDeferApply(turn);
    if (readsFailed.length > 0) clientService.failReads(readsFailed);
    if (readsReady.length > 0) clientService.onReadsConfirmed(readsReady);
    this.#components.replyHold.advance(now);
    this.#applyEntries(isDeferred);
    const { applied, machine } = applier;
    if (!applier.isLoading)
      transport.responseTrailer = definition.responseTrailer?.(machine) ?? null;
    if (!timerProposer.holdsReads) clientService.queueConfirmedReads(now);
    if (this.#floodedTurns === 0) clientService.answerQueuedReads(now);
    rejection.sendDue();
    this.#broadcastHash(applied, machine);
    limitMonitor.advance(now);
    state.log.packApplied(applied);
    if (applier.isSettled) this.#components.service?.serve(now);
    const { divergence } = divergenceCheck;
    if (divergence !== null) lifeCycle.fail(storeDivergedError(settings.me, divergence));
  }

  /**
   * Returns true if applying committed entries can be put off until a later replica turn.
   *
   * For an entry to be committed, followers must fsync the entry but need not apply it. A follower
   * therefore writes and acknowledges entries first. The follower applies the entries in the next
   * turn that has no inputs, or after `deferredTurnsMax` turns at the latest. In contrast, the
   * leader does not defer entries, because clients are waiting for the results.
   */
  #canDeferApply({ hasInput }: Turn): boolean {
    const { state, applier } = this.#components;
    if (state.role.kind === "leader" || this.#deferredTurns >= deferredTurnsMax) return false;
    if (state.commitIndex - applier.applied < deferredEntriesMin) return false;
    return hasInput;
  }

  #applyEntries(isDeferred: boolean): void {
    const { now, state, clientService, applier, lifeCycle, settings, snapshots } = this.#components;
    const { heldAppends } = this.#components;
    const appliedBefore = applier.applied;
    const shouldApply = !isDeferred && appliedBefore < state.commitIndex;
    if (shouldApply && !applier.applyCommitted(state, clientService)) {
      const at = { index: indexAfter(applier.applied), level: applier.level };
      lifeCycle.fail(unknownCommandError(settings.me, at));
    }
    const { applied } = applier;
    const isBehind = applied < state.commitIndex;
    if (isBehind && applied > appliedBefore)
      snapshots.onBurst(now, clientService.admission.writeCount);
    if (!isDeferred && (isBehind || this.#deferredTurns > 0)) heldAppends.measure();
    this.#deferredTurns = isBehind ? this.#deferredTurns + 1 : 0;
  }

  /**
   * On the leader, periodically sends the store's hash to the followers so that they can detect if
   * their own stores have diverged.
   */
  #broadcastHash(applied: LogIndex, machine: Machine): void {
    const { now, state, applier, divergenceCheck, transport } = this.#components;
    const { role } = state;
    if (role.kind !== "leader" || !applier.isSettled) return;
    const hash = divergenceCheck.nextHash(now, applied, machine.hash);
    if (hash === null) return;
    for (const to of role.followers.keys()) transport.sendStoreHash(to, hash);
  }

  #endTurn(): ReplicaEffects {
    const { now, state, transport, persister, recorder, applier, clientService } = this.#components;
    const { idle, heldAppends } = this.#components;
    const canReclaim = this.#reclaim();
    const datagrams = transport.drainDatagrams(now);
    const disk = persister.drainDiskEffects(now);
    const events = this.#components.events.splice(0);
    recorder.onTurn(now, state, applier.applied, events);
    const isServing =
      clientService.isWaiting || (this.#components.service?.ageMsMax ?? null) !== null;
    idle.endTurn(now, isServing);
    const canApply = this.#deferredTurns > 0 && !applier.isLoading;
    const hasWork = canApply || heldAppends.canRelease || clientService.hasWork;
    const wakeAt = hasWork ? now : this.#wakeAt(canReclaim);
    return { datagrams, disk, events, wakeAt, hasWork, stop: null };
  }

  /** Frees a little of the state machine's unused memory. Returns true if more can be freed. */
  #reclaim(): boolean {
    const { pacing } = this.#components.applier.machine;
    if (pacing?.canReclaim() !== true) return false;
    pacing.reclaim();
    return pacing.canReclaim();
  }

  /**
   * Returns the earliest deadline of Raft and the components. Heartbeats would usually hide a
   * missing one, so tests/unit/replica/deadlines.test.ts checks that every component's method whose
   * name ends in "Deadline" counts here.
   */
  #wakeAt(canReclaim: boolean): Millis {
    const { now, state, applier, idle, preconditions, lifeCycle, persister } = this.#components;
    const { settings, leaderMonitor, plannedStop, transport, identityHandshake } = this.#components;
    const { linkMonitor, limitMonitor, snapshots, timerProposer } = this.#components;
    const { isAsleep } = idle;
    const isLeader = state.role.kind === "leader";
    if (isLeader && preconditions.some((fact) => fact.needsTurn)) return now;
    if (this.#components.levels.needsTurn) return now;
    if (canReclaim) return addMs(now, reclaimMs);
    // Raft receives no ticks while the disk is stalled, so Raft's next deadline may be in the past.
    // The replica ignores that deadline during a stall. Instead, the replica wakes up once per
    // heartbeat interval and when the pending fsync completes.
    const raft =
      lifeCycle.obstacles.length > 0 || persister.isStalled(now)
        ? addMs(now, settings.timing.heartbeatMs)
        : isAsleep
          ? noDeadline
          : nextDeadline(state);
    const probeSlackMs = state.settings.idles === true ? periodicSlackMs : 0;
    return Math.min(
      raft,
      lifeCycle.isRunning ? leaderMonitor.nextDeadline() : noDeadline,
      lifeCycle.isRunning ? plannedStop.nextDeadline(now) : noDeadline,
      transport.nextDeadline(),
      identityHandshake.nextDeadline(),
      isAsleep ? noDeadline : linkMonitor.nextDeadline() + probeSlackMs,
      limitMonitor.nextDeadline(),
      persister.nextDeadline(),
      snapshots.nextDeadline(now),
      (applier.isSettled ? this.#components.service?.nextDeadline() : undefined) ?? noDeadline,
      timerProposer.nextDeadline(),
      this.#components.clientService.nextDeadline(),
      this.#components.replyHold.nextDeadline(),
    ) as Millis;
  }

  get state(): RaftState {
    return this.#components.state;
  }

  get counters(): Counters {
    return this.#components.counters;
  }

  get applier(): Applier<Machine> {
    return this.#components.applier;
  }

  get persister(): Persister {
    return this.#components.persister;
  }

  get snapshots(): SnapshotManager {
    return this.#components.snapshots;
  }

  get clientService(): ClientService {
    return this.#components.clientService;
  }

  get adminHandler(): AdminHandler {
    return this.#components.adminHandler;
  }

  get repairServer(): RepairServer {
    return this.#components.repairServer;
  }

  get backupServer(): BackupServer {
    return this.#components.backupServer;
  }

  get applied(): LogIndex {
    return this.#components.applier.applied;
  }

  /**
   * True if the server can keep running while its disk is full. False in a single-node cluster,
   * where a full disk shuts the server down with an explanatory error.
   */
  get canWaitForDisk(): boolean {
    return this.#components.otherMembers().length > 0;
  }

  levelInLog(): FeatureLevel {
    return this.#components.levels.levelInLog();
  }

  /**
   * True if the server can stop without making the others wait for an election timeout. See the
   * "hand-over" input.
   */
  get hasHandedOver(): boolean {
    return this.#components.plannedStop.hasHandedOver;
  }

  /**
   * True if this server is the only node in the cluster and is idle. It then stops waking up
   * periodically, and sleeps until the next input arrives.
   */
  get isAsleep(): boolean {
    return this.#components.idle.isAsleep;
  }

  /**
   * The leader that has rejected this server's data folder, or null. A rejected server serves no
   * clients. The caller must record the rejection on disk (storage/rejection-mark.ts).
   */
  get rejectedBy(): NodeId | null {
    return this.#components.rejection.rejectedBy;
  }

  /** True if this server started its cluster alone, and the membership has never changed. */
  get isFounderAlone(): boolean {
    return this.#components.isFounderAlone;
  }

  /** The cluster ID. */
  get cluster(): number {
    return this.#components.settings.cluster;
  }

  /** The state machine as of the last applied entry. Callers must not modify it. */
  get machine(): Machine {
    return this.#components.applier.machine;
  }

  /** Returns the address and incarnation of a member, which may be this server. */
  memberInfo(node: NodeId): MemberInfo | null {
    return this.#components.transport.memberInfo(node);
  }

  isAddressOf(node: NodeId, address: Address): boolean {
    return this.#components.transport.peers.addresses.isAddressOf(node, address);
  }

  /** See `StatusReporter.describe`. */
  describe(options = { showsUsers: true }): string {
    return this.#status.describe(options);
  }

  /** See `StatusReporter.activity`. */
  activity(request: ActivityRequest, showsUsers = true): NodeActivity {
    return this.#status.activity(request, showsUsers);
  }
}
