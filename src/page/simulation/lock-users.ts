/** Clients that compete for a lock through the real LockClient, so that the page has locks and leases to show. */
import { encodeUtf8 } from "../../base/bytes.ts";
import type { Millis } from "../../base/ids.ts";
import { between, type Random } from "../../base/random.ts";
import { LockClient } from "../../client/lock-client.ts";
import { nonceMax, queuePrefix } from "../../client/lock-queue.ts";
import type { RequestResult } from "../../client/request.ts";
import type { SimClient } from "../../simulator/client.ts";
import type { SimCluster } from "../../simulator/cluster.ts";

const ttlMs = 10_000;
const holdMs = { min: 4000, max: 9000 } as const;
const workers = ["worker-a", "worker-b", "worker-c"];

export class LockUsers {
  readonly #cluster: SimCluster;
  readonly #random: Random;

  constructor(cluster: SimCluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
  }

  start(): void {
    for (const [at, name] of workers.entries()) {
      const client = this.#cluster.client();
      this.#cluster.clock.after(2000 + 400 * at, () => this.#queue(name, client));
    }
  }

  /** Enters the queue. Afterwards, the worker waits and enters it again. */
  #queue(name: string, client: SimClient): void {
    const { clock } = this.#cluster;
    const lock = new LockClient({
      prefix: queuePrefix({ kind: "lock", name: "nightly-report" }),
      nonce: this.#random.below(nonceMax),
      value: encodeUtf8(name),
      ttlMs,
      shouldWait: true,
      now: clock.now(),
    });
    let [hasReleased, hasEnded] = [false, false];
    let wakeAt: Millis | null = null;
    const step = (): void => {
      if (hasEnded) return;
      const now = clock.now();
      for (const request of lock.drainRequests(now)) {
        const { operation, consistency, retryOf, deadline } = request;
        const timeoutMs = Math.max(1, deadline - now);
        const onResult = (result: RequestResult): void => {
          lock.onResult(request, result, clock.now());
          step();
        };
        client.submit(operation, { consistency, timeoutMs, retryOf, onResult });
      }
      if (lock.state.kind === "held" && !hasReleased) {
        hasReleased = true;
        clock.after(between(this.#random, holdMs), () => {
          lock.release(clock.now());
          step();
        });
      }
      if (lock.state.kind === "ended") {
        hasEnded = true;
        return clock.after(1000, () => this.#queue(name, client));
      }
      const next = lock.wakeAt(now);
      if (!Number.isFinite(next) || next === wakeAt) return;
      wakeAt = next;
      clock.after(Math.max(1, next - now), () => {
        wakeAt = null;
        step();
      });
    };
    step();
  }
}
