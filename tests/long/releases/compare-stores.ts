/** Applies the same random log to the stores of two builds, and compares all that they return. */
import { expect } from "bun:test";
import { join } from "node:path";
import { seededRandom } from "../../../src/base/random.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { prefixGrants } from "../../../src/operations/rights.ts";
import type { StoreMachine } from "../../../src/store/machine.ts";
import { unpackedMax } from "../../../src/store/queues/packed-entries.ts";
import { snapshotBlocks } from "../../support/harness/snapshot-blocks.ts";
import { leaseIds, StoreCommands } from "../../support/random-logs/store-commands.ts";

/** Loads the store from the source in `tree`. */
export async function loadStoreBuild(tree: string) {
  const { storeDefinition } = await import(join(tree, "src/store/machine.ts"));
  const { usedBytes } = await import(join(tree, "src/store/space/usage.ts"));
  const { latestLevel } = await import(join(tree, "src/machine/feature-level.ts"));
  return { definition: storeDefinition({ sliceKeys: 7 }), usedBytes, latestLevel };
}

type StoreBuild = Awaited<ReturnType<typeof loadStoreBuild>>;

class StorePair {
  readonly #builds: readonly StoreBuild[];
  readonly machines: StoreMachine[];
  readonly position = { index: 0, time: 0 };

  constructor(builds: readonly StoreBuild[]) {
    this.#builds = builds;
    this.machines = builds.map(({ definition }) => definition.create());
  }

  same<Result>(call: (machine: StoreMachine, build: StoreBuild) => Result): Result {
    const [old, own] = this.machines.map((machine, at) => call(machine, this.#builds[at]!));
    expect(own, `entry ${this.position.index}`).toEqual(old);
    return old!;
  }

  change<Result>(call: (machine: StoreMachine) => Result): Result {
    return this.same((machine, { usedBytes }) => {
      const result = call(machine);
      const { pacing, store } = machine;
      while (pacing.hasWork) pacing.advance();
      pacing.reclaim();
      return { result, hash: machine.hash, bytes: [usedBytes(store), pacing.memoryBytes()] };
    }).result;
  }

  apply(command: object) {
    const bytes = encodeCommand(command);
    this.position.index += 1;
    return this.change((machine) => machine.apply(bytes, { ...this.position }, null));
  }

  /** Replaces one of the stores with one that is loaded from their common snapshot. */
  restart(at: number): void {
    const { level } = this.machines[at]!.store;
    const loader = this.#builds[at]!.definition.restore(level);
    for (const block of this.same(snapshotBlocks)) expect(loader.add(block)).toBe("added");
    this.machines[at] = loader.finish();
    this.machines[at]!.setLevel(level);
  }

  /** Registers a session, and returns a function that writes in it. */
  connect(fields: object = {}) {
    const { session } = this.apply({ kind: "register", nonce: 1, ...fields });
    let sequence = 0;
    return (operation: object) => {
      sequence += 1;
      const request = { kind: "request", session, sequence, acknowledged: sequence };
      return this.apply({ ...request, operation, ...fields });
    };
  }

  connectWithNamedKey(write: (operation: object) => unknown) {
    const [name, grants] = ["app", prefixGrants({ read: [], write: ["queue/", "k"] })];
    const key = { id: "1".repeat(32), secret: 1, createdAt: 0, expiresAt: null };
    const change = { kind: "create-key", name, grants, key, quotaBytes: 100_000 };
    write({ kind: "access", change });
    const { serial } = this.machines[0]!.store.access.byName.get(name)!;
    return this.connect({ author: { serial, name, child: null, isOnBehalf: false } });
  }
}

/** Starts at `level` and raises it now and then. Returns the kind of each write's reply. */
export function compareStores(
  [old, own]: readonly [StoreBuild, StoreBuild],
  { seed, level, writes }: Readonly<Record<"seed" | "level" | "writes", number>>,
): string[] {
  const random = seededRandom(seed);
  const pair = new StorePair([old, own]);
  const store = () => pair.machines[0]!.store;
  const commands = new StoreCommands(random, store);
  const onceIn = (count: number): boolean => random.below(count) === 0;
  const setLevel = (to: number): void => pair.change((machine) => machine.setLevel(to));
  setLevel(level);
  const writers = [pair.connect()];
  if (level >= 4) writers.push(pair.connectWithNamedKey(writers[0]!));
  // Reads refresh the job index and sort the keys, so some runs must have few of them.
  const writesPerRead = commands.pick(1, 3, 30);
  const kinds: string[] = [];
  for (let left = writes; left > 0; left--) {
    pair.position.time += random.below(20);
    const { time } = pair.position;
    const reply =
      left === 100 && level >= 6
        ? writers[0]!(commands.wideWrite(unpackedMax + 1))
        : commands.pick(writers[0]!, ...writers)(commands.write());
    kinds.push(reply?.kind ?? "too-new");
    if (onceIn(writesPerRead)) {
      const read = commands.read();
      pair.same((machine) => machine.query(read, time + 30));
    }
    if (onceIn(30)) pair.apply({ kind: "expire", leases: leaseIds });
    if (onceIn(100)) pair.apply({ kind: "time", unixMs: 1.8e12 + time, doubtMs: 0 });
    if (onceIn(100)) pair.restart(random.below(2));
    if (onceIn(300)) setLevel(Math.min(store().level + 1, old.latestLevel));
    if (left % 60 === 0) {
      const memoryBytes = left % 180 === 0 ? old.usedBytes(store()) : 1e9;
      const quota = { memoryBytes, diskBytes: 1e9, historyBytes: 50_000 };
      pair.apply({ kind: "quota", quota });
    }
  }
  pair.same(snapshotBlocks);
  return kinds;
}
