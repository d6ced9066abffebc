/**
 * Fallbacks for `txn` on older clusters. Below feature level 4, job traces are omitted. Below level
 * 3, steps use cluster time instead of the store's real-time clock.
 */
import type { Committed } from "../connection/connection.ts";
import { ifSupported } from "../connection/features.ts";
import type { Operation, TxnOperation } from "../store/operations/command.ts";
import type { CallOptions, Requests } from "./calls.ts";
import { BoatError } from "./errors.ts";

/**
 * @internal Sends a transaction that includes job traces. Returns null if the caller should retry
 * without the traces. That is the case if the cluster does not support traces, or if the
 * transaction was rejected and the traces or their feature level check could be the cause.
 */
export async function sendTraced(
  calls: Requests,
  encode: () => Operation,
  options: CallOptions,
): Promise<Committed | null> {
  if (calls.supports?.("job-traces") === false) return null;
  try {
    const committed = await calls.send(encode(), options);
    return committed.reply.kind === "transacted" ? committed : null;
  } catch (error) {
    const codes = ["level-too-low", "transaction-too-large", "not-permitted"];
    if (error instanceof BoatError && codes.includes(error.code)) return null;
    throw error;
  }
}

/**
 * Returns whether the step is a `schedule` step that uses the real-time clock, but can fall back to
 * its clock key below feature level 3.
 */
const hasFallback = (step: TxnOperation): step is Extract<TxnOperation, { kind: "schedule" }> =>
  step.kind === "schedule" && step.time === "real" && step.clock !== "" && step.runAt === undefined;

/** @internal */
export async function sendAtBestLevel(
  calls: Requests,
  operation: Extract<Operation, { kind: "txn" }>,
  options: CallOptions,
): Promise<Committed> {
  if (!operation.success.some(hasFallback)) return await calls.send(operation, options);
  const committed =
    calls.supports?.("time-of-day") === false
      ? null
      : await ifSupported(calls.send(operation, options));
  if (committed !== null) return committed;
  const success = operation.success.map((step) =>
    hasFallback(step) ? { ...step, time: undefined } : step,
  );
  return await calls.send({ ...operation, success }, options);
}
