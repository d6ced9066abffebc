/**
 * Tells background tasks when the cluster can be reached again. A task that failed because of an
 * outage can then retry at once, instead of waiting for the rest of its backoff (retries.ts).
 */

import type { Clock } from "../../base/clock.ts";
import type { Connection } from "../../connection/connection.ts";
import { readRevisionOperation } from "../../operations/command.ts";
import { hasCode, TimeoutError } from "../errors.ts";

/**
 * Other timeouts do not count, because they also occur while the leader is responding. They would
 * end every backoff immediately.
 */
const isOutage = (error: unknown): boolean =>
  error instanceof TimeoutError && hasCode(error, "unreachable", "no-leader");

/** @internal The code "refused" has the class of a timeout, but means that the releases do not match. */
export const isUnanswered = (error: unknown): error is TimeoutError =>
  error instanceof TimeoutError && !hasCode(error, "refused");

/** @internal All tasks of a client share one read, which succeeds as soon as a leader responds. */
export class Reconnection {
  readonly #connection: Pick<Connection, "send">;
  readonly #clock: Pick<Clock, "now">;
  /** Resolves when the connection is back. Null while no task is waiting. */
  #reconnected: PromiseWithResolvers<void> | null = null;
  /** The end of the last task's backoff. */
  #waitsUntil = 0;

  constructor(connection: Pick<Connection, "send">, clock: Pick<Clock, "now">) {
    this.#connection = connection;
    this.#clock = clock;
  }

  /**
   * If `error` was caused by an outage, returns a promise that resolves when the outage ends. The
   * promise may never resolve if that takes longer than `backoffMs`. Returns undefined for any other
   * error.
   */
  readonly after = (error: unknown, backoffMs: number): Promise<void> | undefined =>
    isOutage(error) ? this.#whenAnswered(backoffMs) : undefined;

  /** Like `after`, for any timeout. */
  readonly afterTimeout = (error: unknown, probeMs: number): Promise<void> | undefined =>
    isUnanswered(error) ? this.#whenAnswered(probeMs) : undefined;

  #whenAnswered(backoffMs: number): Promise<void> {
    this.#waitsUntil = Math.max(this.#waitsUntil, this.#clock.now() + backoffMs);
    if (this.#reconnected !== null) return this.#reconnected.promise;
    const reconnected = Promise.withResolvers<void>();
    this.#reconnected = reconnected;
    void this.#probe().then((isBack) => isBack && reconnected.resolve());
    return reconnected.promise;
  }

  /** Returns true when a node has answered, or false when no task is waiting any longer. */
  async #probe(): Promise<boolean> {
    const leftMs = (): number => this.#waitsUntil - this.#clock.now();
    let isBack = false;
    do {
      const outcome = await this.#connection.send({ operation: readRevisionOperation }, leftMs());
      isBack = outcome.kind === "committed" || !outcome.failure.isTimeout;
    } while (!isBack && leftMs() > 0);
    this.#reconnected = null;
    this.#waitsUntil = 0;
    return isBack;
  }
}
