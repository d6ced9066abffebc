/**
 * Formats node metrics in the Prometheus text format. A library such as prom-client would not fit
 * here. Such libraries keep the counters in the process that serves the metrics, whereas our
 * counters live in the nodes.
 *
 * Metrics whose names start with `etcd_` have the same meaning as in etcd (see "Alerts" in
 * docs/reference/etcd-api.md).
 */
import { escapeTerminalControls } from "../base/safe-message.ts";
import { type NodeStatus, parseNodeStatus } from "../client/status/node-status.ts";
import { quotaBytesOf } from "../machine/quota.ts";
import { isNearLimit, type LimitUse } from "../machine/shared-limits.ts";
import {
  type Durations,
  durationBucketsMs,
  type LinkReport,
  type NodeActivity,
} from "../protocol/activity.ts";
import type { FeedMessage } from "./reports/cluster-activity.ts";
import { clusterSpace } from "./reports/cluster-space.ts";

type Labels = Readonly<Record<string, string | number>>;
type Sample = { readonly labels?: Labels; readonly value: number };

type NodeValues = {
  readonly activity: NodeActivity;
  readonly status: NodeStatus;
  readonly counters: ReadonlyMap<string, number>;
};

type Metric = {
  readonly names: readonly string[];
  readonly help: string;
} & (
  | {
      readonly type: "gauge" | "counter";
      readonly samples: (node: NodeValues) => number | readonly Sample[];
    }
  | {
      readonly type: "histogram";
      readonly histograms: (
        node: NodeValues,
      ) => readonly { readonly labels?: Labels; readonly durations: Durations }[];
    }
);

/**
 * Returns a function that reads the number `name` from the `store` group of a node's status. A node
 * has no store while it is repairing its journal or loading a snapshot. Reporting 0 during that
 * time would suggest an empty store, so the function returns no sample instead.
 */
const storeNumber =
  (name: "keys" | "leases" | "sessions") =>
  ({ status }: NodeValues): number | readonly Sample[] =>
    status.store?.[name] ?? [];

const limitSamples =
  (numberOf: (use: LimitUse) => number) =>
  ({ status }: NodeValues): readonly Sample[] =>
    status.limits.map((use) => ({ labels: { limit: use.limit }, value: numberOf(use) }));

const silenceSeconds = ({ now, startedAt }: NodeActivity, { silentMs }: LinkReport): number =>
  (silentMs ?? now - startedAt) / 1000;

export const metrics: readonly Metric[] = [
  {
    names: ["rusty_boat_is_leader", "etcd_server_is_leader"],
    type: "gauge",
    help: "1 if the node is the leader.",
    samples: ({ status }) => Number(status.role === "leader"),
  },
  {
    names: ["rusty_boat_has_leader", "etcd_server_has_leader"],
    type: "gauge",
    help: "1 if the node knows of a leader.",
    samples: ({ status }) => Number(status.leader !== null),
  },
  {
    names: ["rusty_boat_is_learner", "etcd_server_is_learner"],
    type: "gauge",
    help: "1 if the node is a learner.",
    samples: ({ status }) => Number(status.members.learners.includes(status.id)),
  },
  {
    names: ["rusty_boat_leader_changes_total", "etcd_server_leader_changes_seen_total"],
    type: "counter",
    help: "Number of leader changes that the node has seen since it started.",
    samples: ({ counters }) => counters.get("leader-changes") ?? 0,
  },
  {
    names: ["rusty_boat_term"],
    type: "gauge",
    help: "Current Raft term.",
    samples: ({ status }) => status.term,
  },
  {
    names: ["rusty_boat_committed_index", "etcd_server_proposals_committed_total"],
    type: "gauge",
    help: "Index of the last log entry that the node knows to be committed.",
    samples: ({ status }) => status.commit,
  },
  {
    names: ["rusty_boat_applied_index", "etcd_server_proposals_applied_total"],
    type: "gauge",
    help: "Index of the last log entry that the node has applied.",
    samples: ({ status }) => status.applied,
  },
  {
    names: ["rusty_boat_log_last_index"],
    type: "gauge",
    help: "Index of the last log entry, committed or not.",
    samples: ({ status }) => status.last,
  },
  {
    names: ["rusty_boat_pending_writes", "etcd_server_proposals_pending"],
    type: "gauge",
    help: "Uncommitted writes that the node accepted as the leader.",
    samples: ({ status }) => status.waiting?.writes ?? 0,
  },
  {
    names: ["rusty_boat_failed_writes_total", "etcd_server_proposals_failed_total"],
    type: "counter",
    help: "Writes that the node rejected because it was overloaded, or that a later leader replaced.",
    samples: ({ counters }) => counters.get("writes-failed") ?? 0,
  },
  {
    names: ["rusty_boat_clients_held_back_total"],
    type: "counter",
    help: "Clients whose requests had to wait for their turn for several seconds.",
    samples: ({ counters }) => counters.get("clients-held-back") ?? 0,
  },
  {
    names: ["rusty_boat_sync_duration_seconds", "etcd_disk_wal_fsync_duration_seconds"],
    type: "histogram",
    help: "Duration of a journal write, including its fsync.",
    histograms: ({ activity }) => [{ durations: activity.durations.sync }],
  },
  {
    names: ["rusty_boat_write_wait_duration_seconds"],
    type: "histogram",
    help: "Time that a write waited in the leader's queue before it was appended to the log, or 0 if it did not wait.",
    histograms: ({ activity }) => {
      const { queue } = activity.durations;
      return queue === undefined ? [] : [{ durations: queue }];
    },
  },
  {
    names: ["rusty_boat_commit_duration_seconds"],
    type: "histogram",
    help: "Time from a write's append to the leader's log to its response, for a sample of writes. Excludes the wait in the leader's queue.",
    histograms: ({ activity }) => [{ durations: activity.durations.commit }],
  },
  {
    names: ["rusty_boat_peer_round_trip_seconds", "etcd_network_peer_round_trip_time_seconds"],
    type: "histogram",
    help: "Round-trip time to another member.",
    histograms: ({ activity }) =>
      activity.links.map(({ from, roundTrips }) => ({
        labels: { To: from },
        durations: roundTrips,
      })),
  },
  {
    names: ["rusty_boat_peer_silence_seconds"],
    type: "gauge",
    help: "Time since the last message from another member, which sends at least one per second.",
    samples: ({ activity }) =>
      activity.links.map((link) => ({
        labels: { from: link.from },
        value: silenceSeconds(activity, link),
      })),
  },
  {
    names: ["etcd_network_peer_sent_failures_total"],
    type: "counter",
    help: "Probes (one per second) that another member has not answered. Resets to 0 when the member responds.",
    samples: ({ activity }) =>
      activity.links.map((link) => ({
        labels: { To: link.from },
        // Do not count the most recent probe, whose answer may still arrive.
        value: Math.max(0, Math.floor(silenceSeconds(activity, link)) - 1),
      })),
  },
  {
    names: ["rusty_boat_peer_loss_ratio"],
    type: "gauge",
    help: "Fraction of the last 32 probes from another member that were lost.",
    samples: ({ activity }) =>
      activity.links.map(({ from, probes, lostProbes }) => ({
        labels: { from },
        value: probes === 0 ? 0 : lostProbes / probes,
      })),
  },
  {
    names: ["rusty_boat_follower_lag_entries"],
    type: "gauge",
    help: "Entries in the leader's log that a follower does not yet have on disk.",
    samples: ({ status }) =>
      [...status.matches].map(([follower, match]) => ({
        labels: { follower },
        value: status.last - match,
      })),
  },
  {
    names: ["rusty_boat_revision"],
    type: "gauge",
    help: "Current revision of the store.",
    samples: ({ status }) => status.revision ?? [],
  },
  {
    names: ["rusty_boat_keys", "etcd_debugging_mvcc_keys_total"],
    type: "gauge",
    help: "Number of keys.",
    samples: storeNumber("keys"),
  },
  {
    names: [
      "rusty_boat_store_bytes",
      "etcd_mvcc_db_total_size_in_bytes",
      "etcd_mvcc_db_total_size_in_use_in_bytes",
    ],
    type: "gauge",
    help: "Size of the store, for alerts. Evictable data cannot raise it above 75 % of the quota.",
    samples: ({ status }) => status.space?.usedBytes ?? [],
  },
  {
    names: ["rusty_boat_store_part_bytes"],
    type: "gauge",
    help: "Size of each part of the store. The sum is the total that `cluster status` and the web UI show.",
    samples: ({ status }) =>
      Object.entries(clusterSpace([status])?.parts ?? {}).map(([part, value]) => ({
        labels: { part },
        value,
      })),
  },
  {
    names: ["rusty_boat_quota_bytes", "etcd_server_quota_backend_bytes"],
    type: "gauge",
    help: "Size above which writes that grow the store are rejected.",
    samples: ({ status: { space } }) => (space?.quota == null ? [] : quotaBytesOf(space.quota)),
  },
  {
    names: ["rusty_boat_quota_warning"],
    type: "gauge",
    help: "1 if data that cannot be evicted uses 80 % of the quota or more.",
    samples: ({ status }) => Number(clusterSpace([status])?.isNearlyFull === true),
  },
  {
    names: ["rusty_boat_job_data_dropped_total"],
    type: "counter",
    help: "Jobs whose data or error details were dropped to make space for other writes.",
    samples: ({ status: { space } }) => (space === null ? [] : (space.droppedJobs ?? 0)),
  },
  {
    names: ["rusty_boat_cache_bytes"],
    type: "gauge",
    help: "Size of the entries of all caches.",
    samples: ({ status }) => status.caches?.bytes ?? [],
  },
  {
    names: ["rusty_boat_cache_entries"],
    type: "gauge",
    help: "Number of entries in all caches.",
    samples: ({ status }) => status.caches?.entries ?? [],
  },
  {
    names: ["rusty_boat_cache_evictions_total"],
    type: "counter",
    help: "Cache entries that this node has evicted since it loaded its store.",
    samples: ({ status }) => status.caches?.evictions ?? [],
  },
  {
    names: ["rusty_boat_window_counter_bytes"],
    type: "gauge",
    help: "Size of the fixed-window counters of rate limiters.",
    samples: ({ status }) => status.windowCounters?.bytes ?? [],
  },
  {
    names: ["rusty_boat_window_counter_evictions_total"],
    type: "counter",
    help: "Fixed-window counters that this node has evicted since it loaded its store.",
    samples: ({ status }) => status.windowCounters?.evictions ?? [],
  },
  {
    names: ["rusty_boat_capacity_bytes"],
    type: "gauge",
    help: "Largest store that this node can hold. The quota is set by the node with the least memory and by the disks of a majority.",
    samples: ({ status: { space } }) => (space === null ? [] : quotaBytesOf(space.capacity)),
  },
  {
    names: ["rusty_boat_limit_used"],
    type: "gauge",
    help: "Current usage of each limit shared by all clients.",
    samples: limitSamples(({ used }) => used),
  },
  {
    names: ["rusty_boat_limit_max"],
    type: "gauge",
    help: "Maximum of each shared limit.",
    samples: limitSamples(({ max }) => max),
  },
  {
    names: ["rusty_boat_limit_warning"],
    type: "gauge",
    help: "1 if 80 % or more of a shared limit is in use.",
    samples: limitSamples((use) => Number(isNearLimit(use))),
  },
  {
    names: ["rusty_boat_limit_top_user"],
    type: "gauge",
    help: "Usage of the largest consumer of each shared limit that has a warning.",
    samples: ({ status }) =>
      status.limits.flatMap(({ limit, top }) =>
        top === null ? [] : { labels: { limit, user: top.name }, value: top.used },
      ),
  },
  {
    names: ["rusty_boat_disk_full"],
    type: "gauge",
    help: "1 if the node is waiting for disk space and falling behind.",
    samples: ({ status }) => Number(status.isDiskFull),
  },
  {
    names: ["rusty_boat_leases", "etcd_debugging_lease_total"],
    type: "gauge",
    help: "Number of leases.",
    samples: storeNumber("leases"),
  },
  {
    names: ["rusty_boat_sessions"],
    type: "gauge",
    help: "Number of client sessions.",
    samples: storeNumber("sessions"),
  },
  {
    names: ["rusty_boat_watchers", "etcd_debugging_mvcc_watcher_total"],
    type: "gauge",
    help: "Number of watch streams on the node.",
    samples: ({ status }) => status.watches?.watchers ?? 0,
  },
  {
    names: ["rusty_boat_snapshot_bytes"],
    type: "gauge",
    help: "Size of the last snapshot.",
    samples: ({ status }) => status.snapshotBytes,
  },
  {
    names: ["rusty_boat_events_total"],
    type: "counter",
    help: "Rare events, such as dropped datagrams, by name.",
    samples: ({ counters }) => [...counters].map(([name, value]) => ({ labels: { name }, value })),
  },
  {
    names: ["rusty_boat_start_time_seconds", "process_start_time_seconds"],
    type: "gauge",
    help: "Start time of the node, in seconds since the Unix epoch.",
    samples: ({ activity }) => activity.startedAt / 1000,
  },
];

export const metricsContentType = "text/plain; version=0.0.4; charset=utf-8";

/**
 * Formats the metrics of all nodes that responded. Set `hasNodeLabel` to false to omit the `node`
 * label. The output then resembles the metrics that a single etcd member reports about itself.
 */
export function formatMetrics(
  messages: readonly FeedMessage[],
  { hasNodeLabel = true } = {},
): string {
  const nodes = messages.flatMap(({ activity }) =>
    activity === null ? [] : (valuesOf(activity) ?? []),
  );
  const lines = metrics.flatMap((metric) =>
    metric.names.flatMap((name) => [
      `# HELP ${name} ${metric.help}`,
      `# TYPE ${name} ${metric.type}`,
      ...nodes.flatMap((node) =>
        linesOf(metric, name, node, hasNodeLabel ? { node: node.status.id } : {}),
      ),
    ]),
  );
  return `${lines.join("\n")}\n`;
}

function linesOf(metric: Metric, name: string, node: NodeValues, own: Labels): readonly string[] {
  if (metric.type === "histogram") {
    return metric
      .histograms(node)
      .flatMap(({ labels, durations }) => histogramLines(name, { ...own, ...labels }, durations));
  }
  const samples = metric.samples(node);
  if (typeof samples === "number") return [sampleLine(name, own, samples)];
  return samples.map(({ labels, value }) => sampleLine(name, { ...own, ...labels }, value));
}

export function histogramLines(
  name: string,
  labels: Labels,
  { counts, sumMs }: Durations,
): readonly string[] {
  let count = 0;
  const buckets = counts.map((added, at) => {
    count += added;
    const bound = durationBucketsMs[at];
    const le = bound === undefined ? "+Inf" : Number((bound / 1000).toPrecision(4));
    return sampleLine(`${name}_bucket`, { ...labels, le }, count);
  });
  return [
    ...buckets,
    sampleLine(`${name}_sum`, labels, sumMs / 1000),
    sampleLine(`${name}_count`, labels, count),
  ];
}

/**
 * Formats one Prometheus sample as a line of text. JSON escaping would not work for label values,
 * because Prometheus supports only three escape sequences.
 */
export const sampleLine = (name: string, labels: Labels, value: number): string => {
  const texts = Object.entries(labels).map(
    ([label, text]) =>
      `${label}="${escapeTerminalControls(`${text}`).replace(/["\\]/g, "\\$&").replaceAll("\n", "\\n")}"`,
  );
  return texts.length === 0 ? `${name} ${value}` : `${name}{${texts.join(",")}} ${value}`;
};

/**
 * The values reported by the backup metrics. Only the instance that writes the backup knows all of
 * them. Other instances report just the lag, the revision and the encryption.
 */
type BackupValues = Readonly<
  Record<"lagMs" | "revision", number> &
    Partial<
      Record<
        "intervalMs" | "lastFullMs" | "fullCopies" | "gaps" | "failures" | "recipientCount",
        number
      >
    > & { encrypted?: boolean }
>;

const backupMetrics: readonly (readonly [keyof BackupValues, suffix: string, help: string])[] = [
  ["lagMs", "lag_seconds", "Age of the most recent state that the backup can restore."],
  ["intervalMs", "interval_seconds", "How often changes are saved, if an interval is set."],
  ["revision", "revision", "Last revision stored in the backup target."],
  ["encrypted", "encrypted", "1 if this process encrypts the backup, otherwise 0."],
  ["recipientCount", "recipients", "Number of keys that this process encrypts the backup for."],
  ["lastFullMs", "last_full_timestamp_seconds", "Time of the last full copy."],
  ["fullCopies", "full_copies_total", "Full copies that this process has written."],
  ["gaps", "gaps_total", "Number of times that changes were compacted before they were read."],
  ["failures", "failures_total", "Failed attempts to reach the cluster or the target."],
];

export const formatBackupMetrics = (values: BackupValues): string =>
  backupMetrics
    .map(([field, suffix, help]) => {
      if (values[field] === undefined) return "";
      const measured = Number(values[field]);
      const name = `rusty_boat_backup_${suffix}`;
      const type = suffix.endsWith("_total") ? "counter" : "gauge";
      const value = suffix.endsWith("_seconds") ? measured / 1000 : measured;
      return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${name} ${Number.isFinite(value) ? value : "+Inf"}\n`;
    })
    .join("");

function valuesOf(activity: NodeActivity): NodeValues | null {
  const status = parseNodeStatus(activity.status);
  if (status === null) return null;
  const counters = new Map(status.counters.map(({ name, count }) => [name, count]));
  return { activity, status, counters };
}
