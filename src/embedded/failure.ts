/** Converts a thrown value to plain data that can be sent between threads. */
import { errorMessage, OperatorError } from "../base/error.ts";
import type { Failure } from "./messages.ts";

export const describeFailure = (error: unknown): Failure =>
  error instanceof OperatorError
    ? { kind: "operator", details: error.details }
    : { kind: "bug", message: errorMessage(error), stack: (error as Error | null)?.stack ?? "" };
