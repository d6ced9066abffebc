/** Implements `Boat.status` and defines its public result types. */

import { formatAddress } from "../base/address.ts";
import type { ClientTarget } from "../connection/client.ts";
import { queryCluster } from "../connection/node-client.ts";
import { type ClusterSpace, clusterSpace } from "../diagnostics/reports/cluster-space.ts";

/**
 * The status that a node reports about itself. If the node does not respond, `role` and `applied`
 * are null and `error` gives the reason.
 */
export type NodeStatus = {
  readonly id: number | null;
  readonly address: string;
  readonly role: string | null;
  /** The index of the last log entry that the node has applied to its store. */
  readonly applied: number | null;
  /** The reason why the node's status is unavailable, or null if the node responded. */
  readonly error: string | null;
};

/** The status of an embedded node's backup. */
export type BackupStatus = {
  /**
   * The age in milliseconds of the newest state that can be restored from the backup target.
   * Infinity until such a state is known.
   */
  readonly lagMs: number;
  /** The revision of the newest state that can be restored. */
  readonly revision: number;
  /**
   * The backup's current error, or null if there is none. Only the application instance that runs
   * the backup reports errors.
   */
  readonly error: string | null;
  /** The `backupIntervalMs` option, if it is set. A lag of about this length is normal. */
  readonly intervalMs?: number;
  /** Whether this instance encrypts the backup. */
  readonly encrypted: boolean;
  /** The number of keys that this instance encrypts the backup for. */
  readonly recipientCount: number;
};

/** The result of `status`. */
export type ClusterStatus = {
  /** The leader's node ID, or null if none of the responding nodes is the leader. */
  readonly leader: number | null;
  readonly term: number;
  /**
   * Whether the cluster has a quorum and can accept writes. "unknown" if too few nodes responded to
   * tell.
   */
  readonly quorum: "yes" | "no" | "unknown";
  readonly nodes: readonly NodeStatus[];
  /**
   * The status of the backup. Present only if the client was created by `open` with the `backup`
   * option.
   */
  readonly backup?: BackupStatus;
};

function queryNodes(target: ClientTarget, timeoutMs: number): ReturnType<typeof queryCluster> {
  const { cluster: clusterId, keys, machine, namedNodes } = target;
  const nodes = target.nodes.map((node) => ({ ...node, pid: null }));
  const query = { nodes, clusterId, keys, machine, lookupMs: timeoutMs, limitMs: timeoutMs };
  return queryCluster({ ...query, namedNodes }, timeoutMs);
}

/** @internal */
export type StoreSpace = ClusterSpace & {
  readonly level: number;
  /** A named key may have its own quota, which only an operator can read. */
  readonly usesNamedKey: boolean;
};

/** @internal Returns the store's size and quota, or null if no node reports them. */
export async function querySpace(
  target: ClientTarget,
  timeoutMs: number,
): Promise<StoreSpace | null> {
  const statuses = (await queryNodes(target, timeoutMs)).nodes.flatMap(
    ({ status }) => status ?? [],
  );
  const space = clusterSpace(statuses);
  const level = Math.max(...statuses.map((status) => status.level));
  return space && { ...space, level, usesNamedKey: target.keys.of("named").length > 0 };
}

/** @internal */
export async function queryStatus(
  target: ClientTarget,
  timeoutMs: number,
  backupStatus?: (timeoutMs: number) => Promise<BackupStatus>,
): Promise<ClusterStatus> {
  const [status, backup] = await Promise.all([
    queryNodes(target, timeoutMs),
    backupStatus?.(timeoutMs),
  ]);
  return {
    leader: status.leader,
    term: status.term,
    quorum: status.quorum,
    nodes: status.nodes.map(({ id, address, status: reported, error }) => ({
      id,
      address: formatAddress(address),
      error,
      role: reported?.role ?? null,
      applied: reported?.applied ?? null,
    })),
    ...(backup === undefined ? {} : { backup }),
  };
}
