/**
 * Handles client requests and answers them when the log allows it. A write is answered when its entry is applied. A
 * linearizable read is answered when a heartbeat round has confirmed the leader and everything committed before the
 * read is applied (dissertation 6.4). A stale read is answered at once, with its staleness.
 */

import type { Address } from "../base/address.ts";
import { must } from "../base/assert.ts";
import type { LogIndex, Millis } from "../base/ids.ts";
import { addToIndex, entryCount } from "../base/ids.ts";
import type { ClientRequest, RequestBody, RequestOutcome } from "../protocol/client-messages.ts";
import { decodeCommand, viewPlainPut } from "../protocol/command.ts";
import { proposalRefusal, type step } from "../raft/raft.ts";
import { knownLeader, type RaftState, type ReadId } from "../raft/state.ts";
import type { Entry } from "../raft/types.ts";
import type { ReadOperation, Reply, StoreCommand } from "../store/command.ts";
import { prefetchCount } from "../store/key-table.ts";
import { levelOfCommand } from "../store/levels.ts";
import type { Counters } from "./counters.ts";
import { clusterTime } from "./lease-expirer.ts";
import type { LevelKeeper } from "./level-keeper.ts";
import {
  PendingWrites,
  type RequestOrigin,
  requestLimits,
  type WriteId,
} from "./pending-writes.ts";
import type { StateMachine } from "./state-machine.ts";
import type { ReplicaTransport } from "./transport.ts";

type BoundedRead = Extract<RequestBody, { kind: "bounded-staleness-read" }>;
type ConfirmedRead = { readonly readId: ReadId; readonly index: LogIndex };

/** `withAge`: the response reports the age (staleness) of the store, see `ageMs`. */
type PendingRead = {
  readonly origin: RequestOrigin;
  readonly operation: ReadOperation;
  readonly withAge: boolean;
};

/** Reads that share a read index request. */
type ReadBatch = {
  readonly reads: readonly PendingRead[];
  readonly startedAt: Millis;
  /** The read index; null until the leader has confirmed it. */
  index: LogIndex | null;
};

type ResponseTransport = Pick<ReplicaTransport, "addressText" | "respond">;

export class ClientService {
  readonly pendingWrites = new PendingWrites();
  readonly #state: RaftState;
  readonly #step: typeof step;
  readonly #stateMachine: StateMachine;
  readonly #transport: ResponseTransport;
  readonly #levels: Pick<LevelKeeper, "admitsCommand">;
  /** Reads that wait for the next read index request. */
  #newReads: PendingRead[] = [];
  readonly #readBatches = new Map<ReadId, ReadBatch>();
  #readCount = 0;
  #nextReadId: ReadId = 1;
  /**
   * The store contains everything that was committed before this time; null: unknown since the server started. When the
   * store reaches a read index, this field becomes the time at which that index was requested. Heartbeats give no such
   * bound, because the network can delay a heartbeat for any time. If the machine was suspended, the reported age is
   * too low, because the monotonic clock stops meanwhile.
   */
  #upToDateAt: Millis | null = null;
  /** Whether to request a read index although no read waits for it, only to advance `#upToDateAt`. */
  #refreshRequested = false;
  readonly #counters: Counters;
  /** Requests of this turn that `handleRequests` has not handled yet. */
  #received: { readonly from: Address; readonly requests: readonly ClientRequest[] }[] = [];
  /** Commands to propose, in order. Their entries follow the last entry of the log. */
  #commands: Uint8Array[] = [];
  #readBytes = 0;

  constructor(options: {
    state: RaftState;
    stateMachine: StateMachine;
    transport: ResponseTransport;
    levels: Pick<LevelKeeper, "admitsCommand">;
    counters: Counters;
    step: typeof step;
  }) {
    this.#step = options.step;
    this.#state = options.state;
    this.#stateMachine = options.stateMachine;
    this.#transport = options.transport;
    this.#levels = options.levels;
    this.#counters = options.counters;
  }

  receive(from: Address, requests: readonly ClientRequest[]): void {
    this.#received.push({ from, requests });
  }

  /** Handles the requests of all datagrams of a turn. Their writes are proposed in one Raft step. */
  handleRequests(now: Millis): void {
    for (const { from, requests } of this.#received)
      for (const request of requests) this.handleOne(now, from, request);
    this.#received = [];
    if (this.#commands.length === 0) return;
    this.#step(this.#state, now, { kind: "propose", commands: this.#commands });
    this.#commands = [];
  }

  handleOne(now: Millis, from: Address, request: ClientRequest): void {
    const origin: RequestOrigin = { from, id: request.id };
    const { body } = request;
    if (body.kind === "read" && body.consistency === "stale") {
      this.requestReadIndexIfOlder(now, this.#state.settings.timing.heartbeatMs);
      return this.answerRead(now, { origin, operation: body.operation, withAge: true });
    }
    if (body.kind === "bounded-staleness-read") return this.#handleBoundedRead(now, origin, body);
    if (this.#state.role.kind !== "leader") return this.answer(origin, this.#notLeader());
    if (body.kind === "write") return this.#proposeWrite(origin, body.command);
    this.#addRead({ origin, operation: body.operation, withAge: false });
  }

  #handleBoundedRead(
    now: Millis,
    origin: RequestOrigin,
    { operation, ageMsMax }: BoundedRead,
  ): void {
    const read = { origin, operation, withAge: true };
    const ageMs = this.ageMs(now);
    if (ageMsMax > 0 && ageMs !== null && ageMs <= ageMsMax) return this.answerRead(now, read);
    if (knownLeader(this.#state) === null) return this.answer(origin, this.#notLeader());
    this.#addRead(read);
  }

  #addRead(read: PendingRead): void {
    if (this.#readCount >= requestLimits.readsMax) return this.answer(read.origin, busy);
    this.#newReads.push(read);
    this.#readCount += 1;
  }

  /** Decodes the command before proposing it: an entry that cannot be decoded, or that needs a higher feature level, would stop every server. */
  #proposeWrite(origin: RequestOrigin, bytes: Uint8Array): void {
    const { pendingWrites } = this;
    const state = this.#state;
    const put = viewPlainPut(bytes);
    const command = put === null ? decodeCommand(bytes) : null;
    const id = put ?? writeIdOf(command);
    if (id === null) return this.answer(origin, malformed);
    const admitted = command === null ? "yes" : this.#levels.admitsCommand(levelOfCommand(command));
    if (admitted !== "yes") return this.answer(origin, admitted === "no" ? levelTooLow : busy);
    if (pendingWrites.attachRetry(origin, id, state.term)) return;
    if (proposalRefusal(state) !== null) return this.#failWrite(origin, busy);
    if (!pendingWrites.hasRoomForWrite()) return this.#failWrite(origin, busy);
    this.#commands.push(bytes);
    const index = addToIndex(state.log.lastIndex, this.#commands.length);
    const { session, sequence } = id;
    const { term } = state;
    pendingWrites.addWrite({
      origin,
      index,
      term,
      session,
      sequence,
      command,
      bytes: bytes.length,
    });
  }

  #failWrite(origin: RequestOrigin, outcome: RequestOutcome): void {
    this.#counters.add("writes-failed");
    this.answer(origin, outcome);
  }

  answer({ from, id }: RequestOrigin, outcome: RequestOutcome): void {
    this.#transport.respond(from, { id, outcome });
  }

  #notLeader(): RequestOutcome {
    const leader = knownLeader(this.#state);
    return { kind: "not-leader", leader, address: this.#transport.addressText(leader) };
  }

  get pendingReadCount(): number {
    return this.#readCount;
  }

  /** Upper bound of the staleness of the store in milliseconds; null if unknown. */
  ageMs(now: Millis): number | null {
    return this.#upToDateAt === null ? null : Math.ceil(now - this.#upToDateAt);
  }

  /** If `ageMs` is unknown or above `ageMsMax`, the next `startReads` requests a read index, which lowers `ageMs`. */
  requestReadIndexIfOlder(now: Millis, ageMsMax: number): void {
    const ageMs = this.ageMs(now);
    if (knownLeader(this.#state) !== null && (ageMs === null || ageMs > ageMsMax))
      this.#refreshRequested = true;
  }

  /** Starts one read index request for all linearizable reads that have arrived since the last call. */
  startReads(now: Millis): void {
    const isRefreshDue = this.#refreshRequested && this.#readBatches.size === 0;
    this.#refreshRequested = false;
    if (this.#newReads.length === 0 && !isRefreshDue) return;
    const readId = this.#nextReadId;
    this.#nextReadId += 1;
    this.#readBatches.set(readId, { reads: this.#newReads, startedAt: now, index: null });
    this.#newReads = [];
    this.#step(this.#state, now, { kind: "read", readId });
  }

  /** The leader was lost or changed before these reads were confirmed. Their clients get "not-leader" and retry. */
  failReads(readIds: readonly ReadId[]): void {
    for (const readId of readIds) {
      this.#counters.add("reads-failed");
      const reads = this.#readBatches.get(readId)?.reads ?? [];
      this.#readBatches.delete(readId);
      this.#readCount -= reads.length;
      for (const { origin } of reads) this.answer(origin, this.#notLeader());
    }
  }

  onReadsConfirmed(reads: readonly ConfirmedRead[]): void {
    if (reads.length === 0) return;
    if (this.#state.role.kind !== "leader") this.#counters.add("read-indexes", reads.length);
    for (const { readId, index } of reads) {
      const batch = this.#readBatches.get(readId);
      if (batch !== undefined) batch.index = index;
    }
  }

  /** Applies committed entries and answers the writes that wait for them. Stops at an unknown command, and returns false then. */
  applyCommitted(): boolean {
    const { log, commitIndex } = this.#state;
    while (this.#stateMachine.applied < commitIndex) {
      const { applied } = this.#stateMachine;
      const count = Math.min(entryCount(applied, commitIndex), prefetchCount);
      const entries: Entry[] = [];
      for (let at = 1; at <= count; at++) entries.push(log.entryAt(addToIndex(applied, at)));
      this.#stateMachine.prefetch(entries);
      for (const entry of entries) if (!this.#applyNext(entry)) return false;
    }
    return true;
  }

  /** Answers the reads whose read index is applied. */
  answerConfirmedReads(now: Millis): void {
    for (const [readId, { reads, startedAt, index }] of this.#readBatches) {
      if (index === null || index > this.#stateMachine.applied) continue;
      this.#readBatches.delete(readId);
      this.#readCount -= reads.length;
      if (this.#upToDateAt === null || startedAt > this.#upToDateAt) this.#upToDateAt = startedAt;
      for (const read of reads) this.answerRead(now, read);
    }
  }

  #applyNext(entry: Entry): boolean {
    const { pendingWrites } = this;
    const { index, term } = entry;
    const write = pendingWrites.removeWrite(index);
    const isSameEntry = write !== null && write.term === term;
    const result = this.#stateMachine.apply(entry, isSameEntry ? write.command : null);
    if (result === "unknown-command") return false;
    if (write === null) return true;
    if (!isSameEntry) this.#failWrite(write.origin, replaced);
    else {
      const reply = must(result, "the entry of a pending write is a command");
      this.answer(write.origin, { kind: "replied", reply, index, term });
    }
    return true;
  }

  /** Called at the start of each turn: `readBytesMax` applies to one turn. */
  resetReadBudget(): void {
    this.#readBytes = 0;
  }

  answerRead(now: Millis, { origin, operation, withAge }: PendingRead): void {
    if (this.#readBytes >= requestLimits.readBytesMax) return this.answer(origin, busy);
    const { applied } = this.#stateMachine;
    const term = this.#state.log.termAt(applied) ?? this.#state.term;
    const reply = this.#read(operation);
    this.#readBytes += payloadBytes(reply);
    if (!withAge) {
      return this.answer(origin, { kind: "replied", reply, index: applied, term });
    }
    const ageMs = this.ageMs(now);
    this.answer(origin, { kind: "stale-read", reply, index: applied, term, ageMs });
  }

  /**
   * The leader lists leases with its current cluster time, because the time of the last applied entry would overstate
   * their remaining TTL.
   */
  #read(operation: ReadOperation): Reply {
    const { role } = this.#state;
    const isTimed = operation.kind === "leases" && role.kind === "leader";
    return this.#stateMachine.read(
      operation,
      isTimed ? clusterTime(role) : this.#stateMachine.time,
    );
  }
}

/**
 * Returns null if the command is malformed or is an "expire". Clients may not send that command: only the leader
 * decides when leases expire (lease-expirer.ts).
 */
function writeIdOf(command: StoreCommand | null): WriteId | null {
  if (command?.kind === "register") return noSession;
  return command?.kind === "request" ? command : null;
}

const noSession: WriteId = { session: null, sequence: 0 };

/** Approximate size of one lease in a response. */
const leaseItemBytes = 32;

/** Number of key and value bytes in the reply to a read. */
function payloadBytes(reply: Reply): number {
  if (reply.kind === "found") return reply.value.length;
  if (reply.kind === "leases-listed") return reply.items.length * leaseItemBytes;
  if (reply.kind !== "listed") return 0;
  let bytes = 0;
  for (const { key, value } of reply.items) bytes += key.length + (value?.length ?? 0);
  return bytes;
}

const busy: RequestOutcome = { kind: "busy" };
/** Another entry was committed at the index of the write, so this attempt had no effect. */
const replaced: RequestOutcome = { kind: "replaced" };
const malformed: RequestOutcome = { kind: "refused", reason: "malformed" };
const levelTooLow: RequestOutcome = { kind: "refused", reason: "level-too-low" };
