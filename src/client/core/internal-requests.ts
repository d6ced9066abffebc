/**
 * The requests that the core makes for itself: "register" creates a session, and "probe" is a read
 * that confirms which node is the leader. At most one of each kind is pending.
 */

import type { Millis } from "../../base/ids.ts";
import type { Call } from "../call.ts";
import type { PendingRequests } from "../pending-requests.ts";
import type { CoreClock } from "./core-clock.ts";

export type InternalKind = "register" | "probe";

export class InternalRequests {
  readonly #requests: PendingRequests;
  readonly #clock: Readonly<CoreClock>;
  readonly #pending: Record<InternalKind, Call | null> = { register: null, probe: null };

  constructor(requests: PendingRequests, clock: Readonly<CoreClock>) {
    this.#requests = requests;
    this.#clock = clock;
  }

  pending(kind: InternalKind): Call | null {
    return this.#pending[kind];
  }

  /** Starts the request unless it is already pending. */
  start(kind: InternalKind, deadline: Millis): void {
    this.#pending[kind] ??= this.#requests.addOwn({ kind }, deadline, this.#clock.now);
  }

  complete(pending: Call, kind: InternalKind): void {
    this.#pending[kind] = null;
    this.#requests.complete(pending, null);
  }

  /**
   * Handles a request that has reached its deadline. Queued requests may depend on it, so it takes
   * the deadline of the first one. If no request is queued, it is dropped.
   */
  extend(pending: Call, kind: InternalKind): void {
    const waiting = this.#requests.queue.find(
      ({ state, deadline }) => state === "queued" && deadline > this.#clock.now,
    );
    if (waiting === undefined) this.complete(pending, kind);
    else pending.deadline = waiting.deadline;
  }
}
