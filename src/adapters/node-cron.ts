/**
 * Run coordinator for node-cron. When several instances of an application schedule the same job,
 * each run is executed by only one instance.
 */
import type { Boat } from "../library/boat.ts";
import { BoatError, ConditionFailedError } from "../library/errors.ts";
import { checkAdapterOptions, invalidArgument, type OptionRules } from "./options.ts";

const rules: OptionRules = {
  honored: ["prefix"],
  expiryAdvice:
    "remove it, because a run's claim lasts as long as node-cron asks, and at least an hour",
};

/** The interface that node-cron expects a run coordinator to implement. */
export type RunCoordinator = {
  readonly shouldRun: (key: string, ttlMs: number) => Promise<boolean>;
};

/**
 * The minimum TTL of the key that marks a run as claimed. As long as the key exists, an instance
 * whose clock is behind cannot execute the same run again. A long TTL does not block the next run,
 * because each run's key includes its scheduled time.
 */
const rememberMsMin = 3_600_000;

/**
 * Creates a coordinator for node-cron's `setRunCoordinator` or `runCoordinator` option. The first
 * instance to claim a run executes it. Claims are stored under `prefix` (default: `node-cron/`).
 */
export function runCoordinator(
  boat: Boat,
  options: { readonly prefix?: string } = {},
): RunCoordinator {
  checkAdapterOptions("runCoordinator", options, rules);
  const { prefix = "node-cron/" } = options;
  if (typeof prefix !== "string")
    throw invalidArgument("runCoordinator: `prefix` must be a string");
  const shouldRun = async (key: string, ttlMs: number): Promise<boolean> => {
    try {
      await boat.put(prefix + key, "", { ifAbsent: true, ttlMs: Math.max(ttlMs, rememberMsMin) });
      return true;
    } catch (error) {
      if (error instanceof ConditionFailedError) return false;
      if (!(error instanceof BoatError) || error.applied !== "unknown") throw error;
      // The put may have succeeded even though its response was lost. If it did, this instance has
      // claimed the run and no other instance will execute the job. We must therefore find out
      // whether the put was applied.
      return (await error.settle()).applied || shouldRun(key, ttlMs);
    }
  };
  return { shouldRun };
}
