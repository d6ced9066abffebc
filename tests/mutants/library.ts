/** Seeded bugs of the library: locks, leases, watches, errors. */
import type { Mutant } from "./mutant.ts";

export const libraryMutants: readonly Mutant[] = [
  {
    name: "lost-lock-not-signalled",
    why: "The holder of a lost lock continues while another client holds the lock.",
    file: "library/lock.ts",
    before: "onLost: () => this.#onLost(),",
    after: "onLost: () => undefined,",
  },
  {
    name: "work-under-lost-lock-succeeds",
    why: "The lock was lost while the function ran, and the caller is not told.",
    file: "library/lock.ts",
    before: `this.#ended.resolve(result.kind === "released");`,
    after: "this.#ended.resolve(true);",
  },
  {
    name: "lock-wait-survives-close",
    why: "A caller waits for a lock forever after the client was closed.",
    file: "library/lock.ts",
    before: "this.#acquired.reject(closedError(this.#request.closed));",
    after: "void closedError;",
  },
  {
    name: "lease-used-after-its-validity",
    why: "A lease that cannot be renewed is reported as lost only when the cluster has ended it.",
    file: "library/lease.ts",
    before: "!renewer.isLost && now < renewer.validUntil",
    after: "!renewer.isLost",
  },
  {
    name: "watch-misses-own-writes",
    why: "A write that is sent after the call of watch() is not reported, because the first revision is read after it.",
    file: "library/calls.ts",
    before: "if (this.#startingWatch === null || isRead) submit();",
    after: "if (this.#startingWatch !== undefined) submit();",
  },
  {
    name: "aborted-write-reported-as-not-applied",
    why: "A write that was sent and then aborted is reported as having no effect.",
    file: "library/calls.ts",
    before: "canHaveEffect = !isRead;",
    after: "",
  },
  {
    name: "pages-of-a-list-at-different-revisions",
    why: "The pages of a list show different moments.",
    file: "client/pages.ts",
    before: "after: continueAfter, revision };",
    after: "after: continueAfter };",
  },
  {
    name: "delete-takes-anything-for-a-range",
    why: "`delete({ prefix: undefined })` deletes all keys.",
    file: "library/range.ts",
    before: "isComplete && hasBound,",
    after: "true,",
  },
  {
    name: "failed-settle-reports-no-effect",
    why: "A write that was applied is reported as not applied, and a retry applies it again.",
    file: "library/calls.ts",
    before: `if (!(error instanceof BoatError) || error.applied === "unknown") throw error;`,
    after: "if (!(error instanceof BoatError) || error.code !== '') throw error;",
  },
];
