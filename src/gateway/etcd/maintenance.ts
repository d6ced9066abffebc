/** Implements etcd's Maintenance service. */

import { ExportLines } from "../../backup/export-format.ts";
import { BackupSource, CompactedError } from "../../backup/source.ts";
import { encodeUtf8 } from "../../base/bytes.ts";
import { formatDuration } from "../../base/duration.ts";
import { noRevision, noStore } from "../../base/ids.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { type FeedMessage, statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import { clusterSpace } from "../../diagnostics/reports/cluster-space.ts";
import { quotaBytesOf } from "../../machine/quota.ts";
import { listAllKeys, storeLimits } from "../../operations/command.ts";
import { itemBytes } from "../../operations/sizes/size-rules.ts";
import { DeniedError, EtcdError, etcdError } from "./errors.ts";
import type { MessageOf } from "./grpc/protobuf.ts";
import type { SnapshotResponse, statusResponse } from "./messages.ts";
import type { EtcdStore } from "./store.ts";
import type { ResponseWriter } from "./watches/watches.ts";

/**
 * The etcd version that the gateway reports. Clients use it to decide which features are available.
 */
export const etcdVersion = "3.7.4";
/**
 * The version that the gateway reports as both the storage version and the cluster version. In
 * etcd, the cluster version is the lowest version among the members.
 */
export const etcdClusterVersion = "3.7.0";

type Alarm = { readonly memberID: number; readonly alarm: "NOSPACE" };

/**
 * Returns NOSPACE alarms if the store is nearly full and a value of the maximum size no longer
 * fits. The store's quota is derived from the members' capacities, and an alarm is raised for each
 * member that limits the quota.
 */
function spaceAlarms(statuses: readonly NodeStatus[]): Alarm[] {
  const space = clusterSpace(statuses);
  if (space === null || !space.isEnforced || !space.isNearlyFull) return [];
  if (space.usedBytes + itemBytes(0, storeLimits.valueBytesMax) <= space.quotaBytes) return [];
  const ids = space.limitedBy.length === 0 ? [0] : space.limitedBy;
  return ids.map((memberID) => ({ memberID, alarm: "NOSPACE" }));
}

/**
 * Returns the active alarms. No other node is contacted if the status in `own` shows enough free
 * space. If it does not, all nodes are queried to find out which ones limit the store's quota.
 */
export async function readAlarms(
  own: NodeStatus,
  observe: () => Promise<readonly FeedMessage[]>,
): Promise<readonly Alarm[]> {
  if (own.space !== null && spaceAlarms([own]).length === 0) return [];
  return spaceAlarms((await observe()).flatMap((message) => statusOf(message) ?? []));
}

export function describeStatus(
  store: EtcdStore,
  status: NodeStatus,
  alarms: readonly Alarm[],
): MessageOf<typeof statusResponse> {
  const { revision, term: raftTerm, leader, commit, applied, snapshotBytes } = status;
  // The size must not be 0, because etcdctl divides by it.
  const dbSize = Math.max(1, status.space?.usedBytes ?? snapshotBytes);
  return {
    header: { ...store.header(revision ?? 0), raftTerm },
    version: etcdVersion,
    storageVersion: etcdClusterVersion,
    dbSize,
    dbSizeInUse: dbSize,
    dbSizeQuota:
      status.space === null ? 0 : quotaBytesOf(status.space.quota ?? status.space.capacity),
    leader: leader ?? 0,
    raftTerm,
    raftIndex: commit,
    raftAppliedIndex: applied,
    errors: [
      ...(leader === null ? [etcdError("noLeader").message] : []),
      ...alarms.map(({ memberID, alarm }) => `memberID:${memberID} alarm:${alarm}`),
    ],
    isLearner: status.members.learners.includes(status.id),
  };
}

// Snapshots

/**
 * Maximum size of a snapshot chunk, as in etcd. It is small because clients limit the message size.
 */
const blobBytesMax = 32 << 10;

/**
 * The sizes of the parts of an etcd snapshot file, which consists of whole sectors followed by a
 * SHA-256 hash. The gateway sends an export of the store in place of a real snapshot file. Since
 * etcdctl checks only the file size, the gateway pads the export with empty lines to a size that a
 * snapshot file could have.
 */
const sectorBytes = 512;
const checksumBytes = 32;
const paddingAfter = (bytes: number): string =>
  "\n".repeat(sectorBytes - (bytes % sectorBytes) + checksumBytes);

/** Limits on Snapshot calls. Each call holds a temporary file as large as the store. */
export const snapshotCallLimits = { callsMax: 4, stallMsMax: 60_000 } as const;

type SnapshotWriter = Pick<ResponseWriter<SnapshotResponse>, "send">;

/**
 * Handles `etcdctl snapshot save` by sending all keys at one revision, in the format that
 * `client import` reads.
 */
export async function sendSnapshot(
  store: EtcdStore,
  writer: SnapshotWriter,
  options: { readonly signal: AbortSignal; readonly stallMsMax?: number },
): Promise<void> {
  const { signal, stallMsMax = snapshotCallLimits.stallMsMax } = options;
  const { callsMax } = snapshotCallLimits;
  if (store.own.snapshotCalls >= callsMax)
    throw new EtcdError(
      "resourceExhausted",
      `this server sends at most ${callsMax} snapshots at a time`,
    );
  const send = (response: SnapshotResponse): Promise<void> => {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const timer = setTimeout(() => reject(stalledError(stallMsMax)), stallMsMax);
    writer.send(response).then(resolve, reject);
    return promise.finally(() => clearTimeout(timer));
  };
  store.own.snapshotCalls += 1;
  try {
    await sendExport(store, { send }, signal);
  } finally {
    store.own.snapshotCalls -= 1;
  }
}

const stalledError = (ms: number): EtcdError =>
  new EtcdError(
    "deadlineExceeded",
    `the client has not read the snapshot for ${formatDuration(ms)}`,
  );

async function sendExport(
  store: EtcdStore,
  writer: SnapshotWriter,
  signal: AbortSignal,
): Promise<void> {
  const source = new BackupSource({
    read: (operation) => store.request(operation),
    nodes: store.nodes,
    throwIfAborted: () => signal.throwIfAborted(),
  });
  const cluster = store.header().clusterId;
  const leadMs = await source.leadMs();
  const storeId = (await source.read({ kind: "identity" }))?.identity.id ?? noStore;
  const hasAuth = await source.hasEtcdAuth().catch((error: unknown) => {
    if (error instanceof DeniedError) return false;
    throw error;
  });
  const lines = new ExportLines();
  let totalBytes = 0;
  // The total size is not known in advance. `remainingBytes` is 1 until the last chunk, because
  // some clients stop reading when it is 0.
  const send = async (revision: number, blob: Uint8Array, remainingBytes = 1): Promise<void> => {
    const header = store.header(revision);
    await writer.send({ header, remainingBytes, blob, version: etcdClusterVersion });
    signal.throwIfAborted();
  };
  let exported = noRevision;
  const sendLines = async (objects: readonly object[]): Promise<void> => {
    const bytes = encodeUtf8(objects.map((line) => `${JSON.stringify(line)}\n`).join(""));
    totalBytes += bytes.length;
    for (let at = 0; at < bytes.length; at += blobBytesMax)
      await send(exported, bytes.subarray(at, at + blobBytesMax));
  };
  try {
    for await (const { copy, items } of source.stream({ ...listAllKeys, includeValues: true })) {
      const head = {
        prefix: "",
        revision: copy.revision,
        store: storeId,
        cluster: copy.ttls.size > 0 ? cluster : null,
        hasAuth,
        leadMs,
      };
      const first = exported === noRevision ? [lines.first(head)] : [];
      exported = copy.revision;
      await sendLines([...first, ...items.map((item) => lines.key(item, (id) => copy.ttlOf(id)))]);
    }
  } catch (error) {
    throw error instanceof CompactedError ? etcdError("compacted") : error;
  }
  await sendLines([lines.last()]);
  await send(exported, encodeUtf8(paddingAfter(totalBytes)), 0);
}
