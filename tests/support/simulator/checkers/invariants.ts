/**
 * The invariants that a cluster must satisfy. They are explained in docs/internals/verification.md.
 */

export const invariants = {
  I1: "a term has at most one leader",
  I2: "a leader only appends to its log",
  I3: "if two logs contain an entry with the same index and term, they are equal up to it",
  I4: "a leader has every entry that was committed before its term",
  I5: "every server applies the committed entries in order, with the same result",
  I6: "a committed entry is on the disks of a majority",
  I7: "a leader commits only through an entry of its own term",
  I8: "a committed entry is never truncated or lost in a restart",
  I9: "the term of a server never decreases, even across restarts",
  I10: "until a restart, commit index and applied index never decrease",
  I11: "a server votes at most once per term, even across restarts",
  I12: "a message is sent only after the state that it asserts is durable",
  I13: "a server does not vote for a candidate whose log is less up to date",
  I14: "what a leader assumes to be on a disk is on that disk",
  I15: "terms never decrease along a log, and none is newer than the term of its server",
  I16: "the newest configuration in a log is effective; changes are sequential, follow a commit in the same term, and have overlapping quorums",
  I17: "a snapshot equals the state after the committed entries that it replaces",
  I18: "a request takes effect once, and retries get the first reply",
  I19: "a read returns everything that was committed before it started, and nothing uncommitted",
  I21: "an acknowledged request is committed as sent; a rejected request never takes effect",
  I22: "a disk returns what was written; damage is detected and never treated as a torn write",
  I23: "the same seed gives the same run",
  I24: "windows, queues and datagrams stay within their limits",
  I25: "a watch reports every committed change once and in order, and nothing else",
  I26: "cluster time does not advance faster than the clocks, so no lease expires early",
  I27: "a lock has at most one holder, and fencing tokens increase from holder to holder",
  I28: "a command is appended only at its feature level, and a level only if all members have supported it, or a quorum for the floor; a leader serves no client below the floor; only an operator prevents a rollback; no server takes a level that it does not support; no existing key becomes a cache entry",
  I29: "transactions of the library are serializable, a job completes once, a mirror equals the store, and a rate limit holds",
  I30: "a named key reads and writes only within its rights, and not after its revocation or expiry; a version names its author",
  I31: "real time follows true time, also with one wrong clock, so no TTL, delay or window ends early or much too late",
  I32: "a wiped server stops serving once a leader with a quorum reaches it, also after a restart; no other server is rejected",
  I33: "clients that reach two stores use the real one or are told; no healthy or recovered node is disabled",
  I34: "a client's calls on a key take effect in the order in which it made them, and the end of a piece of work follows its writes",
  I35: "once a write to a cache entry has resolved or a call has seen its transaction, no later read returns the older value or an earlier load",
  I36: "a server answers no stale read and serves no watch until it has had what was committed before it joined",
  L1: "a healed quorum elects one leader in time",
  L2: "a healed quorum answers every request in time",
  L3: "a healed quorum converges to one log and one store",
  L4: "an idle quorum holds no elections, sends few datagrams and has nothing in progress",
  L5: "watchers of a healed quorum receive all changes in time",
  L6: "TTLs, leases and delayed jobs come due in a healed quorum, also under a leader that leads again or has installed a snapshot",
  L7: "under writes that its link can carry, a member catches up in time with one snapshot, and no write fails",
  L8: "a lock whose caller has given up is free soon after the fault has ended",
  L9: "a member installs a snapshot during a sliced command, and can then lead and serve from its journal",
  L10: "beside a greedy client, the leader stays, locks are kept and small calls stay quick",
  L11: "no call waits forever or fails because of an earlier call",
  L12: "requests that await their own calls keep up on a hot key, and hold up no other key",
  crash: "no input causes an exception",
} as const;

export type Invariant = keyof typeof invariants;

export class Violation extends Error {
  override readonly name = "Violation";
  readonly invariant: Invariant;

  constructor(invariant: Invariant, what: string) {
    super(what);
    this.invariant = invariant;
  }
}
