/** Seeded bugs in the keep-alives, watches and ranges of etcd's API. */
import type { Mutant } from "./mutant.ts";

export const etcdStreamMutants: readonly Mutant[] = [
  {
    name: "etcd-renewal-gets-ttl-of-other-lease",
    why: "After an unknown lease, the renewals of a batch report the wrong TTLs.",
    file: "gateway/etcd/leases/lease-renewals.ts",
    before: "leases.filter((lease) => !unknown.has(lease))",
    after: "leases",
  },
  {
    name: "etcd-revoke-overtakes-renewals",
    why: "A keep-alive fails although it was sent before the revocation.",
    file: "gateway/etcd/leases/leases.ts",
    before: "store.renewals.flush();",
    after: "",
  },
  {
    name: "etcd-resumed-watch-reads-revision",
    why: "Each resumed watch waits for a read, and Go's client resumes them one after the other.",
    file: "gateway/etcd/watches/watches.ts",
    before: "store.recentRevision()",
    after: "store.currentRevision()",
  },
  {
    name: "etcd-progress-passed-by-events",
    why: "A progress response follows events of a later revision, which a client gets again after a reconnection.",
    file: "gateway/etcd/watches/watches.ts",
    before: "responses.hold === null ? previousRevision(next) : responses.revision",
    after: "previousRevision(next)",
  },
  {
    name: "etcd-watch-at-compaction-refused",
    why: "A watch cannot start at the revision of a compaction.",
    file: "gateway/etcd/watches/change-feed.ts",
    before: "first === nextRevision(revision) ? changes : null",
    after: "first === nextRevision(revision) && changes.length === 0 ? changes : null",
  },
  {
    name: "etcd-range-goes-on-without-caller",
    why: "A large range is read to its end after its client has left.",
    file: "gateway/etcd/keys/range-source.ts",
    before: "if (cancelReason !== null) throw cancelReason;",
    after: "",
  },
  {
    name: "etcd-merge-prefers-later-run",
    why: "Keys with equal revisions change their order if a range is sorted in runs.",
    file: "gateway/etcd/keys/range-order.ts",
    before: "heads[first]!) < 0",
    after: "heads[first]!) <= 0",
  },
  {
    name: "etcd-next-page-counts-last-page",
    why: "The count of a page includes the keys of the page before it.",
    file: "gateway/etcd/keys/range-source.ts",
    before: "count.keys - listed.keys",
    after: "count.keys",
  },
  {
    name: "past-count-ignores-later-keys",
    why: "A count at an earlier revision is that of the current one.",
    file: "store/keys/count.ts",
    before: "keys: current - added",
    after: "keys: current",
  },
];
