/**
 * The kinds of writes, and how far each may exceed a quota at feature level 3 and above. The space
 * above a quota is its reserve (reserve.ts). A write is refused once the reserve has filled to the
 * share of its kind, so that job results, for example, cannot use up the space that locks need.
 *
 * A new kind needs a row here, and a condition in write-kinds.ts. The manual's table is generated
 * from these rows.
 */

import { routineShare } from "../../operations/limits.ts";

export type Allowance = {
  /** The writes of this kind, as the manual names them. */
  readonly description: string;
  /** The fraction of the store's reserve up to which the writes are accepted. */
  readonly storeShare: number;
  /**
   * The same for the reserve of the sender's named key. With "locks", the named key's locks together
   * may be as large as that reserve, however much other data the named key has.
   */
  readonly keyShare: number | "locks";
  /**
   * Whether the write's growth of the queues' index is disregarded. A write that changes the state of
   * jobs frees about as much of the index as it adds, and workers must be able to drain a full store.
   */
  readonly ignoresIndex?: true;
};

const unlimited = Number.POSITIVE_INFINITY;

/** The share of the store's reserve for running jobs. The rest is kept for locks and sessions. */
export const jobsShare = 1 / 2;

const table = {
  ordinary: { description: "Any other write", storeShare: 0, keyShare: 0 },
  // A flood of new names must leave space for the existing counters to grow.
  "new-counter": { description: "A new counter", storeShare: 1 / 10, keyShare: 0 },
  routine: {
    description: "A rate limit, or a schedule's one waiting run",
    storeShare: routineShare,
    keyShare: 0,
  },
  "job-result": {
    description: "Completing a job together with other writes",
    storeShare: 1 / 4,
    keyShare: 0,
  },
  // Half of a named key's reserve remains for pausing a queue.
  "job-growth": {
    description: "Storing a job's result or error",
    storeShare: jobsShare,
    keyShare: 1 / 2,
    ignoresIndex: true,
  },
  "queue-control": {
    description: "Pausing a queue",
    storeShare: jobsShare,
    keyShare: 1,
    ignoresIndex: true,
  },
  // A producer with another named key may have filled the queue beyond the workers' quota.
  "job-change": {
    description: "Other changes that do not enlarge a job",
    storeShare: jobsShare,
    keyShare: unlimited,
    ignoresIndex: true,
  },
  // This is how etcd clients implement sessions, locks and elections.
  session: { description: "A lease and its small keys", storeShare: 3 / 4, keyShare: 0 },
  lock: { description: "A lock", storeShare: 1, keyShare: "locks" },
  // Results, for example, can stay in the reserve for days, and pages must be served meanwhile.
  "reserved-rate-limit": {
    description: "A rate limit or counter, if together they fit in their share",
    storeShare: unlimited,
    keyShare: 0,
  },
  "job-move": {
    description: "Starting, requeuing or failing a job",
    storeShare: unlimited,
    keyShare: unlimited,
  },
} as const satisfies Record<string, Allowance>;

export type WriteKind = keyof typeof table;

export const allowances: Readonly<Record<WriteKind, Allowance>> = table;
