/**
 * Checks every snapshot that a journal refers to (I17): its last entry is committed, its file is
 * durable, its content matches the model, and all servers have the same file for the same index.
 */
import { must } from "../../base/assert.ts";
import type { NodeId } from "../../base/ids.ts";
import type { SnapshotId } from "../../raft/types.ts";
import { snapshotName } from "../../storage/file-names.ts";
import { loadSnapshot } from "../../storage/snapshot/format.ts";
import type { Store } from "../../store/store.ts";
import type { Coverage } from "../coverage.ts";
import type { SimDisk } from "../disk.ts";
import { Violation } from "./invariants.ts";
import type { SafetyChecker } from "./safety.ts";
import { repliesEqual, type StoreModel, valuesEqual } from "./store-model.ts";

export class SnapshotChecker {
  readonly #safety: SafetyChecker;
  readonly #coverage: Coverage;
  /** By last index. */
  readonly #checksums = new Map<number, number>();

  constructor(safety: SafetyChecker, coverage: Coverage) {
    this.#safety = safety;
    this.#coverage = coverage;
  }

  /** Called when a durable journal record refers to the snapshot. */
  check(disk: SimDisk, node: NodeId, id: SnapshotId): void {
    const { index, term } = id.last;
    if (index > this.#safety.commitIndex || this.#safety.termAt(index) !== term) {
      const what = `n${node} has a snapshot up to entry ${index} of term ${term}`;
      throw new Violation("I17", `${what}, where ${this.#safety.commitIndex} are committed`);
    }
    const file = disk.durableFiles.get(snapshotName(node, index));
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
    const loaded = loadSnapshot(file.durableSource(), id);
    if (loaded.kind === "invalid") {
      throw new Violation("I17", `the snapshot of n${node} up to entry ${index}: ${loaded.reason}`);
    }
    this.#coverage.add("snapshots-compared");
    const { time } = this.#safety.entries.at(index, term);
    if (loaded.header.time !== time) {
      throw new Violation("I17", `the snapshot up to entry ${index} has another cluster time`);
    }
    const difference = storeDifference(loaded.store, this.#safety.model.asOf(index));
    if (difference !== null) {
      throw new Violation("I17", `a snapshot up to entry ${index} ${difference}`);
    }
  }
}

/** Returns how the store differs from the newest state of the model, or null. */
export function storeDifference(store: Store, model: StoreModel): string | null {
  const { keys, leases, sessions } = store;
  if (store.level !== model.level) return `has level ${store.level} instead of ${model.level}`;
  const versions = model.keys.flatMap((key) => {
    const version = model.versionAt(key, Number.POSITIVE_INFINITY);
    return version?.value == null ? [] : [version];
  });
  if (keys.size !== versions.length) return `has ${keys.size} keys instead of ${versions.length}`;
  if (keys.revision !== model.revision)
    return `has revision ${keys.revision} instead of ${model.revision}`;
  for (const { index: _, key, ...expected } of versions) {
    if (!valuesEqual(keys.get(key), expected))
      return `does not have the value of key "${key}" written at revision ${expected.revision}`;
  }
  const leasesHere = [...leases.byId]
    .map(([id, { deadline }]) => `${id} until ${deadline}`)
    .join(", ");
  const openLeases = model.leases.openIds
    .map((id) => `${id} until ${model.leases.deadlineOf(id)}`)
    .join(", ");
  if (leasesHere !== openLeases) return `has the leases ${leasesHere} instead of ${openLeases}`;
  // The order matters: it determines which session is evicted next.
  const [ids, expectedIds] = [[...sessions.byId.keys()].join(", "), model.sessionIds.join(", ")];
  if (ids !== expectedIds) return `has the sessions ${ids} instead of ${expectedIds}`;
  for (const [id, session] of sessions.byId) {
    const { acknowledged, replies } = must(model.sessionOf(id), "the ids are the same");
    if (session.acknowledged !== acknowledged)
      return `has another acknowledgement of session ${id}`;
    if (session.replies.size !== replies.size)
      return `has ${session.replies.size} replies to session ${id} instead of ${replies.size}`;
    for (const [sequence, reply] of replies) {
      const cached = session.replies.get(sequence);
      if (cached === null || !repliesEqual(cached, reply))
        return `has another reply to request ${sequence} of session ${id}`;
    }
  }
  return null;
}
