/**
 * Handles read and write requests from clients, and responds to each one as soon as it is safe to
 * do so:
 *
 * - A write is answered when its log entry has been applied.
 * - A linearizable read is answered after a heartbeat round has confirmed the leader, and
 *   everything committed before the read has been applied (dissertation 6.4).
 * - A stale read is answered immediately, along with a bound on its staleness.
 */

import type { Address } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import type { LogIndex, Millis, NodeId } from "../base/ids.ts";
import { addToIndex } from "../base/ids.ts";
import { type Caller, isRestricted } from "../machine/access.ts";
import { entryLimits } from "../protocol/entry.ts";
import type { OutcomeOf, RequestBodyOf, RequestOf } from "../protocol/requests.ts";
import { proposalRefusal, type step } from "../raft/raft.ts";
import { initialClusterTime } from "../raft/roles.ts";
import { knownLeader, type RaftState, type ReadId } from "../raft/state.ts";
import type { EntryId } from "../raft/types.ts";
import type { AccessGate } from "./access-gate.ts";
import type { Applier, ApplyListener } from "./applier.ts";
import type { Counters } from "./counters.ts";
import type { LevelKeeper } from "./level-keeper.ts";
import { isPreferred, LogThrottle, weightOf } from "./log-throttle.ts";
import type { MachineDefinition } from "./machine-definition.ts";
import {
  type PendingRead,
  type PendingWrite,
  PendingWrites,
  type RequestOrigin,
  requestLimits,
} from "./pending-writes.ts";
import { Registrations } from "./registrations.ts";
import type { Backlog } from "./snapshots/backlog.ts";
import { clusterTime } from "./timer-proposer.ts";
import type { ReplicaTransport } from "./transport.ts";

type ClientRequest = RequestOf<unknown>;
type RequestOutcome = OutcomeOf<unknown>;
type BoundedRead = Extract<RequestBodyOf<unknown>, { kind: "bounded-staleness-read" }>;
type ConfirmedRead = { readonly readId: ReadId; readonly index: LogIndex };

/** A group of reads that share one read index request. */
type ReadBatch = {
  readonly reads: readonly PendingRead[];
  readonly startedAt: Millis;
  /** The read index, or null until the leader has confirmed it. */
  index: LogIndex | null;
};

type ResponseTransport = Pick<ReplicaTransport, "addressText" | "respond">;

type Gate = Pick<AccessGate, "isAnyone" | "admitWrite" | "mayReadLocally" | "query" | "unixMs">;

export class ClientService implements ApplyListener {
  readonly pendingWrites: PendingWrites;
  readonly #state: RaftState;
  readonly #step: typeof step;
  readonly #applier: Applier;
  readonly #definition: Pick<MachineDefinition, "payloadBytes">;
  readonly #transport: ResponseTransport;
  readonly #levels: Pick<LevelKeeper, "admitsCommand">;
  readonly #gate: Gate;
  /** Reads waiting to be included in the next read index request. */
  #newReads: PendingRead[] = [];
  readonly #readBatches = new Map<ReadId, ReadBatch>();
  #readCount = 0;
  /**
   * Confirmed reads that must wait until expired state has been removed (see `MachineExpiry`).
   * `#heldReadsTriedAt` records the applied index at the time of their last retry.
   */
  #heldReads: PendingRead[] = [];
  #heldReadsTriedAt: LogIndex | null = null;
  #timeSetInTerm: EntryId["term"] | null = null;
  readonly #isTimePending: () => boolean;
  readonly #awaitsLeader: (now: Millis) => boolean;
  /**
   * Requests that need the leader and are held until an election or leadership transfer finishes.
   */
  #awaitingLeader: { from: Address; sender: Caller; request: ClientRequest }[] = [];
  #awaitingBytes = 0;
  #nextReadId: ReadId = 1;
  /**
   * The store is known to contain everything that was committed before this time. Null if no such
   * time has been established since the server started.
   *
   * Whenever the store catches up to a read index, this field is set to the time when that index
   * was requested. The arrival time of a heartbeat would not work, because the network can delay a
   * heartbeat indefinitely.
   *
   * The time comes from the monotonic clock, which stops while the host is suspended. After a
   * suspension, the store is therefore staler than this field suggests.
   */
  #upToDateAt: Millis | null = null;
  /**
   * True if a read index should be requested just to advance `#upToDateAt`, even if no read is
   * waiting for one.
   */
  #refreshRequested = false;
  readonly #counters: Counters;
  readonly #throttle: LogThrottle;
  readonly #registrations = new Registrations();
  /** Requests that have been received but not yet processed by `handleRequests`. */
  #received: {
    readonly from: Address;
    readonly caller: Caller;
    readonly requests: readonly ClientRequest[];
  }[] = [];
  /** Commands to propose in this turn, in the order in which they will be appended to the log. */
  #commands: Uint8Array[] = [];
  /**
   * The most recent write in `#commands`. The next read can be attached to this write and answered
   * as soon as the write is applied. Null if the state machine did not decode the write, or if
   * another read has arrived since the write.
   */
  #lastWrite: { readonly write: PendingWrite; readonly decoded: unknown } | null = null;
  #readBytes = 0;
  /** Log position of the last proposed command that had `restrictsCallers` set. */
  #restriction: EntryId | null = null;

  constructor(options: {
    state: RaftState;
    applier: Applier;
    definition: Pick<MachineDefinition, "payloadBytes">;
    transport: ResponseTransport;
    levels: Pick<LevelKeeper, "admitsCommand">;
    gate: Gate;
    counters: Counters;
    isTimePending?: () => boolean;
    awaitsLeader?: (now: Millis) => boolean;
    step: typeof step;
    pendingBytesMax?: number | undefined;
    slowdown: () => Backlog["slowdown"];
  }) {
    this.#throttle = new LogThrottle(options.state, options.slowdown);
    this.pendingWrites = new PendingWrites(options.pendingBytesMax);
    this.#step = options.step;
    this.#state = options.state;
    this.#applier = options.applier;
    this.#definition = options.definition;
    this.#transport = options.transport;
    this.#levels = options.levels;
    this.#gate = options.gate;
    this.#counters = options.counters;
    this.#isTimePending = options.isTimePending ?? (() => false);
    this.#awaitsLeader = options.awaitsLeader ?? (() => false);
  }

  receive(from: Address, caller: Caller, requests: readonly ClientRequest[]): void {
    this.#received.push({ from, caller, requests });
  }

  /**
   * Called instead of `handleRequests` to defer the received requests to a later replica turn.
   * Requests that exceed the buffer limit get a "busy" response.
   */
  holdRequests(): void {
    for (const { from, requests } of this.#received.splice(heldDatagramsMax))
      for (const { id } of requests) this.answer({ from, id }, busy);
  }

  /**
   * Redirects the requests to `member`. A server that was removed from the cluster calls this in
   * place of `receive`.
   */
  redirect(from: Address, requests: readonly ClientRequest[], member: NodeId | null): void {
    for (const { id } of requests) this.answer({ from, id }, this.#notLeader(member));
  }

  /**
   * Handles all requests received in this replica turn. The writes among them are proposed together
   * in a single Raft step.
   */
  handleRequests(now: Millis): void {
    if (this.#awaitingLeader.length > 0 && !this.#awaitsLeader(now)) {
      this.#awaitingBytes = 0;
      for (const { from, sender, request } of this.#awaitingLeader.splice(0))
        this.handleOne(now, from, sender, request);
    }
    for (const { from, caller, requests } of this.#received)
      for (const request of requests) this.handleOne(now, from, caller, request);
    this.#received = [];
    if (this.#commands.length === 0) return;
    this.#step(this.#state, now, { kind: "propose", commands: this.#commands });
    this.#commands = [];
    this.#lastWrite = null;
  }

  handleOne(now: Millis, from: Address, sender: Caller, request: ClientRequest): void {
    const origin: RequestOrigin = { from, id: request.id };
    const { body, onBehalfOf } = request;
    const isNamed = sender.role === "named";
    if (onBehalfOf !== undefined && isNamed && !this.#gate.isAnyone(onBehalfOf))
      return this.answer(origin, notPermitted);
    const caller = onBehalfOf === undefined || isNamed ? sender : { ...sender, onBehalfOf };
    if (body.kind === "read" && body.consistency === "stale") {
      if (!this.#mayReadLocally(caller, body.operation))
        return this.#handleBoundedRead(now, { origin, caller }, { ...body, ageMsMax: 0 });
      this.requestReadIndexIfOlder(now, this.#state.settings.timing.heartbeatMs);
      return this.answerRead(now, { origin, caller, operation: body.operation, withAge: true });
    }
    if (body.kind === "bounded-staleness-read")
      return this.#handleBoundedRead(now, { origin, caller }, body);
    if (this.#awaitsLeader(now) && this.#awaitingBytes < awaitingBytesMax) {
      this.#awaitingBytes += requestBytes + (body.kind === "write" ? body.command.length : 0);
      return void this.#awaitingLeader.push({ from, sender, request });
    }
    if (this.#state.role.kind !== "leader") return this.answer(origin, this.#notLeader());
    if (body.kind === "write") return this.#proposeWrite(origin, caller, body.command);
    const read = { origin, caller, operation: body.operation, withAge: false };
    if (!this.#attachToWrite(read)) this.#addRead(read);
  }

  /**
   * Tries to attach a read to the same client's preceding write, so that the read needs no
   * heartbeat round. Returns true on success.
   *
   * Skipping the round is safe because the write's entry is appended after the read has arrived.
   * Committing the entry therefore proves that no newer leader existed when the read arrived.
   */
  #attachToWrite(read: PendingRead): boolean {
    if (this.#lastWrite === null) return false;
    const { write, decoded } = this.#lastWrite;
    this.#lastWrite = null;
    if (write.origin.from !== read.origin.from) return false;
    if (this.#applier.machine.followsCommand?.(read.operation, decoded) !== true) return false;
    write.read = read;
    return true;
  }

  #handleBoundedRead(
    now: Millis,
    { origin, caller }: Pick<PendingRead, "origin" | "caller">,
    { operation, ageMsMax }: Omit<BoundedRead, "kind">,
  ): void {
    const read = { origin, caller, operation, withAge: true };
    const ageMs = this.ageMs(now);
    const isRecent = ageMsMax > 0 && ageMs !== null && ageMs <= ageMsMax;
    if (isRecent && this.#mayReadLocally(caller, operation)) return this.answerRead(now, read);
    if (knownLeader(this.#state) === null) return this.answer(origin, this.#notLeader());
    this.#addRead(read);
  }

  /**
   * Returns true if a read can be served without contacting the leader. A read must go through the
   * leader if it involves data that has expired according to this server's clock. That clock may be
   * wrong, so this server cannot decide on its own whether the data has really expired.
   */
  #mayReadLocally(caller: Caller, operation: unknown): boolean {
    if (!this.#gate.mayReadLocally(caller)) return false;
    const { machine, isSettled } = this.#applier;
    return (
      !isSettled || machine.expiry?.delaysQuery(operation, this.#clusterTime, this.#unixMs) !== true
    );
  }

  get #unixMs(): number | undefined {
    return Number.isFinite(this.#gate.unixMs) ? this.#gate.unixMs : undefined;
  }

  /**
   * The current cluster time. On a follower, this is the time in the last heartbeat or log entry.
   */
  get #clusterTime(): Millis {
    const { role } = this.#state;
    return role.kind === "leader" ? clusterTime(role) : initialClusterTime(this.#state);
  }

  #addRead(read: PendingRead): void {
    if (this.#readCount >= requestLimits.readsMax) return this.answer(read.origin, busy);
    this.#newReads.push(read);
    this.#readCount += 1;
  }

  /**
   * Validates, authorizes and throttles a write, then queues it to be proposed. Validation must
   * come first. If an undecodable write, or a write that needs a higher feature level, were
   * committed, it would halt every server.
   */
  #proposeWrite(origin: RequestOrigin, caller: Caller, sent: Uint8Array): void {
    const { pendingWrites } = this;
    const state = this.#state;
    const id = this.#applier.machine.validate(sent);
    if (id === null) return this.answer(origin, malformed);
    const admitted = this.#levels.admitsCommand(id.level);
    if (admitted !== "yes") return this.answer(origin, admitted === "no" ? levelTooLow : busy);
    if (id.waitsAtLevel !== undefined && this.#levels.admitsCommand(id.waitsAtLevel) !== "no")
      return this.answer(origin, busy);
    const bytes = this.#gate.admitWrite(caller, sent, id);
    // The access check may have used outdated state. The leader, especially a new one, may not yet
    // have applied an entry that grants a permission, enables authentication or changes a password.
    const { role } = state;
    const { applied } = this.#applier;
    const isBehind =
      role.kind === "leader" &&
      (applied < role.firstIndexOfTerm ||
        (this.#restriction?.term === state.term && applied < this.#restriction.index));
    if (isBehind && caller.role !== "named" && isRestricted(caller))
      return this.answer(origin, busy);
    if (!(bytes instanceof Uint8Array)) {
      if (bytes === "wait" || (isBehind && isRestricted(caller))) return this.answer(origin, busy);
      return this.answer(origin, { kind: "denied", denial: bytes });
    }
    if (bytes.length > entryLimits.bodyBytesMax) return this.answer(origin, malformed);
    if (pendingWrites.attachRetry(origin, id, state.term)) return;
    if (id.nonce !== undefined && this.#attachRegistration(origin, id.nonce)) return;
    if (proposalRefusal(state) !== null) return this.#failWrite(origin, busy);
    if (!pendingWrites.hasCapacityForWrite(isPreferred(bytes.length, id)))
      return this.#failWrite(origin, busy);
    if (!this.#throttle.admit(bytes.length, id)) {
      this.#counters.add("writes-slowed");
      return this.#failWrite(origin, busy);
    }
    if (id.decoded !== null) {
      const time = this.#isTimePending() ? null : this.#clusterTime;
      const before = this.#applier.machine.expiry?.commandBefore(id.decoded, time) ?? null;
      if (before === "wait") return this.#failWrite(origin, busy);
      if (before !== null) this.#commands.push(before);
    }
    this.#commands.push(bytes);
    const index = addToIndex(state.log.lastIndex, this.#commands.length);
    const { session, sequence, nonce } = id;
    const command = bytes === sent ? id.decoded : null;
    const { term } = state;
    if (id.restrictsCallers === true) this.#restriction = { index, term };
    if (nonce !== undefined) this.#registrations.add(origin.from, nonce, { index, term });
    const write: PendingWrite = {
      origin,
      index,
      term,
      session,
      sequence,
      nonce,
      command,
      bytes: command === null ? bytes.length : weightOf(bytes.length, id),
      read: null,
    };
    pendingWrites.addWrite(write);
    this.#lastWrite = id.decoded === null ? null : { write, decoded: id.decoded };
  }

  /**
   * Deduplicates a retried session registration. Returns true if the retry will share the response
   * of the earlier attempt. In that case, the caller must not propose the retry.
   */
  #attachRegistration(origin: RequestOrigin, nonce: number): boolean {
    const earlier = this.#registrations.find(origin.from, nonce);
    if (earlier === undefined) return false;
    if (earlier.outcome !== null) {
      this.answer(origin, earlier.outcome);
      return true;
    }
    const write = this.pendingWrites.writeAt(earlier.index);
    if (write?.term !== earlier.term || write.term !== this.#state.term) return false;
    write.origin = origin;
    return true;
  }

  #failWrite(origin: RequestOrigin, outcome: RequestOutcome): void {
    this.#counters.add("writes-failed");
    this.answer(origin, outcome);
  }

  answer({ from, id }: RequestOrigin, outcome: RequestOutcome): void {
    this.#transport.respond(from, { id, outcome });
  }

  #notLeader(leader: NodeId | null = knownLeader(this.#state)): RequestOutcome {
    return { kind: "not-leader", leader, address: this.#transport.addressText(leader) };
  }

  /** True if any requests are waiting to be processed in a later turn. */
  get isWaiting(): boolean {
    return this.#received.length > 0 || this.#readCount > 0;
  }

  get pendingReadCount(): number {
    return this.#readCount;
  }

  get upToDateAt(): Millis | null {
    return this.#upToDateAt;
  }

  /**
   * Returns an upper bound on the store's staleness in milliseconds, or null if no bound is known.
   */
  ageMs(now: Millis): number | null {
    return this.#upToDateAt === null ? null : Math.ceil(now - this.#upToDateAt);
  }

  /**
   * Schedules a read index request if the store's staleness is unknown or exceeds `ageMsMax`. The
   * next call to `startReads` sends the request, and the result provides a new bound on the
   * staleness.
   */
  requestReadIndexIfOlder(now: Millis, ageMsMax: number): void {
    const ageMs = this.ageMs(now);
    if (knownLeader(this.#state) !== null && (ageMs === null || ageMs > ageMsMax))
      this.#refreshRequested = true;
  }

  /**
   * Starts a single read index request for all linearizable reads that have arrived since the last
   * call.
   */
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

  /**
   * Fails reads that could not be confirmed because the leader changed or was lost. Their clients
   * receive "not-leader" and retry.
   */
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

  /**
   * Answers the reads whose read index has been applied, and retries the reads that were held back.
   */
  answerConfirmedReads(now: Millis): void {
    if (!this.#applier.isSettled && !this.#applier.isLoading) return;
    for (const [readId, { reads, startedAt, index }] of this.#readBatches) {
      if (index === null || index > this.#applier.applied) continue;
      this.#readBatches.delete(readId);
      this.#readCount -= reads.length;
      if (this.#upToDateAt === null || startedAt > this.#upToDateAt) this.#upToDateAt = startedAt;
      for (const read of reads) this.#answerOrHold(now, read);
    }
    if (this.#heldReads.length === 0) return;
    const isLate = this.#clusterTime > this.#heldReads[0]!.heldAt! + heldReadMsMax;
    if (this.#heldReadsTriedAt === this.#applier.applied && !isLate) return;
    this.#heldReadsTriedAt = this.#applier.applied;
    const held = this.#heldReads;
    this.#heldReads = [];
    this.#readCount -= held.length;
    for (const read of held) this.#answerOrHold(now, read);
  }

  /**
   * Answers a confirmed read, or holds it back if it would see expired state. The read waits only
   * for state that had already expired when the read was confirmed, so a steady stream of
   * expirations cannot starve it.
   */
  #answerOrHold(now: Millis, read: PendingRead): void {
    const { machine, isSettled } = this.#applier;
    const { operation, heldAt = this.#clusterTime } = read;
    const isLate = this.#clusterTime > heldAt + heldReadMsMax;
    // A new leader appends an entry that updates the store's clock, but it may give a follower a
    // read index before doing so. The store's clock on that follower can then be out of date. Until
    // the follower has applied the entry, it also checks for expired state against its own wall
    // clock.
    const { role, term } = this.#state;
    const isTimeKnown = role.kind === "leader" || this.#timeSetInTerm === term || isLate;
    const unixMs = isTimeKnown ? undefined : this.#unixMs;
    if (!isSettled || machine.expiry?.delaysQuery(operation, heldAt, unixMs) !== true)
      return this.answerRead(now, read);
    if (isLate) return this.answer(read.origin, busy);
    this.#heldReads.push({ ...read, heldAt });
    this.#readCount += 1;
  }

  decodedCommand({ index, term }: EntryId): unknown {
    const write = this.pendingWrites.writeAt(index);
    return write?.term === term ? write.command : null;
  }

  /** Responds to the client write that is waiting on this log index, if there is one. */
  onApplied({ index, term }: EntryId, reply: unknown): void {
    if (index === this.#applier.machine.expiry?.timeSetAt) this.#timeSetInTerm = term;
    const write = this.pendingWrites.removeWrite(index);
    if (write === null) return;
    if (write.term !== term) {
      if (write.read !== null) this.answer(write.read.origin, this.#notLeader());
      return this.#failWrite(write.origin, replaced);
    }
    assert(reply !== null, "the entry of a pending write is a command");
    const outcome = { kind: "replied", reply, index, term } as const;
    this.answer(write.origin, outcome);
    if (write.read !== null) this.#answerOrHold(this.#state.now, write.read);
    if (write.nonce === undefined) return;
    const registration = this.#registrations.find(write.origin.from, write.nonce);
    if (registration !== undefined) registration.outcome ??= outcome;
  }

  /**
   * Resets the per-turn budget for read replies (`readBytesMax`). Called at the start of each
   * replica turn.
   */
  resetReadBudget(): void {
    this.#readBytes = 0;
  }

  answerRead(now: Millis, { origin, caller, operation, withAge }: PendingRead): void {
    if (!this.#applier.isSettled) return this.answer(origin, busy);
    if (this.#readBytes >= requestLimits.readBytesMax) return this.answer(origin, busy);
    const { applied } = this.#applier;
    const term = this.#state.log.termAt(applied) ?? this.#state.term;
    if (this.#applier.machine.isQueryTooNew?.(operation)) return this.answer(origin, levelTooLow);
    const reply = this.#read(caller, operation);
    if (reply === null) return this.answer(origin, notPermitted);
    if (reply === "wait") return this.answer(origin, busy);
    this.#readBytes += this.#definition.payloadBytes?.(reply) ?? 0;
    if (!withAge) {
      return this.answer(origin, { kind: "replied", reply, index: applied, term });
    }
    const ageMs = this.ageMs(now);
    this.answer(origin, { kind: "stale-read", reply, index: applied, term, ageMs });
  }

  #read(caller: Caller, operation: unknown): unknown {
    const { role } = this.#state;
    return this.#gate.query(caller, operation, role.kind === "leader" ? clusterTime(role) : null);
  }
}

const heldReadMsMax = 1000;
const heldDatagramsMax = 256;
/**
 * Memory limit for requests that are held while waiting for a leader. Each request counts as
 * `requestBytes` plus the size of its command.
 */
const awaitingBytesMax = 4 << 20;
const requestBytes = 256;

const busy: RequestOutcome = { kind: "busy" };
/**
 * The outcome for a write whose entry was overwritten, so that a different entry was committed at
 * its log index. The write had no effect.
 */
const replaced: RequestOutcome = { kind: "replaced" };
const malformed: RequestOutcome = { kind: "refused", reason: "malformed" };
const notPermitted: RequestOutcome = { kind: "refused", reason: "not-permitted" };
const levelTooLow: RequestOutcome = { kind: "refused", reason: "level-too-low" };
