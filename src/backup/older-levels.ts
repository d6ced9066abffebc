/**
 * Fallbacks for backups, restores and imports on clusters with an older feature level. This is the
 * only file in this folder that checks the level. When one of these functions returns null or
 * false, it has not changed anything.
 */
import { emptyBytes } from "../base/bytes.ts";
import type { NodeStatus } from "../client/status/node-status.ts";
import type { Connection } from "../connection/connection.ts";
import { ifSupported } from "../connection/features.ts";
import { cacheLevel, firstLevel } from "../machine/feature-level.ts";
import type { TimeReply } from "../operations/clock-operations.ts";
import type { Operation, Reply, TxnOperation } from "../operations/command.ts";
import { noIdentity, type StoreIdentity } from "../operations/identity.ts";
import { groupOfSchedule, queueKeysOf } from "../operations/queues/queue-keys.ts";
import type { UserAnswer } from "../operations/user-commands.ts";

type ReplyOf<Kind> = Extract<Reply, { kind: Kind }>;

/** The part of `Destination` that this file needs. */
type Cluster = {
  readonly connection: Connection;
  expect<Kind extends Reply["kind"]>(operation: Operation, kind: Kind): Promise<ReplyOf<Kind>>;
};

// Read requests. Whether a read is supported depends on the responding node's release.

/**
 * Returns whether a node can answer backup requests. Any node that supports feature level 2 can
 * answer them, even if the cluster is still at level 1.
 */
export const servesBackups = ({ supportedLevel }: NodeStatus): boolean => supportedLevel >= 2;

export const knowsEndedLeases = ({ supportedLevel }: NodeStatus): boolean => supportedLevel >= 3;

/** Returns whether the keys under the caches' prefix are entries, and not ordinary data. */
export const hasCaches = ({ level }: NodeStatus): boolean => level >= cacheLevel;

/**
 * Returns the store's identity, or `noIdentity` below level 3, where a store has no ID or restore
 * mark.
 */
export const orNoIdentity = async (
  read: Promise<ReplyOf<"identity"> | null>,
): Promise<StoreIdentity> => (await ifSupported(read))?.identity ?? noIdentity;

/**
 * Returns the store's time, or null below level 3, where a store does not track wall-clock time.
 */
export const orNoTime = (read: Promise<TimeReply | null>): Promise<TimeReply | null> =>
  ifSupported(read);

/**
 * Returns the answer to a password hash query, or null if the node does not support the query.
 * Before level 3, a node only reveals password hashes while authentication is enabled.
 */
export const orNoHash = (read: Promise<UserAnswer>): Promise<UserAnswer | null> =>
  ifSupported(read);

// Helpers for writes that not every feature level supports.

/**
 * Returns whether the cluster enforces its quota. At level 1, nodes report a quota but do not
 * enforce it.
 */
export const enforcesQuota = (statuses: readonly NodeStatus[]): boolean =>
  statuses.some(({ level }) => level > firstLevel);

export const canAddPrincipals = ({ connection }: Cluster): boolean =>
  connection.supports("principals");

export const hasKeyQuotas = ({ connection }: Cluster): boolean => connection.supports("key-quotas");

/**
 * Returns whether queue workers can be notified that their queue was restored. The notification is
 * a write to a key that workers watch only at feature level 3 or higher.
 */
export const canWakeWorkers = ({ connection }: Cluster): boolean =>
  connection.supports("ranked-jobs");

/** Performs a revision jump. Returns false at level 1, which does not support jumps. */
export const tryJump = async (cluster: Cluster, jump: Operation): Promise<boolean> =>
  (await cluster.connection.using("jump", () => cluster.expect(jump, "jumped"))) !== null;

/**
 * Runs a transaction that writes queue or rate limit keys, with conditions that protect the keys in
 * use. Returns null at feature level 1. That level supports neither queues nor rate limits, so no
 * such keys can be in use.
 */
export const tryGuardedWrite = (
  cluster: Cluster,
  transaction: Operation,
): Promise<ReplyOf<"transacted"> | null> =>
  cluster.connection.using("timed-steps", () => cluster.expect(transaction, "transacted"));

/**
 * Calls `begin` to set the restore mark, which flags the store as being restored. Returns false
 * below feature level 3, where the mark is not supported.
 */
export const tryMark = async (
  { connection }: Cluster,
  begin: () => Promise<void>,
): Promise<boolean> => (await connection.using("restore-mark", begin)) !== null;

/**
 * Finishes a restore by calling `end`, which records the destination store as a successor of the
 * backed-up store. Returns false if the feature level is below 4. Those levels allow only an empty
 * store to become a successor, but the destination already contains keys at this point.
 */
export const tryBecomeSuccessor = async (
  { connection }: Cluster,
  end: () => Promise<void>,
): Promise<boolean> => (await connection.using("restored-parent", end)) !== null;

/** Returns whether the cluster supports coalescing jobs (feature level 8). Does not add a job. */
export async function canCoalesce(cluster: Cluster, queue: string): Promise<boolean> {
  const { grouped: prefix, clock } = queueKeysOf(queue);
  const add: TxnOperation = {
    kind: "schedule",
    prefix,
    clock,
    unique: "",
    delayMs: 0,
    value: emptyBytes,
    rank: 0,
    group: groupOfSchedule(""),
    coalesce: "keep-delay",
  };
  return (await ifSupported(probe(cluster, add))) !== null;
}

/** Sends a transaction that needs the feature level of `step`, but does not run it. */
const probe = (cluster: Cluster, step: TxnOperation): Promise<ReplyOf<"transacted">> =>
  cluster.expect(
    { kind: "txn", compare: { kind: "and", operands: [] }, success: [], failure: [step] },
    "transacted",
  );

/**
 * Returns whether the cluster supports queues with limits or groups (feature level 4). To find out,
 * this function sends a test request that does not claim any job.
 */
export async function canRunLimits(cluster: Cluster, queue: string): Promise<boolean> {
  const { waiting: prefix, clock, running: into, ranked } = queueKeysOf(queue);
  const take: TxnOperation = {
    kind: "take",
    prefix,
    clock,
    into,
    ranked,
    delayMs: 0,
    limit: 0,
    withGroups: true,
  };
  const reply = await cluster.connection.using("queue-limits", () => probe(cluster, take));
  return reply !== null;
}
