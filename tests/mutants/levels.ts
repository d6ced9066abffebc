/** Seeded bugs in the feature level. */
import type { Mutant } from "./mutant.ts";

export const levelMutants: readonly Mutant[] = [
  {
    name: "command-of-level-2-at-level-1",
    why: "The leader proposes a command that the old members cannot apply (I28).",
    file: "replica/level-keeper.ts",
    before: 'if (level <= this.#options.applier.level) return "yes";',
    after: 'if (level <= this.#options.supportedLevel) return "yes";',
  },
  {
    name: "level-of-a-transaction-ignores-else",
    why: "An update in the else branch passes at level 1 (I28).",
    file: "store/operations/levels.ts",
    before: "[...operation.success, ...operation.failure]",
    after: "[...operation.success]",
  },
  {
    name: "level-raised-despite-a-silent-member",
    why: "An old member, which announces nothing, is left behind (I28).",
    file: "replica/level-keeper.ts",
    before: "if (levels.includes(null)) return",
    after: "if (false) return",
  },
  {
    name: "level-raised-by-an-old-answer",
    why: "A member that was rolled back is left behind.",
    file: "replica/level-keeper.ts",
    before: "return now < addMs(confirmedAt,",
    after: "return now < Infinity + addMs(0 as Millis,",
  },
  {
    name: "silent-founder-counts-as-new",
    why: "A new cluster with an old member starts at level 2 (I28).",
    file: "replica/level-keeper.ts",
    before: "this.#peer(id).level ?? firstLevel",
    after: "this.#peer(id).level ?? supportedLevel",
  },
  {
    name: "follower-stays-a-founder",
    why: "A later leader raises the level without an operator.",
    file: "replica/level-keeper.ts",
    before: "this.#isFounding = state.commitIndex === 0;",
    after: "",
  },
  {
    name: "old-node-joins",
    why: "A node that does not support the level becomes a member (I28).",
    file: "replica/admin-handler.ts",
    before: "if (objection !== null) return objection;",
    after: "",
  },
  {
    name: "unsupported-level-acknowledged",
    why: "A server counts towards the commit of a level that it cannot apply (I28).",
    file: "replica/replica.ts",
    before: "!isAppend || this.#checkLevelsOf(message.entries)",
    after: "true",
  },
  {
    name: "snapshot-without-its-level",
    why: "After a restart from a snapshot, the store is at level 1 again (I17).",
    file: "replica/snapshots/writer.ts",
    before: "...metadata, cluster, level }",
    after: "...metadata, cluster }",
  },
  {
    name: "limits-stay-after-a-raise",
    why: "A server that has applied the level entry has other limits than one that starts from a snapshot (I5).",
    file: "store/machine.ts",
    before: "this.#limitsAt(level)",
    after: "this.#limitsAt(this.store.level)",
  },
  {
    name: "update-loses-the-lease",
    why: "A put that is to keep the lease removes it.",
    file: "store/store.ts",
    before: 'expiry?.kind === "keep" ? expiryOf(stored.lease) : expiry',
    after: 'expiry?.kind === "keep" ? null : expiry',
  },
  {
    name: "refused-chunks-count-as-unapplied",
    why: "A large write is reported as rejected, and its second copy is applied after an upgrade (I21).",
    file: "client/client-core.ts",
    before: '&& rejectionOf(pending.spec, outcome.reason).kind === "refused"',
    after: "",
  },
];
