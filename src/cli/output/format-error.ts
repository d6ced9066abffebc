/**
 * Formats an error: as a text block with message, reason, suggestions and effect, or as one JSON
 * object or s-expression.
 */
import { join, resolve } from "node:path";
import { AssertionError } from "../../base/assert.ts";
import {
  appliedState,
  errorMessage,
  exitCodes,
  OperatorError,
  type OperatorErrorDetails,
  type Suggestion,
} from "../../base/error.ts";
import { hideKeys } from "../../base/safe-message.ts";
import { release } from "../../node/release.ts";
import { type TargetFlags, targetFlagNames } from "../args/target.ts";
import { escapeControl, shellQuote } from "./format-values.ts";
import { type Colors, type Format, formatResult } from "./output.ts";

/** If the suggestions do not fit into one line of this length, each gets its own line. */
const suggestionColumnsMax = 100;
const separator = "      or ";

/** Converts any thrown value. Everything but an OperatorError is a bug in this program. */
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
    /** The cluster that the failed command was for; suggested commands get the same flags. */
    readonly target?: TargetFlags;
    readonly withOldFields?: (result: unknown) => unknown;
  },
): string {
  const { format, colors, target = defaultTarget, withOldFields = (result) => result } = options;
  const suggestions = details.suggestions.map((item) => hideKeys(formatSuggestion(item, target)));
  const result = {
    text: () => formatText(details, suggestions, colors),
    json: () => withOldFields({ error: errorJson(details, suggestions) }),
  };
  return formatResult(result, format);
}

function formatText(
  details: OperatorErrorDetails,
  suggestions: readonly string[],
  colors: Colors,
): string {
  const effect = details.effect === undefined ? "" : `: ${escapeControl(details.effect)}`;
  return [
    `${colors.red(colors.bold(`error[${details.code}]`))}: ${escapeControl(details.message)}`,
    `  ${colors.dim("why")}  ${escapeControl(details.reason)}`,
    ...suggestionLines(suggestions.map(escapeControl)).map((line, at) =>
      at === 0 ? `  ${colors.dim("fix")}  ${line}` : `   ${colors.dim("or")}  ${line}`,
    ),
    `  ${colors.dim(`exit ${details.exitCode}`)}${effect}`,
  ].join("\n");
}

function suggestionLines(suggestions: readonly string[]): readonly string[] {
  const joined = suggestions.join(separator);
  return joined.length <= suggestionColumnsMax ? [joined] : suggestions;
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
 * Whether the request can be retried safely; if the outcome is unknown, only with its request id.
 */
const isRetryable = ({ exitCode }: OperatorErrorDetails): boolean =>
  exitCode === exitCodes.unreachable ||
  exitCode === exitCodes.notApplied ||
  exitCode === exitCodes.outcomeUnknown;

/** Adds the flags of the failed command that select the cluster. Arguments that look like flags are put after `--`. */
function formatSuggestion(suggestion: Suggestion, target: TargetFlags): string {
  if (typeof suggestion === "string") return suggestion;
  const { purpose, command, args = [], dataFiles = [], flags = [] } = suggestion;
  const hasFolder = flags.includes("--data");
  const allFlags = [...(hasFolder ? [] : clusterFlags(command, target)), ...flags];
  const words = [...dataFiles.map((name) => join(target.data, name)), ...args];
  const quoted = words.map(shellQuote);
  const ordered = words.some((word) => word.startsWith("-"))
    ? [...allFlags, "--", ...quoted]
    : [...quoted, ...allFlags];
  const line = ["rusty-boat", command, ...ordered].join(" ");
  return purpose === undefined ? line : `${purpose}: ${line}`;
}

const clientFlags = ["data", ...targetFlagNames] as const;

/**
 * Of the flags that select a cluster, `cluster` commands get only `--data`. A restore gets all, so
 * that it cannot write to another cluster. The default cluster needs no flag.
 */
function clusterFlags(command: string, target: TargetFlags): readonly string[] {
  const [group] = command.split(" ");
  const isClient = group === "client" || command === "cluster restore";
  const names = isClient ? clientFlags : group === "cluster" ? (["data"] as const) : [];
  return names.flatMap((name) => {
    const value = target[name];
    const isDefault = name === "data" && resolve(target.data) === resolve(defaultTarget.data);
    return value === undefined || isDefault ? [] : [`--${name}`, shellQuote(value)];
  });
}
