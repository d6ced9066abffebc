/**
 * Finds the tables and counters that an idle server never empties. Any new field is checked
 * automatically unless it is listed here.
 */

import { fieldsOf } from "../../../scripts/shared/private-fields.ts";
import type { World } from "../../support/simulator/world.ts";

const names = (...lines: string[]): ReadonlySet<string> => new Set(lines.join(" ").split(" "));

/** Classes and fields that are not searched. */
const skipped = names(
  // The simulator and the settings.
  "SimClock SimCluster SimDisk SimNetwork LocalClock Schema #settings #options settings limits CostPolicy.rule RequestMemory.#max",
  // The stored data, which the model checks.
  "StoreMachine KeyTable Log JournalState Membership AppendCache PackedEntries JournalIndex CompactedTerms",
  // Statistics and estimates.
  "Counters DurationCounter RecentEvents LinkMonitor BurstSize PathMtu ShrinkDetector LogThrottle",
  "Backlog HeldBackMonitor PaceMonitor FactKeeper ReplicaComponents.facts ReplicaComponents.preconditions ActivityRecorder",
  // Descriptions of the cluster, the snapshots and the network.
  "Peers.#configured ReplicaComponents.#transportConfiguration SnapshotManager.#currentFile SnapshotSender.source Streams.#host",
);

/** Fields that may stay non-empty. Their contents are still searched. */
const lasting = names(
  // One entry for each peer or client.
  "AddressMap.#byHost AddressMap.#byHost[] PeerLevels.#peers OldReleases.#askedAt PeerAddresses.#members PeerAddresses.#sources PeerAddresses.#sources[]",
  "Peers.#reported PeerAddresses.#reported Peers.#confirmedBy Peers.#incarnations Peers.#members ReplicaComponents.state.role.followers ReplicaComponents.state.role.votes",
  "ChannelTable.#channels ChannelTable.#channelsById ChannelTable.#addedCount PlannedStop.#clients PlannedStop.#earlierClients",
  // A server that was removed or stays cut off never responds, but the data queued for it is
  // bounded.
  "WaitingMessages.#entries",
  "Initiator.#attempts Initiator.#attemptsByNonce",
  "SnapshotSenderPool.#senders SnapshotSender.#chunks SnapshotSender.#chunkBytes",
  "ReplicaComponents.state.role.followers[].inflight ReplicaComponents.state.role.followers[].inflightBytes ReplicaComponents.state.role.followers[].inflight[].bytes",
  // A deposed leader's writes stay pending until the log has an entry at their index.
  "RequestMemory.#total.count RequestMemory.#total.bytes RequestMemory.#byClient RequestMemory.#byClient[].count RequestMemory.#byClient[].bytes",
  "SequentialMap.#size SequentialMap.#values[].bytes SequentialMap.#values[].reads",
  // The clients' watches are still open.
  "FilterIndex.#byKey FilterIndex.#byKey[] FilterIndex.#byPrefix FilterIndex.#byPrefix[] FilterIndex.#lengths",
  "Watcher.filters WatcherGroup.#watchers WatcherScans.#current WatcherScans.#filterCount WatcherScans.#filterBytes",
  // These fields have a bounded size, or describe files.
  "Cookies.#keys StreamReceiver.#ranges SequentialMap.#values",
  // A burst that has lost a datagram stays until 128 newer ones have displaced it.
  "BurstAssembler.#incomplete BurstAssembler.#incomplete[].hasPart BurstAssembler.#incomplete[].missingCount",
  "BurstAssembler.#incomplete[].partBytes BurstAssembler.#incomplete[].totalBytes",
  // One entry for each shared limit, and the last 8,192 registrations.
  "LimitMonitor.#uses LimitMonitor.#searches Registrations.#byName",
  // Ranges that were considered lost but did arrive are dropped only when the stream next sends.
  "StreamSender.#lost",
  // A channel's last datagram may have been a corrupted one.
  "ChannelCipher.#wrongTagCount",
  // Running totals.
  "CongestionControl.#deliveredBytes CongestionControl.#limitedUntilBytes CongestionControl.#round.startBytes",
  "IdentityHandshake.#requestCount Journal.#durableJournalEnd.bytes Journal.#openCount Journal.#recordedCount",
  "ChannelKeys.sentCount Watcher.#sentCount SnapshotPauses.#sample.journalBytes",
  // Sizes.
  "CongestionControl.#initialWindowBytes RepairServer.#chunkBytes RepairServer.#datagramBytes SnapshotManager.#writtenStateBytes",
  "Stream.windowBytes Segmentation.#probeAfterBytes Journal.segmentLimit.bytes",
  "StreamReceiver.currentBytes StreamSender.#baseDatagramBytes Journal.#extensionBytes",
  "Journal.historyBytes CongestionControl.#floorBytes",
  "AddressMap.#byHost[][].channel.idleRoute.windowBytes",
  "ChannelTable.#channels[].idleRoute.windowBytes ChannelTable.#channels[].link.channel.idleRoute.windowBytes",
);

const counterName = /(?:Bytes|Count)$|^#?(?:bytes|count|size)$/;

/** The names of the non-empty fields of each class instance that is reachable from a server. */
type Filled = Map<object, Set<string>>;

function filledFields(world: World): Filled {
  const filled: Filled = new Map();
  const visited = new Set<object>();
  const note = (owner: object, path: string): void => {
    if (!lasting.has(path)) filled.set(owner, (filled.get(owner) ?? new Set<string>()).add(path));
  };
  const visit = (value: unknown, owner: object, path: string): void => {
    if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return;
    if (visited.has(value) || skipped.has(path)) return;
    visited.add(value);
    if (Array.isArray(value) || value instanceof Map || value instanceof Set) {
      const elements = [...value.values()];
      if (elements.length > 0) note(owner, path);
      for (const element of elements) visit(element, owner, `${path}[]`);
      return;
    }
    const type = value.constructor?.name ?? "Object";
    if (skipped.has(type)) return;
    const [holder, prefix] = type === "Object" ? [owner, path] : [value, type];
    if (!filled.has(holder)) filled.set(holder, new Set());
    for (const [name, field] of fieldsOf(value)) {
      if (typeof field === "number" && field !== 0 && counterName.test(name))
        note(holder, `${prefix}.${name}`);
      else if (!skipped.has(name)) visit(field, holder, `${prefix}.${name}`);
    }
  };
  // Skip candidates. A server that was removed or stays cut off campaigns forever, and keeps
  // requesting a read index as long as it has a watcher.
  for (const server of world.servers.filter(
    ({ replica }) => !replica?.state.role.kind.endsWith("candidate"),
  ))
    visit(new Map(fieldsOf(server)).get("#running"), server, "SimServer.#running");
  return filled;
}

const waitMsMax = 120_000;

/**
 * Returns the fields that stay non-empty while the cluster is idle. Heartbeats and watches keep
 * running, so a field is reported only if it is non-empty in every sample. `world` must come from
 * `importWithFields`.
 */
export function findLeftovers(world: World): readonly string[] {
  const suspects = new Map([...filledFields(world)].filter(([, paths]) => paths.size > 0));
  for (
    let ms = 1, waitedMs = 0;
    suspects.size > 0 && waitedMs < waitMsMax;
    ms = Math.ceil(ms * 1.2)
  ) {
    world.cluster.clock.advance(ms);
    waitedMs += ms;
    const filled = filledFields(world);
    for (const [owner, paths] of suspects) {
      // A stream that holds bytes is closed after a few seconds of silence, which would hide the
      // fact that it never freed them.
      if (!filled.has(owner) && owner.constructor.name === "StreamReceiver") continue;
      const left = paths.intersection(filled.get(owner) ?? new Set());
      if (left.size === 0) suspects.delete(owner);
      else suspects.set(owner, left);
    }
  }
  return [...new Set([...suspects.values()].flatMap((paths) => [...paths]))].sort();
}
