/**
 * Repairs a corrupt journal before the server starts (see "Repair" in
 * docs/internals/file-format.md). The repairing replica fetches missing entries from the other
 * members and answers their repair requests. It does not participate in Raft, so it never votes,
 * acknowledges entries or starts an election.
 *
 * Like the regular replica, the repairing replica is deterministic and synchronous. It takes
 * datagrams and the time as input and returns effects. The repair is complete when
 * `repairedJournal` is not null. The caller then writes that journal and starts the regular
 * replica.
 */

import type { Address } from "../../base/address.ts";
import { must, unreachable } from "../../base/assert.ts";
import type { OperatorError } from "../../base/error.ts";
import {
  addMs,
  type Millis,
  minTime,
  type NodeId,
  noDeadline,
  noIndex,
  noTerm,
} from "../../base/ids.ts";
import type { NodeEvent } from "../../base/node-event.ts";
import { latestLevel } from "../../machine/feature-level.ts";
import type { Restore } from "../../machine/state-machine.ts";
import type {
  RepairAnswer,
  RepairQuery,
  RepairResponse,
  RepairUnavailableReason,
} from "../../protocol/peer-messages.ts";
import type { SnapshotId } from "../../raft/types.ts";
import type { RepairedJournal } from "../../storage/install-repaired.ts";
import {
  type FetchedSnapshot,
  needsSnapshot,
  planRepairedJournal,
  type SalvagedJournal,
} from "../../storage/salvage.ts";
import { snapshotIdsEqual } from "../../storage/snapshot.ts";
import { activityWithoutRaft } from "../activity-recorder.ts";
import { Counters } from "../counters.ts";
import { describeRepair, formatRepairSummary } from "../describe.ts";
import { diskFailedError, releaseTooOldError, repairFailedError } from "../errors.ts";
import { type ReplicaEffects, type ReplicaInput, stopEffects } from "../inputs-and-effects.ts";
import type { MachineDefinition } from "../machine-definition.ts";
import { SnapshotReceiver } from "../snapshots/receiver.ts";
import { ChunkReader, defaultSnapshotSettings, snapshotFile } from "../snapshots/snapshot-file.ts";
import {
  type IncomingMessage,
  ReplicaTransport,
  type ReplicaTransportSettings,
} from "../transport.ts";
import { RepairServer } from "./server.ts";

export const repairTiming = {
  /** Interval at which unanswered requests are retried. */
  retryMs: 200,
  /**
   * The repair gives up once every peer has reported this many times that it cannot supply the
   * missing data.
   */
  unavailableAnswersMin: 3,
  /**
   * How long the server keeps answering other servers' repair requests after its own repair has
   * failed, because they may need its entries.
   */
  serveAfterFailureMs: 3000,
  /** Maximum number of consecutive retries for one snapshot chunk. */
  chunkRetriesMax: 25,
  /** Interval at which repair progress is logged. */
  progressLogMs: 10_000,
} as const;

type SnapshotFetch = {
  readonly from: NodeId;
  /**
   * Identifies this snapshot fetch. It is sent with each request, so that responses to other
   * fetches can be ignored.
   */
  readonly round: number;
  readonly receiver: SnapshotReceiver;
  readonly chunks: readonly Uint8Array[];
  /** Number of consecutive retries for the current chunk. */
  retries: number;
};

export class RepairingReplica {
  readonly counters = new Counters();
  readonly #settings: ReplicaTransportSettings;
  readonly #restore: Restore<unknown>;
  readonly #salvage: SalvagedJournal;
  readonly #openError: OperatorError;
  readonly #transport: ReplicaTransport;
  readonly #repairServer: RepairServer;
  readonly #chunkReader = new ChunkReader(() => this.#nextOperationId());
  readonly #peers: Map<NodeId, number>;
  readonly #startedAt: Millis;
  #now: Millis;
  #operationId = 0;
  /**
   * Request round, incremented whenever the repair makes progress. Responses from earlier rounds
   * are ignored.
   */
  #round = 1;
  #retryAt: Millis;
  #progressLogAt: Millis;
  /**
   * The peers that do not have the data requested in this round. For each peer, the map stores the
   * peer's reason and the number of times that the peer has reported the data as unavailable.
   */
  #unavailable = new Map<
    NodeId,
    { readonly reason: RepairUnavailableReason; readonly times: number }
  >();
  #hasProgress = true;
  fetch: SnapshotFetch | null = null;
  #fetched: FetchedSnapshot | null = null;
  /** Number of entries received from each peer. */
  readonly #sources = new Map<NodeId, number>();
  #failAt: Millis = noDeadline;
  #failure: OperatorError | null = null;
  readonly #events: NodeEvent[] = [];

  constructor(options: {
    readonly settings: ReplicaTransportSettings;
    readonly definition: Pick<MachineDefinition, "codec" | "restore">;
    readonly salvage: SalvagedJournal;
    readonly openError: OperatorError;
    readonly now: Millis;
  }) {
    const { settings, salvage, openError, now } = options;
    this.#settings = settings;
    this.#restore = options.definition.restore;
    this.#salvage = salvage;
    this.#openError = openError;
    this.#startedAt = now;
    this.#now = now;
    this.#retryAt = now;
    this.#progressLogAt = now;
    this.#peers = new Map(salvage.state.peers);
    this.#transport = new ReplicaTransport({
      settings,
      codec: options.definition.codec,
      incarnations: this.#peers,
      configuration: salvage.state.configuration,
      servesClients: false,
      counters: this.counters,
      report: (event) => this.#events.push(event),
    });
    const { identity, snapshot, log } = salvage;
    const currentSnapshot =
      snapshot === null ? null : snapshotFile(identity.node, snapshot.id, snapshot.metadata);
    this.#repairServer = new RepairServer({
      transport: this.#transport,
      source: () => log,
      currentSnapshot: () => currentSnapshot,
      chunkBytes: defaultSnapshotSettings.chunkBytes,
      now: () => this.#now,
      chunkReader: this.#chunkReader,
      counters: this.counters,
    });
  }

  /** The repaired journal to write, or null if data is still missing or the repair has failed. */
  get repairedJournal(): RepairedJournal | null {
    if (this.#failure !== null || !this.#isDone) return null;
    const fetched = this.#fetched;
    return planRepairedJournal(this.#salvage, { peers: this.#peers, fetched });
  }

  describe(): string {
    const addresses = this.#transport.peers.memberAddresses();
    return describeRepair(this.#salvage, this.counters, { addresses, software: this.#settings });
  }

  /**
   * Returns a log message that describes the damage, and how many entries were fetched from each
   * peer.
   */
  summary(): string {
    return formatRepairSummary(this.#salvage, { sources: this.#sources, fetched: this.#fetched });
  }

  handle(now: Millis, inputs: readonly ReplicaInput[]): ReplicaEffects {
    if (now > this.#now) this.#now = now;
    for (const input of inputs) this.#processInput(input);
    if (!this.#isDone) this.#onTick();
    const events = this.#events.splice(0);
    if (this.#failure !== null) return stopEffects(this.#failure, events);
    const datagrams = this.#transport.drainDatagrams(this.#now);
    const disk = this.#chunkReader.drainDiskEffects();
    const wakeAt = minTime(this.#transport.nextDeadline(), this.#retryAt);
    return { datagrams, disk, events, wakeAt, stop: null };
  }

  #processInput(input: ReplicaInput): void {
    switch (input.kind) {
      case "datagram":
        for (const message of this.#transport.receive(this.#now, input.datagram)) {
          this.#onMessage(input.datagram.from, message);
        }
        return;
      case "read-done":
        return this.#chunkReader.onRead(input.operationId, input.bytes);
      case "disk-failed":
        this.#failure = diskFailedError(input.error);
        return;
      case "synced":
      case "tick":
      case "disk-room":
      case "transfer-leadership":
      case "port-refused":
      case "flooded":
      case "snapshot-before-stop":
      case "snapshot-needed":
      case "hand-over":
      case "raise-level":
      case "prepare-stop":
        return;
      default:
        return unreachable(input);
    }
  }

  /**
   * Handles the few message kinds that matter during a repair. Raft messages and other client
   * requests are ignored.
   */
  #onMessage(from: Address, message: IncomingMessage): void {
    switch (message.kind) {
      case "new-peer":
        this.#peers.set(message.peer, message.incarnation);
        return;
      case "repair-request":
        return this.#repairServer.onRequest(message.from, message.request);
      case "repair-response":
        return this.onResponse(message.from, message.response);
      case "status-request":
        return this.#transport.sendStatus({ to: from, id: message.id, text: this.describe() });
      case "activity-request": {
        const server = { startedAt: this.#startedAt, now: this.#now, status: this.describe() };
        return this.#transport.sendActivity(from, activityWithoutRaft(message.request, server));
      }
      default:
        this.counters.add("ignored-while-repairing");
    }
  }

  /** Builds the request for the first gap in the log. Returns null if no entries are missing. */
  #missingEntriesRequest(): Extract<RepairQuery, { readonly kind: "entries" }> | null {
    const { log } = this.#salvage;
    if (this.#isBaseLost()) {
      const { index: from, term } = log.last;
      const previous = { index: noIndex, term: noTerm };
      return { kind: "entries", previous, to: noIndex, knownEntries: [{ from, to: from, term }] };
    }
    const { gap } = log;
    if (gap === null) return null;
    const { previous, to } = gap;
    return { kind: "entries", previous, to, knownEntries: log.knownEntries };
  }

  get #isDone(): boolean {
    return !this.#isBaseLost() && this.#salvage.log.gap === null;
  }

  #isBaseLost(): boolean {
    const fetched = this.#fetched;
    return needsSnapshot({ log: this.#salvage.log, snapshot: fetched ?? this.#salvage.snapshot });
  }

  // Handling responses.

  onResponse(from: NodeId, response: RepairResponse): void {
    const { round, availableSnapshot, answer } = response;
    if (
      answer.kind === "snapshot-chunk" ||
      (answer.kind === "unavailable" && answer.reason === "other-snapshot")
    ) {
      return this.#onChunk(from, response, answer);
    }
    if (round !== this.#round || this.#isDone) return;
    if (!this.#isBaseLost() && this.#applyAnswer(from, answer)) return this.#onProgress(from);
    const reason = answer.kind === "unavailable" ? answer.reason : "lagging";
    this.#unavailable.set(from, { reason, times: (this.#unavailable.get(from)?.times ?? 0) + 1 });
    if (availableSnapshot === null || this.fetch !== null || this.#hasProgress) return;
    const needed = this.#isBaseLost() ? noIndex : (this.#salvage.log.gap?.from ?? noIndex);
    if (availableSnapshot.last.index < needed) return;
    this.fetch = this.#startFetch(from, availableSnapshot);
    // If the repair was scheduled to fail because no peer has the missing entries in its log,
    // cancel that failure. The snapshot may cover those entries.
    this.#failAt = noDeadline;
    this.#requestChunk();
  }

  #startFetch(from: NodeId, id: SnapshotId): SnapshotFetch {
    const { cluster } = this.#salvage.identity;
    const chunks: Uint8Array[] = [];
    const append = (chunk: Uint8Array) => chunks.push(chunk);
    const receiver = new SnapshotReceiver({ id, cluster, restore: this.#restore, append });
    return { from, round: this.#nextOperationId(), receiver, chunks, retries: 0 };
  }

  #applyAnswer(from: NodeId, answer: RepairAnswer): boolean {
    const { log } = this.#salvage;
    const { gap } = log;
    if (gap === null) return false;
    switch (answer.kind) {
      case "entries":
        if (!log.fillGap(gap, answer.entries)) return this.#countInvalidAnswer();
        this.#sources.set(from, (this.#sources.get(from) ?? 0) + answer.entries.length);
        return true;
      case "conflict":
        // Ignore a reported conflict at an index that this server has already committed. Committed
        // entries never conflict, so either our log or the peer's log must be wrong. However, we
        // cannot tell which log to trust.
        if (
          answer.committedEntry.index <= log.commitIndex ||
          answer.committedEntry.index < gap.from
        )
          return this.#countInvalidAnswer();
        log.truncateConflict(answer.committedEntry);
        return true;
      case "diverged":
        if (gap.previous.index !== log.base.index || log.base.index === 0)
          return this.#countInvalidAnswer();
        log.truncateToBase();
        return true;
      case "unavailable":
      case "snapshot-chunk":
        return false;
      default:
        return unreachable(answer);
    }
  }

  #countInvalidAnswer(): false {
    this.counters.add("repair-answers-invalid");
    return false;
  }

  #onProgress(from: NodeId): void {
    this.counters.add("repair-answers");
    this.#round += 1;
    this.#unavailable = new Map();
    this.#hasProgress = true;
    this.#failAt = noDeadline;
    this.#requestMissingEntries(from);
  }

  /**
   * Handles a response to a snapshot chunk request. Chunk requests use their own round numbers, so
   * `round` is compared with the fetch's round and not with `#round`.
   */
  #onChunk(
    from: NodeId,
    { round, availableSnapshot }: RepairResponse,
    answer: Extract<RepairAnswer, { readonly kind: "snapshot-chunk" | "unavailable" }>,
  ): void {
    const { fetch } = this;
    if (fetch === null || fetch.from !== from || fetch.round !== round) return;
    if (answer.kind === "unavailable") {
      this.fetch = null;
      return;
    }
    const { receiver, chunks } = fetch;
    const { id } = receiver;
    if (availableSnapshot === null || !snapshotIdsEqual(availableSnapshot, id)) return;
    const result = receiver.addChunk(answer);
    if (result === "unexpected-offset") return;
    fetch.retries = 0;
    if (result === "accepted") return this.#requestChunk();
    this.fetch = null;
    if (result === "too-new") {
      const { me, supportedLevel = latestLevel } = this.#settings;
      this.#failure = releaseTooOldError(me, { level: null, supportedLevel });
      return;
    }
    if (result === "invalid") {
      this.#countInvalidAnswer();
      return;
    }
    const { id: storedId, metadata } = must(receiver.content, "the snapshot is complete");
    this.#fetched = { id: storedId, metadata, bytes: chunks };
    this.#salvage.log.rebaseOnSnapshot(metadata.last);
    this.counters.add("repair-snapshots");
    this.#onProgress(from);
  }

  // Sending requests.

  #onTick(): void {
    if (this.#now >= this.#failAt) this.#failure ??= this.#repairFailure();
    if (this.#now < this.#retryAt) return;
    this.#retryAt = addMs(this.#now, repairTiming.retryMs);
    for (const to of this.#salvage.otherMembers) this.#requestMissingEntries(to);
    this.#hasProgress = false;
    this.#retryChunk();
    this.#failIfUnavailable();
    this.#logProgress();
  }

  #requestMissingEntries(to: NodeId): void {
    const request = this.#missingEntriesRequest();
    if (request !== null) this.#transport.sendRepairRequest(to, { round: this.#round, ...request });
  }

  #retryChunk(): void {
    const { fetch } = this;
    if (fetch === null) return;
    fetch.retries += 1;
    if (fetch.retries > repairTiming.chunkRetriesMax) this.fetch = null;
    else this.#requestChunk();
  }

  #requestChunk(): void {
    const { fetch } = this;
    if (fetch === null) return;
    const { from, round, receiver } = fetch;
    const { id: snapshot, receivedBytes: offset } = receiver;
    this.#transport.sendRepairRequest(from, { kind: "snapshot-chunk", round, snapshot, offset });
  }

  /**
   * Schedules the repair to fail once every peer has repeatedly reported that it does not have the
   * missing data. If a peer has not responded yet, it might still have the data, so the repair
   * keeps waiting.
   */
  #failIfUnavailable(): void {
    const { otherMembers } = this.#salvage;
    const unavailableEverywhere = otherMembers.every(
      (id) => (this.#unavailable.get(id)?.times ?? 0) >= repairTiming.unavailableAnswersMin,
    );
    if (!unavailableEverywhere || this.fetch !== null || this.#failAt !== noDeadline) return;
    this.counters.add("repairs-failed");
    this.#failAt = addMs(this.#now, repairTiming.serveAfterFailureMs);
  }

  #repairFailure(): OperatorError {
    const unavailable = this.#unavailable;
    const reasons = new Map([...unavailable].map(([id, { reason }]) => [id, reason]));
    return repairFailedError(this.#openError, { salvage: this.#salvage, reasons });
  }

  #logProgress(): void {
    if (this.#now < this.#progressLogAt) return;
    this.#progressLogAt = addMs(this.#now, repairTiming.progressLogMs);
    const { node } = this.#salvage.identity;
    const silentPeers = this.#salvage.otherMembers
      .filter((id) => !this.#unavailable.has(id))
      .map((id) => `n${id}`);
    const { missingCount } = this.#salvage.log;
    const progress = `n${node} is repairing its journal; missing entries: ${missingCount}`;
    const waits = silentPeers.length === 0 ? "" : `; waiting for ${silentPeers.join(", ")}`;
    this.#events.push({ code: "repair-progress", text: `${progress}${waits}` });
  }

  #nextOperationId(): number {
    this.#operationId += 1;
    return this.#operationId;
  }
}
