/**
 * Passes the messages of in-process clients to the node, and pauses between them so that the node's
 * event loop keeps running.
 *
 * The runtime delivers a thread's messages for as long as new ones arrive, and each response makes a
 * busy client send more. Without these pauses, the node would neither read nor write its sockets
 * during a burst. The pauses grow with the changes that the node sends to other processes, because
 * this process could otherwise write several times as fast as the node can deliver its writes.
 */

import type { Clock } from "../base/clock.ts";
import { addMs, distantPast, type Millis, millis, minTime } from "../base/ids.ts";
import type { DatagramKind, DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";

export const inboxLimits = {
  /** The most that is passed on between two pauses. It is also the most that one turn takes in. */
  stepBytesMax: 1 << 20,
  /**
   * A guest's socket accepts only about 200 KiB in each iteration of the event loop, and a watcher's
   * window is not much larger. While the node sends many changes, it therefore pauses after every
   * `stepBytesMin`.
   */
  stepBytesMin: 128 << 10,
  /** The node owes one such pause for each `sentBytesPerPause` of changes that it has sent. */
  sentBytesPerPause: 64 << 10,
  owedPausesMax: 16,
  /**
   * With several watchers, a step causes several times its size in events. In a burst, a pause
   * therefore lasts for the time that they take at this rate, beyond the first `freeMs`. It never
   * waits for a response. A watcher that stops reading is sent nothing, and so costs no time.
   */
  sentBytesPerMs: 32 << 10,
  freeMs: 4,
  pauseMsMax: 64,
  burstStepMsMax: 100,
} as const;

const changeKinds: readonly DatagramKind[] = ["watch-events", "watch-part", "backup-response"];

type InboxHost = {
  readonly clock: Clock;
  readonly deliver: (datagram: ReceivedDatagram) => void;
  /** Reports by how many bytes the waiting messages have grown, or shrunk if it is negative. */
  readonly onWaiting: (bytes: number) => void;
};

export class DirectInbox {
  readonly #host: InboxHost;
  #waiting: ReceivedDatagram[] = [];
  #isPaused = false;
  /** The size of the messages that were passed on since the last pause. */
  #stepBytes = 0;
  #owedPauses = 0;
  /** When the changes that have been sent will have had their time. */
  #sendingUntil: Millis = distantPast;
  /** When the last pause ended, and the latest time at which the current one ends. */
  #resumedAt: Millis = distantPast;
  #resumeBy: Millis = distantPast;

  constructor(host: InboxHost) {
    this.#host = host;
  }

  add(datagram: ReceivedDatagram): void {
    // A watch's acknowledgement must not wait behind the burst that the watch has to keep up with.
    if (!this.#isPaused || datagram.kind.startsWith("watch-")) return this.#pass(datagram);
    this.#waiting.push(datagram);
    this.#host.onWaiting(datagram.body.length);
  }

  /** Must be told of the messages that the node sends to other processes. */
  onSent(datagrams: readonly DatagramToSend[]): void {
    let bytes = 0;
    for (const { kind, body } of datagrams) if (changeKinds.includes(kind)) bytes += body.length;
    if (bytes === 0) return;
    const { sentBytesPerPause, owedPausesMax, sentBytesPerMs, pauseMsMax } = inboxLimits;
    this.#owedPauses = Math.min(this.#owedPauses + bytes / sentBytesPerPause, owedPausesMax);
    const now = this.#host.clock.now();
    const until = Math.max(now, this.#sendingUntil) + bytes / sentBytesPerMs;
    this.#sendingUntil = millis(Math.min(until, now + pauseMsMax));
  }

  #pass(datagram: ReceivedDatagram): void {
    // The node may free the body before `deliver` returns.
    this.#stepBytes += datagram.body.length;
    this.#host.deliver(datagram);
    const isOwed = this.#owedPauses >= 1;
    const stepBytes = isOwed ? inboxLimits.stepBytesMin : inboxLimits.stepBytesMax;
    if (this.#isPaused || this.#stepBytes < stepBytes) return;
    if (isOwed) this.#owedPauses -= 1;
    this.#isPaused = true;
    // A step that took long to fill is no burst, and its small calls must not wait for watchers.
    const now = this.#host.clock.now();
    const isBurst = now - this.#resumedAt < inboxLimits.burstStepMsMax;
    this.#resumeBy = isBurst ? addMs(now, inboxLimits.pauseMsMax) : now;
    this.#host.clock.defer(this.#resume);
  }

  readonly #resume = (): void => {
    const { clock } = this.#host;
    const now = clock.now();
    const endsAt = minTime(addMs(this.#sendingUntil, -inboxLimits.freeMs), this.#resumeBy);
    if (now < endsAt) return void clock.scheduleAt(endsAt, this.#resume);
    this.#resumedAt = now;
    this.#isPaused = false;
    this.#stepBytes = 0;
    const waiting = this.#waiting;
    let count = 0;
    while (!this.#isPaused && count < waiting.length) {
      const datagram = waiting[count++]!;
      this.#host.onWaiting(-datagram.body.length);
      this.#pass(datagram);
    }
    this.#waiting = waiting.slice(count);
  };
}
