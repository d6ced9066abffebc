/**
 * Simulated servers under a steady load of puts, gets and a held lock, with faults of any severity
 * that make a server slow instead of stopping it.
 */
import { emptyBytes } from "../../../src/base/bytes.ts";
import { queuePrefix } from "../../../src/client/locks/lock-queue.ts";
import { getOperation, type Operation, putOperation } from "../../../src/operations/command.ts";
import { fsyncLimits } from "../../../src/platform/disk.ts";
import type { SimClient } from "../../../src/simulator/client.ts";
import { SimCluster, type SimClusterOptions } from "../../../src/simulator/cluster.ts";
import { deliverReliably, type SentDatagram } from "../../../src/simulator/network.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { LinkQueues } from "../simulator/bottleneck.ts";
import { accessOf, holdLock } from "../simulator/lock-access.ts";

/** Returns the extra delay of a datagram that leaves or reaches a server, or null to drop it. */
type LinkFault = (sent: SentDatagram, direction: "in" | "out") => number | null;

/** The library's default. */
const timeoutMs = 5000;

export class SickCluster {
  readonly cluster: SimCluster;
  readonly client: SimClient;
  /** The first leader and its followers. */
  readonly leader: SimServer;
  readonly followers: readonly SimServer[];
  /** The default is 160 kbit/s, which the leader must send to each follower. */
  load = { intervalMs: 50, valueBytes: 1000 };
  readonly #linkFaults = new Map<string, LinkFault>();

  constructor({ seed = 1, servers = 3, settings }: Partial<SimClusterOptions> = {}) {
    const cluster = new SimCluster({
      seed,
      servers,
      settings: { datagramBytesMax: 1200, ...settings },
    });
    this.cluster = cluster;
    cluster.network.deliveryModel = { planDeliveries: (sent) => this.#deliver(sent) };
    cluster.start();
    this.client = cluster.client();
    this.request(putOperation("key", emptyBytes));
    this.leader = cluster.leaders()[0]!;
    this.followers = [...cluster.servers.values()].filter((server) => server !== this.leader);
  }

  #deliver(sent: SentDatagram) {
    if (sent.bytes.length > 1472) return [];
    const outMs = this.#linkFaults.get(sent.from)?.(sent, "out");
    const inMs = outMs === null ? null : this.#linkFaults.get(sent.to)?.(sent, "in");
    if (inMs === null) return [];
    return [{ ...deliverReliably(sent), delayMs: 1 + Math.floor((outMs ?? 0) + (inMs ?? 0)) }];
  }

  /** Delays each sync. The first `blockingCount` syncs, and those of a rotation, block the server. */
  slowSyncs(server: SimServer, ms: number, blockingCount = 0): void {
    const { clock } = this.cluster;
    let blockedUntil = 0;
    let syncCount = 0;
    const block = (): void => {
      blockedUntil = Math.max(blockedUntil, clock.now()) + ms;
      server.pause();
      clock.after(blockedUntil - clock.now(), () => {
        if (clock.now() >= blockedUntil) server.resume();
      });
    };
    server.disk.faults = ({ kind }) => {
      if (kind === "sync" || kind === "syncFolder") block();
      return null;
    };
    server.nextSyncMs = () => {
      const waitMs = Math.max(0, blockedUntil - clock.now());
      if (syncCount++ < blockingCount) block();
      return waitMs + ms;
    };
    const finishSync = server.disk.finishSync.bind(server.disk);
    server.disk.finishSync = (operationId) => ({
      ...finishSync(operationId),
      ...(syncCount > 0 && syncCount <= blockingCount && { blockedMs: ms }),
    });
  }

  /** Like an embedded node, which moves repeatedly slow syncs to the thread pool. */
  embeddedSyncs(server: SimServer, ms: number): void {
    const { slowMs, slowSyncsNeeded } = fsyncLimits.sharedPool;
    this.slowSyncs(server, ms, ms > slowMs ? slowSyncsNeeded : Infinity);
  }

  /** Like an embedded node whose application occupies the thread pool. */
  blockingSyncs(server: SimServer, ms: number): void {
    this.slowSyncs(server, ms, Infinity);
  }

  delay(server: SimServer, eachWayMs: number): void {
    this.#setLink(server, () => eachWayMs);
  }

  loss(server: SimServer, percent: number): void {
    this.#setLink(server, () => (this.cluster.random.below(100) < percent ? null : 0));
  }

  /** Limits all of a server's traffic together, separately in each direction. */
  bandwidth(server: SimServer, kbitPerSecond: number, sendDelayMs = 0): void {
    const bytesPerMs = kbitPerSecond / 8;
    const queueBytes = Math.max(3000, 200 * bytesPerMs);
    const queues = new LinkQueues({ bytesPerMs, queueBytes, datagramBytesMax: Infinity });
    this.#setLink(server, (sent, direction) => {
      const ms = queues.pass({ ...sent, from: direction, to: direction }, this.cluster.clock.now());
      return ms === null || direction === "in" ? ms : ms + sendDelayMs;
    });
  }

  #setLink({ id }: SimServer, fault: LinkFault): void {
    this.#linkFaults.set(this.cluster.addressName(id), fault);
  }

  request(operation: Operation, waitMs = timeoutMs) {
    const request = this.client.submit(operation, { timeoutMs: waitMs });
    this.cluster.runUntil(() => request.result !== null, 2 * waitMs);
    return request.result!;
  }

  /** Offers the load for `ms`, and returns the calls, some of which may still be pending. */
  offer(ms: number) {
    const { intervalMs, valueBytes } = this.load;
    const calls = [];
    for (let at = 0; at * intervalMs < ms; at++) {
      calls.push(
        this.client.submit(putOperation("key", new Uint8Array(valueBytes)), { timeoutMs }),
      );
      if (at % 5 === 0) calls.push(this.client.submit(getOperation("other"), { timeoutMs }));
      this.cluster.clock.advance(intervalMs);
    }
    return calls;
  }

  /** Runs callers that each wait for a put's result before the next put. Returns the failed puts. */
  runCallers(ms: number, { callers, valueBytes }: Record<"callers" | "valueBytes", number>) {
    const put = putOperation("key", new Uint8Array(valueBytes));
    const calls = [];
    for (let at = 0; at < ms; at += 20) {
      const pending = calls.filter(({ result }) => result === null).length;
      for (let idle = callers - pending; idle > 0; idle--)
        calls.push(this.client.submit(put, { timeoutMs }));
      this.cluster.clock.advance(20);
    }
    return calls.filter(({ result }) => result !== null && result.kind !== "committed");
  }

  /** Offers the load while it holds a lock, and returns what went wrong. */
  measure(ms: number): { failedCalls: number; hasLock: boolean } {
    const { clock, random } = this.cluster;
    let lock = "waiting";
    const prefix = queuePrefix({ kind: "lock", name: `at ${clock.now()}` });
    holdLock(
      accessOf(this.client, clock),
      { prefix, value: emptyBytes, ttlMs: 10_000, random },
      { onHeld: () => (lock = "held"), onLost: () => (lock = "lost") },
    );
    const calls = this.offer(ms);
    while (calls.some(({ result }) => result === null)) this.offer(250);
    const failedCalls = calls.filter(({ result }) => result!.kind !== "committed").length;
    return { failedCalls, hasLock: lock === "held" };
  }

  /** Counts the events of all servers whose text contains `text`. */
  count(text: string): number {
    const events = [...this.cluster.servers.values()].flatMap((server) => server.events);
    return events.filter((event) => event.text.includes(text)).length;
  }
}

export const unharmed = { failedCalls: 0, hasLock: true };
