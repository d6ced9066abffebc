/** `client queue`, with `ls` and the commands for failed jobs, by the code of the library (library/recipes/queue/). */
import { exitCodes, OperatorError } from "../../../../base/error.ts";
import { keysOfQueue } from "../../../../library/recipes/queue/jobs.ts";
import {
  type FailedJob,
  failedJobs,
  queueNames,
  resolveFailed,
  summarizeQueue,
} from "../../../../library/recipes/queue/queue-admin.ts";
import { labelOfQueue } from "../../../../library/recipes/queue/queue-texts.ts";
import { countIn, flag, option, optionalArgument, text } from "../../../args/flag-values.ts";
import { usageError } from "../../../args/usage-errors.ts";
import { command, group } from "../../../command.ts";
import { escapeControl, pluralize, shellQuote, shorten } from "../../../output/format-values.ts";
import { columnsOf, wrapLine } from "../../../output/layout.ts";
import { createProgress } from "../../../output/progress.ts";
import { clientArgs } from "../context.ts";
import { addCommand } from "./add-command.ts";
import { withUserJson } from "./format-jobs.ts";
import { jobCommands } from "./job-commands.ts";
import { name, printDone, warnIfMissing, withKeyCalls } from "./queue-calls.ts";

const countNames = ["waiting", "delayed", "running", "failed"] as const;
/** Queues that are counted at the same time. */
const partQueuesMax = 50;

const listCommand = command({
  description: "List the queues with their numbers of jobs, and why waiting jobs do not start.",
  args: { prefix: optionalArgument("Only queues whose names begin with it"), ...clientArgs },
  examples: { "rusty-boat client queue ls": "", "rusty-boat client queue ls billing/ --json": "" },
  run: (call) =>
    withKeyCalls(call, async (boat, reads) => {
      const { output, messages } = call.context;
      const names = await queueNames(boat, call.args.prefix ?? "", {});
      await reads.warnIfPartial();
      const count = async (name: string) => {
        const calls = { root: boat, unixMs: Date.now };
        const summary = await summarizeQueue(calls, keysOfQueue(name), {});
        const { waiting, delayed, running, failed, limits, blockedBy } = summary;
        const isPaused = summary.isPaused || undefined;
        const fields = { name, waiting, delayed, running, failed, isPaused, limits, blockedBy };
        return { fields, label: labelOfQueue(summary) };
      };
      const queues: Awaited<ReturnType<typeof count>>[] = [];
      for (let at = 0; at < names.length; at += partQueuesMax)
        queues.push(...(await Promise.all(names.slice(at, at + partQueuesMax).map(count))));
      if (queues.length === 0 && output.format === "text")
        return await messages.printLine("no queues");
      const line = (counts: readonly (string | number)[], name: string): string =>
        `${counts.map((cell) => `${cell}`.padStart(8)).join(" ")}  ${escapeControl(name)}`;
      const rows = queues.map(({ fields, label }) =>
        line(
          countNames.map((state) => fields[state]),
          label === undefined ? fields.name : `${fields.name}  (${label})`,
        ),
      );
      await output.print({
        text: () => [output.colors.dim(line(countNames, "queue")), ...rows].join("\n"),
        json: () => ({
          ok: true,
          queues: queues.map(({ fields }) => fields),
          partial: reads.partial,
        }),
      });
    }),
});

const formatJob = ({ id, attempts, error, data }: FailedJob): string =>
  [
    id,
    pluralize(attempts, "attempt"),
    shorten(error, 200),
    shorten(JSON.stringify(data ?? null), 80),
  ]
    .map(escapeControl)
    .join("  ");

const failedCommand = command({
  description: "List the jobs of a queue that have no attempt left, ordered by id.",
  args: {
    name,
    limit: option("Maximum number of jobs", countIn({ min: 1, max: 1_000_000, example: 1000 }), {
      default: "100",
    }),
    after: option("Begin after the job with this id", text("id")),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client queue failed mail": "",
    "rusty-boat client queue failed mail --json": "with the whole data",
  },
  run: (call) =>
    withKeyCalls(call, async (boat) => {
      const { output, messages } = call.context;
      const { name: queue, limit, after } = call.args;
      const options = { limit: limit + 1, ...(after === undefined ? {} : { after }) };
      const jobs = await failedJobs(boat, keysOfQueue(queue), options);
      const more = jobs.splice(limit).length > 0;
      const missing = jobs.length > 0 ? {} : await warnIfMissing(call.context, boat, queue);
      if (jobs.length === 0 && output.format === "text")
        return "exists" in missing ? undefined : await messages.printLine("no failed jobs");
      await output.print({
        text: () =>
          jobs.map((job) => wrapLine(formatJob(job), columnsOf(call.context, output))).join("\n"),
        json: () => ({ ok: true, name: queue, jobs: jobs.map(withUserJson), more, ...missing }),
      });
      if (more && output.format === "text")
        await messages.printLine(
          `there are more jobs; continue with --after ${escapeControl(shellQuote(jobs.at(-1)!.id))}`,
        );
    }),
});

const resolveCommand = (verb: "retry" | "discard", done: string, description: string) =>
  command({
    description,
    args: {
      name,
      job: optionalArgument("Id of the job"),
      all: flag("All failed jobs of the queue"),
      ...clientArgs,
    },
    examples: {
      [`rusty-boat client queue ${verb} mail welcome/7`]: "",
      [`rusty-boat client queue ${verb} mail --all`]: "",
    },
    run(call) {
      const { messages, line } = call.context;
      const { name: queue, job: id = null } = call.args;
      const failedSuggestion = { command: "client queue failed", args: [queue], flags: [] };
      // A variable of the environment must not select all jobs.
      if ((call.args.all === true && line.commandLineFlags.has("all")) === (id !== null))
        throw usageError({
          code: id === null ? "missing-argument" : "conflicting-flags",
          message: `${verb} needs either the id of a job or --all`,
          reason: id === null ? "neither is given" : "both are given",
          suggestions: [failedSuggestion],
        });
      return withKeyCalls(call, async (boat) => {
        const progress = createProgress(messages);
        let jobs = 0;
        const onProgress = (count: number): void => {
          jobs = count;
          progress(() => `${pluralize(count, "job")} ${done}`);
        };
        try {
          jobs = await resolveFailed(boat, keysOfQueue(queue), { call: verb, id }, { onProgress });
        } catch (error) {
          if (jobs > 0)
            await messages.printLine(
              `${pluralize(jobs, "job")} ${done} before this error; the same command does the rest`,
            );
          throw error;
        }
        const missing = jobs > 0 ? {} : await warnIfMissing(call.context, boat, queue);
        if (id !== null && jobs === 0)
          throw new OperatorError({
            code: "no-such-job",
            message: `queue ${JSON.stringify(queue)} has no failed job ${JSON.stringify(id)}`,
            reason: "the job does not exist, or has attempts left",
            suggestions: [failedSuggestion],
            exitCode: exitCodes.negative,
            effect: "nothing was written",
          });
        const fields = { name: queue, count: jobs, ...missing };
        await printDone(call.context, `${pluralize(jobs, "job")} ${done}`, fields);
      });
    },
  });

export const queueGroup = group({
  description: "Show the job queues of the library and their jobs; add, pause, cancel and retry.",
  examples: {
    "rusty-boat client queue": "list the queues with their numbers of jobs",
    "rusty-boat client queue show mail welcome/7": "show a job with its data and errors",
    "rusty-boat client queue failed mail": "list the failed jobs of the queue mail",
    "rusty-boat client queue retry mail --all": "run them again",
    "rusty-boat client queue discard mail welcome/7": "delete one of them",
  },
  defaultCommand: "ls",
  commands: {
    ls: async () => listCommand,
    add: async () => addCommand,
    ...jobCommands,
    failed: async () => failedCommand,
    retry: async () =>
      resolveCommand(
        "retry",
        "retried",
        "Put failed jobs at the end of their queue, with all their attempts.",
      ),
    discard: async () => resolveCommand("discard", "discarded", "Delete failed jobs."),
  },
  args: clientArgs,
});
