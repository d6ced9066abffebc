/**
 * The messages for one destination that wait for its handshake to finish. They may be dropped, like
 * any datagram, so their senders must still retry.
 */

import { type Millis, noDeadline } from "../../base/ids.ts";
import type { DatagramToSend } from "../datagram.ts";
import type { Route } from "../stream/status.ts";
import { channelLimits } from "./limits.ts";

export class WaitingMessages {
  /** Oldest first. */
  #entries: { readonly message: DatagramToSend; since: Millis }[] = [];

  add(now: Millis, message: DatagramToSend): void {
    // Only the body of a streamed message has been handed over.
    const body = message.streamedAt === undefined ? message.body.slice() : message.body;
    const entries = this.#entries;
    entries.push({ message: { ...message, body }, since: now });
    let bytes = entries.reduce((sum, entry) => sum + entry.message.body.length, 0);
    while (entries.length > channelLimits.waitingMax || bytes > channelLimits.waitingBytesMax)
      bytes -= entries.shift()!.message.body.length;
  }

  dropExpired(now: Millis): void {
    if (this.#entries.length === 0) return;
    this.#entries = this.#entries.filter(({ since }) => now - since < channelLimits.waitingMsMax);
  }

  /** Lets the messages that have not expired wait for another step of the handshake. */
  extend(now: Millis): void {
    this.dropExpired(now);
    for (const entry of this.#entries) entry.since = now;
  }

  /** Removes all messages, and returns those that have not expired. */
  take(now: Millis): readonly DatagramToSend[] {
    this.dropExpired(now);
    return this.#entries.splice(0).map(({ message }) => message);
  }

  /**
   * Returns the route until the channel is open. The waiting messages do not count toward the send
   * window, because only further messages drive the handshake forward.
   */
  routeLike(unused: Route): Route {
    const oldest = this.#entries.find(({ message }) => message.streamedAt !== undefined);
    if (oldest === undefined) return unused;
    const cancelUnsent = (): void => {
      this.#entries = this.#entries.filter(({ message }) => message.streamedAt === undefined);
    };
    return { ...unused, pendingSince: oldest.message.streamedAt ?? noDeadline, cancelUnsent };
  }
}
