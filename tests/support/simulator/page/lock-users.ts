/**
 * Simulated clients that compete for a lock using the real `LockHolder`, so that the web UI has
 * locks and leases to show.
 */
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import { between, type Random } from "../../../../src/base/random.ts";
import { queuePrefix } from "../../../../src/client/locks/lock-queue.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import type { SimCluster } from "../../../../src/simulator/cluster.ts";
import { accessOf, holdLock } from "../lock-access.ts";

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

  /**
   * Queues a worker for the lock. After releasing or losing the lock, the worker waits a second and
   * queues again.
   */
  #queue(name: string, client: SimClient): void {
    const { clock } = this.#cluster;
    const prefix = queuePrefix({ kind: "lock", name: "nightly-report" });
    const release = holdLock(
      accessOf(client, clock),
      { prefix, value: encodeUtf8(name), ttlMs, random: this.#random },
      {
        onHeld: () => clock.after(between(this.#random, holdMs), () => release()),
        onEnd: () => clock.after(1000, () => this.#queue(name, client)),
      },
    );
  }
}
