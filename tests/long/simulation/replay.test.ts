/**
 * Records a cluster's traffic and replays all of it to the same servers, to restarted servers, to
 * servers that have moved, and to a new cluster with the same secret. The replay must change
 * nothing, and the responses must be smaller than the replayed datagrams.
 */
import { beforeAll, describe, expect, test } from "bun:test";
import { type Address, formatAddress } from "../../../src/base/address.ts";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { crc32 } from "../../../src/base/checksum.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { type DatagramKind, kindOfDatagram } from "../../../src/protocol/datagram.ts";
import { keysOf } from "../../../src/protocol/encryption.ts";
import type { SimClient } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { deliverReliably, type SentDatagram } from "../../../src/simulator/network.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";

/** Even the shorter recording spans several key exchanges. */
const recordedMinutes = isSoak ? 60 : 6;
const writeIntervalMs = 5000;
const keys = keysOf({ kind: "peer", bytes: encodeUtf8("the secret of both clusters") });
/**
 * The kinds of datagram that an idle cluster sends. Any other datagram is a response to the replay.
 */
const idleKinds: ReadonlySet<DatagramKind | null> = new Set([
  "heartbeat",
  "heartbeat-response",
  "store-hash",
  "link-probe",
] as const);

class RecordedCluster {
  readonly cluster: SimCluster;
  readonly sent: SentDatagram[] = [];
  readonly #client: SimClient;
  #writes = 0;

  constructor(seed: number) {
    this.cluster = new SimCluster({
      ...{ seed, servers: 3, host: "10.0.0.1" },
      settings: { keys, timing: { heartbeatMs: 100, electionMsMin: 1000, electionMsMax: 2000 } },
    });
    this.#client = this.cluster.client();
    this.cluster.network.deliveryModel = {
      planDeliveries: (sent) => {
        this.sent.push(sent);
        return [deliverReliably(sent)];
      },
    };
    this.cluster.start();
  }

  get servers(): readonly SimServer[] {
    return [...this.cluster.servers.values()];
  }

  write(): void {
    this.#writes += 1;
    const key = toBinaryString(encodeUtf8(`k${this.#writes % 100}`));
    const write = this.#client.submit(putOperation(key, encodeUtf8(`v${this.#writes}`)));
    expect(this.cluster.runUntil(() => write.result !== null, 10_000)).toBe(true);
    expect(write.result?.kind).toBe("committed");
    this.cluster.clock.advance(500);
  }

  /** All the state that a datagram could change. */
  get state() {
    return this.servers.map(({ replica, disk }) => {
      const { state, machine } = must(replica, "the server runs");
      const { store } = machine;
      const files = disk.list().map((name) => crc32(disk.read(name, 0, disk.size(name))));
      return {
        ...{ term: state.term, role: state.role.kind, votedFor: state.votedFor },
        ...{ log: state.log.last, commit: state.commitIndex, files },
        ...{ store: store.keys.contentHash, sessions: store.sessions.byId.size },
      };
    });
  }

  /**
   * Replays recorded datagrams and checks that they change nothing. `locate` maps a server's
   * recorded address to its current one.
   */
  replay(recorded: readonly SentDatagram[], locate = (to: string): string => to): void {
    const before = this.state;
    const { clock, network } = this.cluster;
    this.sent.length = 0;
    let bytesSent = 0;
    for (const datagram of recorded) {
      bytesSent += datagram.bytes.length;
      network.replay({ ...datagram, to: locate(datagram.to) });
      clock.advance(1);
    }
    const answers = this.sent.filter(({ bytes }) => !idleKinds.has(kindOfDatagram(bytes)));
    const bytesDrawn = answers.reduce((sum, { bytes }) => sum + bytes.length, 0);
    expect(this.state).toEqual(before);
    expect(bytesDrawn).toBeLessThan(bytesSent / 2);
  }
}

const shuffled = (recorded: readonly SentDatagram[]): readonly SentDatagram[] => {
  const random = seededRandom(12);
  return recorded
    .map((datagram) => ({ datagram, at: random.below(2 ** 32) }))
    .sort((a, b) => a.at - b.at)
    .map(({ datagram }) => datagram);
};

describe(`replaying ${recordedMinutes} minutes of recorded traffic has no effect`, () => {
  const original = new RecordedCluster(11);
  let recorded: readonly SentDatagram[] = [];

  beforeAll(() => {
    while (original.cluster.clock.now() < recordedMinutes * 60_000) {
      original.write();
      original.cluster.clock.advance(writeIntervalMs);
    }
    recorded = shuffled(original.sent);
    expect(recorded.length).toBeGreaterThan((recordedMinutes / 60) * 100_000);
  });

  test("on the servers that originally received it", () => {
    original.replay(recorded);
    original.write();
  });

  test("after all servers have restarted", () => {
    for (const server of original.servers) {
      server.kill();
      server.start();
    }
    original.write();
    original.replay(recorded);
  });

  test("after all servers have moved", () => {
    const { cluster } = original;
    const moved = (boundAddress: Address): Address => ({ ...boundAddress, host: "10.0.0.2" });
    const addresses = new Map<string, string>();
    const flags = {
      addresses: new Map(original.servers.map(({ id }) => [id, moved(cluster.addressOf(id))])),
    };
    for (const server of original.servers) {
      const boundAddress = cluster.addressOf(server.id);
      addresses.set(formatAddress(boundAddress), formatAddress(moved(boundAddress)));
      server.kill();
      server.changeAddresses(flags);
      server.start();
    }
    const hasLeader = () => cluster.leaders().length === 1;
    expect(cluster.runUntil(hasLeader, 5000)).toBe(true);
    cluster.clock.advance(5000);
    original.replay(recorded, (to) => addresses.get(to) ?? to);
  });

  test("on a new cluster with the same secret, ID and addresses, which elects a leader during the replay", () => {
    const next = new RecordedCluster(12);
    expect(next.cluster.server(nodeId(1)).replica?.state.term).toBe(0 as never);
    for (const datagram of recorded.slice(0, 5000)) {
      next.cluster.network.replay(datagram);
      next.cluster.clock.advance(1);
    }
    next.write();
    expect(Math.max(...next.state.map(({ term }) => term))).toBeLessThan(4);
    next.replay(recorded);
  });
});
