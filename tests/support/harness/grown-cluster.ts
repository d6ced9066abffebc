/** A simulated cluster that started as one node and has grown to three. */
import { expect } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { nodeId } from "../../../src/base/ids.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  storeLimits,
} from "../../../src/operations/command.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import type { ConfigurationChange } from "../../../src/raft/configuration-change.ts";
import { SimClient, type SimRequestOptions } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { activeSegmentName } from "../../../src/storage/file-names.ts";
import { fileSource, readFirstHeader } from "../../../src/storage/record-reader.ts";

/** Reads the incarnation from the header of the server's journal. */
export function incarnationOf({ disk, id }: SimServer): number {
  return readFirstHeader(fileSource(disk, activeSegmentName(id)))!.record.identity.incarnation;
}

export class GrownCluster {
  readonly cluster: SimCluster;
  readonly first: SimServer;
  #clientCount = 0;

  /** Nodes 2 and 3 join node 1, and the key "k" gets the value "old". Nodes 4 and 5 are spares. */
  constructor(seed = 1) {
    this.cluster = new SimCluster({ seed, servers: 1, spares: 4 });
    this.first = this.cluster.server(1);
    this.cluster.start();
    for (const id of [2, 3]) this.join(id);
    expect(this.put(this.client([1, 2, 3]), "old").kind).toBe("committed");
  }

  join(id: number, leader?: SimServer): void {
    const { cluster } = this;
    const incarnation = incarnationOf(cluster.server(id));
    const member = { id: nodeId(id), address: cluster.addressOf(nodeId(id)), incarnation };
    this.change({ kind: "add", member }, leader);
    this.change({ kind: "promote", id: nodeId(id) }, leader);
  }

  change(change: ConfigurationChange, leader?: SimServer): void {
    this.until(() => {
      const replica = (leader ?? this.cluster.leadersByTerm()[0])?.replica;
      if (replica == null) return false;
      const expectedVersion = replica.state.membership.configurationIndex;
      const command = { kind: "change", changes: [change], expectedVersion } as const;
      return replica.adminHandler.handle(this.cluster.clock.now(), command).kind === "done";
    });
  }

  until(isDone: () => boolean): void {
    expect(this.cluster.runUntil(isDone, 20_000)).toBe(true);
  }

  /** Restarts node 1 on an empty disk, cut off from nodes 2 and 3, and waits until it leads. */
  wipeFirst(): void {
    const { cluster, first } = this;
    first.kill();
    first.disk.wipe();
    cluster.partition([1], [2, 3]);
    first.start();
    this.until(() => cluster.leaders().length === 2);
    cluster.clock.advance(500);
  }

  heal(): void {
    this.cluster.network.rules.clear();
  }

  /** Returns a client that is configured with the addresses of these nodes. */
  client(ids: readonly number[]): SimClient {
    const { clock, network, random, clusterId } = this.cluster;
    this.#clientCount += 1;
    return new SimClient({
      clock,
      network,
      random,
      address: { host: "127.0.0.1", port: 30_000 + this.#clientCount },
      nodes: ids.map(nodeId).map((id) => ({ id, address: this.cluster.addressOf(id) })),
      cluster: clusterId,
      keys: wellKnownKeys,
      datagramBytesMax: 1200,
      storeLimits,
    });
  }

  run(client: SimClient, operation: Operation, options: SimRequestOptions = {}) {
    const request = client.submit(operation, { timeoutMs: 3000, ...options });
    this.until(() => request.result !== null);
    return request.result!;
  }

  put(client: SimClient, text: string, options?: SimRequestOptions) {
    return this.run(client, putOperation("k", encodeUtf8(text)), options);
  }

  /** Returns the value of "k", or else the kind of the reply or the reason for the failure. */
  get(client: SimClient, options?: SimRequestOptions): string | null {
    const result = this.run(client, getOperation("k"), options);
    if (result.kind === "rejected") return result.reason.kind;
    if (result.kind !== "committed") return result.kind;
    return result.reply.kind === "found" ? decodeUtf8(result.reply.value) : result.reply.kind;
  }
}
