/**
 * Generates the tables of limits and defaults in the hand-written reference pages, from the
 * constants that the product uses.
 */
import { formatBytes } from "../../src/base/byte-size.ts";
import { formatDuration } from "../../src/base/duration.ts";
import { idLimits } from "../../src/base/ids.ts";
import { messageBytesMax } from "../../src/gateway/etcd/grpc/grpc.ts";
import { operationsMax } from "../../src/gateway/etcd/keys/checks.ts";
import { rangeLimits } from "../../src/gateway/etcd/keys/range-buffers.ts";
import { snapshotCallLimits } from "../../src/gateway/etcd/maintenance.ts";
import { relayLimits } from "../../src/gateway/relay.ts";
import { httpLimits } from "../../src/gateway/server.ts";
import { jobBytesMax, jobNameBytesMax, keepIdMsDefault } from "../../src/library/queue/jobs.ts";
import { resultLimit } from "../../src/library/queue/worker/kept-jobs.ts";
import { progressLimit } from "../../src/library/queue/worker/taken-job.ts";
import { backoffMsDefault, checkWorkOptions } from "../../src/library/queue/worker/work-options.ts";
import { latestLevel } from "../../src/machine/feature-level.ts";
import { budgetsFor } from "../../src/node/budgets.ts";
import { nodeLimits } from "../../src/node/config.ts";
import { accessLimits } from "../../src/operations/access-commands.ts";
import { storeLimits } from "../../src/operations/limits.ts";
import { groupBytesMax } from "../../src/operations/queues/timed-steps.ts";
import {
  attachedKeyBytes,
  leaseBytes,
  sizeRulesAt,
} from "../../src/operations/sizes/size-rules.ts";
import { userLimits } from "../../src/operations/user-commands.ts";
import { watcherLimits } from "../../src/operations/watch-messages.ts";
import { channelLimits } from "../../src/protocol/channel/limits.ts";
import { membershipLimits } from "../../src/raft/membership.ts";
import { requestLimits } from "../../src/replica/admission/limits.ts";
import { type Allowance, allowances } from "../../src/store/space/allowances.ts";
import { table } from "./reference-pages.ts";

const count = (value: number): string => value.toLocaleString("en-US");

/** Formats a duration with a space before the unit, as the manual does. */
const duration = (ms: number): string =>
  formatDuration(ms)
    .replace(/(?<=\d)(?=[a-z])/, " ")
    .replace(/ m$/, " minutes");

const msPerYear = 365.25 * 24 * 60 * 60 * 1000;

const limitTable = (rows: readonly (readonly string[])[]): string =>
  table(["Item", "Limit", "If exceeded"], rows);

const optionTable = (rows: readonly (readonly string[])[]): string =>
  table(["Option", "Default", "Description"], rows);

function formatShare(share: Allowance["keyShare"]): string {
  if (share === "locks") return "100%, for locks alone";
  if (share === Number.POSITIVE_INFINITY) return "No limit";
  return share === 0 ? "None" : `${100 * share}%`;
}

/** The size of a job with 100 bytes of data. */
const typicalJobBytes = 495;

/** Returns the number of typical jobs that fit in a quota, rounded down to two digits. */
function jobsIn(quotaBytes: number): string {
  const jobs = quotaBytes / typicalJobBytes;
  const unit = 10 ** (Math.floor(Math.log10(jobs)) - 1);
  return count(Math.floor(jobs / unit) * unit);
}

/** Returns a table of the quota for each memory size. `setting` is the name of the memory limit. */
function quotaTable(setting: "--memory-max" | "memoryBytes", sizesMib: readonly number[]): string {
  const sizes = sizesMib.map((size) => size * 2 ** 20);
  const machine = {
    diskBytes: Number.POSITIVE_INFINITY,
    segmentBytesMax: nodeLimits.segmentBytesMax,
    isEmbedded: setting === "memoryBytes",
  };
  const budgets = sizes.map((memoryBytes) => budgetsFor({ ...machine, memoryBytes }));
  return table(
    [`\`${setting}\``, ...sizes.map(formatBytes)],
    [
      ["quota", ...budgets.map(({ storeBytes }) => formatBytes(storeBytes))],
      ["typical jobs", ...budgets.map((own) => jobsIn(own.storeBytes - own.surchargeBytes))],
    ],
  );
}

const worker = checkWorkOptions({}).settings;

export const limitTables: Readonly<Record<string, string>> = {
  requests: limitTable([
    ["Key", formatBytes(storeLimits.keyBytesMax), "`key-too-long`"],
    ["Value", formatBytes(storeLimits.valueBytesMax), "`value-too-long`"],
    [
      "One page of a list",
      `${count(storeLimits.listKeysMax)} keys, ${formatBytes(storeLimits.listBytesMax)}`,
      "The client reads more pages.",
    ],
    [
      "Keys deleted by one request",
      `${count(storeLimits.rangeKeysMax)}, with ${formatBytes(storeLimits.deletedKeyBytesMax)} of names`,
      "`too-many-keys`. Use `inParts` or `--in-parts`.",
    ],
    ["Operations in a transaction", count(storeLimits.txnOperationsMax), "`transaction-too-large`"],
    [
      "Comparisons in a transaction",
      `${count(storeLimits.compareNodesMax)}, nested ${storeLimits.compareDepthMax} deep`,
      "`transaction-too-large`",
    ],
    [
      "Keys and values in a transaction",
      formatBytes(storeLimits.requestBytesMax),
      "`transaction-too-large`",
    ],
    ["Keys in the ranges of a transaction", count(storeLimits.txnRangeKeysMax), "`too-many-keys`"],
    [
      "Values read by a transaction",
      `About ${formatBytes(storeLimits.txnReplyBytesMax)}`,
      "`reply-too-large`",
    ],
    ["Value of a counter", `±${count(Number.MAX_SAFE_INTEGER)}`, "`out-of-range`"],
    ["Writes in flight per client", count(storeLimits.sessionWindow), "Further writes wait."],
    [
      "Writes waiting to be committed",
      count(requestLimits.writesMax),
      "The client retries, and fails with `busy` when it times out.",
    ],
  ]),
  leases: limitTable([
    ["Leases", count(storeLimits.leasesMax), "`lease-limit`"],
    ["Leases renewed by one request", count(storeLimits.renewedLeasesMax), "`too-many-leases`"],
    [
      "TTL of a lease or a key",
      `${duration(storeLimits.leaseMsMin)} to ${Math.floor(storeLimits.leaseMsMax / msPerYear)} years`,
      "`ttl-out-of-range`",
    ],
  ]),
  queues: limitTable([
    ["Job, including its ID", `${count(jobBytesMax)} bytes of JSON`, "`value-too-long`"],
    [
      "Job result",
      `${count(resultLimit.lengthMax)} characters of JSON`,
      "The job completes, but `result` throws `result-not-kept`.",
    ],
    ["Job progress", `${count(progressLimit.lengthMax)} characters of JSON`, "`value-too-long`"],
  ]),
  "item-sizes": table(
    ["Item", "Size in bytes"],
    [
      ["Each key", `\`key length + value length + ${sizeRulesAt(latestLevel).keyOverheadBytes}\``],
      ["Each key with a TTL", `An additional ${sizeRulesAt(latestLevel).ttlBytes}`],
      [
        "Each lease",
        `${leaseBytes}, and \`key length + ${attachedKeyBytes(0)}\` for each attached key`,
      ],
    ],
  ),
  "reserve-shares": table(
    ["Write", "Store", "Named key"],
    Object.values(allowances).map(({ description, storeShare, keyShare }) => [
      description,
      formatShare(storeShare),
      formatShare(keyShare),
    ]),
  ),
  "node-quotas": quotaTable("--memory-max", [200, 300, 512, 1024, 4096, 16_384]),
  "embedded-quotas": quotaTable("memoryBytes", [128, 160, 256, 512, 1024]),
  history: limitTable([
    [
      "Old versions of keys",
      `${count(storeLimits.historyChangesMax)} changes, ${formatBytes(storeLimits.historyBytesMax)}`,
      "The oldest revisions are compacted.",
    ],
    [
      "Client sessions",
      `${count(storeLimits.sessionsMax)}, each for ${duration(storeLimits.sessionIdleMs)} after its last write`,
      "The least recently used session is deleted.",
    ],
    [
      "Cached replies",
      `${formatBytes(storeLimits.sessionReplyBytesMax)} per session, ${formatBytes(storeLimits.replyBytesMax)} in total`,
      "Replies are discarded.",
    ],
  ]),
  cluster: limitTable([
    ["Members", `2 × voters + learners ≤ ${membershipLimits.membersMax}`, "`too-many-members`"],
    ["Node ID", `1 to ${count(idLimits.nodeIdMax)}`, "`bad-value`"],
    ["Watched keys and prefixes per node", count(watcherLimits.filtersMax), "`too-many-watches`"],
    [
      "Watch subscriptions per node (a few for each client)",
      count(watcherLimits.watchersMax),
      "`too-many-watches`",
    ],
    ["Connections per node", count(channelLimits.channelsMax), "New clients are rejected."],
    ["Named keys and etcd users", count(accessLimits.principalsMax), "`too-many-named-keys`"],
    [
      "Prefixes of a named key",
      // Each prefix is stored as the two bounds of a range.
      `${count(accessLimits.grantsMax)}, with about ${formatBytes(accessLimits.grantBytesMax / 2)} in total`,
      "`invalid-access`",
    ],
    [
      "etcd roles",
      `${count(userLimits.rolesMax)}, and ${userLimits.userRolesMax} per user`,
      "The call fails.",
    ],
  ]),
  gateways: limitTable([
    ["Body of `POST /request`", formatBytes(httpLimits.bodyBytesMax), "HTTP 413"],
    ["Open web UI tabs and feeds", count(httpLimits.feedsMax), "HTTP 503"],
    ["WebSocket clients", count(relayLimits.clientsMax), "HTTP 503"],
    ["gRPC message", formatBytes(messageBytesMax), "`RESOURCE_EXHAUSTED`"],
    [
      "Operations in one branch of an etcd transaction",
      count(operationsMax),
      "`too many operations in txn request`",
    ],
    [
      "Buffered responses to `Range`",
      `${formatBytes(rangeLimits.memoryBytesMax)} in memory, ${formatBytes(rangeLimits.fileBytesMax)} in temporary files`,
      "`RESOURCE_EXHAUSTED`",
    ],
    ["Concurrent calls to `Snapshot`", count(snapshotCallLimits.callsMax), "`RESOURCE_EXHAUSTED`"],
  ]),
  "job-options": optionTable([
    [
      "`id`",
      "Random",
      "If the queue still has a job with this ID, even a failed or completed one, `add` does nothing.",
    ],
    [
      "`name`",
      "None",
      `The kind of job, up to ${jobNameBytesMax} bytes, for a handler that processes several kinds.`,
    ],
    ["`delayMs`, `runAt`", "No delay", "The earliest time at which the job may start."],
    ["`priority`", "0", "An integer. Jobs with lower numbers start first."],
    [
      "`group`",
      "None",
      `A name of up to ${groupBytesMax} bytes, for [fair scheduling and per-group limits](#limits-and-groups).`,
    ],
    [
      "`coalesce`",
      "None",
      "A key. The job that is waiting with this key [gets the new data](#coalescing).",
    ],
    ["`restartDelay`", "false", "With `coalesce`, starts the waiting job's delay again."],
    ["`attempts`", "The worker's setting", "The maximum number of attempts."],
    [
      "`keepIdMs`",
      duration(keepIdMsDefault),
      "How long to keep the job and its ID after it completes.",
    ],
    [
      "`keepFailedMs`",
      "The worker's setting",
      "How long to keep the job after it has failed. 0 means 100 ms, the minimum.",
    ],
  ]),
  "worker-options": optionTable([
    ["`concurrency`", count(worker.concurrency), "How many handlers can run at the same time."],
    ["`attempts`", count(worker.attempts), "The maximum number of attempts per job."],
    [
      "`backoffMs`",
      duration(backoffMsDefault),
      "The delay before the first retry, which doubles with each attempt, or a [function](library/jobs.md#workoptions).",
    ],
    ["`backoffFor`", "None", "Chooses the delay for a particular job."],
    [
      "`runTimeoutMs`",
      "None",
      "After this time, the handler's signal is aborted and the attempt fails.",
    ],
    ["`keepCompletedCount`", "No limit", "How many completed jobs to [keep](#what-is-kept)."],
    ["`keepFailedCount`", "No limit", "How many failed jobs to [keep](#what-is-kept)."],
    ["`keepFailedMs`", "Forever", "How long to keep failed jobs."],
    [
      "`onError`",
      "Process warnings",
      "Called when an attempt fails or the worker has an error. The worker keeps running.",
    ],
    ["`onCompleted`", "None", "Called after a completed job has been committed."],
    [
      "`limit`",
      "None",
      "A rate limit, `{ jobs, windowMs }`, shared by the workers that use the same `windowMs`.",
    ],
    ["`ttlMs`", duration(worker.ttlMs), "The duration of a job's lease, which the worker renews."],
    [
      "`abortGraceMs`",
      duration(worker.abortGraceMs),
      "How long a handler keeps its slot after its job is [canceled or lost](#stopping-and-losing-jobs).",
    ],
    ["`maxCrashes`", count(worker.maxCrashes), "A job fails after this many [crashes](#crashes)."],
    [
      "`isolateAfterCrashes`",
      `${worker.isolateAfterCrashes}`,
      "After this many [crashes](#crashes), a job's last run has the worker to itself.",
    ],
    [
      "`prefetch`",
      count(worker.prefetch),
      "The maximum number of jobs to [prefetch](#prefetching).",
    ],
  ]),
};
