/**
 * What backups, restores and imports do if the cluster has an older feature level. No other file of
 * this folder looks at the level. A function that returns null or false has changed nothing.
 */
import type { NodeStatus } from "../client/status/node-status.ts";
import type { Connection } from "../connection/connection.ts";
import { ifSupported } from "../connection/features.ts";
import { firstLevel } from "../machine/feature-level.ts";
import type { Operation, Reply, TxnOperation } from "../store/operations/command.ts";
import { noIdentity, type StoreIdentity } from "../store/operations/identity.ts";
import { queueKeysOf } from "../store/operations/queue-keys.ts";
import type { TimeReply } from "../store/operations/time.ts";
import type { UserAnswer } from "../store/operations/user-commands.ts";

type ReplyOf<Kind> = Extract<Reply, { kind: Kind }>;

/** The part of `Destination` that this file needs. */
type Cluster = {
  readonly connection: Connection;
  expect<Kind extends Reply["kind"]>(operation: Operation, kind: Kind): Promise<ReplyOf<Kind>>;
};

// Reads depend on the release of the node that answers.

/** Nodes that support level 2 answer backup requests, whatever the level of the cluster is. */
export const servesBackups = ({ supportedLevel }: NodeStatus): boolean => supportedLevel >= 2;

export const knowsEndedLeases = ({ supportedLevel }: NodeStatus): boolean => supportedLevel >= 3;

/** Below level 3, a store has no id and no mark. */
export const orNoIdentity = async (
  read: Promise<ReplyOf<"identity"> | null>,
): Promise<StoreIdentity> => (await ifSupported(read))?.identity ?? noIdentity;

/** Below level 3, a store does not know the time of day. */
export const orNoTime = (read: Promise<TimeReply | null>): Promise<TimeReply | null> =>
  ifSupported(read);

/** Before level 3, a node tells the hash of a password only while authentication is enabled. */
export const orNoHash = (read: Promise<UserAnswer>): Promise<UserAnswer | null> =>
  ifSupported(read);

// Writes depend on the level of the cluster.

/** Level 1 does not enforce the quota that the nodes report. */
export const enforcesQuota = (statuses: readonly NodeStatus[]): boolean =>
  statuses.some(({ level }) => level > firstLevel);

export const canAddPrincipals = ({ connection }: Cluster): boolean =>
  connection.supports("principals");

export const hasKeyQuotas = ({ connection }: Cluster): boolean => connection.supports("key-quotas");

/** Below level 3, workers do not watch the key that announces a restored queue. */
export const canWakeWorkers = ({ connection }: Cluster): boolean =>
  connection.supports("ranked-jobs");

/** At level 1, revisions do not jump. */
export const tryJump = async (cluster: Cluster, jump: Operation): Promise<boolean> =>
  (await cluster.connection.using("jump", () => cluster.expect(jump, "jumped"))) !== null;

/** At level 1, no queue or rate limit runs, so their keys need no guarded write. */
export const tryGuardedWrite = (
  cluster: Cluster,
  transaction: Operation,
): Promise<ReplyOf<"transacted"> | null> =>
  cluster.connection.using("timed-steps", () => cluster.expect(transaction, "transacted"));

/** Below level 3, a restore does not mark the store. */
export const tryMark = async (
  { connection }: Cluster,
  begin: () => Promise<void>,
): Promise<boolean> => (await connection.using("restore-mark", begin)) !== null;

/** Below level 4, a store that had keys cannot become the successor of the saved store. */
export const tryBecomeSuccessor = async (
  { connection }: Cluster,
  end: () => Promise<void>,
): Promise<boolean> => (await connection.using("restored-parent", end)) !== null;

/** Whether the cluster can run a queue that has limits or groups (level 4). Takes no job. */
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
  const reply = await cluster.connection.using("queue-limits", () =>
    cluster.expect(
      { kind: "txn", compare: { kind: "and", operands: [] }, success: [], failure: [take] },
      "transacted",
    ),
  );
  return reply !== null;
}
