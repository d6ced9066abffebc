/**
 * The `client queue` commands that show and reschedule jobs, pause and resume queues, and manage
 * schedules.
 */

import { exitCodes, OperatorError } from "../../../../base/error.ts";
import {
  checkSelectedGroup,
  type JobState,
  jobStates,
  type QueueAdmin,
} from "../../../../library/queue/queue-admin.ts";
import { describeStalls } from "../../../../library/queue/queue-texts.ts";
import {
  argument,
  countIn,
  duration,
  option,
  optionalArgument,
  text,
  type ValueType,
} from "../../../args/flag-values.ts";
import { missingArgument } from "../../../args/syntax-errors.ts";
import { conflictingFlags, usageError } from "../../../args/usage-errors.ts";
import { command } from "../../../command.ts";
import { escapeControl, shellQuote } from "../../../output/format-values.ts";
import { columnsOf } from "../../../output/layout.ts";
import { clientArgs } from "../context.ts";
import { movingJobError } from "../library-calls.ts";
import {
  countNames,
  formatGroup,
  formatJob,
  formatJobs,
  formatPause,
  formatSchedules,
  formatSummary,
  formatSuspects,
  withUserJson,
} from "./format-jobs.ts";
import { explainFullStore, groupOption, name, printDone, withQueue } from "./queue-calls.ts";

const job = argument("Job id");

const selectedGroup = ({ group }: { readonly group?: string | undefined }) =>
  group === undefined ? {} : { group };

const bullMqStates: readonly (readonly [string, JobState])[] = [
  ["active", "running"],
  ["wait", "waiting"],
  ["prioritized", "waiting"],
  ["paused", "waiting"],
];

export const stateTypeOf = (states: readonly JobState[]): ValueType<JobState> => ({
  valueHint: "state",
  parse: (given) => states.find((state) => state === given) ?? null,
  expected: `one of ${states.join(", ")}`,
  words: states,
  synonyms: new Map(bullMqStates.filter(([, state]) => states.includes(state))),
  example: states.includes("delayed") ? "delayed" : "failed",
});

/**
 * Creates the error for a job that is missing or in the wrong state. `found` is the job's actual
 * state, or undefined if the job does not exist.
 */
export const noSuchJob = (
  queue: string,
  { id, found }: { readonly id: string; readonly found?: JobState | undefined },
): OperatorError =>
  new OperatorError({
    code: "no-such-job",
    message:
      found === undefined
        ? `queue ${JSON.stringify(queue)} has no job ${JSON.stringify(id)}`
        : `job ${JSON.stringify(id)} of queue ${JSON.stringify(queue)} is ${found}`,
    reason:
      found === undefined
        ? "a job is deleted when it is cancelled or discarded, and some time after it completes"
        : found === "failed"
          ? "use `discard` to delete a failed job, or `retry` to run it again"
          : "the command does not apply to a job in this state",
    suggestions: [
      ...(found === "failed" ? ["discard", "retry"] : []).map((verb) => ({
        command: `client queue ${verb}`,
        args: [queue, id],
      })),
      {
        command: "client queue show",
        args: found === undefined ? [queue] : [queue, id],
      },
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

/**
 * Returns an error that explains why a command did not change a job. `states` lists the job states
 * that the command applies to.
 */
export async function explainUnchanged(
  admin: QueueAdmin,
  { id, states }: { readonly id: string; readonly states: readonly JobState[] },
): Promise<OperatorError> {
  const found = (await admin.job(id))?.state;
  return found !== undefined && states.includes(found)
    ? movingJobError(
        `job ${JSON.stringify(id)} is ${found} now, but was in a different state a moment ago`,
        "run `client queue pause QUEUE`, then this command again, then `client queue resume QUEUE`",
      )
    : noSuchJob(admin.name, { id, found });
}

const showCommand = command({
  description:
    "Show a queue's state, limits, size and suspected poison jobs, a single group, or a single job with its data, progress, result and errors.",
  args: {
    name,
    job: optionalArgument("Id of a job"),
    group: groupOption("Show the job counts for this group"),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client queue show mail": "",
    "rusty-boat client queue show mail welcome/7": "",
  },
  onlyLists: true,
  run: (call) =>
    withQueue(call, async (admin) => {
      const { output } = call.context;
      const { name: queue, job: id } = call.args;
      const group = checkSelectedGroup(selectedGroup(call.args), "show");
      if (group !== undefined && id !== undefined)
        throw usageError({
          code: "conflicting-flags",
          message: "show takes either a job id or --group",
          reason: "both are given",
          suggestions: [{ command: "client queue show", args: [queue, id] }],
        });
      if (group !== undefined) {
        const info = await admin.group(group);
        const limits = await admin.limits();
        return await output.print({
          text: () => formatGroup(info, limits),
          json: () => ({ ok: true, name: queue, ...info }),
        });
      }
      if (id === undefined) {
        const explained = await admin.summary();
        const { cause: _cause, overdueSchedules, abandonedJobs, ...summary } = explained;
        const space = await admin.space();
        const stalls = describeStalls({ overdueSchedules, abandonedJobs });
        const found = await admin.suspects();
        const suspects = found.total === 0 ? undefined : found;
        return await output.print({
          text: () =>
            formatSummary(explained, space) +
            (stalls.length > 0 ? `\n\n${stalls.join("\n")}` : "") +
            (suspects ? `\n\n${formatSuspects(suspects)}` : ""),
          json: () => ({ ok: true, name: queue, ...summary, bytes: space?.bytes, suspects }),
        });
      }
      const described = await admin.describedJob(id);
      if (described === null) throw noSuchJob(queue, { id });
      const { stored, info: found } = described;
      // The revision is only of use for `retry --if-revision`.
      const revision = stored.place === "failed" ? stored.entry.revision : undefined;
      await output.print({
        text: () => formatJob(found, revision),
        json: () => ({ ok: true, name: queue, job: withUserJson(found), revision }),
      });
    }),
});

const jobsCommand = command({
  description:
    "List the jobs in one state. Waiting jobs are ordered by priority and then by group, delayed jobs by due time, failed jobs newest first, and completed jobs by when their IDs expire, latest first.",
  args: {
    name,
    // Arguments and flags share one namespace, so the argument's name is in upper case.
    STATE: optionalArgument(`One of ${jobStates.join(", ")}`, stateTypeOf(jobStates)),
    state: option("The state, instead of the argument", stateTypeOf(jobStates)),
    group: groupOption("List only the jobs in this group"),
    limit: option("Maximum number of jobs", countIn({ min: 1, max: 1000, example: 1000 }), {
      default: "100",
    }),
    after: option("Continue from the position printed by the previous call", text("position")),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client queue jobs mail delayed": "",
    "rusty-boat client queue jobs mail failed --json": "include data and stack traces",
  },
  onlyLists: true,
  run(call) {
    const { STATE: positional, state = positional } = call.args;
    if (state === undefined)
      throw missingArgument("state", call.context.line.command, stateTypeOf(jobStates).expected);
    if (state !== (positional ?? state)) throw conflictingFlags(["STATE", "--state"]);
    return withQueue(call, async (admin) => {
      const { output, messages } = call.context;
      const { name: queue, limit, after } = call.args;
      const jobs = await admin.jobs({ state, limit, after, ...selectedGroup(call.args) });
      const { next = null } = jobs;
      if (jobs.length === 0 && output.format === "text") {
        const where =
          after === undefined
            ? ""
            : " after this position; --after takes a position that `client queue jobs` printed, not a job id";
        return await messages.printLine(`no ${state} jobs${where}`);
      }
      await output.print({
        text: () => formatJobs(jobs, columnsOf(call.context, output)),
        json: () => ({ ok: true, name: queue, jobs: jobs.map(withUserJson), next }),
      });
      if (next !== null && output.format === "text")
        await messages.printLine(
          `there are more jobs; continue with --after ${escapeControl(shellQuote(next))}`,
        );
    });
  },
});

const rescheduleCommand = command({
  description: "Change the time at which a waiting or delayed job is due.",
  args: { name, job, delay: option("Delay from now", duration, { default: "0s" }), ...clientArgs },
  examples: {
    "rusty-boat client queue reschedule mail reminder/7": "run it now",
    "rusty-boat client queue reschedule mail reminder/7 --delay 2h": "",
  },
  run: (call) =>
    withQueue(call, async (admin) => {
      const { name: queue, job: id, delay: delayMs } = call.args;
      if (!(await admin.reschedule(id, delayMs)))
        throw await explainUnchanged(admin, { id, states: ["waiting", "delayed"] });
      await printDone(call.context, "job rescheduled", { name: queue, id });
    }),
});

const pauseCommand = command({
  description:
    "Stop workers from starting jobs in a queue or in one group. Running jobs are allowed to finish.",
  args: {
    name,
    group: groupOption("Only this group"),
    for: option("End the pause after this time; a longer pause is not shortened", duration),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client queue pause mail": "",
    "rusty-boat client queue pause hooks --group acme": "",
    "rusty-boat client queue pause hooks --group acme --for 10m": "",
  },
  run: (call) =>
    withQueue(call, async (admin) => {
      const { name: queue, group, for: forMs } = call.args;
      const end = forMs === undefined ? {} : { forMs };
      await admin.pause({ ...selectedGroup(call.args), ...end });
      if (group !== undefined) {
        // A group without jobs can be paused, but the command prints a warning because the group
        // name may be a typo.
        const counts = await admin.group(group);
        if (countNames.every((state) => counts[state] === 0))
          await call.context.messages.printLine(
            escapeControl(`warning: group ${JSON.stringify(group)} has no jobs`),
          );
      }
      // An earlier pause may last longer than `--for`, so report the one that is in effect.
      const state = forMs === undefined ? { isPaused: true } : await admin.pauseState(group);
      const isEndless = forMs !== undefined && state.isPaused && !("pausedUntil" in state);
      const text = isEndless ? "stays paused until it is resumed" : formatPause(state);
      const done = `${group === undefined ? "queue" : "group"} ${text}`;
      await printDone(call.context, done, { name: queue, group, ...state });
    }),
});

const resumeCommand = command({
  description: "Resume a paused queue or group.",
  args: { name, group: groupOption("Only this group"), ...clientArgs },
  examples: {
    "rusty-boat client queue resume mail": "",
    "rusty-boat client queue resume hooks --group acme": "",
  },
  run: (call) =>
    withQueue(call, async (admin) => {
      const { name: queue, group } = call.args;
      await admin.resume(selectedGroup(call.args));
      const done = `${group === undefined ? "queue" : "group"} resumed`;
      await printDone(call.context, done, { name: queue, group, isPaused: false });
    }),
});

const schedulesCommand = command({
  description: "List the schedules of a queue, with their next, last and skipped runs.",
  args: { name, ...clientArgs },
  examples: { "rusty-boat client queue schedules mail": "" },
  onlyLists: true,
  run: (call) =>
    withQueue(call, async (admin) => {
      const { output, messages } = call.context;
      const schedules = await admin.schedules();
      if (schedules.length === 0 && output.format === "text")
        return await messages.printLine("no schedules");
      await output.print({
        text: () => formatSchedules(schedules, columnsOf(call.context, output)),
        json: () => ({ ok: true, name: call.args.name, schedules: schedules.map(withUserJson) }),
      });
    }),
});

const noSuchSchedule = ({
  name: queue,
  schedule,
}: Readonly<Record<"name" | "schedule", string>>): OperatorError =>
  new OperatorError({
    code: "no-such-schedule",
    message: `queue ${JSON.stringify(queue)} has no schedule ${JSON.stringify(schedule)}`,
    reason: "it was removed, or no application has called `repeat` with this name",
    suggestions: [{ command: "client queue schedules", args: [queue] }],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

const runSkipped = (
  { name: queue, schedule }: Readonly<Record<"name" | "schedule", string>>,
  reason: string,
): OperatorError =>
  new OperatorError({
    code: "run-skipped",
    message: `schedule ${JSON.stringify(schedule)} was not run`,
    reason,
    suggestions: [
      { purpose: "look for the earlier run", command: "client queue jobs", args: [queue] },
    ],
    exitCode: exitCodes.negative,
    effect: "no job was added",
  });

const runCommand = command({
  description:
    "Run a schedule now. Fails if its `overlap` option forbids that. The next regular run does not move.",
  args: { name, schedule: argument("Name of the schedule"), ...clientArgs },
  examples: { "rusty-boat client queue run mail digest": "" },
  run: (call) =>
    withQueue(call, async (admin) => {
      const { name: queue, schedule } = call.args;
      const run = await admin.runSchedule(schedule).catch(explainFullStore(call, admin));
      if (run.kind === "no-schedule") throw noSuchSchedule(call.args);
      if (run.kind === "skipped") throw runSkipped(call.args, run.reason);
      const fields = { name: queue, schedule, id: run.id, added: true, skipped: false };
      await printDone(call.context, escapeControl(`job ${run.id} added`), fields);
    }),
});

const unscheduleCommand = command({
  description: "Remove a schedule. Jobs that it has already added are kept.",
  args: { name, schedule: argument("Name of the schedule"), ...clientArgs },
  examples: { "rusty-boat client queue unschedule mail digest": "" },
  run: (call) =>
    withQueue(call, async (admin) => {
      const { name: queue, schedule } = call.args;
      if (await admin.removeSchedule(schedule))
        return await printDone(call.context, "schedule removed", { name: queue, schedule });
      throw noSuchSchedule(call.args);
    }),
});

export const jobCommands = {
  show: async () => showCommand,
  jobs: async () => jobsCommand,
  reschedule: async () => rescheduleCommand,
  pause: async () => pauseCommand,
  resume: async () => resumeCommand,
  schedules: async () => schedulesCommand,
  run: async () => runCommand,
  unschedule: async () => unscheduleCommand,
};
