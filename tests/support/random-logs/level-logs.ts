/** Chooses the logs of one feature level, and records them with a release's store. */
import { join } from "node:path";
import type { StoreLimits } from "../../../src/operations/command.ts";
import { keyWorkload } from "./key-workload.ts";
import { limitScripts } from "./limit-scripts.ts";
import { LogRecorder, type ReleasedCode, type Workload } from "./log-recorder.ts";
import { oddQueueWorkload, workerWorkload } from "./queue-workloads.ts";
import type { RecordedLog } from "./recorded-logs.ts";
import { spaceScripts } from "./space-scripts.ts";

/** `tree` is the folder with the release's source. */
export async function loadReleasedCode(
  tree: string,
): Promise<ReleasedCode & { latestLevel: number }> {
  const files = [
    "store/machine",
    "store/space/usage",
    "operations/levels",
    "operations/encoding",
    "machine/feature-level",
  ];
  const modules = await Promise.all(files.map((file) => import(join(tree, "src", `${file}.ts`))));
  return Object.assign({}, ...modules);
}

const smallLimits: Partial<StoreLimits> = {
  listKeysMax: 5,
  listBytesMax: 4000,
  rangeKeysMax: 6,
  txnRangeKeysMax: 60,
  txnReplyBytesMax: 20_000,
  changeBytesMax: 40_000,
  historyChangesMax: 40,
  sessionsMax: 4,
  leasesMax: 5,
  leaseKeysMax: 2,
  expiryKeysMax: 2,
};

const [workers, tightWorkers] = [false, true].map((isTight) => workerWorkload({ isTight }));

type Plan = { workload: Workload; rounds: number; from?: number; limits?: Partial<StoreLimits> };

/** No log goes beyond `level`, so the logs of a level never change when another level is added. */
function plansFor(level: number): Record<string, Plan> {
  const plans: Record<string, Plan> = {
    keys: { workload: keyWorkload, rounds: 350 },
    "keys with small limits": { workload: keyWorkload, rounds: 200, limits: smallLimits },
  };
  if (level === 1) return plans;
  // Level 4 has a whole implementation of groups to itself.
  const rounds = level === 4 ? 600 : 200;
  plans["odd queues"] = { workload: oddQueueWorkload, rounds: 80 };
  plans.workers = { workload: workers!, rounds };
  plans["workers with small limits"] = {
    workload: tightWorkers!,
    rounds: 100,
    limits: smallLimits,
  };
  plans["workers at the quotas"] = { workload: tightWorkers!, rounds: 250 };
  plans[`keys from level ${level - 1}`] = { workload: keyWorkload, rounds: 100, from: level - 1 };
  // An old store is raised to level 8 or higher in one step.
  for (let from = level < 8 ? level - 1 : 1; from < level; from++)
    plans[`workers from level ${from}`] = {
      workload: tightWorkers!,
      rounds: from === level - 1 ? 120 : 30,
      from,
    };
  return plans;
}

export function recordLevelLogs(code: ReleasedCode, level: number): RecordedLog[] {
  const logs: RecordedLog[] = [];
  const record = (name: string, limits: Partial<StoreLimits>, run: (log: LogRecorder) => void) => {
    const recorder = new LogRecorder(code, { name, limits, seed: 100 * level + logs.length });
    run(recorder);
    logs.push(recorder.log);
  };
  for (const [name, plan] of Object.entries(plansFor(level)))
    record(name, plan.limits ?? {}, (log) => {
      const { workload, rounds, from = level } = plan;
      log.add(["level", from]);
      const addEntries = workload(log);
      for (let round = 1; round <= rounds; round++) {
        addEntries();
        if (from < level && round === rounds / 2) log.add(["level", level]);
        if (log.onceIn(100) || round === rounds) log.add(["restart"]);
      }
    });
  for (const [name, script] of Object.entries({ ...limitScripts, ...spaceScripts })) {
    const { fromLevel, toLevel = level, limits = {}, startLevel = level, run } = script;
    if (level >= fromLevel && level <= toLevel)
      record(name, limits, (log) => {
        log.add(["level", startLevel]);
        run(log, level);
      });
  }
  return logs;
}
