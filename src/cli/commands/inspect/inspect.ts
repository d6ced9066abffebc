/**
 * `rusty-boat inspect FILE…`: reads a node's log and snapshot files without changing them. The node
 * may be running or stopped.
 */

import { must, unreachable } from "../../../base/assert.ts";
import { exitCodes } from "../../../base/error.ts";
import { idLimits } from "../../../base/ids.ts";
import { DiskError } from "../../../storage/disk.ts";
import { hasSnapshotExtension, segmentRole } from "../../../storage/file-names.ts";
import {
  countIn,
  filePath,
  flag,
  keyType,
  option,
  type ValueType,
} from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { conflictingFlags, invalidValue } from "../../args/usage-errors.ts";
import {
  type CommandContext,
  type CommandExit,
  type CommandInput,
  command,
} from "../../command.ts";
import { decryptionKeyArg, loadKey, storeType } from "../cluster/backup.ts";
import { inspectBackups, isBackupPath, pathsOfStore } from "./backup.ts";
import { diffLogs } from "./diff.ts";
import { mixedFileKindsError, oneFileOnlyError, readFailedError } from "./errors.ts";
import { followLog, type ListView, listLogs } from "./list.ts";
import { type LogFiles, openLogs, type SearchScope } from "./log-files.ts";
import type { InspectPlan } from "./plan.ts";
import { recordKinds, storageKinds } from "./selection.ts";
import { printSideBySide } from "./side-by-side.ts";
import { inspectSnapshots } from "./snapshot.ts";
import { showState } from "./state.ts";
import { summarizeLogs } from "./summary.ts";
import { verifyLogs } from "./verify.ts";

const logPosition = (min: number) => ({
  ...countIn({ min, max: idLimits.uint48Max }),
  valueHint: "index",
});

const stateIndex: ValueType<number | "last"> = {
  ...logPosition(0),
  parse: (word) => (word === "last" ? word : logPosition(0).parse(word)),
  expected: `${logPosition(0).expected}, or last`,
};

const kindList: ValueType<ReadonlySet<string>> = {
  valueHint: "kind,…",
  parse: (word) => {
    const kinds = new Set(word.split(",").map((part) => part.trim()));
    return kinds.isSubsetOf(new Set(recordKinds)) ? kinds : null;
  },
  expected: `one or more of ${recordKinds.join(", ")}, separated by commas`,
  words: recordKinds,
  example: "entry",
};

const inspectArgs = {
  brief: flag("Print terms, votes and a short line for each entry. The default in a terminal"),
  records: flag("Print every record in full, with offsets and sessions. The default in a pipe"),
  verify: flag("Check these files for damage. Exit 6 if a check fails"),
  summary: flag("Print the node, the range of entries, the terms and the size of the store"),
  from: option("Print entries from this index", logPosition(1)),
  to: option("Print entries up to this index", logPosition(1)),
  term: option("Print records of this term", logPosition(0), { valueHint: "term" }),
  kind: option(
    "Print only these kinds: header, batch-header, entry, state, peer, snapshot; or commands: noop, put, cas, …",
    kindList,
  ),
  key: option(
    'Print the history of a key and the outcome of each entry; write bytes as #x"00ff"',
    keyType,
  ),
  at: option(
    "Print the state of the store after this entry, which can be `last`; with --key, only that key",
    stateIndex,
  ),
  diff: option("Compare with another node's log. Exit 1 if they conflict", filePath("other")),
  store: option("When reading backup files, read only the files of this store", storeType),
  "backup-key-file": decryptionKeyArg,
  follow: flag("Print new records as they are written", { alias: "f" }),
} as const;

export const inspectCommand = command({
  description: "Read a node's log: its records, the history of a key, or the state at an index.",
  args: inspectArgs,
  rest: {
    name: "file",
    description:
      "A log file such as data/node1.log, a snapshot, or a backup file. The same node's older files are found automatically",
    min: 1,
    isPath: true,
  },
  examples: {
    "rusty-boat inspect data/node1.log": "terms, votes and entries",
    "rusty-boat inspect data/node*.log": "the logs of all nodes side by side",
    "rusty-boat inspect data/node1.log --from 40 --to 42 --records": "three entries in full",
    "rusty-boat inspect data/node1.log --key color": "all writes to a key",
    "rusty-boat inspect data/node1.log --at 42": "the state after entry 42",
    "rusty-boat inspect data/node1.log --diff data/node2.log": "compare two nodes",
    "rusty-boat inspect data/node*.log --verify": "check the files of all nodes",
    "rusty-boat inspect data/node1.log -f --kind put --json": "follow all writes",
  },
  variableFlags: ["backup-key-file"],
  // The exit code of these two is a verdict, which a closed pipe must not turn into 0.
  onlyLists: (flags) => flags.get("verify") !== "true" && !flags.has("diff"),
  async run(call) {
    const { rest, context } = call;
    const plan = parsePlan(call);
    const secondFile = rest[1];
    if (secondFile !== undefined && !["list", "summary", "verify"].includes(plan.kind))
      throw oneFileOnlyError(plan.kind === "state" ? "--at" : `--${plan.kind}`, secondFile);
    if (rest.some(isBackupPath)) {
      const { store, "backup-key-file": file } = call.args;
      const { key } = await loadKey(context, { file });
      return inspectBackups(plan, await pathsOfStore(rest, store), context, key);
    }
    const snapshots = rest.filter(hasSnapshotExtension);
    if (snapshots.length > 0 && snapshots.length < rest.length) throw mixedFileKindsError();
    try {
      if (snapshots.length > 0) return await inspectSnapshots(plan, rest, context);
      return await inspectLogs(plan, rest, context);
    } catch (error) {
      throw error instanceof DiskError ? readFailedError(error) : error;
    }
  },
});

async function inspectLogs(
  plan: InspectPlan,
  paths: readonly string[],
  context: CommandContext,
): Promise<CommandExit> {
  const logs = [...openLogs(paths, searchScopeOf(plan, paths))];
  try {
    if (plan.kind === "diff") logs.push(...openLogs([plan.other], "log"));
    return await runPlan(plan, logs, context);
  } finally {
    for (const log of logs) log.close();
  }
}

async function runPlan(
  plan: InspectPlan,
  logs: readonly LogFiles[],
  context: CommandContext,
): Promise<CommandExit> {
  const log = must(logs[0], "at least one file is required");
  switch (plan.kind) {
    case "verify":
      return verifyLogs(logs, context);
    case "summary":
      return summarizeLogs(logs, context);
    case "diff":
      return diffLogs({ a: log, b: must(logs[1], "--diff adds a second log") }, context);
    case "state":
      return showState(log, plan, context);
    case "follow":
      return followLog(log, plan, context);
    case "list":
      if (plan.view === "brief" && logs.length > 1)
        await printSideBySide(logs, plan.options, context);
      else await listLogs(logs, plan, context);
      return exitCodes.ok;
    default:
      return unreachable(plan);
  }
}

const listFlags = ["follow", "brief", "records", "from", "to", "term", "kind", "key"] as const;

function parsePlan(call: CommandInput<typeof inspectArgs>): InspectPlan {
  const flags = call.args;
  const isGiven = (flag: (typeof listFlags)[number]) => (flags[flag] ?? false) !== false;
  const selected = pickExclusive(call, ["--verify", "--summary", "--at", "--diff"]);
  const filter = listFlags.find(
    (flag) => isGiven(flag) && !(selected === "--at" && flag === "key"),
  );
  if (selected !== null && filter !== undefined) {
    const reason = `--${filter} applies to the list of records, and ${selected} does not print that list`;
    throw conflictingFlags([selected, `--${filter}`], reason);
  }
  const { from = null, to = null, term = null, kind: kinds = null, key = null } = flags;
  if (selected === "--verify") return { kind: "verify" };
  if (selected === "--summary") return { kind: "summary" };
  if (selected === "--diff") return { kind: "diff", other: flags.diff! };
  if (selected === "--at") return { kind: "state", index: flags.at!, key };
  if (from !== null && to !== null && from > to) {
    const expected = `an index that is not less than --from ${from}`;
    throw invalidValue({ source: "--to", value: `${to}`, expected, example: `--to ${from}` });
  }
  return {
    kind: flags.follow === true ? "follow" : "list",
    view: chooseView(call),
    options: { from, to, term, kinds, key },
  };
}

function chooseView(call: CommandInput<typeof inspectArgs>): ListView {
  const { format, isTerminal } = call.context.output;
  const hasStorageKind = call.args.kind?.isDisjointFrom(storageKinds) === false;
  const chosen = pickExclusive(call, ["--brief", "--records"]);
  if (chosen === "--brief" && format !== "text") throw conflictingFlags(["--brief", `--${format}`]);
  if (chosen === "--brief" && hasStorageKind) {
    const reason = `only --records prints the kinds ${[...storageKinds].join(", ")}`;
    throw conflictingFlags(["--brief", "--kind"], reason);
  }
  if (chosen !== null) return chosen === "--brief" ? "brief" : "records";
  return isTerminal && format === "text" && !hasStorageKind ? "brief" : "records";
}

/**
 * Decides whether to read only the given files or the whole log that they belong to. `inspect`
 * reads only the given files when it lists records with no filter other than `--kind`. All other
 * modes read the whole log.
 *
 * As an exception, the brief view always reads whole logs if several files are given. A pattern
 * such as `node*.log` also matches closed segments, and without this exception each segment would
 * be shown as a separate log.
 */
function searchScopeOf(plan: InspectPlan, paths: readonly string[]): SearchScope {
  if (plan.kind !== "list" && plan.kind !== "follow") return "log";
  if (plan.view === "brief" && paths.length > 1) return "log";
  const { key, from, to, term } = plan.options;
  if ([key, from, to, term].some((condition) => condition !== null)) return "log";
  return paths.every((path) => segmentRole(path) === "active") ? "recent" : "file";
}
