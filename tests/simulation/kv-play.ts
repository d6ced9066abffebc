/**
 * Runs one test from MIT 6.5840 labs 4B and 4C, in which clients send requests while the servers
 * fail.
 */
import { expect } from "bun:test";
import type { SnapshotSettings } from "../../src/replica/snapshots/snapshot-file.ts";
import { KvLoad } from "./kv-load.ts";
import { Lab } from "./lab.ts";
import type { Reliability } from "./wiretap.ts";

export type Play = {
  readonly servers?: number;
  readonly clients: number;
  readonly keys?: number;
  readonly network?: Reliability;
  /** If set, the servers are repeatedly split into two random groups. */
  readonly partitions?: "partitions";
  /** If set, all servers crash and restart at the end of each round. */
  readonly crashes?: "crashes";
  readonly snapshots?: Partial<SnapshotSettings>;
  readonly seed?: number;
  readonly onEnd?: (lab: Lab) => void;
};

const rounds = 3;
const roundMs = 2000;
const electionMsMax = 1200;

export function play(how: Play): KvLoad {
  const lab = new Lab({
    servers: how.servers ?? 5,
    snapshots: how.snapshots ?? {},
    seed: how.seed ?? 1,
  });
  lab.tap.reliability = how.network ?? "reliable";
  const load = new KvLoad(lab, { clients: how.clients, keys: how.keys ?? 3 });
  for (let round = 0; round < rounds; round++) {
    playRound(lab, load, how);
    if (how.partitions !== undefined) {
      lab.heal();
      load.run(electionMsMax);
    }
    if (how.crashes === undefined) continue;
    for (const at of lab.all) lab.crash(at);
    load.run(electionMsMax);
    for (const at of lab.all) lab.restart(at);
  }
  load.run(electionMsMax * 3);
  load.finish();
  how.onEnd?.(lab);
  return load;
}

function playRound(lab: Lab, load: KvLoad, how: Play): void {
  if (how.partitions === undefined) return load.run(roundMs);
  for (let passed = 0; passed < roundMs * 2;) {
    lab.partitionAtRandom();
    const ms = electionMsMax + lab.random.below(200);
    load.run(ms);
    passed += ms;
  }
}

/**
 * Checks that every run is linearizable, and that the runs commit more than `committedMin` requests
 * on average. It uses the average because, when datagrams are lost, a single run can have several
 * slow elections.
 */
export function expectGood(loads: readonly KvLoad[], committedMin: number): void {
  for (const load of loads) expect(load.verdict()).toBe("linearizable");
  const committed = loads.reduce((sum, { counts }) => sum + counts.committed, 0);
  expect(committed / loads.length).toBeGreaterThan(committedMin);
}
