/**
 * Fallbacks for `txn` on older clusters. Below feature level 4, jobs are stored without their trace
 * context. Below level 3, delays are measured in cluster time instead of on the store's real-time
 * clock. Unlike that clock, cluster time pauses while there is no leader.
 */
import type { Committed } from "../connection/connection.ts";
import { isLevelTooLow } from "../connection/features.ts";
import type { Operation, TxnOperation } from "../operations/command.ts";
import type { CallOptions, Requests } from "./calls.ts";
import { BoatError } from "./errors.ts";

type Txn = Extract<Operation, { kind: "txn" }>;

const mayBeCausedByTrace = (error: unknown): boolean =>
  error instanceof BoatError && ["transaction-too-large", "not-permitted"].includes(error.code);

/**
 * @internal Sends a transaction whose jobs include a trace context, or else `plain`, which has none.
 * The first request is made at once, so that later calls cannot pass it.
 *
 * Tracing makes the transaction larger and adds a step that checks the feature level, so it may be
 * the cause of a rejection. `plain` is then sent as a new call, unless the store has refused the
 * transaction and a later write shares one of its keys. It would take effect out of order.
 */
export async function sendTraced(
  calls: Requests,
  { plain, encode }: { readonly plain: Txn; readonly encode: () => Txn },
  options: CallOptions,
): Promise<Committed> {
  if (calls.supports?.("job-traces") === false) return sendAtBestLevel(calls, plain, options);
  try {
    let isFollowed = false;
    const onFollowed = (): void => {
      isFollowed = true;
    };
    const fallbacks = (): readonly Txn[] => [plain, inClusterTime(plain)];
    const committed = await calls.send(encode(), options, { onFollowed, fallbacks });
    if (committed.reply.kind === "transacted" || isFollowed) return committed;
  } catch (error) {
    if (!mayBeCausedByTrace(error)) throw error;
  }
  return sendAtBestLevel(calls, plain, options);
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
  operation: Txn,
  options: CallOptions,
): Promise<Committed> {
  if (!operation.success.some(hasFallback)) return calls.send(operation, options);
  if (calls.supports?.("time-of-day") === false)
    return calls.send(inClusterTime(operation), options);
  const fallbacks = (): readonly Txn[] => [inClusterTime(operation)];
  return calls.send(operation, options, { fallbacks }).catch((error: unknown) => {
    if (!isLevelTooLow(error)) throw error;
    // The command line and the web UI have no order to keep, and ignore `fallbacks`.
    return calls.send(inClusterTime(operation), options);
  });
}

function inClusterTime(operation: Txn): Txn {
  const success = operation.success.map((step) =>
    hasFallback(step) ? { ...step, time: undefined } : step,
  );
  return { ...operation, success };
}
