/**
 * Formats an error as text, as a single JSON object or as an s-expression. The text form shows the
 * message, the reason, the suggestions, and what effect the failed command had.
 */
import { join, resolve } from "node:path";
import { AssertionError } from "../../base/assert.ts";
import {
  type Advice,
  type CommandOptions,
  formatAdvice,
  formatCommand,
  formatOptions,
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
import { type TargetFlags, targetFlagNames } from "../args/target.ts";
import { escapeControl, shellQuote } from "./format-values.ts";
import { unlimited, wrapLine, wrapText } from "./layout.ts";
import { type Colors, type Format, formatResult } from "./output.ts";

/**
 * The maximum width for printing all suggestions on one line. If they do not fit, each suggestion
 * is printed on its own line.
 */
const suggestionColumnsMax = 100;
const separator = "      or ";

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
    readonly withOldFields?: (result: unknown) => unknown;
  },
): string {
  const { format, colors, target = defaultTarget, withOldFields = (result) => result } = options;
  const suggestions = details.suggestions
    .flatMap(withPlainNodes)
    .map((item) => hideKeys(formatSuggestion(item, target)));
  const result = {
    text: () => formatText(details, suggestions, colors, options.columns ?? unlimited),
    json: () => withOldFields({ error: errorJson(details, suggestions) }),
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
  const joined = escaped.join(separator);
  const isShort = joined.length <= Math.min(suggestionColumnsMax, columns - margin.length);
  // A suggestion that contains a path is not wrapped, because it may be a shell command that has to
  // stay on one line.
  const fixes = isShort ? [joined] : escaped.map((one) => (one.includes("/") ? one : fit(one)));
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
 * Expands a suggestion to run `cluster replace` into two alternatives, because that command works
 * only for clusters started with `cluster up`. The first alternative is the equivalent `node`
 * command, for all other clusters. The second is the original suggestion.
 */
function withPlainNodes(suggestion: Suggestion): readonly Suggestion[] {
  if (typeof suggestion === "string" || "commandLine" in suggestion) return [suggestion];
  const node = /^cluster replace (\d+)$/.exec(suggestion.command)?.[1];
  if (node === undefined) return [suggestion];
  return [
    { ...suggestion, command: "node", options: joinOptions(Number(node)) },
    { ...suggestion, purpose: "the same under `cluster up`" },
  ];
}

/**
 * Returns the `node` options for starting a new member, with placeholders for the user to fill in.
 */
export const joinOptions = (replaces: number | null): CommandOptions => ({
  id: "NEW_ID",
  data: "EMPTY_FOLDER",
  listen: "HOST:PORT",
  "secret-file": "FILE",
  join: "MEMBER:PORT",
  ...(replaces !== null && { replaces: `${replaces}` }),
});

/**
 * Formats a suggestion, adding the flags with which the failed command selected its cluster.
 * Arguments that look like flags are placed after `--`.
 */
function formatSuggestion(suggestion: Suggestion, target: TargetFlags): string {
  if (typeof suggestion === "string") return withClusterFlags(suggestion, target);
  if ("commandLine" in suggestion) return withClusterFlags(suggestion.commandLine, target);
  const { purpose, command, args = [], dataFiles = [], options = {} } = suggestion;
  const inherited = "data" in options ? [] : clusterFlags(command, target);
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
  [/^client\b|^cluster (restore|status|doctor)\b/, ["data", ...targetFlagNames]],
  // These commands need an operator's key, so they do not inherit `--secret-file`.
  [/^cluster (key|upgrade)\b/, ["data", "nodes", "cluster-id"]],
  [/^cluster\b/, ["data"]],
] as const;

/**
 * Returns the flags that a suggested command needs to select the same cluster as the failed
 * command. `--data` is omitted if it has its default value.
 */
function clusterFlags(command: string, target: TargetFlags): readonly string[] {
  const names = inheritedFlags.find(([pattern]) => pattern.test(command))?.[1] ?? [];
  return names.flatMap((name) => {
    const value = target[name];
    const isDefault = name === "data" && resolve(target.data) === resolve(defaultTarget.data);
    return value === undefined || isDefault ? [] : [`--${name}`, shellQuote(value)];
  });
}
