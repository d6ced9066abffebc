/**
 * Lets a command run the library's calls. The library sees only its own errors, as it does in an
 * application or the web UI, so it recovers from them and reports partial changes in the same way.
 * The error that leaves a call is converted here.
 */
import {
  appliedState,
  exitCodes,
  OperatorError,
  type OperatorErrorDetails,
} from "../../../base/error.ts";
import { forwardCode } from "../../../base/error-codes.ts";
import type { Committed } from "../../../connection/connection.ts";
import type { Requests } from "../../../library/calls.ts";
import { BoatError } from "../../../library/errors.ts";
import { type KeyCalls, keyCallsOf } from "../../../library/key-calls.ts";
import { OutpacedError } from "../../../library/queue-requests.ts";
import { partialChangeOf } from "../../../library/running-calls.ts";
import { usageError } from "../../args/usage-errors.ts";
import type { OperationRequest } from "./context.ts";

/** The command line's own wording for each failed request. */
const wordings = new WeakMap<BoatError, OperatorErrorDetails>();

export function libraryCallsOf(
  execute: (request: OperationRequest) => Promise<Committed>,
): KeyCalls {
  const send: Requests["send"] = async (operation, _options, { pin } = {}) => {
    try {
      return await execute({ operation, ...(pin && { pin }) });
    } catch (error) {
      throw error instanceof OperatorError ? toLibraryError(error.details) : error;
    }
  };
  return keyCallsOf({ read: send, send });
}

function toLibraryError(details: OperatorErrorDetails): BoatError {
  const applied = appliedState(details) === "no" ? "no" : "unknown";
  const error = new BoatError(details.reason, { code: forwardCode(details.code), applied });
  wordings.set(error, details);
  return error;
}

/** Converts an error of the library, and returns any other error as it is. */
export function toCommandError(error: unknown): unknown {
  if (!(error instanceof BoatError)) return error;
  const partial = partialChangeOf(error);
  if (partial === undefined) return new OperatorError(detailsOf(error));
  const details = detailsOf(partial.stoppedBy);
  return new OperatorError({
    ...details,
    reason: `${details.reason}; ${partial.done}`,
    applied: partial.hasChanged ? "yes" : "unknown",
    effect: "the changes made so far remain; run the same command again to finish",
  });
}

function detailsOf(error: BoatError): OperatorErrorDetails {
  const code = forwardCode(error.code);
  // The library may have added advice to the message.
  const reason = error.message;
  const wording = wordings.get(error);
  if (wording !== undefined) return { ...wording, reason };
  const refused = { code, reason, exitCode: exitCodes.negative, effect: "nothing was written" };
  if (error instanceof OutpacedError) {
    const suggestions = ["stop the producers, then run the command again"];
    return { ...refused, message: "the queue was not removed", suggestions };
  }
  if (code === "conflict") return movingJobError(reason, "then run the command again").details;
  if (code === "group-full")
    return { ...refused, message: "the job does not fit in its group", suggestions: [] };
  if (code === "revision-unavailable") {
    const message = "the jobs are changing too fast to be read at one revision";
    const suggestions = ["run the command again"];
    return { ...refused, message, suggestions, effect: "nothing to show" };
  }
  const suggestions = code === "value-not-json" ? [] : [{ command: "client queue ls" }];
  return usageError({ code: "bad-value", message: "invalid queue or job", reason, suggestions })
    .details;
}

/** Creates the error for a job whose state changed between two of the command's requests. */
export const movingJobError = (reason: string, suggestion: string): OperatorError =>
  new OperatorError({
    code: "conflict",
    message: "the job changed while the command was running",
    reason,
    suggestions: [suggestion],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
