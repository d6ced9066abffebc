/**
 * Tracks the startup period, which lasts until an embedded node's cluster first responds.
 * Application instances start one after another, so the first instance initially has no quorum.
 * During the startup period, calls must wait for the other instances rather than fail.
 */
import { addMs } from "../base/ids.ts";
import { classifyResult } from "../client/failure.ts";
import { getOperation } from "../operations/command.ts";
import type { Client } from "./client.ts";

const warningMs = 10_000;

export class ClusterStart {
  #isPending = true;
  #hasWaiters = false;

  /** Polls the cluster until it answers or `closed` is aborted. */
  constructor(
    client: Pick<Client, "now" | "submit">,
    closed: AbortSignal,
    warn: (message: string) => void,
  ) {
    const ask = (): void => {
      const operation = getOperation("\0");
      const deadline = addMs(client.now, warningMs);
      client.submit(
        { operation, consistency: "linearizable", deadline, retryOf: null },
        (result) => {
          const failure = result.kind === "rejected" ? classifyResult(result) : null;
          this.#isPending = failure?.isTimeout === true && !closed.aborted;
          if (!this.#isPending) return;
          if (this.#hasWaiters) warn(`waiting for the other instances: ${failure?.reason}`);
          ask();
        },
      );
    };
    ask();
  }

  get isPending(): boolean {
    return this.#isPending;
  }

  /**
   * Registers a call that is willing to wait for the cluster to start. Returns true if the cluster
   * is still starting. Once a call has registered, a warning is logged periodically until the
   * cluster responds.
   */
  join(): boolean {
    this.#hasWaiters = true;
    return this.#isPending;
  }
}
