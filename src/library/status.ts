/** The status of a cluster, as the users of the library see it. */

import { formatAddress } from "../base/address.ts";
import type { ClientTarget } from "../connection/client.ts";
import { queryCluster } from "../connection/node-client.ts";

/** A node as it reports itself. The other fields are null if it does not answer. */
export type NodeStatus = {
  readonly id: number | null;
  readonly address: string;
  readonly role: string | null;
  /** The last log entry that its store contains. */
  readonly applied: number | null;
  /** Why there is no status. */
  readonly error: string | null;
};

/** The backup of an embedded node. */
export type BackupStatus = {
  /** Age of the latest moment that the target can restore. Infinite while none is known. */
  readonly lagMs: number;
  /** The revision of that moment. */
  readonly revision: number;
  /** What fails now. Only the instance whose node leads knows it. */
  readonly error: string | null;
};

/** What `status` returns. */
export type ClusterStatus = {
  /** The id of the leader; null if no node that answers is the leader. */
  readonly leader: number | null;
  readonly term: number;
  /** Whether the cluster accepts writes. "unknown": too few nodes answer. */
  readonly quorum: "yes" | "no" | "unknown";
  readonly nodes: readonly NodeStatus[];
  /** Only for a client that `open` has returned with the option `backup`. */
  readonly backup?: BackupStatus;
};

/** @internal */
export async function queryStatus(
  target: ClientTarget,
  timeoutMs: number,
  backupStatus?: (timeoutMs: number) => Promise<BackupStatus>,
): Promise<ClusterStatus> {
  const { cluster: clusterId, keys, machine } = target;
  const nodes = target.nodes.map((node) => ({ ...node, pid: null }));
  const query = { nodes, clusterId, keys, machine };
  const [status, backup] = await Promise.all([
    queryCluster(query, timeoutMs),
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
