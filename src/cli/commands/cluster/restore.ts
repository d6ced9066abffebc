/**
 * `cluster restore`: restores a cluster's keys to a chosen point in a backup. The restore can be
 * limited to one key or to a key prefix.
 */
import { formatTime, parseBackupFileName } from "../../../backup/backup-file.ts";
import { formatSpan } from "../../../backup/catalog.ts";
import type { Difference } from "../../../backup/difference.ts";
import { formatEncryption } from "../../../backup/encryption/recipients.ts";
import { verifyBackup } from "../../../backup/load.ts";
import { formatAccess } from "../../../backup/restore/access.ts";
import {
  type AffectedKeys,
  abandonRestore,
  restoreBackup,
} from "../../../backup/restore/restore.ts";
import type { RestorePoint } from "../../../backup/restore-point.ts";
import { storeWord } from "../../../backup/stores.ts";
import { type BackupTarget, chooseStore } from "../../../backup/target.ts";
import { formatBytes } from "../../../base/byte-size.ts";
import { keyJson } from "../../../base/bytes.ts";
import { formatDuration, parseDuration } from "../../../base/duration.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { parseTimestamp } from "../../../base/timestamp.ts";
import { explainRestore } from "../../../client/restore-mark.ts";
import { argument, flag, keyType, option, text, type ValueType } from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { invalidValue } from "../../args/usage-errors.ts";
import { type CommandContext, type CommandInput, command } from "../../command.ts";
import { canAsk, confirm } from "../../confirm.ts";
import { withClusterFlags } from "../../output/format-error.ts";
import {
  escapeControl,
  formatKey,
  pluralize,
  roundMs,
  shellQuote,
} from "../../output/format-values.ts";
import { createProgress, formatShare } from "../../output/progress.ts";
import { consentArgs, destinationOf } from "../client/backup-source.ts";
import { clientArgs, type OperationScope, withConnection } from "../client/context.ts";
import { atRevision } from "../client/read-commands.ts";
import { decryptionKeyArg, loadKey, storeType, targetType } from "./backup.ts";

/**
 * Parses the value of `--at` into a restore point. The value can be a revision, a time, or the name
 * of a backup file. A file name stands for the last revision in that file. The default is the
 * latest point in the backup.
 */
export function parseRestorePoint(word: string | undefined): RestorePoint {
  if (word === undefined) return { kind: "latest" };
  const file = parseBackupFileName(word.trim().split(/[/\\]/).at(-1)!);
  const revision = file?.to ?? atRevision.parse(word);
  if (revision !== null) return { kind: "revision", revision };
  const moment = parseTimestamp(word, { unixMs: Date.now() });
  if (moment.kind === "time") return moment;
  let { problem } = moment;
  if (/^now$/i.test(word)) problem = "to restore the latest state in the backup, omit --at";
  if (parseDuration(word)) problem = `a duration needs a direction: '${word} ago'`;
  throw invalidValue({
    source: "--at",
    value: word,
    expected:
      "a revision, the name of a backup file, or a time like '2026-03-01 12:00 UTC', @1772366400 or '10m ago'",
    problem,
    example: "--at 2026-03-01T12:00:00Z",
  });
}

/** Formats a time together with its age, for example `2026-03-01T12:00:00.000Z, 10m ago`. */
function formatWithAge(timeMs: number): string {
  const ageMs = Date.now() - timeMs;
  const unitMs = [3_600_000, 60_000].find((ms) => Math.abs(ageMs) >= 3 * ms) ?? 1000;
  const age = formatDuration(Math.max(1, Math.round(Math.abs(ageMs) / unitMs)) * unitMs);
  return `${formatTime(timeMs)}, ${ageMs < 0 ? `${age} in the future` : `${age} ago`}`;
}

/** An unset shell variable must not turn the restore of some keys into one of all keys. */
const nonEmptyKeyType: ValueType<string> = {
  ...keyType,
  parse: (word) => keyType.parse(word) || null,
  expected: "at least one character",
  example: "user/",
};

const restoreArgs = {
  target: argument("The folder or s3://BUCKET/PREFIX that `cluster backup` wrote to", targetType),
  at: option(
    "The revision or time to restore, like '10m ago' (default: the latest)",
    text("revision|time"),
  ),
  store: option(
    "The store to restore, if the target contains backups of several stores",
    storeType,
  ),
  key: option("Restore only this key; the cluster may be in use", nonEmptyKeyType),
  prefix: option(
    "Restore only the keys with this prefix; asks before it changes or deletes existing keys",
    nonEmptyKeyType,
  ),
  overwrite: flag(
    "Change existing keys, and delete those that are not in the backup, without asking",
  ),
  ...consentArgs,
  "dry-run": flag(
    "Print the keys that would be added, changed and deleted, without writing anything",
  ),
  verify: flag(
    "Read and check all files, and print the restorable ranges; does not need a cluster",
  ),
  abandon: flag("Abandon an unfinished restore and keep the keys it has written; reads no files"),
  "backup-key-file": decryptionKeyArg,
  "accept-unencrypted": flag("Use unencrypted files even though a key is given"),
  ...clientArgs,
} as const;

export const restoreCommand = command({
  description: "Restore a cluster's keys to their state at one point in a backup.",
  args: restoreArgs,
  examples: {
    "rusty-boat cluster restore backups": "restore the latest state into a new cluster",
    "rusty-boat cluster restore backups --key user/1 --at '10m ago'": "get one key back",
    "rusty-boat cluster restore backups --prefix user/ --at 2026-03-01T12:00:00Z --dry-run":
      "preview the restore of one prefix",
    "rusty-boat cluster restore backups --verify": "check the backup",
  },
  variableFlags: ["backup-key-file"],
  refusedVariables: ["at", "store", "prefix", "dry-run", "verify", "abandon"],
  onlyLists: (flags) => flags.get("dry-run") === "true",
  async run(call) {
    for (const other of ["--at", "--key", "--prefix", "--overwrite", "--dry-run"] as const)
      pickExclusive(call, ["--verify", "--abandon", other]);
    pickExclusive(call, ["--key", "--prefix"]);
    if (call.args.abandon === true) return withConnection(call, abandon);
    const { at, store, "backup-key-file": file } = call.args;
    const { key, warnings } = await loadKey(call.context, { file });
    const moment = parseRestorePoint(at);
    if (moment.kind === "time")
      await call.context.messages.printLine(
        `--at ${shellQuote(at!)} is ${formatWithAge(moment.timeMs)}`,
      );
    const target = await chooseStore(call.args.target.with({ key, timeoutMs: call.args.timeout }), {
      store,
      moment,
    });
    if (call.args.verify === true) return verify(target, call.context, warnings);
    return withConnection(call, (scope) =>
      restore(scope, { ...call.args, target }, { moment, keyWarnings: warnings }),
    );
  },
});

type RestoreArgs = CommandInput<typeof restoreArgs>["args"];

const signs = { added: "+", changed: "~", deleted: "-", unchanged: "=" } as const;

async function restore(
  scope: OperationScope,
  args: RestoreArgs,
  {
    moment,
    keyWarnings,
  }: { readonly moment: RestorePoint; readonly keyWarnings: readonly string[] },
): Promise<void> {
  const { messages, output } = scope.context;
  const keyFile = args["backup-key-file"];
  const isDryRun = args["dry-run"] === true;
  const startedAt = performance.now();
  const progress = createProgress(messages);
  const confirmChanges = (affected: AffectedKeys): Promise<void> =>
    askToOverwrite(scope.context, affected);
  const printDifference = ({ kind, version }: Difference) =>
    output.print({
      text: () => `${signs[kind]} ${formatKey(version.key)}`,
      json: () => ({ change: kind, key: keyJson(version.key) }),
    });
  const { revision, timeMs, counts, skipped, access, encryption, warnings } = await restoreBackup({
    ...destinationOf(scope, "the restore"),
    target: args.target,
    moment: { ...moment, text: args.at },
    choiceFlags: {
      ...(args.at !== undefined && { at: args.at }),
      ...(args.store !== undefined && { store: storeWord(args.store) }),
      ...(keyFile !== undefined && { "backup-key-file": keyFile }),
      ...(args["accept-unencrypted"] === true && { "accept-unencrypted": true }),
    },
    key: args.key,
    prefix: args.prefix,
    confirm: args.overwrite === true || args.key !== undefined ? undefined : confirmChanges,
    skipsExistingQueues: args["skip-existing-queues"],
    withoutAuth: args["without-auth"],
    acceptsUnencrypted: args["accept-unencrypted"],
    overwrites: args.overwrite,
    dryRun: isDryRun ? printDifference : undefined,
    onWarning: (warning) =>
      messages.printLine(`warning: ${withClusterFlags(warning, scope.context.line.parsed)}`),
    onProgress: ({ stage, bytes, totalBytes }) => {
      const what = stage === "read" ? "of the backup read" : stage;
      if (stage === "read" || !isDryRun)
        progress(() => `${formatShare(bytes, totalBytes)} ${what}`);
    },
  });
  const time = formatTime(timeMs);
  const ms = roundMs(performance.now() - startedAt);
  const summary = Object.entries(counts).map(([kind, count]) => `${count} ${kind}`);
  if (skipped.count > 0)
    throw new OperatorError({
      code: "conflict",
      message: `the restore skipped ${pluralize(skipped.count, "key")} (${skipped.text})`,
      reason: "clients have written or deleted them since the question",
      suggestions: [
        "to restore them too, run the command again",
        "if clients keep writing, stop them or add --overwrite",
      ],
      exitCode: exitCodes.negative,
      applied: "yes",
      effect: `the other keys were restored: ${summary.join(", ")}`,
    });
  await output.print({
    text: () => {
      const result = isDryRun ? "dry run" : output.colors.green("ok");
      const auth = access?.isAuthEnabled ? "; etcd authentication is enabled" : "";
      const also = access === null ? "" : `\nwith ${formatAccess(access)}${auth}`;
      return `${result}  revision ${revision} of ${time}: ${summary.join(", ")}  (${formatEncryption(encryption)}, ${ms.toFixed(1)} ms)${also}`;
    },
    json: () => ({
      ok: true,
      dryRun: isDryRun,
      revision,
      time,
      ...counts,
      access,
      ...encryption,
      warnings: [...keyWarnings, ...warnings],
      ms,
    }),
  });
}

async function askToOverwrite(
  context: CommandContext,
  { changed, deleted }: AffectedKeys,
): Promise<void> {
  const effects = Object.entries({ change: changed, delete: deleted })
    .filter(([, { count }]) => count > 0)
    .map(([verb, { count, text }]) => `${verb} ${pluralize(count, "key")} (${text})`);
  const message = `the restore would ${effects.join(" and ")}`;
  if (canAsk(context)) {
    await context.messages.printLine(escapeControl(message));
    if (await confirm("Continue?")) return;
  }
  throw new OperatorError({
    code: "not-confirmed",
    message,
    reason: canAsk(context)
      ? "the restore was not confirmed"
      : "there is no terminal to ask for confirmation",
    suggestions: [
      "to restore a single key, use --key instead of --prefix",
      "to list all changes, add --dry-run",
      "to make these changes, add --overwrite",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
}

const problemLabels: Readonly<Record<string, string>> = {
  "backup-key-missing": "wrong key",
  "backup-key-wrong": "wrong key",
  "backup-not-encrypted": "readable",
};

async function abandon(scope: OperationScope): Promise<void> {
  const { messages, output } = scope.context;
  const mark = await abandonRestore(destinationOf(scope, "the restore"));
  if (mark !== null)
    await messages.printLine(`warning: ${explainRestore(mark)}, so keys are missing`);
  const result =
    mark === null ? "the store has no unfinished restore" : "the store is serving clients again";
  await output.print({
    text: () => `${output.colors.green("ok")}  ${result}`,
    json: () => ({ ok: true, abandoned: mark !== null }),
  });
}

async function verify(
  target: BackupTarget,
  { output, messages }: CommandContext,
  keyWarnings: readonly string[],
): Promise<void> {
  const progress = createProgress(messages);
  const verified = await verifyBackup(target, {
    onProgress: (done, total) => progress(() => `${formatShare(done, total)} verified`),
  });
  const { files, bytes, spans, isAccessReadable, restoresLatest, encryption, problems, warnings } =
    verified;
  for (const warning of warnings) await messages.printLine(`warning: ${warning}`);
  const { green, red } = output.colors;
  await output.print({
    text: () =>
      [
        ...problems.map(
          (problem) =>
            `${red(problemLabels[problem.details.code] ?? "damaged")}  ${problem.message}`,
        ),
        `${problems.length === 0 ? `${green("ok")}  ` : ""}${pluralize(files, "file")}, ${formatBytes(bytes)}, ${formatEncryption(encryption)}`,
        ...(restoresLatest ? [] : ["cannot restore the latest state"]),
        ...spans.map(
          (span) =>
            `can restore ${formatSpan(span)}${isAccessReadable ? "" : ", but only with --prefix"}`,
        ),
      ].join("\n"),
    json: () => ({
      ok: problems.length === 0,
      files,
      bytes,
      ...encryption,
      restoresLatest,
      restorable: spans.map(({ from, to, fromMs, toMs }) => ({
        from,
        to,
        fromTime: formatTime(fromMs),
        toTime: formatTime(toMs),
      })),
      problems: problems.map(({ details: { message, reason } }) => ({ message, reason })),
      warnings: [...keyWarnings, ...warnings],
    }),
  });
  if (problems[0] !== undefined) throw problems[0];
}
