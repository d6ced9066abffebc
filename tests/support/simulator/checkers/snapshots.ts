/**
 * Checks every snapshot that a journal refers to (I17). Its last entry must be committed, its file
 * must be durable, and its content must match the model. All servers must produce the same file for
 * the same index.
 */

import type { NodeId } from "../../../../src/base/ids.ts";
import type { Restore, StateMachine } from "../../../../src/machine/state-machine.ts";
import type { SimDisk } from "../../../../src/simulator/disk.ts";
import { type StoredSnapshotId, snapshotName } from "../../../../src/storage/file-names.ts";
import { loadSnapshot } from "../../../../src/storage/snapshot.ts";
import type { Coverage } from "../coverage.ts";
import type { CommittedLog, MachineModel } from "./committed-log.ts";
import { Violation } from "./invariants.ts";
import type { LogMatchingChecker } from "./log-matching.ts";

type Reference = CommittedLog & {
  readonly entries: LogMatchingChecker;
  readonly model: MachineModel;
};

export class SnapshotChecker {
  readonly #safety: Reference;
  readonly #restore: Restore<StateMachine>;
  readonly #coverage: Coverage;
  /** The checksum of each snapshot seen so far, keyed by its last index. */
  readonly #checksums = new Map<number, number>();

  constructor(safety: Reference, restore: Restore<StateMachine>, coverage: Coverage) {
    this.#restore = restore;
    this.#safety = safety;
    this.#coverage = coverage;
  }

  /** Called when a durable journal record refers to the snapshot. */
  check(disk: SimDisk, node: NodeId, id: StoredSnapshotId): void {
    const { index, term } = id.last;
    if (index > this.#safety.commitIndex || this.#safety.termAt(index) !== term) {
      const what = `n${node} has a snapshot up to entry ${index} of term ${term}`;
      throw new Violation("I17", `${what}, where ${this.#safety.commitIndex} are committed`);
    }
    const file = disk.durableFiles.get(snapshotName(node, id));
    if (file === undefined || file.durableSize !== id.bytes) {
      throw new Violation(
        "I17",
        `n${node} refers to a snapshot up to entry ${index} that is not durable`,
      );
    }
    const known = this.#checksums.get(index);
    if (known === id.checksum) return;
    if (known !== undefined) {
      throw new Violation("I17", `two servers have different snapshots up to entry ${index}`);
    }
    this.#checksums.set(index, id.checksum);
    const loaded = loadSnapshot(file.durableSource(), id, this.#restore);
    if (loaded.kind === "invalid") {
      throw new Violation("I17", `the snapshot of n${node} up to entry ${index}: ${loaded.reason}`);
    }
    this.#coverage.add("snapshots-compared");
    const { time } = this.#safety.entries.at(index, term);
    if (loaded.header.time !== time) {
      throw new Violation("I17", `the snapshot up to entry ${index} has another cluster time`);
    }
    const difference = this.#safety.model.differenceOf(loaded.content, index);
    if (difference !== null) {
      throw new Violation("I17", `a snapshot up to entry ${index} ${difference}`);
    }
  }
}
