/** `cluster backup`: writes a full copy of the keys to a folder or to S3, and with `--follow` every change. */
import { Backup, type BackupEvent, type BackupStatus } from "../../../backup/backup.ts";
import { formatTime } from "../../../backup/backup-file.ts";
import { BackupTarget } from "../../../backup/target.ts";
import { type Address, formatAddress } from "../../../base/address.ts";
import { unreachable } from "../../../base/assert.ts";
import { formatBytes } from "../../../base/byte-size.ts";
import { errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import {
  address,
  argument,
  durationIn,
  flag,
  option,
  type ValueType,
} from "../../args/flag-values.ts";
import { usageError } from "../../args/usage-errors.ts";
import { type CommandContext, command } from "../../command.ts";
import { pluralize } from "../../output/format-values.ts";
import { createProgress, formatShare } from "../../output/progress.ts";
import { Interrupted } from "../../signals.ts";
import { sourceOf } from "../client/backup-source.ts";
import { clientArgs, withConnection } from "../client/context.ts";

const dayMs = 24 * 60 * 60 * 1000;

/** Another URL would silently become a folder. */
export const targetType: ValueType<BackupTarget> = {
  valueHint: "target",
  parse: (word) =>
    /^s3:\/\/[^/]|^(?![a-z][a-z\d+]+:\/)./i.test(word) && !word.startsWith("S3:")
      ? new BackupTarget(word)
      : null,
  expected: "a folder, or s3://BUCKET/PREFIX",
  example: "backups",
};

export const backupCommand = command({
  description:
    "Write a full copy of all keys to a folder or to S3, and optionally every later change.",
  args: {
    target: argument("A folder, or s3://BUCKET/PREFIX", targetType),
    follow: flag("Keep running, and store every change within about a second", { alias: "f" }),
    keep: option(
      "Remove the files that no restore to a time within this period needs (default: keep all)",
      durationIn({ min: 1000, max: 36_500 * dayMs, example: 7 * dayMs }),
    ),
    metrics: option("With --follow: serve /metrics for Prometheus at this address", address),
    ...clientArgs,
  },
  examples: {
    "rusty-boat cluster backup backups": "one full copy",
    "rusty-boat cluster backup s3://company/boat --follow --keep 7d":
      "every moment of the last week can be restored",
  },
  async run(call) {
    const { context } = call;
    const { target, follow, keep = null, metrics } = call.args;
    if (metrics !== undefined && follow !== true) throw metricsWithoutFollowError();
    await withConnection(call, async (scope) => {
      const progress = createProgress(context.messages);
      let printed = Promise.resolve();
      const backup = new Backup({
        source: sourceOf(scope),
        target,
        keepMs: keep,
        // The backup goes on if its log cannot be written.
        report: (event) => {
          printed = printed.then(() => printEvent(context, event)).catch(() => undefined);
        },
        onWritten: (bytes, total) => progress(() => `${formatShare(bytes, total)} written`),
      });
      const server = metrics === undefined ? null : serveMetrics(metrics, backup);
      let shown = 0;
      const timer = setInterval(() => {
        const { revision, lagMs } = backup.status();
        if (follow !== true || revision === shown || !Number.isFinite(lagMs)) return;
        progress(() => {
          shown = revision;
          return `stored up to revision ${revision}, lag ${(lagMs / 1000).toFixed(1)} s`;
        });
      }, 500);
      try {
        await (follow === true ? backup.follow() : backup.once());
      } catch (error) {
        // A signal is the regular end of --follow.
        if (!(follow === true && error instanceof Interrupted)) throw error;
      } finally {
        clearInterval(timer);
        await Promise.all([printed, server?.stop(true)]);
      }
    });
  },
});

async function printEvent({ output }: CommandContext, event: BackupEvent): Promise<void> {
  const time = formatTime(Date.now());
  const { kind, ...fields } = event;
  await output.print({
    text: () => `${output.colors.dim(time)}  ${formatEvent(event)}`,
    json: () => {
      if (event.kind !== "failed") return { event: kind, time, ...fields };
      const { code, message, reason } = event.error.details;
      return { event: kind, time, code, message, reason };
    },
  });
  await output.flush();
}

const recoveries = {
  changes: "the cluster responds again",
  store: "changes are stored again",
  full: "full copies and removals work again",
} as const;

function formatEvent(event: BackupEvent): string {
  switch (event.kind) {
    case "full":
      return `full copy of revision ${event.revision}: ${pluralize(event.keys, "key")}, ${formatBytes(event.bytes)}, in ${event.path}`;
    case "following":
      return `following the changes from revision ${event.from}`;
    case "gap":
      return `warning: the changes from revision ${event.from} were compacted before they were read; taking a new full copy`;
    case "removed":
      return `removed ${pluralize(event.files, "file")} that --keep no longer needs`;
    case "failed":
      return `warning: ${event.error.message}; the backup continues`;
    case "recovered":
      return recoveries[event.work];
    default:
      return unreachable(event);
  }
}

const metricsOf = (status: BackupStatus): readonly (readonly [string, string, number])[] => [
  ["lag_seconds", "Age of the latest moment that the backup can restore.", status.lagMs / 1000],
  ["revision", "Last revision in the target.", status.revision],
  ["last_full_timestamp_seconds", "Time of the last full copy.", status.lastFullMs / 1000],
  ["full_copies_total", "Full copies that this process has written.", status.fullCopies],
  ["gaps_total", "Times that changes were compacted before they were read.", status.gaps],
  ["failures_total", "Failed attempts to reach the cluster or the target.", status.failures],
];

const formatMetrics = (status: BackupStatus): string =>
  metricsOf(status)
    .map(([suffix, help, value]) => {
      const name = `rusty_boat_backup_${suffix}`;
      const type = suffix.endsWith("_total") ? "counter" : "gauge";
      return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${name} ${Number.isFinite(value) ? value : "+Inf"}\n`;
    })
    .join("");

function serveMetrics(listen: Address, backup: Backup): Bun.Server<undefined> {
  const headers = { "content-type": "text/plain; version=0.0.4; charset=utf-8" };
  try {
    return Bun.serve({
      hostname: listen.host,
      port: listen.port,
      routes: { "/metrics": () => new Response(formatMetrics(backup.status()), { headers }) },
      fetch: () => new Response("only /metrics is served\n", { status: 404 }),
    });
  } catch (error) {
    throw new OperatorError({
      code: "port-in-use",
      message: `cannot serve metrics at ${formatAddress(listen)}`,
      reason: errorMessage(error),
      suggestions: ["pass another address with --metrics"],
      exitCode: exitCodes.environment,
    });
  }
}

const metricsWithoutFollowError = (): OperatorError =>
  usageError({
    code: "bad-value",
    message: "--metrics needs --follow",
    reason: "without it, the command ends after one full copy",
    suggestions: ["add --follow, or leave out --metrics"],
  });
