/** etcd's Cluster and Maintenance services, from the status of the nodes. */
import { formatAddress } from "../../base/address.ts";
import { type FeedMessage, statusOf } from "../../client/cluster-activity.ts";
import type { NodeStatus } from "../../client/cluster-status.ts";
import { etcdError } from "./errors.ts";
import type { Member, statusResponse } from "./messages.ts";
import type { MessageOf } from "./protobuf.ts";
import type { EtcdStore } from "./store.ts";

/** Clients choose the functions that they use by this version of etcd. */
export const etcdVersion = "3.7.4";
/** That of the stored data, and the lowest one in a cluster. */
export const etcdClusterVersion = "3.7.0";

/** The status of the leader, or of the node that is nearest to it. */
export function leadingStatus(messages: readonly FeedMessage[]): NodeStatus {
  const [best] = messages
    .flatMap((message) => statusOf(message) ?? [])
    .sort(
      (a, b) =>
        Number(b.role === "leader") - Number(a.role === "leader") ||
        b.term - a.term ||
        b.commit - a.commit,
    );
  if (best === undefined) throw etcdError("noLeader");
  return best;
}

/**
 * Every member is listed with the address of this server, which forwards requests to the leader.
 * `clientUrl`: such as "http://127.0.0.1:2379".
 */
export function listMembers(
  { members, addresses }: NodeStatus,
  clientUrl: string,
): readonly Member[] {
  const { voters, outgoing, learners } = members;
  const ids = [...new Set([...voters, ...outgoing, ...learners])].sort((a, b) => a - b);
  return ids.map((ID) => {
    const address = addresses.find(({ id }) => id === ID)?.address;
    const peerURLs = address === undefined ? [] : [`udp://${formatAddress(address)}`];
    return {
      ID,
      name: `node${ID}`,
      peerURLs,
      clientURLs: [clientUrl],
      isLearner: learners.includes(ID),
    };
  });
}

export function describeStatus(
  store: EtcdStore,
  status: NodeStatus,
): MessageOf<typeof statusResponse> {
  const { revision, term: raftTerm, leader, commit, applied, snapshotBytes } = status;
  // etcdctl divides by the size.
  const dbSize = Math.max(1, snapshotBytes);
  return {
    header: { ...store.header(revision ?? 0), raftTerm },
    version: etcdVersion,
    storageVersion: etcdClusterVersion,
    dbSize,
    dbSizeInUse: dbSize,
    leader: leader ?? 0,
    raftTerm,
    raftIndex: commit,
    raftAppliedIndex: applied,
    errors: leader === null ? [etcdError("noLeader").message] : [],
    isLearner: status.members.learners.includes(status.id),
  };
}
