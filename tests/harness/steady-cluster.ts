/**
 * A simulated cluster without random delays, for tests of what an operation costs: how long it
 * takes, and which datagrams the servers send for it.
 */

import { expect } from "bun:test";
import { must } from "../../src/base/assert.ts";
import { seededRandom } from "../../src/base/random.ts";
import { streamBudgets } from "../../src/protocol/stream/streams.ts";
import type { SimClient, SimRequestOptions } from "../../src/simulator/client.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import { deliverReliably } from "../../src/simulator/network.ts";
import type { SimServer } from "../../src/simulator/server.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  storeLimits,
} from "../../src/store/operations/command.ts";
import { accessOf, holdLock } from "../simulator/lock-access.ts";

export const networkMs = 10;
export const syncMs = 7;
export const heartbeatMs = 60;
/** Size of the chunks of a snapshot. */
export const chunkBytes = 1000;

/** These are sent at intervals, or belong to the search for members. */
const periodic = /^(heartbeat.*|level-exchange|link-probe|store-hash|status-response)$/;

export class SteadyCluster {
  readonly cluster: SimCluster;
  client: SimClient;
  #sent = new Map<string, number>();

  /** Among other things, the seed decides which server a client asks first. */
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

  /** The initial members. There is also a server that has not joined. */
  get members(): readonly SimServer[] {
    return [1, 2, 3].map((id) => this.cluster.server(id));
  }

  get followers(): readonly SimServer[] {
    return this.members.filter((one) => one !== this.leader);
  }

  get follower(): SimServer {
    return must(this.followers[0], "there are three servers");
  }

  /** Ends a partition, after it has lasted so long that no stream delivers the missed entries. */
  heal(): void {
    this.cluster.clock.advance(streamBudgets.silenceMsMax);
    this.cluster.network.rules.clear();
  }

  /** Cuts the server off from the others. */
  cutOff({ id }: SimServer): void {
    const others = [1, 2, 3].filter((other) => other !== id);
    this.cluster.partition([id], others);
  }

  /** Watches all keys from now on. */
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

  /** Runs a client of the lock "a". */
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
   * Clients come and leave, a follower gets a snapshot, another one restarts, and the leader
   * changes.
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

  /** Number of datagrams of each kind that the servers send in this time. */
  sentIn(ms: number): Readonly<Record<string, number>> {
    this.#sent = new Map();
    this.cluster.clock.advance(ms);
    return Object.fromEntries(this.#sent);
  }

  /** `start` returns whether the operation has ended. */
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

/** Flips a bit of the last entry that contains the text. */
export function damage({ disk }: SimServer, text: string): void {
  for (const name of disk.list()) {
    const at = Buffer.from(disk.read(name, 0, disk.size(name))).lastIndexOf(text);
    if (name.endsWith(".log") && at >= 0) disk.flipBit(name, 8 * at);
  }
}
