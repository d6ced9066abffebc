/** Frees the values of an operation that has done its work (see `freeBytes`). */
import { freeBytes } from "../base/bytes.ts";
import type { Operation } from "./command.ts";
import { stepsOf } from "./declarations.ts";

/** The caller must own the operation's values, and nothing may read them afterwards. */
export function freeValues(operation: Operation): void {
  if (operation.kind === "txn") stepsOf(operation).forEach(freeValues);
  else if ("value" in operation && operation.value !== null) freeBytes(operation.value);
}
