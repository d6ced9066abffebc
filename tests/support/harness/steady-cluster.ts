/**
 * A simulated cluster with fixed delays, for testing the cost of an operation: how long it takes,
 * and which datagrams the servers send for it.
 */

import { expect } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  storeLimits,
} from "../../../src/operations/command.ts";
import { streamBudgets } from "../../../src/protocol/stream/streams.ts";
import type { SimClient, SimRequestOptions } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { deliverReliably } from "../../../src/simulator/network.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { accessOf, holdLock } from "../simulator/lock-access.ts";

export const networkMs = 10;
export const syncMs = 7;
export const heartbeatMs = 60;
/** The size of each snapshot chunk. */
export const chunkBytes = 1000;

/**
 * The datagram kinds that do not count toward an operation's cost, because they are sent
 * periodically or are part of member discovery.
 */
const periodic = /^(heartbeat.*|level-exchange|link-probe|store-hash|status-response)$/;

export class SteadyCluster {
  readonly cluster: SimCluster;
  client: SimClient;
  #sent = new Map<string, number>();

  /**
   * Starts the cluster and waits for a leader. The seed determines, among other things, which
   * server a client contacts first.
   */
  constructor(seed: number) {
    const snapshots = { everyEntries: 15, keptEntriesMax: 5, chunkBytes };
    this.cluster = new SimCluster({
      ...{ seed, servers: 3, spares: 1 },
      settings: {
        ...{ syncMs, datagramBytesMax: 1400, segmentBytesMax: 4096, snapshots },
        damagedJournalPolicy: "repair",
        storeLimits: { ...storeLimits, sessionsMax: 5, historyChangesMax: 10 },
      },
    });
    this.cluster.network.deliveryModel = {
      planDeliveries: (sent) => [{ ...deliverReliably(sent), delayMs: networkMs }],
    };
    for (const server of this.cluster.servers.values()) {
      server.hooks.push({
        onSend: (datagrams) => {
          for (const { kind } of datagrams) this.#sent.set(kind, (this.#sent.get(kind) ?? 0) + 1);
        },
      });
    }
    this.cluster.start();
    this.client = this.cluster.client();
    this.until(() => this.cluster.leaders().length === 1);
    this.cluster.clock.advance(1000);
  }

  until(done: () => boolean): void {
    expect(this.cluster.runUntil(done, 20_000)).toBe(true);
  }

  get leader(): SimServer {
    return must(this.cluster.leaders()[0], "there is a leader");
  }

  /** The three initial members, excluding the spare server that has not joined. */
  get members(): readonly SimServer[] {
    return [1, 2, 3].map((id) => this.cluster.server(id));
  }

  get followers(): readonly SimServer[] {
    return this.members.filter((one) => one !== this.leader);
  }

  get follower(): SimServer {
    return must(this.followers[0], "there are three servers");
  }

  /**
   * Heals a partition, after waiting long enough for the streams to give up on retransmitting the
   * missed entries.
   */
  heal(): void {
    this.cluster.clock.advance(streamBudgets.silenceMsMax);
    this.cluster.network.rules.clear();
  }

  /** Isolates a server from the other members. */
  cutOff({ id }: SimServer): void {
    const others = [1, 2, 3].filter((other) => other !== id);
    this.cluster.partition([id], others);
  }

  /** Starts a watch on all keys at the current revision, and counts its events. */
  watch(): { readonly events: number; readonly close: () => void } {
    const from = must(this.leader.replica, "the leader runs").machine.store.keys.revision;
    const watcher = this.cluster.client();
    let events = 0;
    const onEvents = (added: readonly unknown[]) => {
      events += added.length;
    };
    watcher.watch({ prefix: "", from }, { onEvents, onEnded: () => {} });
    this.cluster.clock.advance(200);
    return {
      get events() {
        return events;
      },
      close: () => watcher.close(),
    };
  }

  request(operation: Operation, options?: SimRequestOptions, client = this.client): () => boolean {
    const request = client.submit(operation, options);
    return () => request.result !== null;
  }

  write(times: number, bytes = 10): void {
    for (let at = 0; at < times; at++) this.until(this.request(put(bytes)));
  }

  hasCaughtUp(server: SimServer): boolean {
    return server.replica?.applied === this.leader.replica?.state.log.lastIndex;
  }

  /** Makes `client` request the lock "a" and hold it until `release` is called. */
  lock(
    client: SimClient,
    nonce: number,
  ): { readonly isHeld: () => boolean; readonly release: () => void } {
    const { clock } = this.cluster;
    const options = { prefix: "lock/a/", value: new Uint8Array(1), ttlMs: 3000 };
    let isHeld = false;
    const onHeld = (): void => {
      isHeld = true;
    };
    const random = seededRandom(nonce);
    const release = holdLock(accessOf(client, clock), { ...options, random }, { onHeld });
    return { isHeld: () => isHeld, release };
  }

  /**
   * Runs one round of disruptions: clients connect and disconnect, one follower catches up from a
   * snapshot, the other follower restarts, and leadership is transferred.
   */
  disturb(round: number): void {
    const { cluster } = this;
    const [follower, other] = this.followers;
    const client = cluster.client();
    const watcher = this.watch();
    const options = { expiry: { kind: "ttl", ttlMs: 1000 } } as const;
    const lease = putOperation(`lease-${round}`, new Uint8Array(10), options);
    for (const request of [put(10), lease, put(5000), get])
      this.until(this.request(request, {}, client));
    this.cutOff(follower!);
    this.write(20, 100);
    cluster.network.rules.clear();
    this.request(put(5000));
    other!.kill();
    this.until(() => this.hasCaughtUp(follower!));
    other!.start();
    this.until(() => this.hasCaughtUp(other!));
    this.leader.push({ kind: "transfer-leadership", target: null });
    watcher.close();
    client.close();
    cluster.clock.advance(2000);
  }

  replaceClient(): void {
    this.client.close();
    this.client = this.cluster.client();
  }

  /**
   * Advances the clock by `ms`, and returns how many datagrams of each kind the servers sent in
   * that time.
   */
  sentIn(ms: number): Readonly<Record<string, number>> {
    this.#sent = new Map();
    this.cluster.clock.advance(ms);
    return Object.fromEntries(this.#sent);
  }

  /**
   * Measures an operation's duration and the datagrams that it causes. `start` must begin the
   * operation and return a function that reports whether it has finished.
   */
  costOf(start: () => () => boolean): {
    readonly ms: number;
    readonly datagrams: readonly string[];
  } {
    const startedAt = this.cluster.clock.now();
    this.#sent = new Map();
    this.until(start());
    const ms = Math.round(this.cluster.clock.now() - startedAt);
    const sent = [...this.#sent].filter(([kind]) => !periodic.test(kind));
    this.cluster.clock.advance(200);
    return { ms, datagrams: sent.map(([kind, count]) => `${count} ${kind}`).sort() };
  }
}

export const put = (bytes: number): Operation => putOperation("k", new Uint8Array(bytes));
export const get = getOperation("k");

export const commitMs = 2 * networkMs + syncMs;
export const commit = ["2 append-request", "2 append-response"] as const;

/**
 * Corrupts the server's journal by flipping a bit in the last occurrence of `text` in each segment.
 */
export function damage({ disk }: SimServer, text: string): void {
  for (const name of disk.list()) {
    const at = Buffer.from(disk.read(name, 0, disk.size(name))).lastIndexOf(text);
    if (name.endsWith(".log") && at >= 0) disk.flipBit(name, 8 * at);
  }
}
