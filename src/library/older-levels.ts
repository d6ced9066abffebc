/**
 * Fallbacks for `txn` on older clusters. Below feature level 4, jobs are stored without their trace
 * context. Below level 3, delays are measured in cluster time instead of on the store's real-time
 * clock. Unlike that clock, cluster time pauses while there is no leader.
 */
import type { Committed } from "../connection/connection.ts";
import { isLevelTooLow } from "../connection/features.ts";
import type { Operation, TxnOperation } from "../store/operations/command.ts";
import type { CallOptions, Requests } from "./calls.ts";
import { BoatError } from "./errors.ts";

/**
 * @internal Sends a transaction whose jobs include a trace context. Returns null if the caller
 * should retry without the trace contexts. A retry is needed in two cases:
 *
 * - The cluster is known not to support tracing.
 * - The transaction was rejected, and tracing may be the cause. Tracing makes the transaction
 *   larger and adds a step that checks the feature level. However, if the store has refused it and a
 *   later write shares one of its keys, a retry would take effect out of order.
 */
export async function sendTraced(
  calls: Requests,
  encode: () => Operation,
  options: CallOptions,
): Promise<Committed | null> {
  if (calls.supports?.("job-traces") === false) return null;
  try {
    let isFollowed = false;
    const onFollowed = (): void => {
      isFollowed = true;
    };
    const committed = await calls.send(encode(), options, { onFollowed });
    return committed.reply.kind === "transacted" || isFollowed ? committed : null;
  } catch (error) {
    const codes = ["level-too-low", "transaction-too-large", "not-permitted"];
    if (error instanceof BoatError && codes.includes(error.code)) return null;
    throw error;
  }
}

/**
 * Returns whether this is a `schedule` step that has a fallback for older clusters. The step
 * normally uses the store's real-time clock. Below feature level 3, it can fall back to the key
 * named in `clock`.
 */
const hasFallback = (step: TxnOperation): step is Extract<TxnOperation, { kind: "schedule" }> =>
  step.kind === "schedule" && step.time === "real" && step.clock !== "" && step.runAt === undefined;

/** @internal */
export function sendAtBestLevel(
  calls: Requests,
  operation: Extract<Operation, { kind: "txn" }>,
  options: CallOptions,
): Promise<Committed> {
  if (!operation.success.some(hasFallback)) return calls.send(operation, options);
  if (calls.supports?.("time-of-day") === false)
    return calls.send(inClusterTime(operation), options);
  return calls.send(operation, options).catch((error: unknown) => {
    if (!isLevelTooLow(error)) throw error;
    return calls.send(inClusterTime(operation), options);
  });
}

function inClusterTime(operation: Extract<Operation, { kind: "txn" }>): Operation {
  const success = operation.success.map((step) =>
    hasFallback(step) ? { ...step, time: undefined } : step,
  );
  return { ...operation, success };
}
