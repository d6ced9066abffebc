/**
 * Applies the committed log to the reference model (store-model.ts) and compares the real stores
 * with that model.
 */

import { assert, must } from "../../../../src/base/assert.ts";
import type { StateMachine } from "../../../../src/machine/state-machine.ts";
import type { Operation, StoreCommand } from "../../../../src/operations/command.ts";
import { decodeCommand } from "../../../../src/operations/encoding.ts";
import type { Entry } from "../../../../src/raft/types.ts";
import { limitsOf } from "../../../../src/simulator/server.ts";
import { StoreMachine } from "../../../../src/store/machine.ts";
import { cacheBytes, usedBytes, windowCounterBytes } from "../../../../src/store/space/usage.ts";
import type { Store } from "../../../../src/store/store.ts";
import { computeContentHash } from "../../harness/content-hash.ts";
import type { Coverage } from "../coverage.ts";
import type { SimulationPlan } from "../plan.ts";
import type { MachineModel } from "./committed-log.ts";
import { Violation } from "./invariants.ts";
import { repliesEqual, StoreModel, valuesEqual } from "./store-model.ts";

/**
 * Returns true if an operation requires feature level 2. The rules are duplicated here so that the
 * checker shares no code with store/.
 */
const needsLevel2 = (operation: Operation, isInTransaction = false): boolean => {
  if ("isUnbounded" in operation || "leaseTag" in operation) return true;
  if (operation.kind === "txn")
    return [...operation.success, ...operation.failure].some((step) => needsLevel2(step, true));
  if (operation.kind === "put") return isInTransaction && operation.expiry?.kind === "ttl";
  if (operation.kind === "list") return operation.isReversed === true;
  if (operation.kind === "incr") return operation.ttlMs !== undefined;
  return [
    "update",
    "leases-keep-alive",
    "lease-keys",
    "count",
    "jump",
    "abort",
    "keep-history",
  ].includes(operation.kind);
};

export class StoreChecker implements MachineModel {
  readonly reference: StoreModel;
  /** Called for each committed command. */
  onCommand: (entry: Entry, command: StoreCommand) => void = () => {};
  readonly #limitsAt: ReturnType<typeof limitsOf>;
  readonly #coverage: Coverage;
  #isStopped = false;

  constructor(plan: SimulationPlan, coverage: Coverage) {
    this.reference = new StoreModel(plan.storeLimits, coverage);
    this.#limitsAt = limitsOf(plan);
    this.#coverage = coverage;
  }

  /** Stops following the log, so that it may contain commands that the model does not implement. */
  stop(): void {
    this.#isStopped = true;
  }

  onCommitted(entry: Entry): void {
    if (this.#isStopped) return;
    const { reference } = this;
    if (entry.kind === "level") {
      const hadCaches = reference.hasCaches;
      reference.raiseLevel(entry.index, entry.body, this.#limitsAt(entry.body));
      if (!hadCaches && reference.cacheSize > 0)
        throw new Violation("I28", `entry ${entry.index} turns existing keys into cache entries`);
    }
    if (entry.kind !== "command") return;
    const command = must(decodeCommand(entry.body), "a committed command can be decoded");
    if (command.kind === "request" && needsLevel2(command.operation)) {
      this.#coverage.add("updates");
      if (reference.level === 1)
        throw new Violation("I28", `entry ${entry.index} is a command of level 2, at level 1`);
    }
    if (command.kind === "quota" && reference.level === 1)
      throw new Violation("I28", `entry ${entry.index} sets a quota at level 1`);
    const isUnnamed = reference.level >= 3 && reference.identity.id === 0;
    if (command.kind === "register" && isUnnamed)
      throw new Violation(
        "I28",
        `entry ${entry.index} registers a session before the store has its id`,
      );
    reference.apply(entry, command);
    this.onCommand(entry, command);
  }

  differenceOf(machine: StateMachine, index: number): string | null {
    assert(machine instanceof StoreMachine, "the server runs the store");
    const { store } = machine;
    if (store.keys.contentHash !== computeContentHash(store))
      return "has a hash that does not match its content";
    return this.#isStopped ? null : storeDifference(store, this.reference.asOf(index));
  }
}

/** Describes how the store differs from the model's latest state. Returns null if they match. */
export function storeDifference(store: Store, model: StoreModel): string | null {
  const { keys, leases, sessions } = store;
  if (store.level !== model.level) return `has level ${store.level} instead of ${model.level}`;
  const versions = model.keys.flatMap((key) => {
    const version = model.versionAt(key, Number.POSITIVE_INFINITY);
    return version?.value == null ? [] : [version];
  });
  if (keys.size !== versions.length) return `has ${keys.size} keys instead of ${versions.length}`;
  if (usedBytes(store) !== model.size)
    return `has size ${usedBytes(store)} instead of ${model.size}`;
  if (cacheBytes(store) !== model.cacheSize)
    return `has caches of size ${cacheBytes(store)} instead of ${model.cacheSize}`;
  if (windowCounterBytes(store) !== model.windowCountersSize)
    return `has window counters of size ${windowCounterBytes(store)} instead of ${model.windowCountersSize}`;
  if (!valuesEqual(store.identity, model.identity)) return "has another identity";
  if ((store.lineage.origin?.by === "operator") !== model.isRestoredByOperator)
    return "has another origin";
  if (!valuesEqual(store.quota, model.quota)) return "has another quota";
  if (keys.compactRevision !== model.compactedRevision)
    return `is compacted at ${keys.compactRevision} instead of ${model.compactedRevision}`;
  if (keys.revision !== model.revision)
    return `has revision ${keys.revision} instead of ${model.revision}`;
  for (const { index: _, key, ...expected } of versions) {
    if (
      !valuesEqual(keys.get(key), {
        ...expected,
        ...model.leases.expiryOf(expected.lease, Infinity),
      })
    )
      return `does not have the value of key "${key}" written at revision ${expected.revision}`;
  }
  const leasesHere = [...leases.byId]
    .map(([id, { deadline }]) => `${id} until ${deadline}`)
    .join(", ");
  const openLeases = model.leases.openIds
    .filter((id) => !model.leases.isTtl(id))
    .map((id) => `${id} until ${model.leases.deadlineOf(id)}`)
    .join(", ");
  if (leasesHere !== openLeases) return `has the leases ${leasesHere} instead of ${openLeases}`;
  const ttlsHere = [...leases.ttls.freeze()]
    .map(({ lease, ttlMs }) => `${lease} of ${ttlMs} for ${[...leases.ttls.keysOf(lease)].sort()}`)
    .join("; ");
  const openTtls = model.leases.openIds
    .filter((id) => model.leases.isTtl(id))
    .sort((a, b) => a - b)
    .map(
      (id) =>
        `${id} of ${model.leases.findOpen(id)!.ttlMs} for ${versions.filter(({ lease }) => lease === id).map(({ key }) => key)}`,
    )
    .join("; ");
  if (ttlsHere !== openTtls) return `has the TTLs ${ttlsHere} instead of ${openTtls}`;
  // The order matters because it determines which session is evicted next.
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
