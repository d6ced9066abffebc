/**
 * Runs a replica: collects inputs, calls `handle`, sends the datagrams, and then performs the disk effects. Sending
 * comes first, so that followers write while the leader's own disk does. The driver makes no decisions.
 */

import type { Clock } from "../base/clock.ts";
import { type Millis, noDeadline } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import type { Replica, ReplicaInput } from "../replica/replica.ts";
import { type Disk, type DiskEffect, DiskError } from "../storage/disk.ts";
import { DiskQueue } from "../storage/disk-queue.ts";
import { EventLoop } from "./event-loop.ts";
import { garbageCollector } from "./garbage-collector.ts";

/** A replica, or a RepairingReplica while a damaged journal is repaired. */
type InputHandler = Pick<Replica, "handle"> & Partial<Pick<Replica, "canWaitForDisk">>;

type ReplicaDriverOptions = {
  readonly replica: InputHandler;
  readonly clock: Clock;
  readonly disk: Disk;
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
  readonly log: (event: NodeEvent) => void;
  /** If it throws, the replica stops without this turn. */
  readonly beforeTurn?: (now: Millis, inputs: readonly ReplicaInput[]) => void;
  readonly afterTurn?: () => void;
  /**
   * Called once when the replica stops: with an OperatorError, or with an unexpected error thrown
   * by the replica. After that the driver sends nothing.
   */
  readonly onStopped: (error: unknown) => void;
};

/**
 * The runtime reads a socket until it is empty. With this much input, a turn runs before that. Otherwise sender and
 * receiver of a snapshot would take turns with the whole window, instead of working at the same time.
 */
const inboxBytesMax = 1 << 20;
/** The filters of watches are decoded into small objects, which take this many times their bytes. */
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
    if (this.#inboxBytes >= inboxBytesMax) this.#loop.run();
    garbageCollector.onTraffic(bytes);
  }

  push(input: ReplicaInput): void {
    this.#inbox.push(input);
    if (!this.#isPerformingEffects) this.#loop.schedule();
  }

  /**
   * Tells the replica to complete its writes, and runs a turn at once. If everything is durable, that turn writes the
   * journal's trailer.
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
      // The disk has answered at once. If this turn has sent something, the next one first reads the answers to that.
      if (!isSecond && effects.datagrams.length === 0)
        return this.#turn(this.#options.clock.now(), true);
      this.#loop.schedule();
    }
    // If `wakeAt` has passed, the replica has postponed work, such as applying entries, and the next turn is scheduled
    // at once. If this turn had no inputs, the next turn is left to the timer, so that empty turns cannot form a busy
    // loop.
    if (effects.wakeAt > now || inputs.length === 0) {
      this.#loop.dropEarlyTimer(now, effects.wakeAt);
      return effects.wakeAt;
    }
    this.#loop.schedule();
    return noDeadline;
  }

  /** After a disk error, the remaining effects are not performed, and the replica stops in its next turn. */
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
