/** `cluster restore`: makes the keys of a cluster, or those with a prefix, equal to those of one moment of a backup. */
import { formatTime } from "../../../backup/backup-file.ts";
import { Batches, BatchWriter, type KeyChange } from "../../../backup/batch-writer.ts";
import { formatSpan } from "../../../backup/catalog.ts";
import { compareKeys, type Difference } from "../../../backup/difference.ts";
import { type Loaded, loadBackup, verifyBackup } from "../../../backup/load.ts";
import { type Moment, parseMoment } from "../../../backup/moment.ts";
import { type BackupTarget, chooseStore } from "../../../backup/target.ts";
import { formatBytes } from "../../../base/byte-size.ts";
import { keyJson } from "../../../base/bytes.ts";
import { formatDuration } from "../../../base/duration.ts";
import { appliedState, exitCodes, OperatorError } from "../../../base/error.ts";
import { listAllKeys, noLease } from "../../../store/operations/command.ts";
import { argument, flag, keyType, option, text } from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { invalidValue, usageError } from "../../args/usage-errors.ts";
import { type CommandContext, type CommandInput, command } from "../../command.ts";
import { formatKey, pluralize, roundMs, shellQuote } from "../../output/format-values.ts";
import { createProgress, formatShare } from "../../output/progress.ts";
import { Interrupted } from "../../signals.ts";
import { destinationOf } from "../client/backup-source.ts";
import {
  clientArgs,
  type OperationScope,
  throwIfInterrupted,
  withConnection,
} from "../client/context.ts";
import { atRevision, readPages } from "../client/read-commands.ts";
import { executeExpecting } from "../client/run-operation.ts";
import { storeType, targetType } from "./backup.ts";

function momentOf(word: string | undefined): Moment {
  if (word === undefined) return { kind: "latest" };
  const revision = atRevision.parse(word);
  if (revision !== null) return { kind: "revision", revision };
  const moment = parseMoment(word, { unixMs: Date.now() });
  if (moment.kind !== "invalid") return moment;
  const { details } = invalidValue({
    source: "--at",
    value: word,
    expected:
      "a revision, the name of a backup file, or a time like '2026-03-01 12:00 UTC', @1772366400 or '10m ago'",
    example: "--at 2026-03-01T12:00:00Z",
  });
  throw usageError({ ...details, reason: moment.problem ?? details.reason });
}

/** `2026-03-01T12:00:00.000Z, 10m ago` */
function formatWithAge(timeMs: number): string {
  const ageMs = Date.now() - timeMs;
  const unitMs = [3_600_000, 60_000].find((ms) => Math.abs(ageMs) >= 3 * ms) ?? 1000;
  const age = formatDuration(Math.max(1, Math.round(Math.abs(ageMs) / unitMs)) * unitMs);
  return `${formatTime(timeMs)}, ${ageMs < 0 ? `${age} in the future` : `${age} ago`}`;
}

const restoreArgs = {
  target: argument("The folder or s3://BUCKET/PREFIX of `cluster backup`", targetType),
  at: option("The moment to restore (default: the latest one)", text("revision|time")),
  store: option("If the target has the backups of several stores: the one to restore", storeType),
  prefix: option("Restore only the keys with this prefix; the cluster may be in use", keyType),
  overwrite: flag(
    "Restore all keys although the cluster has keys; those that the backup lacks are deleted",
  ),
  "dry-run": flag("Print the keys that would be added, changed and deleted, and write nothing"),
  verify: flag("Read and check all files, and print the moments that they have; needs no cluster"),
  ...clientArgs,
} as const;

export const restoreCommand = command({
  description: "Give a cluster exactly the keys of one moment of a backup.",
  args: restoreArgs,
  examples: {
    "rusty-boat cluster restore backups": "the latest moment, into a new cluster",
    "rusty-boat cluster restore backups --prefix user/ --at 2026-03-01T12:00:00Z --dry-run":
      "what a restore of one prefix would change",
    "rusty-boat cluster restore backups --verify": "check the backup",
  },
  async run(call) {
    for (const other of ["--at", "--prefix", "--overwrite", "--dry-run"] as const)
      pickExclusive(call, ["--verify", other]);
    const { at, store } = call.args;
    const moment = momentOf(at);
    if (moment.kind === "time")
      await call.context.messages.printLine(
        `--at ${shellQuote(at!)} is ${formatWithAge(moment.timeMs)}`,
      );
    const target = await chooseStore(call.args.target, { store, moment });
    if (call.args.verify === true) return verify(target, call.context);
    return withConnection(call, (scope) => restore(scope, { ...call.args, target }, moment));
  },
});

type RestoreArgs = CommandInput<typeof restoreArgs>["args"];
type Counts = Record<Difference["kind"], number>;
type Differences = AsyncIterable<readonly Difference[]>;
type Pass = "all" | "freeing" | "growing";

async function restore(scope: OperationScope, args: RestoreArgs, moment: Moment): Promise<void> {
  const { messages, output } = scope.context;
  const { target, prefix = "" } = args;
  const isDryRun = args["dry-run"] === true;
  const startedAt = performance.now();
  const onlyAdds = prefix === "" && !isDryRun && args.overwrite !== true;
  const checkKeys = async (): Promise<boolean> => {
    const first = { name: "the restore", operation: { ...listAllKeys, prefix, limit: 1 } };
    const hasKeys = (await executeExpecting(scope, first, "listed")).reply.items.length > 0;
    if (hasKeys && onlyAdds) throw notEmptyError(target);
    return hasKeys;
  };
  // Also finds an unreachable cluster before the backup is read.
  await checkKeys();
  const progress = createProgress(messages);
  const onProgress = (bytes: number, totalBytes: number): void => {
    throwIfInterrupted(scope.connection);
    progress(() => `${formatShare(bytes, totalBytes)} of the backup read`);
  };
  const loaded = await loadBackup(target, { moment, prefix, onProgress });
  using copy = loaded.copy;
  if (loaded.warning !== null) await messages.printLine(`warning: ${loaded.warning}`);
  const hasKeys = await checkKeys();
  const counts: Counts = { added: 0, changed: 0, deleted: 0, unchanged: 0 };
  const operation = { ...listAllKeys, prefix, includeValues: true };
  /** Compares all keys, and yields the selected ones. Only the first pass counts them. */
  async function* differences(pass: Pass, isFirst = true): Differences {
    const current = onlyAdds ? [] : readPages(scope, { operation, isLatest: true });
    const verb = pass === "freeing" ? "compared" : "restored";
    let bytes = 0;
    for await (const group of compareKeys(copy.pages(), current)) {
      throwIfInterrupted(scope.connection);
      for (const { kind, version } of group) {
        if (isFirst) counts[kind] += 1;
        if (kind !== "deleted") bytes += version.key.length + version.value!.length;
      }
      yield group.filter(
        ({ kind, grows }) =>
          kind !== "unchanged" && (pass === "all" || grows === (pass === "growing")),
      );
      if (!isDryRun) progress(() => `${formatShare(bytes, copy.bytes)} ${verb}`);
    }
  }
  if (isDryRun) await printDifferences(scope.context, differences("all"));
  else {
    // In this order, the store is never larger than before or after the restore, so the quota does not stop it halfway.
    const passes = hasKeys
      ? [differences("freeing"), differences("growing", false)]
      : [differences("all")];
    const keptKeys = await writeDifferences(scope, loaded, { passes, prefix, onlyAdds });
    counts.added -= keptKeys;
    counts.unchanged += keptKeys;
  }
  const { revision } = copy;
  const time = formatTime(loaded.timeMs);
  const ms = roundMs(performance.now() - startedAt);
  await output.print({
    text: () => {
      const summary = Object.entries(counts).map(([kind, count]) => `${count} ${kind}`);
      const result = isDryRun ? "dry run" : output.colors.green("ok");
      return `${result}  revision ${revision} of ${time}: ${summary.join(", ")}  (${ms.toFixed(1)} ms)`;
    },
    json: () => ({ ok: true, dryRun: isDryRun, revision, time, ...counts, ms }),
  });
}

const signs = { added: "+", changed: "~", deleted: "-", unchanged: "=" } as const;

async function printDifferences(
  { output }: CommandContext,
  differences: Differences,
): Promise<void> {
  for await (const group of differences) {
    for (const { kind, version } of group) {
      await output.print({
        text: () => `${signs[kind]} ${formatKey(version.key)}`,
        json: () => ({ change: kind, key: keyJson(version.key) }),
      });
    }
  }
}

/** Returns the number of keys that `onlyAdds` has kept. */
async function writeDifferences(
  scope: OperationScope,
  { copy, cluster, lastRevision }: Loaded,
  work: {
    readonly passes: readonly Differences[];
    readonly prefix: string;
    readonly onlyAdds: boolean;
  },
): Promise<number> {
  const { messages } = scope.context;
  const writer = new BatchWriter(destinationOf(scope, "the restore"), "the restore", work);
  const batches = new Batches();
  const toChange = ({ kind, version: { key, value, lease: id } }: Difference): KeyChange => {
    if (kind === "deleted") return { key, value: null };
    return { key, value, lease: id === noLease ? undefined : { id, ttlMs: copy.ttlOf(id) } };
  };
  try {
    await writer.jumpOver(lastRevision);
    for (const differences of work.passes) {
      for await (const group of differences) {
        for (const difference of group) {
          const full = batches.add(toChange(difference));
          if (full !== null) await writer.write(full, { cluster });
        }
      }
      await writer.write(batches.take(), { cluster });
      await writer.finish();
    }
  } catch (error) {
    await writer.settle();
    const written = `${pluralize(writer.done.keys, "key")} written, possibly some more`;
    const repeat = `repeat the command with --at ${copy.revision}${work.prefix === "" ? " --overwrite" : ""}; it writes only what differs, and deletes keys that the backup lacks`;
    if (error instanceof Interrupted) await messages.printLine(`${written}; ${repeat}`);
    if (!(error instanceof OperatorError)) throw error;
    const { details } = error;
    throw new OperatorError({
      ...details,
      message: `the restore is incomplete: ${details.message}`,
      reason: `${details.reason}; ${written}`,
      suggestions: [repeat, ...details.suggestions],
      applied: writer.done.keys > 0 ? "yes" : appliedState(details),
      effect: "the keys written so far remain",
    });
  }
  for (const warning of writer.warnings) await messages.printLine(`warning: ${warning}`);
  return writer.keptKeys;
}

const notEmptyError = ({ location }: BackupTarget): OperatorError =>
  new OperatorError({
    code: "cluster-not-empty",
    message: "cannot restore all keys into a cluster that has keys",
    reason: "the restore would delete every key that the backup lacks",
    suggestions: [
      {
        purpose: "see the difference",
        command: "cluster restore",
        args: [location],
        flags: ["--dry-run"],
      },
      "restore a part with --prefix, or all keys with --overwrite",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

async function verify(target: BackupTarget, { output, messages }: CommandContext): Promise<void> {
  const progress = createProgress(messages);
  const { files, bytes, spans, problems } = await verifyBackup(target, {
    onProgress: (done, total) => progress(() => `${formatShare(done, total)} verified`),
  });
  const { green, red } = output.colors;
  await output.print({
    text: () =>
      [
        ...problems.map(({ message }) => `${red("damaged")}  ${message}`),
        ...(problems.length === 0
          ? [`${green("ok")}  ${pluralize(files, "file")}, ${formatBytes(bytes)}`]
          : []),
        ...spans.map((span) => `can restore ${formatSpan(span)}`),
      ].join("\n"),
    json: () => ({
      ok: problems.length === 0,
      files,
      bytes,
      restorable: spans.map(({ from, to, fromMs, toMs }) => ({
        from,
        to,
        fromTime: formatTime(fromMs),
        toTime: formatTime(toMs),
      })),
      problems: problems.map(({ details: { message, reason } }) => ({ message, reason })),
    }),
  });
  if (problems[0] !== undefined) throw problems[0];
}
