/**
 * Bounds the work that an application's calls have in flight (flight.ts), so that a burst of any
 * size completes while the cluster keeps answering. The other calls wait unsent (waiting-calls.ts),
 * and their default timeouts do not count that wait (progress.ts). The class performs no I/O.
 */
import { assert, must } from "../../base/assert.ts";
import type { Clock } from "../../base/clock.ts";
import { type Millis, millis, noDeadline } from "../../base/ids.ts";
import { storeLimits } from "../../store/operations/command.ts";
import type { NodeReport, ReadConsistency, Rejection, Request, SendOrder } from "../request.ts";
import type { KnownStore } from "../stores/known-store.ts";
import { backlogLimits, type Call, type RequestCall, type Timeout } from "./call.ts";
import {
  activeTime,
  Flight,
  type FlightHost,
  isTimeout,
  kindOf,
  type Lane,
  type OnResult,
  quickMs,
} from "./flight.ts";
import {
  estimateBytes,
  keysWrittenBy,
  noKeys,
  overtakingKeyOf,
  payloadBytes,
  unwrittenKey,
  type WrittenKeys,
} from "./footprint.ts";
import { type Guard, Guards } from "./guards.ts";
import { Passing } from "./passing.ts";
import { Progress } from "./progress.ts";
import { type Hooks, ReadHolds } from "./read-holds.ts";
import { type Size, sizeOf } from "./size.ts";
import { TimeLimits } from "./time-limits.ts";
import { WaitingCalls } from "./waiting-calls.ts";
import type { CallKind } from "./window-size.ts";
import { type Exit, WriteOrder } from "./write-order.ts";

/** The part of `Client` that the window needs. */
export type WindowHost = FlightHost & {
  readonly clock: Clock;
  readonly store: KnownStore | null;
  readonly datagramBytes: number;
  readonly deliveryListeners: Set<() => void>;
  explainTimeout(submittedAt: Millis): Rejection;
  report(): readonly NodeReport[];
};

const { defaultTimeoutMs } = backlogLimits;

/** The window's record of a call. Callers use it only to cancel the call. */
export type Ticket = {
  readonly call: Call;
  readonly kind: CallKind;
  /** For a call that is sent alone, these four fields are only set when another call is made. */
  size: Size;
  fitsDatagram: boolean;
  /** True for a write that may pass medium writes (passing.ts). */
  isLight: boolean;
  /** See time-limits.ts. */
  isHurried: boolean;
  /** Counts the calls in the order in which they were made. */
  readonly serial: number;
  readonly createdAt: Millis;
  /** The store that was current when the call began to wait. */
  store: KnownStore | null;
  state: "new" | "waiting" | "sent" | "ended";
  timeout: Timeout;
  /** The earliest active time at which a default timeout expires. */
  expiresAt: number;
  position: number;
  bytes: number;
  writtenKeys: WrittenKeys;
  /** True for a read that must see the writes that are sent before it. */
  followsWrites: boolean;
  cancelTimer: (() => void) | null;
};

/**
 * How a call is sent. `wasFirst` is true if it has not passed any other call. `lane` is null if
 * the call takes up no space.
 */
type Departure = { readonly lane: Lane | null; readonly wasFirst: boolean };

const fromFront: Departure = { lane: "in-order", wasFirst: true };
const pastLine: Departure = { lane: null, wasFirst: false };

/** A call does not wait for a burst of other operations, or for one that has more time. */
const groupNameOf = ({ isHurried, call }: Ticket): string | undefined =>
  isHurried ? `hurried ${call.operation?.kind}` : call.operation?.kind;

export class CallWindow {
  /** Writes up to this size arrive in order without a window, so small writes must not pass them. */
  orderedBytes = 0;
  readonly #host: WindowHost;
  readonly #flight: Flight;
  readonly #progress = new Progress(defaultTimeoutMs);
  readonly #holds = new ReadHolds();
  readonly #guards = new Guards();
  readonly #timeLimits = new TimeLimits();
  readonly #waiting = new WaitingCalls<Ticket>();
  readonly #passing = new Passing<Ticket>(this);
  /** The waiting calls with a default timeout, which expire in this order. The others have timers. */
  readonly #patient = new Set<Ticket>();
  #waitingBytes = 0;
  #nextSerial = 0;
  /** The writes before this serial number were made before a lock or job was lost. */
  #unguardedBefore = 0;
  /** The number of calls that have not ended, and of the writes and places among them. */
  #callCount = 0;
  #writeCount = 0;
  readonly #flushes: { readonly before: number; count: number; readonly onDone: () => void }[] = [];
  /** True if a default timeout has expired among the results that are being delivered. */
  #hasTimedOut = false;
  #isAdvancing = false;
  /** The tiers (passing.ts) and the groups (waiting-calls.ts) take turns to overtake. */
  #isTiersTurn = false;
  /** While a place is sending its requests, this says how they are sent. */
  #place: (Departure & { readonly order: () => SendOrder }) | null = null;
  readonly isSessionFull = (): boolean => this.#writeCount > storeLimits.sessionWindow;
  readonly #writeOrder = new WriteOrder(this);
  /** The call that has been sent alone, until it ends or another call is made. */
  #alone: Ticket | null = null;
  #isTurnOpen = false;
  /** The bytes of this turn's writes that fit in a datagram but are not tiny. */
  #bytesOfTurn = 0;
  #timer: { readonly at: number; readonly cancel: () => void } | null = null;

  /** `consistency` applies to the reads with which the window measures the latency. */
  constructor(host: WindowHost, consistency: ReadConsistency = "linearizable") {
    this.#host = host;
    this.#flight = new Flight(host, this.#progress, consistency);
  }

  readonly #onDelivered = (): void => {
    // In an outage, the calls in flight time out a little before the waiting ones. If those took
    // the free space, they would end with an unknown outcome too.
    if (this.#hasTimedOut) this.#expire(this.#host.now, defaultTimeoutMs / 2);
    this.#hasTimedOut = false;
    this.#advance(this.#host.now);
  };

  get hasBacklog(): boolean {
    return !this.#waiting.isEmpty;
  }

  /** Sends the call now, or when its turn has come. Its callbacks can run before this returns. */
  submit(call: Call, now: Millis = this.#host.now): Ticket {
    const blockedMs = this.#host.totalBlockedMs(now);
    const ticket: Ticket = {
      call,
      kind: kindOf(call.operation),
      size: "tiny",
      fitsDatagram: true,
      isLight: true,
      isHurried: false,
      serial: this.#nextSerial++,
      createdAt: now,
      store: null,
      state: "new",
      timeout: call.timeout,
      expiresAt: call.deadline - blockedMs,
      position: 0,
      bytes: 0,
      writtenKeys: noKeys,
      followsWrites: false,
      cancelTimer: null,
    };
    if (ticket.kind === "write") this.#writeCount += 1;
    this.#callCount += 1;
    // A call that a starting watch has held back may need its deadline moved first.
    const isAlone = this.#callCount === 1 && call.deadline > now;
    if (isAlone && call.operation !== null && this.#flight.isQuick[ticket.kind]) {
      this.#sendAlone(ticket, call, now - blockedMs);
      return ticket;
    }
    if (this.#callCount === 1 || this.#alone !== null) this.#timeLimits.clear();
    if (this.#alone !== null) this.#measureAlone(this.#alone);
    this.#classify(ticket);
    if (!this.hasBacklog) this.#flight.setBacklog(false, now);
    if (call.operation !== null && call.isUrgent === true) this.#send(ticket, pastLine, now);
    // Uploads with a timeout can take any time, so they do not start a line. The core paces them.
    else if (call.timeout === "fixed" && !this.hasBacklog && ticket.size === "upload")
      this.#send(ticket, pastLine, now);
    else if (!this.hasBacklog && this.#flight.hasSpace("in-order", ticket.kind))
      this.#send(ticket, fromFront, now);
    else this.#enqueue(ticket, now);
    return ticket;
  }

  /** Sends a request past the line. If a place sends it, it takes up space in the window. */
  readonly submitAtOnce = (request: Request, onResult: OnResult): void => {
    const place = this.#place;
    if (place === null) return this.#host.submit(request, onResult);
    const { onEnd } = this.#holds.addWrite();
    this.#transmit({ ...request, order: place.order }, place, this.#host.now, (result) => {
      onEnd();
      onResult(result);
    });
  };

  /**
   * For a place that keeps its own clock. The returned function says how far a default timeout that
   * starts now has moved.
   */
  trackExtension(): () => number {
    const host = this.#host;
    const startedAt = host.now;
    const sentAt = activeTime(host, startedAt);
    let countsFrom = sentAt;
    return () => {
      countsFrom = Math.max(countsFrom, this.#progress.aheadOf(sentAt));
      return countsFrom + host.totalBlockedMs(host.now) - startedAt;
    };
  }

  /** Removes a waiting call without calling it back. Returns false if it is no longer waiting. */
  cancel(ticket: Ticket): boolean {
    if (ticket.state !== "waiting") return false;
    this.#dequeue(ticket);
    this.#end(ticket);
    // Sending the next call now could send one whose abort listener has yet to run.
    this.#endTurnSoon();
    return true;
  }

  /** Fails all waiting calls as not applied, or only the reads. */
  failWaiting(which: "all" | "reads"): void {
    const tickets = [...this.#waiting.values()];
    this.#fail(tickets.filter(({ kind }) => which === "all" || kind === "read"));
    this.#advance(this.#host.now);
  }

  /** Calls `onDone` once all writes that have been submitted so far have their results. */
  afterWrites(onDone: () => void): void {
    if (this.#writeCount === 0) onDone();
    else this.#flushes.push({ before: this.#nextSerial, count: this.#writeCount, onDone });
  }

  /** Registers a lock or job, under which the application may be writing. */
  addGuard(guard: Guard): void {
    this.#guards.add(guard, this.#nextSerial);
  }

  removeGuard(guard: Guard, reason: "released" | "lost"): void {
    if (this.#guards.remove(guard) && reason === "lost") this.#onGuardLost();
  }

  /** Sets the fields that decide what the call may pass, and what may pass it. */
  #classify(ticket: Ticket): void {
    const { call, kind } = ticket;
    const { datagramBytes } = this.#host;
    const bytes = call.operation === null ? 0 : payloadBytes(call.operation);
    ticket.size = sizeOf(call, this.orderedBytes);
    ticket.fitsDatagram = bytes <= datagramBytes;
    ticket.isLight = ticket.size === "tiny";
    if (kind === "write" && ticket.fitsDatagram && !ticket.isLight) {
      this.#bytesOfTurn += bytes;
      ticket.isLight = this.#bytesOfTurn <= datagramBytes;
      this.#endTurnSoon();
    }
    const { first } = this.#waiting;
    ticket.isHurried = this.#timeLimits.isHurried(ticket, first);
    // Without a window, a small batch is sent before the large batches of its turn.
    ticket.isLight ||= ticket.isHurried && ticket.size === "small" && first?.size === "many-steps";
    this.#timeLimits.add(ticket);
  }

  /** Stops the writes that have been made so far from arriving minutes after the next holder's. */
  #onGuardLost(): void {
    if (this.#unguardedBefore === this.#nextSerial) return;
    this.#unguardedBefore = this.#nextSerial;
    for (const ticket of this.#patient)
      if (ticket.kind === "write" && ticket.call.operation !== null)
        this.#fixDeadline(ticket, "guard-lost");
  }

  #enqueue(ticket: Ticket, now: Millis): void {
    const { call } = ticket;
    ticket.state = "waiting";
    ticket.store = this.#host.store;
    ticket.bytes = estimateBytes(call.operation);
    if (ticket.kind === "read") this.#enqueueRead(ticket);
    else this.#enqueueWrite(ticket);
    this.#waitingBytes += ticket.bytes;
    // The release of a lock must not give up before the writes that were made under the lock.
    const isBeyondLimit = this.#waitingBytes > backlogLimits.bytesMax && call.operation !== null;
    if (call.timeout === "fixed") this.#fixDeadline(ticket, "fixed");
    else if (isBeyondLimit) this.#fixDeadline(ticket, "too-much-memory");
    else this.#patient.add(ticket);
    this.#endTurnSoon();
    this.#advance(now);
  }

  #enqueueRead(ticket: Ticket): void {
    const key = overtakingKeyOf(must(ticket.call.operation, "a place is not a read"));
    const mustFollow =
      key === null
        ? this.#passing.mustScanFollow()
        : key !== unwrittenKey &&
          this.#passing.mustGetFollow(key, this.#waiting.countUntilWritten(key));
    ticket.followsWrites = mustFollow || key === null;
    ticket.position = this.#waiting.add(
      ticket,
      mustFollow ? key : unwrittenKey,
      groupNameOf(ticket),
    );
    this.#passing.addRead(ticket, mustFollow);
  }

  #enqueueWrite(ticket: Ticket): void {
    const { call } = ticket;
    ticket.writtenKeys = call.operation === null ? call.writtenKeys : keysWrittenBy(call.operation);
    const overtakingKey = call.operation && overtakingKeyOf(call.operation);
    ticket.position = this.#waiting.add(ticket, overtakingKey, groupNameOf(ticket));
    this.#passing.addWrite(ticket, this.#guardedFrom(call));
  }

  /** Returns the serial number of the first call under the lock or job that a place is for. */
  #guardedFrom(call: Call): number {
    const guard = call.operation === null ? call.guard : undefined;
    return guard === undefined ? this.#nextSerial : this.#guards.firstSerialOf(guard);
  }

  #fixDeadline(ticket: Ticket, timeout: Timeout): void {
    const { deadline } = ticket.call;
    this.#patient.delete(ticket);
    ticket.timeout = timeout;
    if (deadline === noDeadline) return;
    ticket.cancelTimer = this.#host.clock.scheduleAt(deadline, () => {
      this.#fail([ticket]);
      this.#endTurnSoon();
    });
  }

  #dequeue(ticket: Ticket): void {
    assert(ticket.state === "waiting", "only a waiting call leaves the line");
    this.#waiting.remove(ticket.position);
    this.#patient.delete(ticket);
    this.#passing.remove(ticket);
    this.#waitingBytes -= ticket.bytes;
    ticket.cancelTimer?.();
  }

  #endTurnSoon(): void {
    if (this.#isTurnOpen) return;
    this.#isTurnOpen = true;
    this.#host.clock.defer(() => {
      this.#isTurnOpen = false;
      this.#bytesOfTurn = 0;
      this.#waiting.endTurn();
      this.#passing.endTurn();
      this.#advance(this.#host.now);
    });
  }

  /** Sends the waiting calls for which there is space. */
  #advance(now: Millis): void {
    if (this.#isAdvancing) return;
    this.#isAdvancing = true;
    try {
      if (this.#guards.checkExpiry(now)) this.#onGuardLost();
      if (this.hasBacklog) this.#flight.resize(this.#writeCount > 0 ? "write" : "read", now);
      this.#passing.moveHurried();
      while (this.#sendNext(now));
    } finally {
      this.#isAdvancing = false;
    }
    this.#flight.setBacklog(this.hasBacklog, now);
    if (this.hasBacklog) this.#host.deliveryListeners.add(this.#onDelivered);
    else this.#host.deliveryListeners.delete(this.#onDelivered);
    this.#setTimer(now);
  }

  #sendNext(now: Millis): boolean {
    const flight = this.#flight;
    const { first } = this.#waiting;
    // A drain can take seconds, so calls may overtake while in-order calls are in flight.
    const isDraining = flight.closedUntil !== null;
    if (first === null || (isDraining && !flight.hasCallsInOrder && !this.#writeOrder.hasUploads))
      return false;
    const { next } = this.#passing;
    const fromTiers = next !== null && this.#canOvertake(next) ? next : null;
    const heavy = next === null && this.#canHeavyPass(first) ? this.#passing.firstHeavy : null;
    const write = fromTiers ?? heavy;
    const read = write === null ? null : this.#passing.readBefore(write);
    // Until its reads are sent, a write holds up its whole tier.
    if (read !== null && flight.hasSpace("early", "read")) {
      this.#sendWaiting(read, { lane: "early", wasFirst: read === first }, now);
      return true;
    }
    if (read === null && heavy !== null) {
      this.#sendWaiting(heavy, { lane: "heavy", wasFirst: heavy === first }, now);
      return true;
    }
    const overtaker = this.#takeOvertaker(read === null ? fromTiers : null);
    if (overtaker !== null) {
      if (isDraining) this.#progress.aheadUntil = activeTime(this.#host, now);
      this.#sendWaiting(overtaker, { lane: "overtaking", wasFirst: overtaker === first }, now);
    } else if (flight.hasSpace("in-order", first.kind)) this.#sendWaiting(first, fromFront, now);
    else return false;
    return true;
  }

  /** Returns the call that overtakes next, if there is space for it, and passes the turn on. */
  #takeOvertaker(fromTiers: Ticket | null): Ticket | null {
    if (fromTiers !== null && this.#isTiersTurn) {
      this.#isTiersTurn = false;
      return fromTiers;
    }
    let fromGroups = this.#waiting.nextOvertaker();
    if (fromGroups !== null && this.#leadsScans(fromGroups)) {
      this.#waiting.rotate();
      fromGroups = this.#waiting.nextOvertaker();
    }
    if (
      fromGroups === null ||
      this.#leadsScans(fromGroups) ||
      !this.#flight.hasSpace("overtaking", fromGroups.kind)
    )
      return fromTiers;
    this.#waiting.rotate();
    this.#isTiersTurn = true;
    return fromGroups;
  }

  /** Heavy writes can only pass reads. */
  #canHeavyPass(first: Ticket): boolean {
    const flight = this.#flight;
    const hasReadsAhead = first.kind === "read" || flight.hasReadsInOrder || flight.hasEarlyReads;
    return hasReadsAhead && flight.hasSpace("heavy", "write");
  }

  #canOvertake(ticket: Ticket): boolean {
    return !this.#passesNothing(ticket) && this.#flight.hasSpace("overtaking", ticket.kind);
  }

  /** Scans at the front of the line must not fill the overtaking lane, because they are slow. */
  #leadsScans(ticket: Ticket): boolean {
    return (
      ticket.followsWrites && ticket.call.operation?.kind !== "get" && this.#passesNothing(ticket)
    );
  }

  /** At the front of the line, a write can still pass reads in flight, and any call can pass uploads. */
  #passesNothing(ticket: Ticket): boolean {
    const { hasEarlyReads, hasReadsInOrder } = this.#flight;
    const { hasUploads } = this.#writeOrder;
    if (ticket !== this.#waiting.first || hasEarlyReads) return false;
    return ticket.kind === "read"
      ? hasReadsInOrder || !hasUploads
      : !hasReadsInOrder && !hasUploads;
  }

  #sendWaiting(ticket: Ticket, departure: Departure, now: Millis): void {
    if (this.#waitsUntil(ticket, now) <= now) return this.#fail([ticket]);
    this.#dequeue(ticket);
    this.#send(ticket, departure, now);
  }

  #send(ticket: Ticket, departure: Departure, now: Millis): void {
    const { call } = ticket;
    const hasWaited = ticket.state === "waiting";
    const exit = this.#exitOf(ticket, departure);
    ticket.state = "sent";
    if (call.operation === null) {
      const order = this.#writeOrder.orderOfPlace(exit, this.#guardedFrom(call));
      this.#place = { ...departure, order };
      try {
        call.onSend();
      } finally {
        this.#place = null;
      }
      return this.#end(ticket);
    }
    call.onSend?.();
    const hooks = call.isUrgent === true ? null : this.#keepOrder(ticket, call);
    const isOrderedWrite = ticket.kind === "write" && call.isUrgent !== true;
    const isSmall = isOrderedWrite && ticket.size !== "upload";
    const order = isOrderedWrite ? this.#orderOfWrite(ticket, exit) : hooks?.order;
    const isStreamed = isOrderedWrite && ticket.size !== "tiny";
    if (isStreamed) this.#writeOrder.countStreamed(ticket, 1);
    this.#transmit(this.#requestOf(ticket, call, order, now), departure, now, (result) => {
      const { createdAt, timeout } = ticket;
      hooks?.onEnd();
      if (isSmall) this.#writeOrder.endSmall(ticket);
      if (isStreamed) this.#writeOrder.countStreamed(ticket, -1);
      this.#end(ticket);
      call.onResult(result, hasWaited ? { ms: now - createdAt, timeout } : null);
    });
  }

  #orderOfWrite(ticket: Ticket, exit: Exit): () => SendOrder {
    const canPassUploads = this.#canPassUploads(ticket);
    return ticket.size === "upload"
      ? this.#writeOrder.orderOfUpload(ticket, exit, canPassUploads)
      : this.#writeOrder.addSmall(ticket, exit, canPassUploads);
  }

  #exitOf(ticket: Ticket, { lane }: Departure): Exit {
    if (ticket.state !== "waiting") return "direct";
    return lane === "overtaking" && this.#canPassUploads(ticket) ? "passing" : "front";
  }

  #canPassUploads(ticket: Ticket): boolean {
    const { operation } = ticket.call;
    if (operation === null) return true;
    if (this.#passing.ignoresLargeWrites(ticket))
      return !this.#writeOrder.conflictsWithStream(operation, "fitting");
    if (!ticket.isLight && ticket.size !== "small") return false;
    return !this.#writeOrder.conflictsWithStream(operation, "all");
  }

  #keepOrder({ kind, size, followsWrites }: Ticket, { operation }: RequestCall): Hooks | null {
    const holds = this.#holds;
    if (kind === "read") return followsWrites ? holds.addRead(overtakingKeyOf(operation)) : null;
    if (!holds.isEmpty && overtakingKeyOf(operation) === null) holds.lift(keysWrittenBy(operation));
    // Reads do not wait for uploads.
    return size === "upload" ? null : holds.addWrite();
  }

  #requestOf(ticket: Ticket, call: RequestCall, order: Request["order"], now: Millis): Request {
    const { operation, consistency, retryOf, pin } = call;
    const { store } = ticket;
    if (ticket.timeout !== "default")
      return { operation, consistency, retryOf, pin, store, order, deadline: call.deadline };
    const sentAt = activeTime(this.#host, now);
    ticket.expiresAt = Math.max(ticket.expiresAt, this.#progress.movedAt + defaultTimeoutMs);
    const extendDeadline = (later: Millis): Millis => this.#extendDeadline(ticket, sentAt, later);
    const deadline = millis(ticket.expiresAt + now - sentAt);
    return { operation, consistency, retryOf, pin, store, order, deadline, extendDeadline };
  }

  #extendDeadline(ticket: Ticket, sentAt: number, now: Millis): Millis {
    if (this.#guards.checkExpiry(now)) this.#onGuardLost();
    if (ticket.kind === "write" && ticket.serial < this.#unguardedBefore) return now;
    const deadline = this.#defaultDeadline(ticket, this.#progress.aheadOf(sentAt), now);
    return millis(Math.min(deadline, ticket.createdAt + backlogLimits.waitMsMax));
  }

  /**
   * Sends a client's only call without counting its work, which would nearly double the client's
   * effort for callers that await each result. It is used while the latency is too low to matter.
   */
  #sendAlone(ticket: Ticket, call: RequestCall, sentAt: number): void {
    const host = this.#host;
    const { operation, consistency, retryOf, pin, deadline } = call;
    const extendDeadline =
      ticket.timeout === "default"
        ? (later: Millis): Millis => this.#extendDeadline(ticket, sentAt, later)
        : undefined;
    ticket.state = "sent";
    this.#alone = ticket;
    call.onSend?.();
    host.submit({ operation, consistency, retryOf, pin, deadline, extendDeadline }, (result) => {
      const { now } = host;
      this.#alone = null;
      if (ticket.size !== "tiny") this.#writeOrder.countStreamed(ticket, -1);
      if (now - ticket.createdAt > quickMs) {
        this.#flight.isQuick[ticket.kind] = false;
        if (!isTimeout(result))
          this.#progress.onAnswer({ sentAt, wasFirst: true }, activeTime(host, now));
      }
      this.#end(ticket);
      call.onResult(result, null);
    });
  }

  /** If the call is a large write, other writes to its key must not pass it. */
  #measureAlone(ticket: Ticket): void {
    this.#alone = null;
    this.#classify(ticket);
    if (ticket.size !== "tiny") this.#writeOrder.countStreamed(ticket, 1);
  }

  #transmit(
    request: Request,
    { lane, wasFirst }: Departure,
    now: Millis,
    onResult: OnResult,
  ): void {
    const host = this.#host;
    if (lane === null) return host.submit(request, onResult);
    const sentAt = activeTime(host, now);
    if (wasFirst) this.#progress.aheadUntil = sentAt;
    this.#flight.send(request, lane, (result) => {
      if (isTimeout(result))
        this.#hasTimedOut ||= this.hasBacklog && request.extendDeadline !== undefined;
      else this.#progress.onAnswer({ sentAt, wasFirst }, activeTime(host, host.now));
      onResult(result);
      // The requests of a place outlive its ticket.
      if (this.#callCount === 0 && this.#progress.hasSlowAnswers) this.#progress.clear();
    });
  }

  #end(ticket: Ticket): void {
    assert(ticket.state !== "ended", "a call ends once");
    ticket.state = "ended";
    this.#callCount -= 1;
    if (this.#callCount === 0 && this.#progress.hasSlowAnswers) this.#progress.clear();
    if (ticket.kind === "read") return;
    this.#writeCount -= 1;
    for (const flush of this.#flushes)
      if (ticket.serial < flush.before && --flush.count === 0) flush.onDone();
  }

  /** Returns when a default timeout expires if the last answer ahead came at `answeredAt`. */
  #defaultDeadline(ticket: Ticket, answeredAt: number, now: Millis): Millis {
    const expiresAt = Math.max(ticket.expiresAt, answeredAt + defaultTimeoutMs);
    return millis(expiresAt + this.#host.totalBlockedMs(now));
  }

  /** Returns when a waiting call fails, unless the line moves before then. */
  #waitsUntil(ticket: Ticket, now: Millis, marginMs = 0): number {
    if (ticket.timeout !== "default") return ticket.call.deadline;
    const deadline = this.#defaultDeadline(ticket, this.#progress.movedAt - marginMs, now);
    return Math.min(deadline, ticket.createdAt + backlogLimits.waitMsMax);
  }

  /** Fails the calls whose default timeout has expired, as if the line had stopped `marginMs` earlier. */
  #expire(now: Millis, marginMs: number): void {
    const expired: Ticket[] = [];
    for (const ticket of this.#patient) {
      if (this.#waitsUntil(ticket, now, marginMs) > now) break;
      expired.push(ticket);
    }
    this.#fail(expired);
  }

  /** Makes sure that the window runs when a default timeout or a drain may be over. */
  #setTimer(now: Millis): void {
    const drainsUntil = (this.#flight.closedUntil ?? noDeadline) + this.#host.totalBlockedMs(now);
    if (this.hasBacklog && this.#timer !== null && this.#timer.at <= drainsUntil) return;
    this.#timer?.cancel();
    this.#timer = null;
    if (!this.hasBacklog) return;
    const [oldest] = this.#patient;
    const expiresAt = oldest === undefined ? now + defaultTimeoutMs : this.#waitsUntil(oldest, now);
    const at = millis(Math.max(Math.min(expiresAt, drainsUntil), now + 1));
    const cancel = this.#host.clock.scheduleAt(at, () => {
      this.#timer = null;
      this.#expire(this.#host.now, 0);
      this.#advance(this.#host.now);
    });
    this.#timer = { at, cancel };
  }

  /** Fails waiting calls as not applied. All of them leave the line before any is called back. */
  #fail(candidates: readonly Ticket[]): void {
    const tickets = candidates.filter(({ state }) => state === "waiting");
    if (tickets.length === 0) return;
    const { now } = this.#host;
    for (const ticket of tickets) {
      this.#dequeue(ticket);
      this.#end(ticket);
    }
    const reason = this.#explainWait(tickets[0]!, now);
    const nodes = this.#host.report();
    for (const { call, createdAt, timeout } of tickets) {
      const ms = now - createdAt;
      const isTooLong = timeout === "default" && now >= createdAt + backlogLimits.waitMsMax;
      const wait = { ms, timeout: isTooLong ? "too-long" : timeout } as const;
      call.onResult({ kind: "rejected", reason, requestId: null, nodes }, wait);
    }
  }

  /** Judges the cluster by the end of the call's wait, because it may have answered before that. */
  #explainWait({ createdAt }: Ticket, now: Millis): Rejection {
    const since = millis(Math.max(createdAt, now - defaultTimeoutMs / 2));
    const reason = this.#host.explainTimeout(since);
    return reason.kind === "no-answer" ? { ...reason, stage: "unsent" } : reason;
  }
}
