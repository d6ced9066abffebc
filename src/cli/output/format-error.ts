/**
 * Formats an error as text, as a single JSON object or as an s-expression. The text form shows the
 * message, the reason, the suggestions, and what effect the failed command had.
 */
import { join, resolve } from "node:path";
import { AssertionError } from "../../base/assert.ts";
import {
  type Advice,
  connectingCommandPattern,
  formatAdvice,
  formatCommand,
  formatOptions,
  joinOptions,
} from "../../base/command-line.ts";
import {
  appliedState,
  errorMessage,
  exitCodes,
  OperatorError,
  type OperatorErrorDetails,
  type Suggestion,
} from "../../base/error.ts";
import { formatReferences } from "../../base/references.ts";
import { hideKeys } from "../../base/safe-message.ts";
import { release } from "../../node/release.ts";
import { isPipedInput } from "../../platform/input-file.ts";
import { findSecretFile } from "../../platform/secret-file.ts";
import { type TargetFlags, targetFlagNames } from "../args/target.ts";
import { escapeControl, shellQuote } from "./format-values.ts";
import { unlimited, wrapLine, wrapText } from "./layout.ts";
import { type Colors, type Format, formatResult } from "./output.ts";

/**
 * Converts any thrown value to an `OperatorError`. Anything that is not already one is reported as
 * a bug in this program.
 */
export function toOperatorError(error: unknown): OperatorError {
  if (error instanceof OperatorError) return error;
  const isAssertion = error instanceof AssertionError;
  const message = errorMessage(error);
  return new OperatorError({
    code: "bug",
    message: `rusty-boat ${release} stopped because of a bug`,
    reason: isAssertion ? `assertion failed: ${message}` : message,
    suggestions: ["report the bug with the command line, this message and the stack trace below"],
    exitCode: exitCodes.bug,
    applied: "unknown",
    effect: "the command may have been applied",
  });
}

const defaultTarget: TargetFlags = { data: "data" };

export function formatError(
  { details }: OperatorError,
  options: {
    readonly format: Format;
    readonly colors: Colors;
    readonly columns?: number;
    /**
     * The flags that selected the cluster for the failed command. They are copied to suggested
     * commands.
     */
    readonly target?: TargetFlags;
  },
): string {
  const { format, colors, target = defaultTarget } = options;
  const suggestions = details.suggestions
    .flatMap(withPlainNodes)
    .map((item) => hideKeys(formatSuggestion(item, target)));
  const result = {
    text: () => formatText(details, suggestions, colors, options.columns ?? unlimited),
    json: () => ({ error: errorJson(details, suggestions) }),
  };
  return formatResult(result, format);
}

/** The indentation for wrapped lines. It aligns them with the text after a label such as "why". */
const margin = " ".repeat(7);

function formatText(
  details: OperatorErrorDetails,
  suggestions: readonly string[],
  colors: Colors,
  columns: number,
): string {
  const fit = (text: string): string => wrapText(text, columns, margin);
  const effect = details.effect === undefined ? "" : `: ${escapeControl(details.effect)}`;
  const heading = colors.red(colors.bold(`error[${details.code}]`));
  const escaped = suggestions.map(escapeControl);
  // A suggestion that contains a path is not wrapped, because it may be a shell command that has to
  // stay on one line.
  const fixes = escaped.map((one) => (one.includes("/") ? one : fit(one)));
  return [
    wrapText(`${heading}: ${escapeControl(details.message)}`, columns, "  "),
    `  ${colors.dim("why")}  ${fit(escapeControl(details.reason))}`,
    ...fixes.map((fix, at) => `  ${at === 0 ? colors.dim("fix") : ` ${colors.dim("or")}`}  ${fix}`),
    wrapLine(`  ${colors.dim(`exit ${details.exitCode}`)}${effect}`, columns),
  ].join("\n");
}

function errorJson(details: OperatorErrorDetails, suggestions: readonly string[]): object {
  return {
    code: details.code,
    message: details.message,
    reason: details.reason,
    suggestions,
    applied: appliedState(details),
    retryable: isRetryable(details),
    exitCode: details.exitCode,
    ...(details.requestId === undefined ? {} : { requestId: details.requestId }),
  };
}

/**
 * Returns whether the failed request can safely be retried. If the request's outcome is unknown,
 * the retry must use the same request ID.
 */
const isRetryable = ({ exitCode }: OperatorErrorDetails): boolean =>
  exitCode === exitCodes.unreachable ||
  exitCode === exitCodes.notApplied ||
  exitCode === exitCodes.outcomeUnknown;

/**
 * Expands a suggestion to run `cluster replace` or `cluster restart` into two alternatives, because
 * those commands work only for clusters started with `cluster up`. The first alternative is the
 * equivalent for all other clusters. The second is the original suggestion.
 */
function withPlainNodes(suggestion: Suggestion): readonly Suggestion[] {
  if (typeof suggestion === "string" || "commandLine" in suggestion) return [suggestion];
  const supervised = { ...suggestion, purpose: "the same under `cluster up`" };
  // Without a purpose, the suggestion comes from a command that has already found a supervisor.
  if (suggestion.command.startsWith("cluster restart ") && suggestion.purpose !== undefined)
    return [`${suggestion.purpose}: start the node again`, supervised];
  const node = /^cluster replace (\d+)$/.exec(suggestion.command)?.[1];
  if (node === undefined) return [suggestion];
  return [{ ...suggestion, command: "node", options: joinOptions(Number(node)) }, supervised];
}

/**
 * Formats a suggestion, adding the flags with which the failed command selected its cluster.
 * Arguments that look like flags are placed after `--`.
 */
function formatSuggestion(suggestion: Suggestion, target: TargetFlags): string {
  if (typeof suggestion === "string") return withClusterFlags(suggestion, target);
  if ("commandLine" in suggestion) return withClusterFlags(suggestion.commandLine, target);
  const { purpose, command, args = [], dataFiles = [], options = {} } = suggestion;
  const inherited = "data" in options ? [] : clusterFlags(command, target, options);
  const flags = [...inherited, ...formatOptions(options)];
  const words = [...dataFiles.map((name) => join(target.data, name)), ...args];
  const line = formatCommand(command, { args: words, flags });
  return purpose === undefined ? line : `${purpose}: ${line}`;
}

/**
 * Finds the commands that are enclosed in backticks in `text`, and adds the cluster selection flags
 * to each one.
 */
export const withClusterFlags = (text: string, target: TargetFlags): string =>
  formatReferences(text, { clusterFlags: (command) => clusterFlags(command, target) });

/** Formats advice for a terminal, and adds the cluster selection flags to its commands. */
export const formatAdviceFor = (advice: Advice, target: TargetFlags): string =>
  escapeControl(formatAdvice(advice, (command) => clusterFlags(command, target)));

/**
 * Determines which flags a suggested command inherits from the failed command. The first matching
 * row applies.
 */
const inheritedFlags = [
  [/^cluster (backup|restore)( |$)/, ["data", ...targetFlagNames, "backup-key-file"]],
  [/^cluster client-secret\b/, ["data", "secret-file"]],
  [connectingCommandPattern, ["data", ...targetFlagNames]],
  [/^cluster\b/, ["data"]],
] as const;

/** The commands that may need a stronger key than the failed command had, and its placeholder. */
const strongerKeys = [
  [/^cluster (key|upgrade)\b/, "OPERATOR_KEY_FILE"],
  [/^cluster client-secret\b/, "CLUSTER_SECRET_FILE"],
] as const;

type InheritedFlag = (typeof inheritedFlags)[number][1][number];
type FailedFlags = TargetFlags & { readonly [Name in "backup-key-file" | "listen"]?: unknown };

/**
 * Returns the flags that a suggested command needs to select the same cluster as the failed
 * command, except those that it already has in `options`.
 */
export function clusterFlags(
  command: string,
  target: FailedFlags,
  options: object = {},
): readonly string[] {
  const names = inheritedFlags.find(([pattern]) => pattern.test(command))?.[1] ?? [];
  return names.flatMap((name) => {
    const value = name in options ? null : inheritedValue(name, command, target);
    return value === null ? [] : [`--${name}`, shellQuote(value)];
  });
}

/** Returns the value or the placeholder for a flag, or null if the command works without it. */
function inheritedValue(name: InheritedFlag, command: string, target: FailedFlags): string | null {
  const value = target[name];
  // The `node` command has `--listen` instead of `--nodes`. Its own node has just stopped.
  if (name === "nodes" && target.listen !== undefined) return "MEMBER:PORT";
  if (typeof value !== "string") return null;
  if (name === "data") {
    // Even the default folder matters if it overrides the addresses in the environment.
    const isDefault = resolve(value) === resolve(defaultTarget.data);
    return isDefault && target.dataSource !== "--data" ? null : value;
  }
  const strongerKey = strongerKeys.find(([pattern]) => pattern.test(command))?.[1];
  if (name === "secret-file" && strongerKey !== undefined) {
    const findsSecret = target.nodes === undefined && findSecretFile(target.data) !== null;
    return findsSecret ? null : strongerKey;
  }
  // A path such as /dev/fd/63 is valid only in this process.
  return name.endsWith("-file") && isPipedInput(value) ? "FILE" : value;
}
