/** etcd's Cluster and Maintenance services. */

import { formatAddress } from "../../base/address.ts";
import { encodeUtf8 } from "../../base/bytes.ts";
import { noRevision } from "../../base/ids.ts";
import { type FeedMessage, statusOf } from "../../client/cluster-activity.ts";
import type { NodeStatus } from "../../client/cluster-status.ts";
import { formatFirstLine, formatKeyLine, formatLastLine } from "../../client/export-format.ts";
import type { ListedReply } from "../../client/pages.ts";
import { readPages } from "../../platform/pages.ts";
import { type ListOperation, listAllKeys } from "../../store/command.ts";
import { etcdError } from "./errors.ts";
import type { Member, SnapshotResponse, statusResponse } from "./messages.ts";
import type { MessageOf } from "./protobuf.ts";
import { type EtcdStore, unexpected } from "./store.ts";
import type { ResponseWriter } from "./watches.ts";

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

export const memberIds = ({ members: { voters, outgoing, learners } }: NodeStatus): number[] =>
  [...new Set([...voters, ...outgoing, ...learners])].sort((a, b) => a - b);

/**
 * Every member is listed with the address of this server, which forwards requests to the leader.
 * `clientUrl`: such as "http://127.0.0.1:2379".
 */
export function listMembers(status: NodeStatus, clientUrl: string): readonly Member[] {
  return memberIds(status).map((ID) => {
    const address = status.addresses.find(({ id }) => id === ID)?.address;
    const peerURLs = address === undefined ? [] : [`udp://${formatAddress(address)}`];
    const isLearner = status.members.learners.includes(ID);
    return { ID, name: `node${ID}`, peerURLs, clientURLs: [clientUrl], isLearner };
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

// Snapshots

/** As in etcd. Clients limit the size of a message. */
const blobBytesMax = 32 << 10;

/** A file of etcd consists of sectors and a SHA-256. etcdctl checks only that the size fits, so empty lines take the place of both. */
const sectorBytes = 512;
const checksumBytes = 32;
const paddingAfter = (bytes: number): string =>
  "\n".repeat(sectorBytes - (bytes % sectorBytes) + checksumBytes);

/**
 * `etcdctl snapshot save`: sends the keys at one revision, in the format that `client import` reads. Reads a page of keys only when the
 * client has accepted the previous one.
 */
export async function sendSnapshot(
  store: EtcdStore,
  writer: ResponseWriter<SnapshotResponse>,
  signal: AbortSignal,
): Promise<void> {
  let revision = noRevision;
  let [keys, totalBytes] = [0, 0];
  // The size is not known in advance. Some clients stop reading when `remainingBytes` is 0.
  const send = async (blob: Uint8Array, remainingBytes: number): Promise<void> => {
    const header = store.header(revision);
    await writer.send({ header, remainingBytes, blob, version: etcdClusterVersion });
    signal.throwIfAborted();
  };
  const read = async (operation: ListOperation): Promise<ListedReply> => {
    const page = await store.request(operation);
    if (page.kind === "revision-unavailable") throw etcdError("compacted");
    if (page.kind !== "listed") throw unexpected(page);
    return page;
  };
  for await (const page of readPages(read, { ...listAllKeys, includeValues: true })) {
    // The format has no leases. Without its lease, a restored lock would never be released.
    const lines = page.items.filter(({ lease }) => lease === 0).map(formatKeyLine);
    keys += lines.length;
    if (revision === noRevision) lines.unshift(formatFirstLine("", page.revision));
    if (!page.hasMore) lines.push(formatLastLine(keys));
    revision = page.revision;
    const bytes = encodeUtf8(lines.map((line) => `${line}\n`).join(""));
    totalBytes += bytes.length;
    for (let at = 0; at < bytes.length; at += blobBytesMax)
      await send(bytes.subarray(at, at + blobBytesMax), 1);
  }
  await send(encodeUtf8(paddingAfter(totalBytes)), 0);
}
