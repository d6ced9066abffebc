/**
 * Tests journal repair in a simulated cluster: the messages that a repairing server sends, its
 * status, and the repaired journal.
 */

import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import type { DatagramToSend } from "../../../src/protocol/datagram.ts";
import { SimCluster, type SimClusterOptions } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { snapshotNames } from "../../../src/storage/file-names.ts";
import { fileSource, RecordReader } from "../../../src/storage/record-reader.ts";

const key = (at: number): string => toBinaryString(encodeUtf8(`key-${at}`));

/** Returns the text of every event that the server has logged, one per line. */
const logOf = ({ events }: SimServer): string => events.map(({ text }) => text).join("\n");

class Stage {
  readonly cluster: SimCluster;
  readonly #client;

  constructor(settings: SimClusterOptions["settings"] = {}, servers = 3) {
    this.cluster = new SimCluster({
      ...{ seed: 7, servers },
      settings: { damagedJournalPolicy: "repair", ...settings },
    });
    this.#client = this.cluster.client();
    this.cluster.start();
    this.until("all peers are confirmed and there is a leader", () => {
      const isConfirmed = [...this.cluster.servers.values()].every(
        ({ replica }) => !must(replica, "the server runs").describe().includes("unconfirmed-by"),
      );
      return isConfirmed && this.cluster.leaders().length === 1;
    });
  }

  server(id: number): SimServer {
    return this.cluster.server(id);
  }

  until(what: string, done: () => boolean, ms = 20_000): void {
    const outcome = this.cluster.runUntil(done, ms);
    expect(outcome, what).toBe(true);
  }

  put(at: number, value: Uint8Array = encodeUtf8(`value-${at}`)): void {
    const operation = putOperation(key(at), value);
    const request = this.#client.submit(operation);
    this.until(`put ${at}`, () => request.result !== null);
    expect(request.result).toMatchObject({ kind: "committed" });
  }

  /** Submits a write without waiting for the result. */
  tryPut(at: number, value: Uint8Array): void {
    const operation = putOperation(key(at), value);
    this.#client.submit(operation, { timeoutMs: 100 });
  }

  get(at: number, value: Uint8Array = encodeUtf8(`value-${at}`)): void {
    const request = this.#client.submit(getOperation(key(at)));
    this.until(`get ${at}`, () => request.result !== null);
    expect(request.result).toMatchObject({ kind: "committed", reply: { kind: "found", value } });
  }

  /** Stops the server gracefully, so that its journal ends with a trailer. */
  stop(id: number): void {
    const server = this.server(id);
    server.push({ kind: "prepare-stop" });
    this.cluster.clock.advance(500);
    server.crash("lose-all");
  }

  /** Flips a bit in the first record that contains `text`. */
  damage(id: number, text: string, file = `node${id}.log`): void {
    const { disk } = this.server(id);
    const at = Buffer.from(disk.read(file, 0, disk.size(file))).indexOf(text);
    expect(at).toBeGreaterThan(0);
    disk.flipBit(file, at * 8);
  }

  snapshotOf(id: number): string {
    const names = snapshotNames(this.server(id).id, this.server(id).disk.list());
    return must(names.at(-1), "the server has a snapshot");
  }

  startRepairing(id: number): void {
    expect(this.server(id).start()).toBe(null);
    expect(this.server(id).repairer).not.toBe(null);
  }

  waitUntilRepaired(...ids: readonly number[]): void {
    this.until("the repair is complete", () => ids.every((id) => this.server(id).replica !== null));
  }

  waitUntilEqual(): void {
    this.until("all servers have equal stores", () => {
      const hashes = [...this.cluster.servers.values()].map(({ replica }) =>
        replica === null ? "down" : `${replica.applied} ${replica.machine.store.keys.contentHash}`,
      );
      return new Set(hashes).size === 1;
    });
  }
}

const frequentSnapshots = { everyEntries: 8, keptEntriesMax: 2, chunkBytes: 100 };

describe("a repairing server fetches", () => {
  test("missing entries and keeps its term and vote [slow]", () => {
    const stage = new Stage();
    for (let at = 0; at < 5; at++) stage.put(at);
    const before = must(stage.server(2).replica, "the server runs").state;
    const { term, votedFor } = before;
    stage.stop(2);
    stage.damage(2, "value-1");
    stage.startRepairing(2);
    stage.waitUntilRepaired(2);
    const { state } = must(stage.server(2).replica, "the server runs");
    expect([state.term, state.votedFor]).toEqual([term, votedFor]);
    expect(logOf(stage.server(2))).toMatch(/entries fetched: 1 from n[13]/);
    stage.waitUntilEqual();
  });

  test("values that are larger than a datagram", () => {
    const stage = new Stage({ datagramBytesMax: 1200 });
    const large = new Uint8Array(20_000).fill(7);
    stage.put(0, large);
    stage.put(1);
    stage.stop(2);
    stage.damage(2, "key-0");
    stage.startRepairing(2);
    stage.waitUntilRepaired(2);
    stage.waitUntilEqual();
    stage.get(0, large);
  });

  test("a snapshot if its own is damaged or missing", () => {
    for (const [how, chunkBytes] of [
      ["damaged", 100],
      ["gone", 1 << 18],
    ] as const) {
      const snapshots = { ...frequentSnapshots, chunkBytes };
      const stage = new Stage({ snapshots, segmentBytesMax: 4096, datagramBytesMax: 1200 });
      for (let at = 0; at < 60; at++) stage.put(at, new Uint8Array(300).fill(at));
      stage.stop(2);
      const { disk } = stage.server(2);
      const name = stage.snapshotOf(2);
      if (how === "damaged") disk.flipBit(name, 8 * 200);
      else disk.remove(name);
      stage.startRepairing(2);
      stage.waitUntilRepaired(2);
      expect(logOf(stage.server(2))).toContain("a snapshot up to entry");
      expect(logOf(stage.server(2))).toContain(how === "gone" ? "a file is missing" : name);
      expect(disk.list().some((one) => one.endsWith(".snapshot.damaged-1"))).toBe(
        how === "damaged",
      );
      stage.waitUntilEqual();
    }
  });

  test("a snapshot if the other servers have compacted the missing entries [slow]", () => {
    const stage = new Stage({ snapshots: frequentSnapshots });
    for (let at = 0; at < 4; at++) stage.put(at);
    stage.stop(2);
    for (let at = 4; at < 40; at++) stage.put(at);
    stage.damage(2, "value-2");
    stage.startRepairing(2);
    stage.waitUntilRepaired(2);
    expect(logOf(stage.server(2))).toContain("a snapshot up to entry");
    stage.waitUntilEqual();
    stage.get(2);
  });

  test("committed entries to replace uncommitted entries that no other server has", () => {
    const stage = new Stage();
    stage.put(0);
    const [leader] = stage.cluster.leaders();
    const old = must(leader, "there is a leader").id;
    const others = [1, 2, 3].filter((id) => id !== old);
    stage.cluster.partition([old], others);
    for (let at = 1; at < 4; at++) {
      stage.tryPut(at, encodeUtf8(`lost-${at}`));
      stage.cluster.clock.advance(20);
    }
    stage.cluster.clock.advance(300);
    stage.stop(old);
    stage.cluster.network.rules.clear();
    stage.put(1);
    stage.put(2);
    stage.put(3);
    stage.put(4);
    stage.damage(old, "lost-2");
    stage.startRepairing(old);
    stage.waitUntilRepaired(old);
    stage.waitUntilEqual();
    stage.get(2);
  });
});

describe("during a repair", () => {
  /**
   * Returns a stopped cluster in which the "value-1" entry is damaged on n1 and n2, so they need n3
   * for the repair.
   */
  function waiting(): Stage {
    const stage = new Stage();
    for (let at = 0; at < 4; at++) stage.put(at);
    for (const id of [1, 2, 3]) stage.stop(id);
    stage.damage(1, "value-1");
    stage.damage(2, "value-1");
    return stage;
  }

  test("the server sends only repair messages, waits for unresponsive peers and logs their names [slow]", () => {
    const stage = waiting();
    const sentKinds = new Set<string>();
    for (const id of [1, 2]) {
      const hooks = {
        onRepairSend: (sent: readonly DatagramToSend[]) => {
          for (const { kind } of sent) sentKinds.add(kind);
        },
      };
      stage.server(id).hooks.push(hooks);
      stage.startRepairing(id);
    }
    stage.cluster.clock.advance(30_000);
    for (const id of [1, 2]) {
      expect(stage.server(id).repairer).not.toBe(null);
      expect(stage.server(id).failure).toBe(null);
      expect(logOf(stage.server(id))).toContain("missing entries: 1; waiting for n3");
    }
    expect([...sentKinds].sort()).toEqual(["repair-request", "repair-response"]);
    stage.server(3).start();
    stage.waitUntilRepaired(1, 2, 3);
    stage.waitUntilEqual();
    for (let at = 0; at < 4; at++) stage.get(at);
  });

  test("the server does not vote, so no leader is elected", () => {
    const stage = waiting();
    // A server with a damaged journal must not vote, because it could elect a leader that is
    // missing committed entries.
    const losesRepairs = (_link, kind) => kind === "repair-response";
    stage.cluster.network.rules.add(losesRepairs);
    stage.startRepairing(1);
    stage.server(3).start();
    stage.cluster.clock.advance(10_000);
    expect(stage.server(1).repairer).not.toBe(null);
    expect(stage.cluster.leaders()).toEqual([]);

    // The same two servers are a majority once the repair has finished.
    stage.cluster.network.rules.delete(losesRepairs);
    stage.until("there is a leader", () => stage.cluster.leaders().length === 1);
  });

  test(`the status reports the role as "repairing"`, () => {
    const stage = waiting();
    stage.startRepairing(1);
    stage.cluster.clock.advance(1000);
    expect(must(stage.server(1).repairer, "the server is repairing").describe()).toMatch(
      /^\(node 1 \(role repairing\) \(term \d+\).*\(missing 1\)/,
    );
  });
});

test("a damaged file header cannot be repaired, so the server refuses to start", () => {
  const stage = new Stage();
  stage.put(0);
  stage.stop(2);
  stage.server(2).disk.flipBit("node2.log", 8 * 20);
  expect(() => stage.server(2).start()).toThrow("no readable record identifies the node");
});

test("the repaired journal includes the peer incarnations that the server learned during the repair", () => {
  const stage = new Stage();
  for (let at = 0; at < 3; at++) stage.put(at);
  stage.stop(2);
  const { disk } = stage.server(2);
  const peers = new Map<number, number>();
  const reader = new RecordReader(fileSource(disk, "node2.log"));
  for (let next = reader.next(); next.kind === "record"; next = reader.next()) {
    const { record, offset } = next;
    if (record.kind !== "peer") continue;
    peers.set(record.node, record.incarnation);
    if (record.node !== 2) disk.flipBit("node2.log", (offset + 12) * 8);
  }
  expect([...peers.keys()].sort()).toEqual([1, 2, 3]);
  stage.damage(2, "value-1");
  const recovered: ReadonlyMap<number, number>[] = [];
  stage.server(2).hooks.push({ onRepaired: (journal) => recovered.push(journal.peers) });
  stage.startRepairing(2);
  stage.waitUntilRepaired(2);
  expect(recovered.length).toBe(1);
  const contacted = [...must(recovered[0], "the journal was repaired")].filter(([id]) => id !== 2);
  expect(contacted.length).toBeGreaterThan(0);
  for (const [id, incarnation] of contacted) expect(incarnation).toBe(must(peers.get(id), "known"));
});

test("a repaired server can form a majority without a peer that was down during the repair", () => {
  const stage = new Stage();
  for (let at = 0; at < 3; at++) stage.put(at);
  stage.waitUntilEqual();
  stage.stop(3);
  stage.stop(2);
  stage.damage(2, "value-1");
  stage.startRepairing(2);
  stage.waitUntilRepaired(2);
  stage.put(3);
});

test("if the record of a dead peer is damaged, the server waits for that peer until the membership changes [slow]", () => {
  const stage = new Stage({}, 5);
  for (let at = 0; at < 3; at++) stage.put(at);
  stage.stop(5);
  stage.stop(2);
  const { disk } = stage.server(2);
  const reader = new RecordReader(fileSource(disk, "node2.log"));
  for (let next = reader.next(); next.kind === "record"; next = reader.next()) {
    const { record, offset } = next;
    if (record.kind === "peer" && record.node === 5) disk.flipBit("node2.log", (offset + 12) * 8);
  }
  stage.startRepairing(2);
  stage.waitUntilRepaired(2);
  stage.cluster.clock.advance(30_000);
  const isUnconfirmed = () =>
    must(stage.server(2).replica, "the server runs").describe().includes("unconfirmed-by");
  expect(isUnconfirmed()).toBe(true);
  stage.put(3);
  const [leader] = stage.cluster.leaders();
  const replica = must(leader?.replica, "there is a leader");
  const changes = [{ kind: "remove", id: nodeId(5) }] as const;
  const expectedVersion = replica.state.membership.configurationIndex;
  const command = { kind: "change", changes, expectedVersion } as const;
  stage.until(
    "the change starts",
    () => replica.adminHandler.handle(stage.cluster.clock.now(), command).reason === "started",
  );
  stage.until("no peer is unconfirmed", () => !isUnconfirmed());
});
