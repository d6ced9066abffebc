/**
 * Decides whether a client's request runs now, waits or is refused, so that a busy client delays
 * only itself.
 *
 * - If memory is short, the request is refused as "busy" when it arrives (request-memory.ts, and
 *   log-throttle.ts for the memory that a snapshot needs).
 * - If time is short, the request waits, and the clients take turns (fair-queue.ts). A write waits
 *   for space in the log (log-window.ts), and a read for a turn with time left (turn-budget.ts). On
 *   an embedded node, a burst of writes also waits for its watchers (write-pacer.ts).
 */
import { type LogIndex, type Millis, noDeadline } from "../../base/ids.ts";
import type { Proposal, WriteId } from "../../machine/state-machine.ts";
import type { HeartbeatResponse } from "../../raft/message.ts";
import type { RaftState } from "../../raft/state.ts";
import { type Counters, DurationCounter } from "../counters.ts";
import type { Backlog } from "../snapshots/backlog.ts";
import { HeldBackMonitor } from "./held-back-monitor.ts";
import { decodingLimits, requestLimits, workLimits } from "./limits.ts";
import { isPreferred, LogThrottle } from "./log-throttle.ts";
import { LogWindow, type WindowUse } from "./log-window.ts";
import { ReadQueue } from "./read-queue.ts";
import { RequestMemory } from "./request-memory.ts";
import type { PendingRead } from "./requests.ts";
import { TurnBudget, turnScaleFor } from "./turn-budget.ts";
import type { WritePacer } from "./write-pacer.ts";
import { type AcceptedWrite, WriteQueue } from "./write-queue.ts";

type Options = {
  readonly state: RaftState;
  readonly counters: Counters;
  readonly applyBudget: TurnBudget;
  readonly pendingBytesMax: number;
  readonly slowdown: () => Backlog["slowdown"];
  readonly deliveryMs: () => number;
  readonly pacer: WritePacer | null;
};

export class Admission {
  readonly writes = new WriteQueue();
  readonly reads = new ReadQueue();
  readonly readBudget = new TurnBudget();
  /** How long each proposed write was queued. A write that was proposed at once counts as 0 ms. */
  readonly queueWait = new DurationCounter();
  readonly heldBack: HeldBackMonitor;
  readonly #window: LogWindow;
  readonly #applyBudget: TurnBudget;
  readonly #writeMemory: RequestMemory;
  readonly #readMemory = new RequestMemory({ count: requestLimits.readsMax, bytes: Infinity });
  readonly #throttle: LogThrottle;
  #pacer: WritePacer | null;
  readonly #counters: Counters;
  readonly #slowdown: Options["slowdown"];

  constructor(options: Options) {
    const { state, counters, applyBudget, pendingBytesMax, slowdown, deliveryMs, pacer } = options;
    this.#pacer = pacer;
    this.#window = new LogWindow(state, deliveryMs);
    this.heldBack = new HeldBackMonitor({
      state,
      counters,
      waitingSince: (time) => [...this.writes.waitingSince(time), ...this.reads.waitingSince(time)],
    });
    this.#writeMemory = new RequestMemory({
      count: requestLimits.writesMax,
      bytes: pendingBytesMax,
    });
    this.#throttle = new LogThrottle(state, slowdown);
    this.#applyBudget = applyBudget;
    this.#counters = counters;
    this.#slowdown = slowdown;
  }

  /** The part of the log's window that is needed to propose writes. */
  get window(): Pick<LogWindow, "usedUs" | "add" | "remove"> {
    return this.#window;
  }

  /** The size of the commands that this turn may take from the queue. */
  get turnBytesMax(): number {
    return this.#window.isLifted ? Infinity : this.#applyBudget.scale * decodingLimits.turnBytesMax;
  }

  get writeCount(): number {
    return this.#writeMemory.count;
  }

  get readCount(): number {
    return this.#readMemory.count;
  }

  /** Call it in each turn, before any request is admitted. */
  advance(now: Millis, applied: LogIndex): void {
    this.#window.advance(now, applied);
    this.#pacer?.advance(now);
  }

  /** True if a write need not wait, apart from the writes that are queued before it. */
  mayPropose(write: AcceptedWrite): boolean {
    return this.#window.hasSpaceFor(write.workUs) && this.#heldUntil(write) === null;
  }

  onProposed(write: AcceptedWrite, now: Millis): void {
    this.queueWait.add(now - write.acceptedAt);
    this.#pacer?.onProposed(write);
  }

  nextDeadline(): Millis {
    const { next } = this.writes;
    return (next && this.#heldUntil(next)) ?? noDeadline;
  }

  #heldUntil(write: AcceptedWrite): Millis | null {
    return this.#pacer?.heldUntil(write) ?? null;
  }

  onRequest(client: string, now: Millis): void {
    this.#window.stretch.onRequest(client, now);
  }

  onHeartbeatResponse(response: HeartbeatResponse, now: Millis): void {
    this.#window.onHeartbeatResponse(response, now);
  }

  /** Reports how long a write to the journal took to become durable. */
  onSynced(durationMs: number): void {
    this.#window.stretch.onSynced(durationMs);
  }

  /** Adapts the length of a turn to the time for which the latest fsync has blocked the thread. */
  scaleTurns(blockedMs: number, blocksOnlyMember: boolean): void {
    const scale = turnScaleFor(blockedMs, blocksOnlyMember);
    this.#applyBudget.scale = scale;
    this.readBudget.scale = scale;
    this.#pacer?.onBlocked(blockedMs);
  }

  /** Call it after `advance` if more datagrams have arrived than the turn could read. */
  onFlooded(): void {
    this.#window.onFlooded();
  }

  /** Lifts the work limits, so that a stopping server completes the requests it has accepted. */
  lift(): void {
    this.#window.lift();
    this.#pacer = null;
    this.readBudget.lift();
    this.#applyBudget.lift();
  }

  describeWindow(): WindowUse | undefined {
    return this.#window.describe();
  }

  /** Unless the result is "busy", the write occupies memory until `releaseWrite` is called. */
  admitWrite(write: AcceptedWrite, proposal: Proposal<unknown>): "propose" | "queue" | "busy" {
    const { client, bytes, sent } = write;
    if (!this.#writeMemory.hasSpace(client, bytes, isPreferred(sent.length, proposal)))
      return "busy";
    if (!this.passesThrottle(write, proposal)) return "busy";
    this.#writeMemory.add(client, bytes);
    return this.writes.isEmpty && this.mayPropose(write) ? "propose" : "queue";
  }

  /** True if a large write would be queued, and nothing but its size could refuse it now. */
  get queuesUnchecked(): boolean {
    const isFull = !this.writes.isEmpty || !this.#window.hasSpaceFor(workLimits.turnUs);
    return isFull && this.#slowdown() === null;
  }

  /**
   * Like `admitWrite`, for a write that is not decoded yet. It must pass the throttle later. With
   * "exchange", the client's newest write is refused instead (`WriteQueue.isOverdue`).
   */
  admitUnchecked(write: AcceptedWrite, id: WriteId): "queue" | "exchange" | "busy" {
    const { client, bytes } = write;
    const memory = this.#writeMemory;
    if (!memory.hasSpace(client, bytes, this.writes.isOverdue(write, id))) return "busy";
    const decision = memory.hasSpace(client, bytes) ? "queue" : "exchange";
    memory.add(client, bytes);
    return decision;
  }

  passesThrottle({ sent, client }: AcceptedWrite, proposal: Proposal<unknown>): boolean {
    const passes = this.#throttle.admit(sent.length, proposal, client);
    if (!passes) this.#counters.add("writes-slowed");
    return passes;
  }

  releaseWrite({ client, bytes }: Pick<AcceptedWrite, "client" | "bytes">): void {
    this.#writeMemory.remove(client, bytes);
  }

  /** If the result is true, the read occupies memory until `releaseRead` is called. */
  admitRead({ client }: PendingRead): boolean {
    if (!this.#readMemory.hasSpace(client, 0)) return false;
    this.#readMemory.add(client, 0);
    return true;
  }

  releaseRead({ client }: PendingRead): void {
    this.#readMemory.remove(client, 0);
  }
}
