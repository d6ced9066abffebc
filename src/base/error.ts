/**
 * Errors that an operator must solve, such as a port in use. The command line prints message, reason and suggestions,
 * and exits with the exit code (docs/reference/cli.md). Bugs are assertion errors instead; invalid input from the network is not
 * an error.
 */
import { hideKeys } from "./safe-message.ts";

export const exitCodes = {
  ok: 0,
  negative: 1,
  usage: 2,
  unreachable: 3,
  notApplied: 4,
  outcomeUnknown: 5,
  dataDamaged: 6,
  environment: 7,
  bug: 70,
  /** The lock that a command ran under was lost, so the command was terminated. */
  lockLost: 124,
  /** 126 and 127: the same meaning as in shells. */
  notExecutable: 126,
  commandNotFound: 127,
} as const;

export type ExitCode = (typeof exitCodes)[keyof typeof exitCodes];

/**
 * A command of this program that can solve the problem. `cli/` writes it as a command line, with the flags that select
 * the same cluster.
 */
export type SuggestedCommand = {
  /** What the command does, unless its name says it: "compare the two logs". */
  readonly purpose?: string;
  /** Without the program's name: `cluster restart 2`. */
  readonly command: string;
  /** Arguments that may need quotes, such as paths and keys. */
  readonly args?: readonly string[];
  /** Names of files in the data folder; they precede the other arguments. */
  readonly dataFiles?: readonly string[];
  readonly flags?: readonly string[];
};

/** An action in words, or a command. */
export type Suggestion = string | SuggestedCommand;

/** Whether the failed request took effect. */
export type Applied = "yes" | "no" | "unknown";

export type OperatorErrorDetails = {
  /** A stable code for programs, such as `no-quorum`. */
  readonly code: string;
  readonly message: string;
  readonly reason: string;
  /** What can solve the problem, the best first. At least one. */
  readonly suggestions: readonly Suggestion[];
  readonly exitCode: ExitCode;
  /** Consequence for the request, such as "nothing was written, a retry is safe". */
  readonly effect?: string;
  /** Default: "unknown" with the exit code 5, otherwise "no". */
  readonly applied?: Applied;
  /** If the outcome is unknown: a retry with this id takes effect at most once. */
  readonly requestId?: string;
};

export class OperatorError extends Error {
  override readonly name = "OperatorError";
  readonly details: OperatorErrorDetails;

  constructor(details: OperatorErrorDetails) {
    const message = hideKeys(details.message);
    const reason = hideKeys(details.reason);
    const suggestions = details.suggestions.map((one) =>
      typeof one === "string" ? hideKeys(one) : one,
    );
    super(`${message} (${reason})`);
    this.details = { ...details, message, reason, suggestions };
  }
}

export const appliedState = ({ applied, exitCode }: OperatorErrorDetails): Applied =>
  applied ?? (exitCode === exitCodes.outcomeUnknown ? "unknown" : "no");

/** Message of a caught value, which need not be an Error. */
export const errorMessage = (error: unknown): string =>
  error instanceof Error ? error.message : String(error);

/** Code of a system error, such as `ENOENT`. null: another error. In Jest, the errors of Node.js are no instances of `Error`. */
export const errorCode = (error: unknown): string | null =>
  typeof error === "object" && error !== null && "code" in error && typeof error.code === "string"
    ? error.code
    : null;
