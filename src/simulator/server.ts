/**
 * A simulated server, which runs the real replica and journal on a simulated disk, network and
 * clock. At any time it can lose power, be killed, or be paused while its inbox fills up. It
 * restarts from whatever survived on its disk.
 */

import { type Address, addressesEqual } from "../base/address.ts";
import { assert, must } from "../base/assert.ts";
import { OperatorError } from "../base/error.ts";
import { addMs, type FeatureLevel, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import type { Network } from "../base/network.ts";
import type { NodeEvent } from "../base/node-event.ts";
import { type Random, seededRandom } from "../base/random.ts";
import { firstLevel, latestLevel } from "../machine/feature-level.ts";
import type { Capacity } from "../machine/quota.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import type { StoreLimits } from "../operations/command.ts";
import { chooseStoreId } from "../operations/revision-jump.ts";
import type { DatagramToSend } from "../protocol/datagram.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { type DropReason, SecureChannels } from "../protocol/secure-channels.ts";
import { type StreamTo, unusedStreams } from "../protocol/stream/status.ts";
import { step } from "../raft/raft.ts";
import type { Configuration } from "../raft/types.ts";
import { replayOptions } from "../replica/applier.ts";
import { drainTiming, startDrain } from "../replica/failover/drain.ts";
import type { ReplicaInput } from "../replica/inputs-and-effects.ts";
import type { MachineDefinition } from "../replica/machine-definition.ts";
import type { AddressSettings } from "../replica/peer-addresses.ts";
import { RepairingReplica } from "../replica/repair/repairing-replica.ts";
import { Replica } from "../replica/replica.ts";
import type { ReplicaSettings } from "../replica/settings.ts";
import { defaultSnapshotSettings } from "../replica/snapshots/snapshot-file.ts";
import { checkNotCopied, recordLocation } from "../storage/copy-detection.ts";
import { type DiskEffect, DiskError } from "../storage/disk.ts";
import { DiskQueue } from "../storage/disk-queue.ts";
import { withOpenErrors } from "../storage/errors.ts";
import { installRepairedJournal, type RepairedJournal } from "../storage/install-repaired.ts";
import type { Journal } from "../storage/journal.ts";
import { LocationRecorder, locationOperationId } from "../storage/location-recorder.ts";
import { openJournal, type RecoveredJournal } from "../storage/open-journal.ts";
import { readRejectionMark, rejectedError, writeRejectionMark } from "../storage/rejection-mark.ts";
import { type OpenOrSalvageResult, openOrSalvage } from "../storage/salvage.ts";
import { StoreMachine, storeDefinition } from "../store/machine.ts";
import type { Store } from "../store/store.ts";
import { LocalClock, type SimClock } from "./clock.ts";
import { PowerCut, SimDisk } from "./disk.ts";
import { type SimNetwork, simStreams } from "./network.ts";

/** The address settings that a real node receives from its command-line flags. */
export type AddressFlags = Omit<AddressSettings, "me">;

export type SimServerSettings = Pick<
  ReplicaSettings,
  | "timing"
  | "preVote"
  | "idles"
  | "checksCatchUp"
  | "datagramBytesMax"
  | "pendingBytesMax"
  | "snapshots"
  | "packing"
  | "supportedLevel"
  | keyof AddressFlags
> & {
  readonly id: NodeId;
  readonly cluster: number;
  readonly configuration: Configuration;
  readonly segmentBytesMax: number;
  /**
   * The number of zero bytes to add each time the active journal segment is padded (see
   * `JournalOpenOptions`).
   */
  readonly extensionBytes?: number;
  /**
   * Whether the server checks and updates the location file in its data folder, as a real node
   * does. Default: false.
   */
  readonly hasLocationFile?: boolean;
  /** How long a disk sync takes, in milliseconds. */
  readonly syncMs: number;
  readonly keys: RoleKeys;
  /** What the server does if its journal is damaged. Default: refuse to start. */
  readonly damagedJournalPolicy?: "repair" | "refuse";
  /** The state machine to run. Default: the key-value store, with the limits below. */
  readonly definition?: MachineDefinition;
  readonly storeLimits: StoreLimits;
  /** Overrides for `storeLimits` that apply at feature level 2 and above. */
  readonly raisedLimits?: Partial<StoreLimits>;
  /**
   * Number of keys that the store processes in one slice of a large command (see `StoreOptions`).
   */
  readonly sliceKeys?: number | undefined;
  /** Multiplies the store's work estimates (see `StoreOptions`). */
  readonly workScale?: number | undefined;
};

export const limitsOf =
  ({ storeLimits, raisedLimits }: Pick<SimServerSettings, "storeLimits" | "raisedLimits">) =>
  (level: FeatureLevel): StoreLimits =>
    level === firstLevel ? storeLimits : { ...storeLimits, ...raisedLimits };

/**
 * Returns a replica's key-value store, which callers must not modify. Throws if the replica runs a
 * different state machine.
 */
export function storeOf({ machine }: Replica): Store {
  assert(machine instanceof StoreMachine, "the replica runs the store");
  return machine.store;
}

const shutdownTiming = {
  transferMs: 1500,
  snapshotMs: 2000,
  lastSyncMs: 1000,
  pollMs: 10,
} as const;

/** A datagram as delivered by the network. The server decrypts it in its next step. */
type EncryptedDatagram = {
  readonly kind: "encrypted-datagram";
  readonly from: Address;
  readonly bytes: Uint8Array;
};

/**
 * The points within a step at which the power can be cut: after the replica has computed its
 * effects, after its datagrams are sent, or after its disk operations are performed.
 */
export type CrashPoint = "after-step" | "after-send" | "after-write";

/** Callbacks for checkers and fault injection. */
type SimServerHooks = {
  /** Called before and after the replica handles a batch of inputs. */
  readonly beforeStep?: (inputs: readonly ReplicaInput[]) => void;
  readonly afterStep?: () => void;
  /** Called before the datagrams of a step are sent. */
  readonly onSend?: (datagrams: readonly DatagramToSend[]) => void;
  /** Called before the replica removes a file. */
  readonly beforeRemove?: (file: string) => void;
  /** Called before the running server reads a file. */
  readonly beforeRead?: (file: string) => void;
  /** Like `onSend`, but called while the server is repairing its journal. */
  readonly onRepairSend?: (datagrams: readonly DatagramToSend[]) => void;
  /** Called after the datagrams of a step are sent and its disk operations are performed. */
  readonly afterEffects?: () => void;
  readonly onNodeEvent?: (event: NodeEvent) => void;
  /** Called just before a power cut, while the disk still contains the unsynced data. */
  readonly beforeCrash?: () => void;
  /** Called once the journal has been repaired and the replica has started. */
  readonly onRepaired?: (recovered: RecoveredJournal) => void;
  /** Called when the server has stopped because of an error. */
  readonly onStop?: (failure: OperatorError) => void;
};

/**
 * The server's running process: either a replica, or a repairer that runs until the journal has
 * been repaired.
 */
type RunningProcess = { readonly network: Network; readonly channels: SecureChannels } & (
  | { readonly kind: "replica"; readonly replica: Replica; readonly journal: Journal }
  | { readonly kind: "repairer"; readonly repairer: RepairingReplica }
);

export class SimServer {
  readonly definition: MachineDefinition;
  readonly disk: SimDisk;
  readonly localClock: LocalClock;
  readonly events: NodeEvent[] = [];
  failure: OperatorError | null = null;
  /** The registered hooks, which are called in array order. */
  readonly hooks: SimServerHooks[] = [];
  /**
   * The function that runs a Raft step. Tests may replace it with a wrapper, which must call
   * `step`.
   */
  runRaftStep = step;
  shouldCrashAt: (crashPoint: CrashPoint) => boolean = () => false;
  /** Returns how long the sync that is about to start will take. */
  nextSyncMs = (): number => this.#settings.syncMs;
  /** Maximum inbox length. Further datagrams are dropped, as if the socket buffer were full. */
  inboxMax: number = Number.POSITIVE_INFINITY;
  overflowed = 0;
  /** The maximum store size that this server can hold, or null if there is no limit. */
  capacity: Capacity | null = null;
  /** Returns the free disk space beyond the server's budgets. */
  spareDiskBytes = (): number => Number.POSITIVE_INFINITY;
  /** The client URLs that the server will advertise after its next start. */
  clientUrls: readonly string[] = [];
  isPaused = false;
  /** How far this machine's wall clock is ahead of the true time, in milliseconds. */
  skewMs = 0;
  readonly unixMs = (): number => this.#clock.unixMs() + this.skewMs;
  /** The disk queue of the running process. */
  #diskQueue: DiskQueue | null = null;
  #locationRecorder: LocationRecorder | null = null;
  #settings: SimServerSettings;
  readonly #clock: SimClock;
  readonly #network: SimNetwork;
  readonly #random: Random;
  #running: RunningProcess | null = null;
  #startCount = 0;
  #inbox: (ReplicaInput | EncryptedDatagram)[] = [];
  #isStepScheduled = false;
  #cancelAlarm: () => void = () => {};
  /** The timer that drives the streams. It fires without waking the replica. */
  #streamAlarm: { readonly at: Millis; readonly cancel: () => void } | null = null;

  constructor(parts: {
    settings: SimServerSettings;
    clock: SimClock;
    network: SimNetwork;
    random: Random;
  }) {
    this.#settings = parts.settings;
    this.definition =
      parts.settings.definition ??
      storeDefinition({
        limitsAt: limitsOf(parts.settings),
        sliceKeys: parts.settings.sliceKeys,
        workScale: parts.settings.workScale,
        capacity: () => this.capacity,
        chooseId: () => chooseStoreId(this.#random, this.unixMs()),
        clientUrls: () => this.clientUrls,
        unixMs: this.unixMs,
      });
    this.#clock = parts.clock;
    this.#network = parts.network;
    this.#random = parts.random;
    this.localClock = new LocalClock(parts.clock);
    const folder = `n${parts.settings.id}`;
    this.disk = new SimDisk({
      folder,
      onSyncStarted: (operationId) => this.#onSyncStarted(operationId),
    });
  }

  get id(): NodeId {
    return this.#settings.id;
  }

  get isRunning(): boolean {
    return this.#running !== null;
  }

  get replica(): Replica | null {
    return this.#running?.kind === "replica" ? this.#running.replica : null;
  }

  get repairer(): RepairingReplica | null {
    return this.#running?.kind === "repairer" ? this.#running.repairer : null;
  }

  /**
   * Sets the address flags that the server will use the next time it starts. The flags include the
   * server's own address.
   */
  changeAddresses(flags: AddressFlags): void {
    this.#settings = { ...this.#settings, ...flags };
  }

  /** Sets the cluster that the server creates or joins the next time it starts on an empty disk. */
  changeCluster(flags: Pick<SimServerSettings, "cluster" | "configuration">): void {
    this.#settings = { ...this.#settings, ...flags };
  }

  get supportedLevel(): FeatureLevel {
    return this.#settings.supportedLevel ?? latestLevel;
  }

  /**
   * Simulates upgrading or downgrading a stopped server to a release that supports feature levels
   * up to `supportedLevel`.
   */
  changeRelease(supportedLevel: FeatureLevel): void {
    assert(this.#running === null, "the release of a running server cannot change");
    this.#settings = { ...this.#settings, supportedLevel };
  }

  /**
   * Starts the server from its disk. Returns null if the journal must be repaired first. Throws if
   * a real node would refuse to start.
   */
  start(): RecoveredJournal | null {
    assert(this.#running === null, "a running server cannot be started");
    const opening = this.#open();
    const { identity } = opening.kind === "opened" ? opening.recovered : opening.salvage;
    const address = must(this.#settings.addresses.get(this.id), "a server has an address");
    const network = this.#network.open(
      address,
      (from, bytes) => this.#onDatagram(from, bytes),
      (refusing) => this.push({ kind: "port-refused", address: refusing }),
    );
    this.#startCount += 1;
    this.failure = null;
    const channels = new SecureChannels({
      me: identity,
      keys: this.#settings.keys,
      // Each process gets its own random seed, so that no two processes generate the same
      // encryption keys. As in production, the keys must be unique even if the cluster is
      // recreated.
      random: seededRandom(identity.incarnation * 1024 + this.#startCount),
      transmit: (datagrams) => network.send(datagrams),
      ...simStreams(this.#network, this.#settings.datagramBytesMax),
      onDropped: (reason) => this.#countDropped(reason),
    });
    this.#running = { network, channels, ...this.createProcess(opening) };
    const rejection = this.#rejectionError();
    if (rejection !== null) {
      this.#closeProcess();
      throw rejection;
    }
    this.push({ kind: "tick" });
    return opening.kind === "opened" ? opening.recovered : null;
  }

  /** Returns the error with which a real node would stop (node/bootstrap-guard.ts), or null. */
  #rejectionError(): OperatorError | null {
    const by = this.replica?.isFounderAlone === true ? this.replica.rejectedBy : null;
    return by === null ? null : rejectedError(this.disk, { node: this.id, by });
  }

  #onRejected(by: NodeId): void {
    if (this.#running?.kind !== "replica") return;
    const { incarnation } = this.#running.journal.identity;
    this.#crashOnPowerCut(() => writeRejectionMark(this.disk, { node: this.id, incarnation, by }));
    const rejection = this.#rejectionError();
    if (rejection !== null) this.#stop(rejection);
  }

  #countDropped(reason: DropReason): void {
    const counters = this.replica?.counters ?? this.repairer?.counters;
    counters?.add(`dropped-${reason}`);
  }

  #open(): OpenOrSalvageResult<StateMachine> {
    const { disk } = this;
    const settings = this.#settings;
    const options = {
      disk,
      node: settings.id,
      cluster: settings.cluster,
      create: {
        incarnation: 1 + this.#random.below(2 ** 32),
        configuration: settings.configuration,
      },
      segmentBytesMax: settings.segmentBytesMax,
      extensionBytes: settings.extensionBytes,
      restore: this.definition.restore,
      replay: replayOptions(this.definition.create, {
        logBytesMax: settings.snapshots?.keptBytesMax ?? defaultSnapshotSettings.keptBytesMax,
        supportedLevel: settings.supportedLevel ?? latestLevel,
      }),
    };
    const { hasLocationFile = false } = settings;
    if (hasLocationFile) checkNotCopied(disk, settings.id);
    const opening: OpenOrSalvageResult<StateMachine> =
      settings.damagedJournalPolicy === "repair"
        ? openOrSalvage(options)
        : { kind: "opened", ...openJournal(options) };
    if (hasLocationFile && opening.kind === "opened") this.#startLocationRecorder(opening.journal);
    return opening;
  }

  #startLocationRecorder(journal: Journal): void {
    const { disk, id: node, localClock } = this;
    recordLocation(disk, node, journal.end);
    this.#locationRecorder = new LocationRecorder({
      disk,
      node,
      journal,
      clock: {
        now: localClock.now,
        scheduleAt: (time, callback) =>
          localClock.scheduleAt(time, () => this.#crashOnPowerCut(callback)),
      },
      warn: () => {},
    });
  }

  #crashOnPowerCut(useDisk: () => void): void {
    try {
      useDisk();
    } catch (error) {
      if (!(error instanceof PowerCut)) throw error;
      this.crash(this.#random);
    }
  }

  createProcess(opening: OpenOrSalvageResult<StateMachine>) {
    const now = this.localClock.now();
    const random = this.#random;
    const streamTo: StreamTo = (to, receiver) =>
      this.#running?.channels.streamTo(to, receiver) ?? unusedStreams.peer;
    const own = { ...this.#settings, me: this.id, streamTo };
    const { definition } = this;
    if (opening.kind === "damaged") {
      const { salvage, error: openError } = opening;
      const settings = { ...own, ...salvage.identity };
      const repairer = new RepairingReplica({
        settings,
        definition,
        salvage,
        openError,
        now,
      });
      return { kind: "repairer", repairer } as const;
    }
    const { journal, recovered } = opening;
    const mark = readRejectionMark(this.disk, this.id);
    const settings = {
      ...own,
      ...recovered.identity,
      rejectedBy: mark?.incarnation === recovered.identity.incarnation ? mark.by : undefined,
      unixMs: this.unixMs,
      spareDiskBytes: () => this.spareDiskBytes(),
      probePort: this.#network.reportsClosedPorts
        ? (address: Address) => this.#running?.network.probePort?.(address)
        : undefined,
    };
    const step = this.runRaftStep;
    const replica = new Replica({ settings, definition, journal, recovered, random, now, step });
    replica.channelUse = (at) => this.#running?.channels.limitUse(at) ?? null;
    return { kind: "replica", replica, journal } as const;
  }

  /**
   * Simulates a power cut. A random part of the unsynced data is lost, or all of it with
   * "lose-all".
   */
  crash(unsynced: Random | "lose-all"): void {
    for (const hooks of this.hooks) hooks.beforeCrash?.();
    this.#closeProcess();
    this.disk.crash(unsynced);
  }

  /** Kills the process. The machine keeps running, so no written data is lost. */
  kill(): void {
    this.#closeProcess();
    this.disk.onProcessExit();
  }

  /**
   * Shuts down gracefully, as on SIGTERM (node/stop-node.ts). A leader first transfers its
   * leadership. The server then takes a snapshot if the cost is low, and finally writes the
   * journal's trailer.
   */
  shutDown(exit = (): void => this.kill()): void {
    const running = this.#running;
    if (running?.kind !== "replica") return exit();
    const { replica, journal } = running;
    const completeWrites = (): void => {
      this.push({ kind: "prepare-stop" });
      this.#waitUntil(() => journal.hasTrailer, shutdownTiming.lastSyncMs, exit);
    };
    const takeSnapshot = (): void => {
      const { snapshots } = replica;
      if (!snapshots.hasWorkBeforeStop) return completeWrites();
      this.push({ kind: "snapshot-before-stop" });
      this.#waitUntil(() => snapshots.isReadyToStop, shutdownTiming.snapshotMs, completeWrites);
    };
    const drain = (): void => {
      const isDrained = startDrain(replica);
      if (isDrained()) return takeSnapshot();
      this.#waitUntil(isDrained, drainTiming.waitMs, takeSnapshot);
    };
    this.push({ kind: "hand-over" });
    this.#waitUntil(() => replica.hasHandedOver, shutdownTiming.transferMs, drain);
  }

  /**
   * Calls `next` once the condition is true or `waitMs` has elapsed. If the process exits first,
   * `next` is never called.
   */
  #waitUntil(isTrue: () => boolean, waitMs: number, next: () => void): void {
    const running = this.#running;
    const deadline = addMs(this.#clock.now(), waitMs);
    const check = (): void => {
      if (this.#running !== running) return;
      if (isTrue() || this.#clock.now() >= deadline) return next();
      this.#clock.after(shutdownTiming.pollMs, check);
    };
    this.#clock.after(shutdownTiming.pollMs, check);
  }

  /**
   * Pauses the server, like a stopped process or a suspended machine. Its inbox keeps filling in
   * the meantime.
   */
  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    this.isPaused = false;
    this.#resetStreamAlarm();
    this.#scheduleStep();
  }

  push(input: ReplicaInput | EncryptedDatagram): void {
    this.#inbox.push(input);
    this.#scheduleStep();
  }

  /** Applies `change` to the server's clock, and then reschedules the server's alarms. */
  changeClock(change: (time: LocalClock) => void): void {
    change(this.localClock);
    this.#resetStreamAlarm();
    if (this.#running !== null) this.push({ kind: "tick" });
  }

  /** Discards the datagrams from `sender` that the server has not read yet. */
  dropUnread(sender: Address): void {
    this.#inbox = this.#inbox.filter(
      (input) => input.kind !== "encrypted-datagram" || !addressesEqual(input.from, sender),
    );
  }

  #onDatagram(from: Address, bytes: Uint8Array): void {
    if (this.#inbox.length >= this.inboxMax) this.overflowed += 1;
    else this.push({ kind: "encrypted-datagram", from, bytes });
  }

  #closeProcess(): void {
    this.#running?.network.close();
    this.#running = null;
    this.#diskQueue = null;
    this.#locationRecorder?.stop();
    this.#locationRecorder = null;
    this.#inbox = [];
    this.#cancelAlarm();
    this.#resetStreamAlarm();
  }

  #resetStreamAlarm(): void {
    this.#streamAlarm?.cancel();
    this.#streamAlarm = null;
    this.#setStreamAlarm();
  }

  #setStreamAlarm(): void {
    const channels = this.#running?.channels;
    if (channels === undefined || channels.nextDeadline >= (this.#streamAlarm?.at ?? noDeadline))
      return;
    this.#streamAlarm?.cancel();
    const at = channels.nextDeadline;
    const cancel = this.localClock.scheduleAt(at, () => {
      if (this.isPaused) return;
      channels.send(this.localClock.now(), []);
      this.#resetStreamAlarm();
    });
    this.#streamAlarm = { at, cancel };
  }

  #onSyncStarted(operationId: number): void {
    const startCount = this.#startCount;
    const recorder = operationId === locationOperationId ? this.#locationRecorder : null;
    this.#clock.after(recorder === null ? this.nextSyncMs() : this.#settings.syncMs, () => {
      if (this.#running === null || this.#startCount !== startCount) return;
      const completed = this.disk.finishSync(operationId);
      if (recorder === null) this.push(completed);
      else this.#crashOnPowerCut(() => recorder.onSynced(completed));
    });
  }

  /**
   * Schedules a step to run after all other events for the current time, as an event loop would.
   */
  #scheduleStep(): void {
    if (this.#isStepScheduled) return;
    this.#isStepScheduled = true;
    this.#clock.defer(() => {
      this.#isStepScheduled = false;
      if (this.isPaused) return;
      this.#step();
      this.#setStreamAlarm();
    });
  }

  #step(): void {
    const running = this.#running;
    if (running === null) return;
    const isWoken = this.#inbox.length > 0;
    const inputs = this.#drainInbox(running.channels);
    // As on a real node, handshakes do not wake the replica.
    if (isWoken && inputs.length === 0) return;
    if (running.kind === "replica") this.#stepReplica(running.replica, inputs);
    else this.#stepRepairer(running.repairer, inputs);
  }

  #stepReplica(replica: Replica, inputs: readonly ReplicaInput[]): void {
    for (const hooks of this.hooks) hooks.beforeStep?.(inputs);
    const wasRejected = replica.rejectedBy !== null;
    const effects = replica.handle(this.localClock.now(), inputs);
    this.#logAll(effects.events);
    if (effects.stop !== null) return this.#stop(effects.stop);
    for (const hooks of this.hooks) hooks.afterStep?.();
    if (this.shouldCrashAt("after-step")) return this.crash(this.#random);
    for (const hooks of this.hooks) hooks.onSend?.(effects.datagrams);
    this.#running?.channels.send(this.localClock.now(), effects.datagrams);
    if (this.shouldCrashAt("after-send")) return this.crash(this.#random);
    this.#performDiskEffects(effects.disk);
    this.#locationRecorder?.onTurn();
    for (const hooks of this.hooks) hooks.afterEffects?.();
    if (this.shouldCrashAt("after-write")) return this.crash(this.#random);
    if (!wasRejected && replica.rejectedBy !== null) this.#onRejected(replica.rejectedBy);
    this.#scheduleWakeUp(effects.wakeAt);
  }

  #stepRepairer(repairer: RepairingReplica, inputs: readonly ReplicaInput[]): void {
    const effects = repairer.handle(this.localClock.now(), inputs);
    this.#logAll(effects.events);
    if (effects.stop !== null) return this.#stop(effects.stop);
    for (const hooks of this.hooks) hooks.onRepairSend?.(effects.datagrams);
    this.#running?.channels.send(this.localClock.now(), effects.datagrams);
    this.#performDiskEffects(effects.disk);
    this.#scheduleWakeUp(effects.wakeAt);
    if (repairer.repairedJournal !== null && this.isRunning)
      this.#startRepaired(repairer.summary(), repairer.repairedJournal);
  }

  #drainInbox(channels: SecureChannels): readonly ReplicaInput[] {
    const inputs: ReplicaInput[] = [];
    for (const input of this.#inbox.splice(0)) {
      if (input.kind === "encrypted-datagram") {
        for (const datagram of channels.receive(this.localClock.now(), input.from, input.bytes))
          inputs.push({ kind: "datagram", datagram });
      } else inputs.push(input);
    }
    return inputs;
  }

  /** Installs the repaired journal and starts the replica on it. */
  #startRepaired(summary: string, repairedJournal: RepairedJournal): void {
    try {
      withOpenErrors(this.disk, () => installRepairedJournal(this.disk, repairedJournal));
      const opening = this.#open();
      assert(opening.kind === "opened", "a repaired journal is complete");
      const { network, channels } = must(this.#running, "the server runs its repairer");
      this.#running = { network, channels, ...this.createProcess(opening) };
      this.#logAll([{ code: "repair-finished", text: summary }]);
      for (const hooks of this.hooks) hooks.onRepaired?.(opening.recovered);
      this.push({ kind: "tick" });
    } catch (error) {
      if (error instanceof PowerCut) return this.crash(this.#random);
      if (!(error instanceof OperatorError)) throw error;
      this.#stop(error);
    }
  }

  #logAll(events: readonly NodeEvent[]): void {
    for (const event of events) {
      this.events.push(event);
      for (const hooks of this.hooks) hooks.onNodeEvent?.(event);
    }
  }

  #stop(failure: OperatorError): void {
    this.failure = failure;
    this.kill();
    for (const hooks of this.hooks) hooks.onStop?.(failure);
  }

  #performDiskEffects(effects: readonly DiskEffect[]): void {
    try {
      this.#diskQueue ??= new DiskQueue({
        disk: this.disk,
        canWait: () => this.replica?.canWaitForDisk === true,
        report: (input) => this.push(input),
        beforeEffect: (effect) => {
          if (effect.kind === "read")
            for (const hooks of this.hooks) hooks.beforeRead?.(effect.file);
          if (effect.kind === "remove" && this.replica !== null)
            for (const hooks of this.hooks) hooks.beforeRemove?.(effect.file);
        },
      });
      this.#diskQueue.perform(this.localClock.now(), effects);
    } catch (error) {
      if (error instanceof PowerCut) return this.crash(this.#random);
      if (!(error instanceof DiskError)) throw error;
      // Injected faults never remove a running server's files, so a missing file is a bug.
      assert(error.code !== "missing", "a server accesses only existing files");
      this.push({ kind: "disk-failed", error });
    }
  }

  #scheduleWakeUp(wakeAt: Millis): void {
    this.#cancelAlarm();
    if (this.#running === null || wakeAt === noDeadline) return;
    this.#cancelAlarm = this.localClock.scheduleAt(wakeAt, () => this.push({ kind: "tick" }));
  }
}
