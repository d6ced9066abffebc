/** Seeded bugs that only a sum of items, an even number of members, or an unusual order of events shows. */
import type { Mutant } from "./mutant.ts";

export const edgeCaseMutants: readonly Mutant[] = [
  {
    name: "transaction-bytes-not-summed",
    why: "A transaction is valid if its last part is small enough.",
    file: "store/operations/validation.ts",
    before: "totalBytes += payloadBytes(part, limits);",
    after: "totalBytes = payloadBytes(part, limits);",
  },
  {
    name: "transaction-replies-not-summed",
    why: "The replies of a transaction exceed a message together.",
    file: "store/transaction.ts",
    before: "view.replyBytes += replyBytes(reply);",
    after: "view.replyBytes = replyBytes(reply);",
  },
  {
    name: "lease-key-bytes-not-summed",
    why: "A transaction attaches more bytes of keys than the end of the lease can delete.",
    file: "store/leases/leases.ts",
    before: "(bytes, key) => bytes + key.length",
    after: "(_, key) => key.length",
  },
  {
    name: "expiry-key-bytes-not-summed",
    why: "One entry expires leases whose keys are too long together.",
    file: "store/leases/lease-commands.ts",
    before: "keyBytes += lease.keyBytes;",
    after: "keyBytes = lease.keyBytes;",
  },
  {
    name: "import-bytes-not-summed",
    why: "An import of many medium values fails with a transaction that is too large.",
    file: "cli/commands/client/batch-writer.ts",
    before: "this.#bytes += bytes;",
    after: "this.#bytes = bytes;",
  },
  {
    name: "half-is-a-majority",
    why: "With half of the logs, `cluster recover` reports that nothing is lost.",
    file: "storage/disaster-recovery.ts",
    before: "length > group.length",
    after: "length >= group.length",
  },
  {
    name: "recovered-nodes-share-incarnation",
    why: "All recovered nodes have the same incarnation.",
    file: "cli/commands/cluster/recover.ts",
    before: "incarnation: randomId()",
    after: "incarnation: 1",
  },
  {
    name: "recovered-cluster-keeps-id",
    why: "The recovered cluster has the id of the old one, whose nodes can then disturb it.",
    file: "cli/commands/cluster/recover.ts",
    before: "clusterId: null,",
    after: "clusterId: old?.clusterId ?? null,",
  },
  {
    name: "recovered-cluster-loses-secret",
    why: "The recovered cluster gets a new secret, which its clients do not have.",
    file: "cli/commands/cluster/recover.ts",
    before: "secretFile: old?.secretFile ?? null,",
    after: "secretFile: null,",
  },
  {
    name: "recovered-term-goes-back",
    why: "The recovered nodes begin in the term of the last entry.",
    file: "storage/disaster-recovery.ts",
    before: "Math.max(term, state.hardState.term) as Term",
    after: "term",
  },
  {
    name: "kept-keys-checked-singly",
    why: "A transaction at level 1 runs if only one of the keys that it keeps is unchanged.",
    file: "gateway/etcd/first-level.ts",
    before: 'compare: { kind: "and", operands },',
    after: 'compare: { kind: operands.length > 1 ? "or" : "and", operands },',
  },
  {
    name: "transfer-ids-repeat-after-restart",
    why: "Late chunks and acks of the previous process are taken for those of the new one.",
    file: "protocol/reliable-transfer.ts",
    before: "options.random.below(idLimits.uint48Max)",
    after: "0",
  },
];
