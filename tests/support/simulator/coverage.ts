/**
 * Counts how often a set of simulation runs reached each interesting situation. If a counter is
 * still zero after many runs, the simulation fails, because that situation was never tested.
 * Raft's hard states must also keep a minimum rate.
 */

/** The number of seeds from which each kind of situation is required. */
const seedsToRequire = { hard: 100, common: 200, rare: 5000 } as const;

/**
 * Each hard state must occur in one of this many seeds, on average. The faults are tuned to reach it
 * at least four times as often, so that 100 seeds do not fail by chance.
 */
const seedsPerHardState = 30;

/** The description of each coverage counter, keyed by its name. */
export const coverageCounters = {
  elections: "leaders elected",
  "split-votes": "terms with several candidates and no leader",
  truncations: "logs truncated because of a conflict",
  "figure-8": "uncommitted entries of an old term on a majority, under a newer leader",
  commits: "entries committed",
  "torn-tails-cut": "torn writes truncated at a start",
  "damage-refused": "starts refused because of a damaged journal",
  "damage-repaired": "starts after damage was repaired",
  "repairs-started": "journal repairs started",
  "repairs-finished": "journal repairs completed",
  "repairs-refused": "journal repairs failed: no peer had the lost data",
  "repair-requests": "repair requests from servers with damaged journals",
  "lost-tails": "servers restarted without entries that they had acknowledged",
  misreads: "reads that returned wrong bytes once while a server started",
  "lost-ends-refused":
    "starts refused because the disk had lost synced writes at the end of the log",
  "match-indexes-reset": "match indexes reset because a follower had restarted",
  "swapped-disks-refused": "starts refused because the files belong to another server",
  "disks-wiped": "servers whose directory was wiped",
  "majorities-wiped": "clusters in which a majority was wiped",
  "founders-wiped": "first nodes that were wiped after their cluster had grown",
  "founders-rejected": "wiped first nodes that stopped because the leader rejected them",
  "rejected-starts-refused": "starts refused because the server had been rejected",
  "wiped-reconnected":
    "wiped members that the healed leader could reach, and that served no clients",
  "dropped-from-stranger": "messages dropped because their sender was not known to be a member",
  rotations: "journal segments started",
  "snapshots-taken": "snapshots taken",
  "snapshots-by-cost": "snapshots started because replaying the log would cost more",
  "snapshots-at-stop": "snapshots requested by a server that stops",
  "snapshots-sliced": "snapshots written in several slices, between which the store could change",
  "snapshots-compared": "snapshots compared with the committed log",
  "snapshot-sends": "snapshot transfers started by a leader",
  "snapshot-chunks": "snapshot chunks sent",
  "snapshots-resumed": "snapshot transfers continued at the offset of the follower",
  "snapshots-log-discarded": "snapshots installed in place of the log",
  "snapshots-over-conflict": "conflicting logs replaced by a snapshot",
  "log-tail-kept": "snapshots installed while the end of the log was kept",
  "segments-removed": "journal segments removed",
  "journal-entries-sent": "entries that a leader read back from its journal and sent",
  "journal-reads-failed": "reads of a leader's journal that failed or returned wrong bytes",
  "journal-unreadable": "followers that got a snapshot because the journal was unreadable",
  "retained-log-dropped": "followers whose log was given up for lack of disk space",
  duplicated: "datagrams duplicated",
  "duplicates-after-restart": "duplicates delivered after their receiver had restarted",
  "delivered-after-restart": "datagrams delivered after their receiver had restarted",
  corrupted: "datagrams corrupted",
  "late-duplicates": "datagrams duplicated after a long time",
  clogs: "links clogged",
  "fragments-lost": "large datagrams lost because of one fragment",
  overflowed: "datagrams dropped at a full receive buffer",
  blocked: "datagrams blocked by a partition",
  "queue-overflows": "datagrams dropped at the full queue of a link",
  "above-mtu": "datagrams dropped because the path does not carry their size",
  "segmented-sends": "buffers of several datagrams sent with one call",
  "segmented-sends-lost": "segmented sends lost on a path that carries single datagrams",
  streamed: "messages sent through a stream",
  "streamed-large": "messages larger than a datagram sent through a stream",
  "dropped-stream-failed": "channels closed because their stream was silent",
  "dropped-too-short": "datagrams dropped: too short",
  "dropped-wrong-magic": "datagrams dropped: wrong magic number",
  "dropped-wrong-length": "datagrams dropped: wrong length",
  "dropped-wrong-version": "datagrams dropped: another protocol version",
  "dropped-unknown-kind": "datagrams dropped: unknown kind",
  "dropped-wrong-tag": "datagrams dropped: changed on the way",
  "dropped-repeated": "datagrams dropped: received before",
  "dropped-unknown-channel":
    "datagrams dropped: for another process, or for the one before a restart",
  "dropped-wrong-cookie": "recorded handshakes rejected",
  "address-changes": "servers that got another address while they ran",
  "dropped-wrong-incarnation": "datagrams dropped: wrong incarnation",
  upgrades: "servers that got the new release",
  rollbacks: "servers that got the old release",
  "levels-raised": "feature levels raised",
  "levels-raised-to-floor": "clusters in use that were raised to the floor",
  "levels-raised-later": "feature levels raised after the first command",
  "release-too-old": "servers stopped because their release is too old",
  "history-retained": "commands before which revisions beyond the limits were kept for their age",
  "level-too-low": "requests rejected because they need a higher feature level",
  updates: "puts that keep the value or the lease, also in transactions",
  "power-cuts": "power cuts",
  "crash-points": "power cuts between the decision of a server and its effects",
  "disk-cuts": "power cuts during a disk operation",
  "opening-cuts": "power cuts while a journal is opened",
  blackouts: "power cuts of the whole cluster",
  kills: "processes killed",
  "planned-stops": "servers stopped in order",
  "leader-ports-closed": "followers that gave up their leader because its port was closed",
  "refusals-forged": "probes of a port answered with a forged refusal",
  "refusals-disproved": "leaders that sent a message after their port was refused",
  pauses: "servers paused",
  "clock-rates": "clock rates changed",
  "clock-jumps": "clocks that jumped ahead",
  "clock-freezes": "clocks stopped",
  "wrong-times": "times of day set wrong or right",
  "times-stamped": "times of day put into the log",
  "times-in-doubt": "times of day on which the clocks disagreed",
  partitions: "partitions between servers",
  "one-way-cuts": "links blocked in one direction",
  "message-filters": "message kinds blocked",
  "client-cuts": "clients disconnected from servers",
  "slow-disks": "disks slowed down",
  "disk-stalls": "syncs that took longer than an election timeout",
  "sync-errors": "servers stopped by a failed sync",
  "disk-waits": "servers that have waited for room on a full disk",
  "disk-full": "servers stopped by a full disk",
  "corrupted-stores": "servers whose store hash was corrupted",
  "store-diverged": "servers stopped because their store differs from that of the leader",
  "hashes-compared": "store hashes compared",
  "late-hashes": "store hashes received for entries already passed",
  "stalled-leaders": "leaders that stepped down because of a stalled disk",
  "quorum-lost": "leaders that stepped down without a quorum",
  "leadership-transfers": "leadership transfers requested",
  "transfers-completed": "elections started by a leadership transfer",
  "client-restarts": "clients restarted while requests had unknown outcomes",
  "reads-confirmed": "linearizable reads answered",
  "reads-anywhere": "linearizable reads answered by any node",
  "read-indexes": "read indexes that followers received from their leaders",
  "reads-failed": "read batches failed because the leader was lost",
  "reads-stale": "stale reads answered",
  "reads-with-age": "stale reads answered with a maximum age",
  "reads-logged": "reads answered through the log",
  lists: "lists answered",
  "reads-at-earlier-revisions": "reads answered at an earlier revision after the keys had changed",
  "revisions-unavailable": "reads refused because their revision was not available",
  compactions: "compactions that a client requested",
  "disks-filled": "disks whose free space another program took",
  "quotas-set": "quotas committed",
  "full-by-memory": "writes refused at a quota that the memory of a server sets",
  "full-by-disk": "writes refused at a quota that the disk of a server sets",
  "reserve-used": "locks and leases that a full store has accepted",
  "writes-above-quota":
    "writes that were accepted above the quota, because they do not grow the store",
  messages: "messages published on a channel",
  "joined-steps": "steps of transactions that published several messages",
  "messages-kept": "writes whose messages were kept",
  "messages-kept-longer": "kept writes that must not expire before an older one",
  "messages-unfit": "writes that could not be kept, and removed the channel's older ones",
  "message-holes": "plain messages recorded among kept ones",
  "joined-writes": "writes that joined several messages",
  "joined-writes-watched": "joined writes that a watch received whole",
  "watches-resumed-in-a-joined-write": "watches resumed at a cursor between joined messages",
  evictions: "cache entries evicted for the store's quota or the caches' share",
  "evictions-for-named-key": "cache entries evicted for the quota of a named key",
  "evictions-for-lower-quota": "cache entries evicted because the quota fell",
  "data-dropped-for-writes": "completed jobs that lost their data to a write that needed the space",
  "data-dropped-for-caches": "completed jobs that lost their data to cache entries",
  "data-dropped-for-own-caches": "completed jobs that lost their data within a named key's quota",
  "entries-unfit": "cache entries that could not be stored",
  "windows-evicted": "window counters evicted for their share of the store's quota",
  "windows-evicted-for-named-key": "window counters evicted for their share of a named key's quota",
  "counters-refused": "increments of counters refused for the rate limits' share",
  "counters-in-reserve": "increments of counters that needed the reserve",
  "watch-puts-omitted": "puts of cache entries that a watch omitted",
  jumps: "jumps of the revision",
  incremented: "values incremented",
  "not-incremented": "increments rejected: not an integer, or out of range",
  "txn-then": "transactions whose comparison succeeded",
  "txn-else": "transactions whose comparison failed",
  "txn-refused": "transactions rejected as a whole",
  "watch-events": "changes delivered to watchers",
  "watch-deletions": "deletions among them",
  "watch-restarts": "watchers resumed by another process",
  "watches-compacted": "watchers whose next entry was compacted",
  "watches-resumed-in-a-revision": "watches resumed at a cursor inside a transaction",
  "mirror-revisions": "revisions at which a mirror was compared with the store",
  "watch-merges": "merges of the subscriptions of a client",
  "watch-moves": "watchers that switched servers",
  "watch-gaps": "watch batches with a gap before them",
  "watch-repeats": "watch batches received twice",
  watchers: "watchers registered by servers",
  "watchers-expired": "watchers expired because they were silent",
  "watch-resends": "watch batches sent again without an acknowledgement",
  committed: "requests committed",
  rejected: "requests rejected",
  unknown: "requests with an unknown outcome",
  "sessions-expired": "sessions expired",
  "sessions-evicted": "sessions evicted because of the limit",
  "replies-deleted": "cached replies deleted because of their size",
  "outcome-expired":
    "requests whose outcome is unknown because their session or their reply is gone",
  "duplicate-requests": "repeated requests answered with the cached reply",
  "not-leader": "requests redirected to another server",
  replaced: "requests whose log entry was replaced",
  converged: "healed clusters that converged to one leader, log and store",
  "stayed-idle": "converged clusters that stayed idle, without any exemption",
  "membership-changes-done": "membership changes reported as done",
  "changes-begun": "configurations appended by a leader",
  "changes-committed": "configurations committed",
  "changes-rolled-back": "configurations truncated with their log entries",
  "changes-and-elections": "leaders elected during a membership change",
  "learners-promoted": "learners promoted to voters",
  "leaders-removed": "leaders that committed a configuration without themselves",
  "members-lost": "members lost permanently",
  "not-caught-up": "membership changes delayed by a lagging learner",
  "would-lose-quorum": "membership changes refused because the quorum would be lost",
  "voters-1": "configurations with one voter",
  "voters-many": "configurations with six or seven voters",
  "ttls-set": "TTLs of keys in real time",
  "ttls-converted": "leases of puts that became TTLs at an upgrade",
  "leases-granted": "leases granted",
  "leases-renewed": "leases renewed",
  "leases-renewed-across-terms": "leases renewed in another term than before",
  "leases-expired": "leases expired",
  "lease-expiries-skipped": "leases renewed or revoked before their expiry was applied",
  "leases-revoked": "leases revoked",
  "import-writes": "writes in the forms that imports and restores use",
  "timers-after-transfer": "TTLs and leases that expired under the next leader",
  "timers-after-snapshot":
    "TTLs and leases that expired under a leader that had them from a snapshot",
  "timers-of-returned-leader": "TTLs and leases that expired under a server that led again",
  "timers-after-restart": "TTLs and leases that expired after the only voter had restarted",
  "jobs-due": "delayed jobs that were started after a change of the leader",
  "locks-held": "locks acquired",
  "locks-handed-over": "locks acquired after another owner",
  "locks-waited": "locks acquired after waiting in the queue",
  "locks-lost": "locks or queue entries lost",
  "locks-fenced": "uses rejected because of a newer fencing token",
  "large-numbers": "clusters that begin with a log index, term and cluster time near or above 2^31",
  "grown-from-one": "clusters that started with one server and got more voters",
  "shrunk-to-one": "clusters among them that went back to one voter",
  "servers-1": "clusters with one server",
  "servers-2": "clusters with two servers",
  "servers-3": "clusters with three servers",
  "servers-5": "clusters with five servers",
  "servers-7": "clusters with seven servers",
} as const;

/** The counters for situations that occur in fewer than 1 in 50 seeds. */
const rareCounters: ReadonlySet<string> = new Set<CoverageName>([
  "messages-unfit",
  "snapshots-at-stop",
  "repairs-refused",
  "journal-reads-failed",
  "journal-unreadable",
  "retained-log-dropped",
  "ttls-converted",
]);

const hardStates: ReadonlySet<string> = new Set<CoverageName>([
  "repairs-finished",
  "snapshots-over-conflict",
  "changes-rolled-back",
]);

export type CoverageName = keyof typeof coverageCounters;

export class Coverage {
  readonly #counts = new Map<string, number>();

  add(name: CoverageName, by = 1): void {
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + by);
  }

  /** Adds a count from another component. Names that are not in `coverageCounters` are ignored. */
  addIfKnown(name: string, by: number): void {
    if (name in coverageCounters) this.#counts.set(name, (this.#counts.get(name) ?? 0) + by);
  }

  get(name: CoverageName): number {
    return this.#counts.get(name) ?? 0;
  }

  entries(): readonly (readonly [string, number])[] {
    return [...this.#counts];
  }
}

/** Returns in how many of `seeds` seeds a situation must occur. */
function requiredSeeds(name: CoverageName, seeds: number): number {
  if (hardStates.has(name))
    return seeds < seedsToRequire.hard ? 0 : Math.floor(seeds / seedsPerHardState);
  return seeds < seedsToRequire[rareCounters.has(name) ? "rare" : "common"] ? 0 : 1;
}

/**
 * Describes the situations that occurred in too few of `seeds` seeds. `seedCounts` holds the number
 * of seeds in which each situation occurred.
 */
export function findLostCoverage(seedCounts: Coverage, seeds: number): readonly string[] {
  return (Object.keys(coverageCounters) as CoverageName[]).flatMap((name) => {
    const [found, required] = [seedCounts.get(name), requiredSeeds(name, seeds)];
    return found >= required
      ? []
      : `${name} (${coverageCounters[name]}) occurred in ${found} of ${seeds} seeds, but needs ${required}`;
  });
}
