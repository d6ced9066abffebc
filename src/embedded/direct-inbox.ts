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

/** The most that is passed on between two pauses. It is also the most that one turn takes in. */
const stepBytesMax = 1 << 20;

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

  constructor(host: InboxHost) {
    this.#host = host;
  }

  add(datagram: ReceivedDatagram): void {
    // A watch's acknowledgement must not wait behind the burst that the watch has to keep up with.
    if (!this.#isPaused || datagram.kind.startsWith("watch-")) return this.#pass(datagram);
    this.#waiting.push(datagram);
    this.#host.onWaiting(datagram.body.length);
  }

  #pass(datagram: ReceivedDatagram): void {
    // The node may free the body before `deliver` returns.
    this.#stepBytes += datagram.body.length;
    this.#host.deliver(datagram);
    if (this.#isPaused || this.#stepBytes < stepBytesMax) return;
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
