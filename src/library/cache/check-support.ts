/** Tracks whether the cluster has the feature level at which it answers "cache-check". */
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import type { Client } from "../../connection/client.ts";
import { cacheLevel } from "../../machine/feature-level.ts";
import { cacheCheckLevel } from "../../operations/cache-check.ts";
import { readRevisionOperation } from "../../operations/command.ts";

const refreshMs = 1000;

/** @internal */
export class CheckSupport {
  readonly #client: Client;
  /** A level never falls, but a client's record of the next leader can be from before the raise. */
  #hasLevel = false;
  #refreshAt: Millis = distantPast;

  constructor(client: Client) {
    this.#client = client;
    client.onStoreReplaced(() => {
      this.#hasLevel = false;
    });
  }

  /**
   * Whether the cluster has the level. That is "unknown" until a request with `levelMin: cacheLevel`
   * has been sent, and again when the store has been replaced.
   */
  get state(): "yes" | "no" | "unknown" {
    const { level } = this.#client;
    this.#hasLevel ||= level >= cacheCheckLevel;
    if (this.#hasLevel) return "yes";
    return level >= cacheLevel ? "no" : "unknown";
  }

  /**
   * Call it with each read. A client is not told when the level is raised, so it asks again now and
   * then. A request that needs the higher level makes it fetch the leader's status.
   */
  refresh(): void {
    const client = this.#client;
    if (this.state !== "no" || client.now < this.#refreshAt) return;
    this.#refreshAt = addMs(client.now, refreshMs);
    client.submit(
      {
        operation: readRevisionOperation,
        consistency: "linearizable",
        deadline: this.#refreshAt,
        retryOf: null,
        levelMin: cacheCheckLevel,
      },
      () => undefined,
    );
  }
}
