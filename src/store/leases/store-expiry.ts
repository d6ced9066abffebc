/**
 * Selects the leases and TTLs that the leader should expire. Also delays any request that would see
 * a key whose expiry is overdue (overdue.ts).
 */
import type { LogIndex, Millis } from "../../base/ids.ts";
import type { MachineExpiry } from "../../machine/state-machine.ts";
import {
  type LeaseId,
  type ReadOperation,
  type StoreCommand,
  setsPastExpiry,
} from "../../operations/command.ts";
import { countSteps } from "../../operations/coordination-writes.ts";
import { encodeCommand } from "../../operations/encoding.ts";
import { expiryTtlsMax } from "../../operations/limits.ts";
import type { Store } from "../store.ts";
import { deadlineAt, realTime, timeOfDay } from "../time/clock.ts";
import { expiredLeases, unusedLeaseId } from "./leases.ts";
import { overdueTtls } from "./overdue.ts";

export class StoreExpiry implements MachineExpiry<StoreCommand, ReadOperation> {
  timeSetAt: LogIndex | null = null;
  readonly #store: Store;
  /**
   * IDs of overdue TTLs that are blocking reads. The next "expire" command includes them ahead of
   * other overdue TTLs.
   */
  readonly #awaited = new Set<LeaseId>();

  constructor(store: Store) {
    this.#store = store;
  }

  /** Returns the lease and TTL IDs for the next "expire" command. `now` is in cluster time. */
  takeExpired(now: Millis): readonly LeaseId[] {
    const { leases, clock } = this.#store;
    const ids = new Set(this.#awaited);
    this.#awaited.clear();
    for (const id of leases.ttls.due(realTime(clock, now))) {
      if (ids.size >= expiryTtlsMax) break;
      ids.add(id);
    }
    for (const id of expiredLeases(leases, now)) ids.add(id);
    return [...ids].sort((a, b) => a - b);
  }

  delaysQuery(query: ReadOperation, time: Millis, unixMs?: number): boolean {
    const { clock, leases } = this.#store;
    if (leases.ttls.isEmpty) return false;
    const now = Math.max(realTime(clock, time), deadlineAt(clock, unixMs ?? -Infinity));
    const overdue = overdueTtls(this.#store, query, now);
    if (overdue === "many") return true;
    for (const id of overdue) if (this.#awaited.size < expiryTtlsMax) this.#awaited.add(id);
    return overdue.length > 0;
  }

  commandBefore(command: StoreCommand, time: Millis | null): Uint8Array | "wait" | null {
    if (command.kind !== "request") return null;
    // If the time is unknown, all TTLs are treated as overdue. No key expires early as a result,
    // because the store rechecks each deadline when it applies the "expire" command.
    const now = time === null ? Number.MAX_SAFE_INTEGER : realTime(this.#store.clock, time);
    const leases = overdueTtls(this.#store, command.operation, now);
    if (leases === "many") return "wait";
    return leases.length === 0 ? null : encodeCommand({ kind: "expire", leases });
  }

  /**
   * Deletes the keys that a write gives an expiry time in the past. The next write may be proposed
   * before this one is applied, so `commandBefore` would not find them. The IDs of the new TTLs
   * follow from the log index. Naming too many is harmless, because each deadline is rechecked.
   *
   * The timer deletes the key instead if the write has more than `expiryTtlsMax` steps, if an
   * unapplied entry takes one of the IDs, or if the next leader has the write without this entry.
   */
  commandAfter(command: StoreCommand, index: LogIndex, time: Millis | null): Uint8Array | null {
    if (command.kind !== "request") return null;
    const { clock, leases } = this.#store;
    const unixMs = time === null ? Number.POSITIVE_INFINITY : timeOfDay(clock, time);
    if (!setsPastExpiry(command.operation, unixMs)) return null;
    const count = Math.min(countSteps(command.operation), expiryTtlsMax);
    const ids: LeaseId[] = [];
    while (ids.length < count) ids.push(unusedLeaseId(leases, index, ids.at(-1)));
    return encodeCommand({ kind: "expire", leases: ids.sort((a, b) => a - b) });
  }
}
