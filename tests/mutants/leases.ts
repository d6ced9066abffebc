/** Seeded bugs of leases: deadlines, renewals, expiries and attached keys. */
import type { Mutant } from "./mutant.ts";

export const leaseMutants: readonly Mutant[] = [
  {
    name: "expiry-ignores-earlier-renewal",
    why: "A renewal before the expiry in the log has no effect (P30).",
    file: "store/leases/lease-commands.ts",
    before: "if (lease === undefined || lease.deadline > time) continue;",
    after: "if (lease === undefined) continue;",
  },
  {
    name: "renewal-ignored",
    why: "A renewed lease ends at its first deadline.",
    file: "store/leases/leases.ts",
    before: `  lease.deadline = deadline;
`,
    after: "",
  },
  {
    name: "renewed-lease-stays-due",
    why: "The leader proposes expiries of a renewed lease without end.",
    file: "store/leases/leases.ts",
    before: `  leases.expiryHeap.set(lease.id, deadline);
`,
    after: "",
  },
  {
    name: "deleted-key-stays-attached-to-its-lease",
    why: "A key that is deleted and written again is deleted with its old lease.",
    file: "store/keys/keyspace.ts",
    before: `if (lease !== null && lease !== noLease) detachKey`,
    after: `if (lease !== null && lease < noLease) detachKey`,
  },
  {
    name: "ttl-lease-outlives-its-key",
    why: "Every write with a TTL leaves a lease (I24).",
    file: "store/leases/leases.ts",
    before: '  if (lease.origin === "put" && lease.keys.size === 0) removeLease(leases, lease);\n',
    after: "",
  },
  {
    name: "ttl-lease-ends-although-another-key-uses-it",
    why: "A key that is attached to the lease of another key refers to a lease that does not exist.",
    file: "store/leases/leases.ts",
    before: 'if (lease.origin === "put" && lease.keys.size === 0) removeLease(leases, lease);',
    after: 'if (lease.origin === "put") removeLease(leases, lease);',
  },
  {
    name: "increment-in-a-transaction-removes-the-lease",
    why: "A key that is incremented in a transaction loses its lease and is never deleted.",
    file: "store/transaction.ts",
    before: `view.put(operation.key, encodeInteger(result.value), lease);`,
    after: `view.put(operation.key, encodeInteger(result.value), noLease);`,
  },
  {
    name: "keys-of-an-expired-lease-stay-attached",
    why: "A lock is free, but its holder is still recorded.",
    file: "store/leases/lease-commands.ts",
    before: "  deleteKeys(store, keys, revision);\n",
    after: "",
  },
  {
    name: "revoked-lease-keeps-its-deadline",
    why: "A revoked lease remains in the heap and expires again.",
    file: "store/leases/leases.ts",
    before: `  leases.expiryHeap.remove(lease.id);
`,
    after: "",
  },
  {
    name: "number-of-leases-not-limited",
    why: "The number of leases is not limited (I24).",
    file: "store/leases/leases.ts",
    before: `return leases.byId.size < leases.limits.leasesMax;`,
    after: `return leases.byId.size < Number.POSITIVE_INFINITY;`,
  },
  {
    name: "expiries-per-entry-not-limited",
    why: "One entry ends any number of leases, and delays all other requests (I24).",
    file: "store/leases/leases.ts",
    before: `return expired.length < leases.limits.expiryLeasesMax ? "next" : "stop";`,
    after: `return expired.length < leases.limits.leasesMax ? "next" : "stop";`,
  },
  {
    name: "snapshot-without-keys-of-leases",
    why: "After a restart, a lease ends but its keys remain (I17).",
    file: "store/snapshot-sections.ts",
    before: "if (lease !== undefined) attachKey(lease, key);",
    after: "if (lease !== undefined) continue;",
  },
  {
    name: "restored-lease-never-expires",
    why: "A lease that was restored from a snapshot has no deadline (I17).",
    file: "store/leases/leases.ts",
    before: `  leases.byId.set(lease.id, lease);
  leases.expiryHeap.set(lease.id, lease.deadline);
`,
    after: `  leases.byId.set(lease.id, lease);
`,
  },
  {
    name: "heap-compares-only-one-child",
    why: "The heap does not return the earliest deadline, so a lease expires much too late.",
    file: "store/leases/expiry-heap.ts",
    before:
      "const child = right < this.#heap.length && this.#deadlineAt(right) < this.#deadlineAt(left) ? right : left;",
    after: "const child = left;",
  },
  {
    name: "heap-does-not-move-entries-up",
    why: "After a removal, the heap is not ordered.",
    file: "store/leases/expiry-heap.ts",
    before: `    this.#put(last, position);
    this.#siftUp(position);
`,
    after: `    this.#put(last, position);
`,
  },
  {
    name: "expiry-from-a-client-accepted",
    why: "An expiry from a client is appended to the log, although only the leader may propose it (P30).",
    file: "store/machine.ts",
    before:
      'if (decoded === null || decoded.kind === "expire" || decoded.kind === "quota") return null;',
    after:
      'if (decoded === null || decoded.kind === "quota") return null; if (decoded.kind === "expire") return { session: null, sequence: 0, level: firstLevel, decoded };',
  },
  {
    name: "expiry-proposed-repeatedly",
    why: "Until an expiry is applied, every batch of inputs proposes another one (I24).",
    file: "replica/timer-proposer.ts",
    before: "return isInFlight ? null : state.role;",
    after: "return isInFlight && state.now < 0 ? null : state.role;",
  },
  {
    name: "new-leader-proposes-expiries-too-early",
    why: "A leader that has not applied its predecessor's renewals proposes to end leases.",
    file: "replica/timer-proposer.ts",
    before: `    if (this.#applier.applied < state.role.firstIndexOfTerm) return null;
`,
    after: "",
  },
  {
    name: "cluster-time-not-recorded-without-writes",
    why: "Without writes, an election restarts the TTL of every lease.",
    file: "store/machine.ts",
    before: "addMs(time, clockEntryIntervalMs)",
    after: "noDeadline",
  },
  {
    name: "lease-deadline-does-not-wake-the-leader",
    why: "A lease expires only when another event wakes its leader.",
    file: "replica/timer-proposer.ts",
    before:
      "return addMs(this.#state.now, Math.max(1, Math.ceil(timer.dueAt() - leader.clusterTime)));",
    after: "return noDeadline;",
  },
  {
    name: "expiry-proposed-before-its-deadline",
    why: "The leader rounds the time up and proposes expiries that are still too early, again and again.",
    file: "replica/timer-proposer.ts",
    before: "Math.floor(leader.clusterTime) as Millis;",
    after: "Math.ceil(leader.clusterTime + 1) as Millis;",
  },
  {
    name: "entries-stamped-with-the-local-clock",
    why: "Each leader uses its own clock, so an election changes the time (P30; I15).",
    file: "raft/roles.ts",
    before: "const time = millis(Math.floor(role.clusterTime));",
    after: "const time = millis(Math.floor(state.now));",
  },
  {
    name: "election-shortens-leases",
    why: "A new leader counts the time without a leader, in which no client could renew a lease.",
    file: "raft/roles.ts",
    before: "clusterTime: initialClusterTime(state),",
    after: "clusterTime: addMs(state.log.lastTime, state.settings.timing.electionMsMax),",
  },
  {
    name: "new-leader-ignores-time-since-the-last-entry",
    why: "A lease never expires if the leader changes more often than anything is written.",
    file: "raft/roles.ts",
    before: "return term === log.lastTerm && time > log.lastTime ? time : log.lastTime;",
    after: "return term === log.lastTerm && time < 0 ? time : log.lastTime;",
  },
  {
    name: "new-leader-uses-the-time-of-an-older-term",
    why: "Leases that a later leader granted, whose cluster time was behind, expire early (I26).",
    file: "raft/roles.ts",
    before: "return term === log.lastTerm && time > log.lastTime ? time : log.lastTime;",
    after: "return term > 0 && time > log.lastTime ? time : log.lastTime;",
  },
  {
    name: "heartbeat-without-entries-replaces-the-cluster-time",
    why: "If a new leader fails before its first entry arrives, its followers forget the time since the last entry.",
    file: "raft/replication.ts",
    before: "if (term === state.log.lastTerm && (",
    after: "if (term > 0 && (",
  },
  {
    name: "lease-without-a-limit-of-bytes",
    why: "The end of a lease with long keys does not fit into a message, and its watchers never continue.",
    file: "store/leases/leases.ts",
    before: "lease.keyBytes + addedBytes <= leases.limits.leaseKeyBytesMax",
    after: `lease.keyBytes >= 0`,
  },
  {
    name: "expiry-without-a-limit-of-bytes",
    why: "Leases with long keys expire in one entry, whose changes do not fit into a message.",
    file: "store/leases/lease-commands.ts",
    before: "keyBytes > limits.deletedKeyBytesMax",
    after: "keyBytes < 0",
  },
  {
    name: "size-of-detached-keys-remains",
    why: "A lease whose keys change accepts no more keys, on some servers earlier than on others (I5).",
    file: "store/leases/leases.ts",
    before: `  lease.keyBytes -= key.length;
`,
    after: "",
  },
  {
    name: "deposed-leader-forgets-the-cluster-time",
    why: "A leader that loses its quorum for a moment and is elected again goes back to the time of its last entry, so leases live longer.",
    file: "raft/roles.ts",
    before: `    state.lastClusterTime = { term: state.log.lastTerm, time: role.clusterTime };
`,
    after: "",
  },
  {
    name: "leases-wait-for-the-second-entry-of-a-term",
    why: "After an election without further writes, no lease ends.",
    file: "replica/timer-proposer.ts",
    before: "this.#applier.applied < state.role.firstIndexOfTerm",
    after: "this.#applier.applied <= state.role.firstIndexOfTerm",
  },
  {
    name: "lapsed-lease-cannot-be-renewed",
    why: "After an outage, all renewal requests of a waiter have a deadline in the past.",
    file: "client/locks/lease-renewer.ts",
    before: "return addMs(now, this.#ttlMs * leaseFractions.renew);",
    after: "return this.validUntil;",
  },
  {
    name: "automatic-lease-id-reused",
    why: "The holder of a lease that has ended can renew or revoke the lease of another client.",
    file: "store/leases/leases.ts",
    before: "const leaseIdStep = 2 ** 40 + 1;",
    after: "const leaseIdStep = 1;",
  },
];
