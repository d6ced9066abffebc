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
  #isKnown = false;
  #refreshAt: Millis = distantPast;

  constructor(client: Client) {
    this.#client = client;
    client.onStoreReplaced(() => {
      this.#isKnown = false;
    });
  }

  /** The answer is definite once a request with `levelMin: cacheLevel` has had its reply. */
  get isKnown(): boolean {
    this.#isKnown ||= this.#client.level >= cacheCheckLevel;
    return this.#isKnown;
  }

  /**
   * Call it with each read. A client is not told when the level is raised, so it asks again now and
   * then. A request that needs the higher level makes it fetch the leader's status.
   */
  refresh(): void {
    const client = this.#client;
    if (this.isKnown || client.level < cacheLevel || client.now < this.#refreshAt) return;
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
