/**
 * Decides when the calls in a window time out. A default timeout moves while the calls ahead are
 * answered (progress.ts) or the event loop is blocked. It becomes a fixed deadline if the waiting
 * calls use too much memory, or if the client loses a lock or job (guards.ts).
 */
import type { Clock } from "../../base/clock.ts";
import { type Millis, millis, noDeadline } from "../../base/ids.ts";
import { backlogLimits, type Timeout } from "./call.ts";
import { estimateHeapBytes } from "./cost.ts";
import { activeTime, type FlightHost } from "./flight.ts";
import { type Guard, Guards } from "./guards.ts";
import { type Line, lines, type Progress } from "./progress.ts";
import type { Ticket } from "./ticket.ts";

export type TimeoutsHost = FlightHost & {
  readonly clock: Clock;
  /** Returns the heap that long-lived objects may fill, if the runtime reports a limit. */
  readonly heapBytesMax?: (() => number | undefined) | undefined;
};

const { defaultTimeoutMs, waitMsMax } = backlogLimits;

export class Timeouts {
  /** The number of calls that have not been sent. */
  count = 0;
  readonly #host: TimeoutsHost;
  readonly #progress: Progress;
  readonly #onDeadline: (ticket: Ticket) => void;
  readonly #guards = new Guards();
  /** The unsent calls with a default timeout, in the order in which they expire. */
  readonly #patient: Readonly<Record<Line, Set<Ticket>>> = {
    small: new Set(),
    large: new Set(),
    reads: new Set(),
    "other-writes": new Set(),
  };
  /** The other unsent calls, which have timers of their own. */
  readonly #fixed = new Set<Ticket>();
  /** The limit on `#heapBytes`. The runtime is only asked once a backlog has lasted. */
  #heapBytesMax: number | null = null;
  #bytes = 0;
  #heapBytes = 0;
  /** The active time since which there have always been unsent calls. */
  #backlogSince = 0;
  /** The writes before this serial number were made before a lock or job was lost. */
  #unguardedBefore = 0;
  readonly #nextSerial: () => number;

  constructor(options: {
    readonly host: TimeoutsHost;
    readonly progress: Progress;
    readonly nextSerial: () => number;
    /** Called when the fixed deadline of an unsent call has passed. */
    readonly onDeadline: (ticket: Ticket) => void;
  }) {
    this.#host = options.host;
    this.#progress = options.progress;
    this.#nextSerial = options.nextSerial;
    this.#onDeadline = options.onDeadline;
  }

  /** Returns all unsent calls, oldest first. */
  tickets(): Ticket[] {
    const patient = lines.flatMap((line) => [...this.#patient[line]]);
    return [...patient, ...this.#fixed].sort((a, b) => a.serial - b.serial);
  }

  /** Starts to watch a call that cannot be sent yet. */
  add(ticket: Ticket, now: Millis): void {
    const activeAt = activeTime(this.#host, now);
    if (this.count === 0) this.#backlogSince = activeAt;
    ticket.heapBytes = estimateHeapBytes(ticket.operation);
    this.count += 1;
    this.#bytes += ticket.bytes;
    this.#heapBytes += ticket.heapBytes;
    if (ticket.timeout === "fixed") return this.#fixDeadline(ticket, "fixed");
    ticket.bytesMax = ticket.operation === null ? undefined : this.#exceededLimit(activeAt);
    if (ticket.bytesMax === undefined) this.#patient[ticket.line].add(ticket);
    else this.#fixDeadline(ticket, "too-much-memory");
  }

  /** The heap's limit spares a single burst, whose calls already exist and would only fail. */
  #exceededLimit(activeAt: number): number | undefined {
    const { bytesMax, heapShareMax } = backlogLimits;
    if (this.#bytes > bytesMax) return bytesMax;
    if (activeAt - this.#backlogSince <= defaultTimeoutMs) return undefined;
    this.#heapBytesMax ??= Math.min(
      Math.floor(heapShareMax * (this.#host.heapBytesMax?.() ?? Number.POSITIVE_INFINITY)),
      bytesMax,
    );
    return this.#heapBytes > this.#heapBytesMax ? this.#heapBytesMax : undefined;
  }

  remove(ticket: Ticket): void {
    if (!this.#patient[ticket.line].delete(ticket)) this.#fixed.delete(ticket);
    ticket.cancelTimer?.();
    this.count -= 1;
    this.#bytes -= ticket.bytes;
    this.#heapBytes -= ticket.heapBytes;
  }

  /** Moves an unsent call to another line. It keeps the time that it has gained in the old one. */
  changeLine(ticket: Ticket, line: Line): void {
    this.#keepGainedTime(ticket);
    if (this.#patient[ticket.line].delete(ticket)) this.#patient[line].add(ticket);
    ticket.line = line;
  }

  #keepGainedTime(ticket: Ticket): void {
    const movedAt = this.#progress.movedAt(ticket.line);
    ticket.expiresAt = Math.max(ticket.expiresAt, movedAt + defaultTimeoutMs);
  }

  #fixDeadline(ticket: Ticket, timeout: Timeout): void {
    const { deadline } = ticket.call;
    this.#patient[ticket.line].delete(ticket);
    this.#fixed.add(ticket);
    ticket.timeout = timeout;
    if (deadline === noDeadline) return;
    ticket.cancelTimer = this.#host.clock.scheduleAt(deadline, () => this.#onDeadline(ticket));
  }

  /** Returns the deadline of a call with a default timeout that is being sent. */
  firstDeadline(ticket: Ticket, now: Millis): Millis {
    this.#keepGainedTime(ticket);
    return millis(ticket.expiresAt + this.#host.totalBlockedMs(now));
  }

  /** Returns the new deadline of such a call once its previous one has passed. */
  laterDeadline(ticket: Ticket, sentAt: number, now: Millis): Millis {
    this.checkGuards(now);
    if (ticket.kind === "write" && ticket.serial < this.#unguardedBefore) return now;
    return this.#defaultDeadline(ticket, this.#progress.aheadOf(sentAt), now);
  }

  /** Returns when an unsent call fails, as if its line had last moved `marginMs` earlier. */
  waitsUntil(ticket: Ticket, now: Millis, marginMs = 0): Millis {
    if (ticket.timeout !== "default") return ticket.call.deadline;
    return this.#defaultDeadline(ticket, this.#progress.movedAt(ticket.line) - marginMs, now);
  }

  /** Returns when a default timeout expires if the last answer ahead came at `answeredAt`. */
  #defaultDeadline(ticket: Ticket, answeredAt: number, now: Millis): Millis {
    const expiresAt = Math.max(ticket.expiresAt, answeredAt + defaultTimeoutMs);
    const deadline = expiresAt + this.#host.totalBlockedMs(now);
    return millis(Math.min(deadline, ticket.createdAt + waitMsMax));
  }

  /** Returns the unsent calls whose default timeout has expired. See `waitsUntil`. */
  expired(now: Millis, marginMs: number): Ticket[] {
    const expired: Ticket[] = [];
    for (const line of lines)
      for (const ticket of this.#patient[line]) {
        if (this.waitsUntil(ticket, now, marginMs) > now) break;
        expired.push(ticket);
      }
    return expired;
  }

  /** Returns a time before which no default timeout of an unsent call expires. */
  nextExpiry(now: Millis): number {
    let next = now + defaultTimeoutMs;
    for (const line of lines) {
      const [oldest] = this.#patient[line];
      if (oldest !== undefined) next = Math.min(next, this.waitsUntil(oldest, now));
    }
    return next;
  }

  addGuard(guard: Guard): void {
    this.#guards.add(guard, this.#nextSerial());
  }

  removeGuard(guard: Guard, reason: "released" | "lost"): void {
    if (this.#guards.remove(guard) && reason === "lost") this.#onGuardLost();
  }

  /** See `Guards.firstSerialOf`. */
  firstSerialOf(guard: Guard): number {
    return this.#guards.firstSerialOf(guard);
  }

  checkGuards(now: Millis): void {
    if (this.#guards.checkExpiry(now)) this.#onGuardLost();
  }

  /** Stops the writes that have been made so far from arriving minutes after the next holder's. */
  #onGuardLost(): void {
    if (this.#unguardedBefore === this.#nextSerial()) return;
    this.#unguardedBefore = this.#nextSerial();
    for (const line of lines)
      for (const ticket of this.#patient[line])
        if (ticket.kind === "write" && ticket.operation !== null)
          this.#fixDeadline(ticket, "guard-lost");
  }
}
