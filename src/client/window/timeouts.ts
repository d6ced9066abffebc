/**
 * Decides when the calls in a window time out. A default timeout moves while the calls ahead are
 * answered (progress.ts) or the event loop is blocked. It becomes a fixed deadline if the waiting
 * calls use too much memory, or if the client loses a lock or job (guards.ts).
 */
import type { Clock } from "../../base/clock.ts";
import { type Millis, millis, noDeadline } from "../../base/ids.ts";
import { type Call, type Line, lines, type Timeout } from "../call.ts";
import { backlogLimits } from "./backlog.ts";
import { estimateHeapBytes } from "./cost.ts";
import { activeTime, type FlightHost } from "./flight.ts";
import { type Guard, Guards } from "./guards.ts";
import type { Progress } from "./progress.ts";

export type TimeoutsHost = FlightHost & {
  readonly clock: Clock;
  /** Returns the heap that long-lived objects may fill, if the runtime reports a limit. */
  readonly heapBytesMax?: (() => number | undefined) | undefined;
  /** Returns the memory limit of the process's container, if there is one. */
  readonly containerMemoryBytes?: (() => number | null) | undefined;
};

/**
 * Returns the heap that the calls of a lasting backlog may use. If the runtime reports no heap
 * limit, the container's limit takes its place. Values are not on the heap, and do not count toward
 * it, because a large import can fill most of a container and still finish.
 */
function backlogHeapBytesMax(host: TimeoutsHost): number {
  const { bytesMax, memoryShareMax } = backlogLimits;
  const heapBytes =
    host.heapBytesMax?.() ?? host.containerMemoryBytes?.() ?? Number.POSITIVE_INFINITY;
  return Math.min(Math.floor(memoryShareMax * heapBytes), bytesMax);
}

const { defaultTimeoutMs, waitMsMax } = backlogLimits;

export class Timeouts {
  /** The number of calls that have not been sent. */
  count = 0;
  readonly #host: TimeoutsHost;
  readonly #progress: Progress;
  readonly #onDeadline: (call: Call) => void;
  readonly #guards = new Guards();
  /** The unsent calls with a default timeout, in the order in which they expire. */
  readonly #patient: Readonly<Record<Line, Set<Call>>> = {
    small: new Set(),
    large: new Set(),
    reads: new Set(),
    "other-writes": new Set(),
  };
  /** The other unsent calls, which have timers of their own. */
  readonly #fixed = new Set<Call>();
  /** The runtime is only asked for its limit once a backlog has lasted. */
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
    readonly onDeadline: (call: Call) => void;
  }) {
    this.#host = options.host;
    this.#progress = options.progress;
    this.#nextSerial = options.nextSerial;
    this.#onDeadline = options.onDeadline;
  }

  /** Returns all unsent calls, oldest first. */
  calls(): Call[] {
    const patient = lines.flatMap((line) => [...this.#patient[line]]);
    return [...patient, ...this.#fixed].sort((a, b) => a.serial - b.serial);
  }

  /** Starts to watch a call that cannot be sent yet. */
  add(call: Call, now: Millis): void {
    const activeAt = activeTime(this.#host, now);
    if (this.count === 0) this.#backlogSince = activeAt;
    call.heapBytes = estimateHeapBytes(call.operation);
    this.count += 1;
    this.#bytes += call.bytes;
    this.#heapBytes += call.heapBytes;
    if (call.timeout === "fixed") return this.#fixDeadline(call, "fixed");
    call.bytesMax = call.role === "place" ? undefined : this.#exceededLimit(activeAt);
    if (call.bytesMax === undefined) this.#patient[call.line].add(call);
    else this.#fixDeadline(call, "too-much-memory");
  }

  /** The heap's limit spares a single burst, whose calls already exist and would only fail. */
  #exceededLimit(activeAt: number): number | undefined {
    const { bytesMax } = backlogLimits;
    if (this.#bytes > bytesMax) return bytesMax;
    if (activeAt - this.#backlogSince <= defaultTimeoutMs) return undefined;
    this.#heapBytesMax ??= backlogHeapBytesMax(this.#host);
    return this.#heapBytes > this.#heapBytesMax ? this.#heapBytesMax : undefined;
  }

  remove(call: Call): void {
    if (!this.#patient[call.line].delete(call)) this.#fixed.delete(call);
    call.cancelTimer?.();
    this.count -= 1;
    this.#bytes -= call.bytes;
    this.#heapBytes -= call.heapBytes;
  }

  /** Moves an unsent call to another line. It keeps the time that it has gained in the old one. */
  changeLine(call: Call, line: Line): void {
    this.#keepGainedTime(call);
    if (this.#patient[call.line].delete(call)) this.#patient[line].add(call);
    call.line = line;
  }

  #keepGainedTime(call: Call): void {
    const movedAt = this.#progress.movedAt(call.line);
    call.expiresAt = Math.max(call.expiresAt, movedAt + defaultTimeoutMs);
  }

  #fixDeadline(call: Call, timeout: Timeout): void {
    const { deadline } = call;
    this.#patient[call.line].delete(call);
    this.#fixed.add(call);
    call.timeout = timeout;
    if (deadline === noDeadline) return;
    call.cancelTimer = this.#host.clock.scheduleAt(deadline, () => this.#onDeadline(call));
  }

  /** Returns the deadline of a call with a default timeout that is being sent. */
  firstDeadline(call: Call, now: Millis): Millis {
    this.#keepGainedTime(call);
    return millis(call.expiresAt + this.#host.totalBlockedMs(now));
  }

  /** Returns the new deadline of such a call once its previous one has passed. */
  readonly laterDeadline = (now: Millis, call: Call): Millis => {
    this.checkGuards(now);
    if (call.kind === "write" && call.serial < this.#unguardedBefore) return now;
    return this.#defaultDeadline(call, this.#progress.aheadOf(call.admittedAt), now);
  };

  /** Returns when an unsent call fails, as if its line had last moved `marginMs` earlier. */
  waitsUntil(call: Call, now: Millis, marginMs = 0): Millis {
    if (call.timeout !== "default") return call.deadline;
    return this.#defaultDeadline(call, this.#progress.movedAt(call.line) - marginMs, now);
  }

  /** Returns when a default timeout expires if the last answer ahead came at `answeredAt`. */
  #defaultDeadline(call: Call, answeredAt: number, now: Millis): Millis {
    const expiresAt = Math.max(call.expiresAt, answeredAt + defaultTimeoutMs);
    const deadline = expiresAt + this.#host.totalBlockedMs(now);
    return millis(Math.min(deadline, call.createdAt + waitMsMax));
  }

  /** Returns the unsent calls whose default timeout has expired. See `waitsUntil`. */
  expired(now: Millis, marginMs: number): Call[] {
    const expired: Call[] = [];
    for (const line of lines)
      for (const call of this.#patient[line]) {
        if (this.waitsUntil(call, now, marginMs) > now) break;
        expired.push(call);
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
      for (const call of this.#patient[line])
        if (call.kind === "write" && call.role !== "place") this.#fixDeadline(call, "guard-lost");
  }
}
