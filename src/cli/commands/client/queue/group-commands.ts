/**
 * `client queue groups` lists a queue's job groups, and `client queue limits` shows or changes its
 * limits.
 */

import { formatBytes } from "../../../../base/byte-size.ts";
import { parseDuration } from "../../../../base/duration.ts";
import type { QueueLimits } from "../../../../library/queue/queue-admin.ts";
import { describeLimits } from "../../../../library/queue/queue-texts.ts";
import { storeLimits } from "../../../../operations/command.ts";
import { groupSizeMax, queueLimitMax } from "../../../../operations/queues/queue-limits.ts";
import {
  countIn,
  option,
  parseCount,
  parseSize,
  type ValueType,
} from "../../../args/flag-values.ts";
import { command } from "../../../command.ts";
import { withClusterFlags } from "../../../output/format-error.ts";
import { clientArgs } from "../context.ts";
import { countNames, formatCountsLine, labelGroup } from "./format-jobs.ts";
import { name, printDone, withQueue } from "./queue-calls.ts";

/** The size column is wider than the counts, because of sizes such as "1023 bytes". */
const sizeCell = (text: string): string => text.padStart(10);

/** Without `bytesPerGroup`, a group that has only completed jobs is not listed. */
const noListedGroups =
  "no groups, apart from any that have only completed jobs; `client queue show NAME --group GROUP` shows the size of those";

const groupsCommand = command({
  description: "List the groups in a queue, largest backlog of waiting and delayed jobs first.",
  args: {
    name,
    limit: option("Maximum number of groups", countIn({ min: 1, max: 1_000_000, example: 100 }), {
      default: "20",
    }),
    ...clientArgs,
  },
  examples: { "rusty-boat client queue groups hooks": "" },
  onlyLists: true,
  run: (call) =>
    withQueue(call, async (admin) => {
      const { output, messages } = call.context;
      const { limit } = call.args;
      // One more group shows whether the list is complete. Beyond one page, all groups are read.
      const options = limit < storeLimits.listKeysMax ? { limit: limit + 1 } : {};
      const groups = await admin.groups(options);
      const more = groups.splice(limit).length > 0;
      const limits = await admin.limits();
      if (groups.length === 0 && output.format === "text")
        return await messages.printLine(
          limits.bytesPerGroup === undefined
            ? withClusterFlags(noListedGroups, call.args)
            : "no groups",
        );
      const rows = groups.map((one) =>
        formatCountsLine(
          [
            ...countNames.map((state) => one[state]),
            sizeCell(one.bytes === undefined ? "-" : formatBytes(one.bytes)),
          ],
          labelGroup(one, limits),
        ),
      );
      const heading = formatCountsLine([...countNames, sizeCell("size")], "group");
      await output.print({
        text: () => [output.colors.dim(heading), ...rows].join("\n"),
        json: () => ({ ok: true, name: call.args.name, groups, more }),
      });
      if (more && output.format === "text")
        await messages.printLine("there are more groups; raise --limit");
    }),
});

const parseLimit = (given: string): number | null => {
  const count = parseCount(given);
  return count !== null && count >= 1 && count <= queueLimitMax ? count : null;
};

const countType: ValueType<number | "none"> = {
  valueHint: "number",
  parse: (given) => (given === "none" ? given : parseLimit(given)),
  expected: `a number from 1 to ${queueLimitMax}, or none`,
  example: "20",
};

const sizeType: ValueType<number | "none"> = {
  valueHint: "size",
  parse(given) {
    if (given === "none") return given;
    const bytes = parseSize(given);
    return bytes !== null && bytes >= 1 && bytes <= groupSizeMax ? bytes : null;
  },
  expected: "a size with the unit B, KiB, MiB or GiB, or none",
  example: "8MiB",
};

const rateType: ValueType<NonNullable<QueueLimits["rate"]> | "none"> = {
  valueHint: "jobs/time",
  parse(given) {
    if (given === "none") return given;
    const [, count = "", window = ""] = /^([^/]+)\/([^/]+)$/.exec(given) ?? [];
    const jobs = parseLimit(count);
    const windowMs = parseDuration(window);
    return jobs === null || windowMs === null ? null : { jobs, windowMs };
  },
  expected: "a number of jobs and a duration, or none",
  example: "100/1m",
};

const limitsCommand = command({
  description:
    "Show or change the limits of a queue. Limits that you do not pass are kept, and the value none removes a limit.",
  args: {
    name,
    running: option("Maximum number of jobs running at the same time", countType),
    "running-per-group": option("Maximum number of running jobs per group", countType),
    "waiting-per-group": option(
      "Maximum number of waiting and delayed jobs per group; adding more fails",
      countType,
    ),
    "bytes-per-group": option(
      "Maximum size of a group's jobs in all states; adding more fails",
      sizeType,
    ),
    rate: option("Maximum number of jobs that start in any window of this length", rateType),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client queue limits hooks": "",
    "rusty-boat client queue limits hooks --waiting-per-group 50000 --rate 100/1s": "",
    "rusty-boat client queue limits hooks --bytes-per-group 8MiB": "",
    "rusty-boat client queue limits hooks --rate none": "",
  },
  run: (call) =>
    withQueue(call, async (admin) => {
      const { args, context } = call;
      const changes = Object.entries({
        running: args.running,
        runningPerGroup: args["running-per-group"],
        waitingPerGroup: args["waiting-per-group"],
        bytesPerGroup: args["bytes-per-group"],
        rate: args.rate,
      }).filter(([, value]) => value !== undefined);
      const values = changes.map(([limit, value]) => [limit, value === "none" ? undefined : value]);
      const limits = await (changes.length === 0
        ? admin.limits()
        : admin.mergeLimits(Object.fromEntries(values)));
      const text = describeLimits({ limits }).join(", ") || "no limits";
      const fields = { name: args.name, limits };
      if (changes.length === 0)
        return await context.output.print({
          text: () => text,
          json: () => ({ ok: true, ...fields }),
        });
      await printDone(context, text, fields);
    }),
});

export const groupCommands = {
  groups: async () => groupsCommand,
  limits: async () => limitsCommand,
};
