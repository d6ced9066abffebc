/**
 * Errors that an operator has to fix, such as a port that is already in use. The CLI prints the
 * message, reason and suggestions, and exits with the error's exit code (docs/reference/cli.md).
 *
 * Bugs throw assertion errors instead, and invalid input from the network is not treated as an
 * error.
 */

import type { SuggestedCommand } from "./command-line.ts";
import type { KnownErrorCode } from "./error-codes.ts";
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
  /** A command running under a lock was terminated because the lock was lost. */
  lockLost: 124,
  /** Codes 126 and 127 have the same meaning as in shells. */
  notExecutable: 126,
  commandNotFound: 127,
} as const;

export type ExitCode = (typeof exitCodes)[keyof typeof exitCodes];

/**
 * Two versions of the same advice: one for CLI users, and one for applications that embed a node.
 */
export type AdviceByAudience = { readonly commandLine: string; readonly embedded: string };

/** A suggested fix: either a description in words or a command to run. */
export type Suggestion = string | AdviceByAudience | SuggestedCommand;

/** Whether the failed request took effect. */
export type Applied = "yes" | "no" | "unknown";

export type OperatorErrorDetails = {
  /** A stable, machine-readable error code, such as `no-quorum`. */
  readonly code: KnownErrorCode;
  readonly message: string;
  readonly reason: string;
  /** Possible fixes, best first. There must be at least one. */
  readonly suggestions: readonly Suggestion[];
  readonly exitCode: ExitCode;
  /** The error's effect on the request, such as "nothing was written, a retry is safe". */
  readonly effect?: string;
  /**
   * Whether the request took effect. Defaults to "unknown" for exit code 5, and to "no" otherwise.
   */
  readonly applied?: Applied;
  /**
   * The ID of a request whose outcome is unknown. The caller can safely retry with this ID, because
   * the cluster applies the request at most once.
   */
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

/** Returns the message of a caught value, which does not have to be an Error. */
export const errorMessage = (error: unknown): string =>
  error instanceof Error ? error.message : String(error);

/**
 * Returns the code of a system error, such as `ENOENT`, or null if the error has no code. This
 * function avoids `instanceof` because errors thrown by Node.js are not instances of `Error` under
 * Jest.
 */
export const errorCode = (error: unknown): string | null =>
  typeof error === "object" && error !== null && "code" in error && typeof error.code === "string"
    ? error.code
    : null;
