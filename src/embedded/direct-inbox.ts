/**
 * Passes the messages of in-process clients to the node, and pauses between them so that the node's
 * event loop keeps running.
 *
 * The runtime delivers a thread's messages for as long as new ones arrive, and each response makes a
 * busy client send more. Without these pauses, the node would neither read nor write its sockets
 * during a burst.
 */

import type { Clock } from "../base/clock.ts";
import type { ReceivedDatagram } from "../protocol/datagram.ts";

export const inboxLimits = {
  /** The most that is passed on between two pauses. It is also the most that one turn takes in. */
  stepBytesMax: 1 << 20,
  /**
   * A guest's socket accepts only about 200 KiB in each iteration of the event loop. While the node
   * sends a lot to guests, it therefore pauses after every `stepBytesMin`. Otherwise this process
   * could write several times as fast as a guest can watch.
   */
  stepBytesMin: 128 << 10,
  /**
   * The node owes one such pause for each `guestBytesPerPause` that it has sent to guests. A guest
   * that stops reading is sent nothing, so it does not slow down the writers.
   */
  guestBytesPerPause: 64 << 10,
  owedPausesMax: 16,
} as const;

type InboxHost = {
  readonly clock: Pick<Clock, "defer">;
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

  constructor(host: InboxHost) {
    this.#host = host;
  }

  add(datagram: ReceivedDatagram): void {
    // A watch's acknowledgement must not wait behind the burst that the watch has to keep up with.
    if (!this.#isPaused || datagram.kind.startsWith("watch-")) return this.#pass(datagram);
    this.#waiting.push(datagram);
    this.#host.onWaiting(datagram.body.length);
  }

  onSentToGuest(bytes: number): void {
    const { guestBytesPerPause, owedPausesMax } = inboxLimits;
    this.#owedPauses = Math.min(this.#owedPauses + bytes / guestBytesPerPause, owedPausesMax);
  }

  #pass(datagram: ReceivedDatagram): void {
    this.#host.deliver(datagram);
    this.#stepBytes += datagram.body.length;
    const isOwed = this.#owedPauses >= 1;
    const stepBytes = isOwed ? inboxLimits.stepBytesMin : inboxLimits.stepBytesMax;
    if (this.#isPaused || this.#stepBytes < stepBytes) return;
    if (isOwed) this.#owedPauses -= 1;
    this.#isPaused = true;
    this.#host.clock.defer(this.#resume);
  }

  readonly #resume = (): void => {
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
