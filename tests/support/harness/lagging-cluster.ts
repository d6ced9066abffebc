/**
 * Three simulated servers with small budgets and a client that writes at a steady rate. The links
 * to one follower have a limited bandwidth.
 */
import { expect } from "bun:test";
import { isWarning } from "../../../src/base/node-event.ts";
import { putOperation, storeLimits } from "../../../src/operations/command.ts";
import type { SnapshotSettings } from "../../../src/replica/snapshots/snapshot-file.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { deliverReliably } from "../../../src/simulator/network.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { LinkQueues } from "../simulator/bottleneck.ts";

const keyCount = 20;
const value = new Uint8Array(10_000);
export const storeBytes = keyCount * value.length;

export class LaggingCluster {
  readonly cluster: SimCluster;
  leader: SimServer;
  readonly follower: SimServer;
  failedWrites = 0;
  readonly #client;
  readonly #linkBytesPerMs: number;
  #writeCount = 0;

  constructor(settings: Partial<SnapshotSettings> = {}, linkBytesPerMs = 200) {
    const snapshots = {
      everyBytes: 50_000,
      keptBytesMax: 25_000,
      backlogBytesMax: 100_000,
      chunkBytes: 16_000,
      secondStateBytesMax: 0,
      ...settings,
    };
    const limits = { ...storeLimits, historyBytesMax: value.length };
    const cluster = new SimCluster({
      seed: 5,
      servers: 3,
      settings: {
        snapshots,
        storeLimits: limits,
        segmentBytesMax: 50_000,
        datagramBytesMax: 20_000,
      },
    });
    this.cluster = cluster;
    this.#linkBytesPerMs = linkBytesPerMs;
    cluster.start();
    this.#client = cluster.client();
    cluster.runUntil(() => cluster.leaders().length === 1, 10_000);
    this.leader = cluster.leaders()[0]!;
    this.follower = cluster.server((this.leader.id % 3) + 1);
    this.put(keyCount);
    const queues = new LinkQueues({
      bytesPerMs: linkBytesPerMs,
      queueBytes: 200 * linkBytesPerMs,
      datagramBytesMax: 20_000,
    });
    const address = cluster.addressName(this.follower.id);
    cluster.network.deliveryModel = {
      planDeliveries(sent, now) {
        const queuedMs = sent.to === address ? queues.pass(sent, now) : 0;
        return queuedMs === null
          ? []
          : [{ ...deliverReliably(sent), delayMs: 1 + Math.floor(queuedMs) }];
      },
    };
  }

  #submit() {
    return this.#client.submit(putOperation(`k${this.#writeCount++ % keyCount}`, value), {
      timeoutMs: 5000,
      onResult: ({ kind }) => {
        if (kind !== "committed") this.failedWrites += 1;
      },
    });
  }

  /** Overwrites `count` keys, one after another. */
  put(count: number): void {
    for (let at = 0; at < count; at++) {
      const request = this.#submit();
      this.cluster.runUntil(() => request.result !== null, 10_000);
    }
  }

  /** Stops the follower for `count` writes. By default, it then needs a snapshot. */
  missWrites(count = keyCount): this {
    this.follower.kill();
    this.cluster.clock.advance(1500);
    this.put(count);
    this.follower.start();
    return this;
  }

  /** Writes at the given share of the link's bandwidth until `isDone` returns true. */
  writeUntil(share: number, isDone: () => boolean, ms = 30_000): void {
    const { clock } = this.cluster;
    for (const end = clock.now() + ms; !isDone();) {
      expect(clock.now()).toBeLessThan(end);
      this.#submit();
      clock.advance(Math.round(value.length / (share * this.#linkBytesPerMs)));
    }
  }

  writeFor(share: number, ms: number): void {
    const end = this.cluster.clock.now() + ms;
    this.writeUntil(share, () => this.cluster.clock.now() >= end, ms);
  }

  /** Keeps writing until the follower has caught up, and checks that it has the leader's store. */
  catchUp(share = 0.6): void {
    const { leader, follower } = this;
    this.writeUntil(share, () => follower.replica!.applied >= leader.replica!.applied - 2);
    const stateOf = ({ replica }: SimServer) => `${replica!.applied} ${replica!.machine.hash}`;
    expect(this.cluster.runUntil(() => stateOf(follower) === stateOf(leader), 5000)).toBe(true);
  }

  count(name: string): number {
    return this.leader.replica!.counters.get(name);
  }

  get installs(): number {
    return this.follower.events.filter(({ code }) => code === "snapshot-installed").length;
  }

  get warnings(): readonly string[] {
    return this.leader.events.filter(({ code }) => isWarning(code)).map(({ text }) => text);
  }

  get journalBytes(): number {
    const { disk } = this.leader;
    const segments = disk.list().filter((name) => name.endsWith(".log"));
    return segments.reduce((sum, name) => sum + disk.size(name), 0);
  }
}
