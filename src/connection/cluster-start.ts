/**
 * The time until the cluster of an embedded node first answers. Instances start one after the other, and the first one must not fail
 * in the calls that programs make at their start.
 */
import { addMs } from "../base/ids.ts";
import { classifyResult } from "../client/failure.ts";
import { getOperation } from "../store/operations/command.ts";
import type { Client } from "./client.ts";

const warningMs = 10_000;

export class ClusterStart {
  #isPending = true;
  #hasWaiters = false;

  /** Asks until the cluster answers, or until `closed`. */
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

  /** For a call that can wait: returns whether it must, and then reports the wait at intervals. */
  join(): boolean {
    this.#hasWaiters = true;
    return this.#isPending;
  }
}
