/**
 * Runs a replica. In each turn, the driver passes the collected inputs to `handle`, sends the
 * resulting datagrams and then performs the disk effects. Sending first lets the followers write to
 * their disks in parallel with the leader. The driver itself makes no decisions.
 */

import type { Clock } from "../base/clock.ts";
import { type Millis, noDeadline } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import type { ReplicaInput } from "../replica/inputs-and-effects.ts";
import type { Replica } from "../replica/replica.ts";
import { type Disk, type DiskEffect, DiskError } from "../storage/disk.ts";
import { DiskQueue } from "../storage/disk-queue.ts";
import { EventLoop } from "./event-loop.ts";
import { garbageCollector } from "./garbage-collector.ts";

/** A replica, or a RepairingReplica while a damaged journal is being repaired. */
type InputHandler = Pick<Replica, "handle"> & Partial<Pick<Replica, "canWaitForDisk">>;

export type ReplicaDriverOptions = {
  readonly replica: InputHandler;
  readonly clock: Clock;
  readonly disk: Disk;
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
  readonly log: (event: NodeEvent) => void;
  /**
   * Called before each iteration of the replica's event loop. If this callback throws, the
   * iteration does not run and the replica stops.
   */
  readonly beforeTurn?: (now: Millis, inputs: readonly ReplicaInput[]) => void;
  readonly afterTurn?: () => void;
  /**
   * Called once when the replica stops, with either an OperatorError or an unexpected error that
   * the replica threw. The driver sends nothing afterwards.
   */
  readonly onStopped: (error: unknown) => void;
};

/**
 * Once this many bytes of input are queued, the replica processes the input immediately. The
 * runtime normally keeps reading a socket until no data is left. Without this limit, the receiver
 * of a snapshot would read a whole send window before processing anything. Sender and receiver
 * would then take turns instead of working concurrently.
 */
const inboxBytesMax = 1 << 20;
/**
 * A decoded `watch-filters` message is assumed to take this many times its encoded size in memory,
 * because it consists of many small objects.
 */
const filtersWeight = 20;

export class ReplicaDriver {
  readonly #options: ReplicaDriverOptions;
  readonly #loop: EventLoop;
  readonly #diskQueue: DiskQueue;
  #inbox: ReplicaInput[] = [];
  #inboxBytes = 0;
  #isPerformingEffects = false;

  constructor(options: ReplicaDriverOptions) {
    this.#options = options;
    this.#diskQueue = new DiskQueue({
      disk: options.disk,
      canWait: () => options.replica.canWaitForDisk === true,
      report: (input) => this.push(input),
    });
    this.#loop = new EventLoop(options.clock, (now) => this.#safeTurn(now));
    this.#loop.schedule();
  }

  onDatagram(datagram: ReceivedDatagram): void {
    this.push({ kind: "datagram", datagram });
    const bytes = datagram.body.length * (datagram.kind === "watch-filters" ? filtersWeight : 1);
    this.#inboxBytes += bytes;
    if (this.#inboxBytes >= inboxBytesMax) {
      this.#inbox.push({ kind: "flooded" });
      this.#loop.run();
    }
    garbageCollector.onTraffic(bytes);
  }

  push(input: ReplicaInput): void {
    this.#inbox.push(input);
    if (!this.#isPerformingEffects) this.#loop.schedule();
  }

  /**
   * Tells the replica to finish its writes before stopping, and runs one turn of the replica
   * immediately. If all writes are already durable, the journal's trailer is written during that
   * turn.
   */
  prepareStop(): void {
    this.#inbox.push({ kind: "prepare-stop" });
    this.#loop.run();
  }

  stop(): void {
    this.#loop.stop();
  }

  #safeTurn(now: Millis): Millis {
    try {
      return this.#turn(now);
    } catch (error) {
      this.stop();
      this.#options.onStopped(error);
      return noDeadline;
    }
  }

  #turn(now: Millis, isSecond = false): Millis {
    const inputs = this.#inbox;
    this.#inbox = [];
    this.#inboxBytes = 0;
    this.#options.beforeTurn?.(now, inputs);
    const effects = this.#options.replica.handle(now, inputs);
    this.#options.send(effects.datagrams);
    for (const event of effects.events) this.#options.log(event);
    if (effects.stop !== null) {
      this.stop();
      this.#options.onStopped(effects.stop);
      return noDeadline;
    }
    this.#performDiskEffects(now, effects.disk);
    this.#options.afterTurn?.();
    if (this.#inbox.length > 0) {
      // A disk operation completed synchronously, so run the replica a second time right away.
      // However, if the replica has just sent datagrams, go through the event loop first. The
      // replica can then handle the replies together with the disk result.
      if (!isSecond && effects.datagrams.length === 0)
        return this.#turn(this.#options.clock.now(), true);
      this.#loop.schedule();
    }
    // A `wakeAt` in the past means that the replica has more to do, so we normally schedule its next
    // turn immediately. If this turn had no inputs and has left no work, we wait for the timer
    // instead, to avoid a busy loop.
    if (effects.wakeAt > now || (inputs.length === 0 && effects.hasWork !== true)) {
      this.#loop.dropEarlyTimer(now, effects.wakeAt);
      return effects.wakeAt;
    }
    this.#loop.schedule();
    return noDeadline;
  }

  /**
   * Performs a turn's disk effects. After a disk error, the remaining effects are skipped and the
   * replica stops in its next turn.
   */
  #performDiskEffects(now: Millis, effects: readonly DiskEffect[]): void {
    this.#isPerformingEffects = true;
    try {
      this.#diskQueue.perform(now, effects);
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      this.push({ kind: "disk-failed", error });
    } finally {
      this.#isPerformingEffects = false;
    }
  }
}
