/** `client queue retry --value`: corrects a failed job's data and retries the job. */
import { exitCodes, OperatorError } from "../../../../base/error.ts";
import { option, revisionType } from "../../../args/flag-values.ts";
import { usageError } from "../../../args/usage-errors.ts";
import { explainUnchanged } from "./job-commands.ts";
import { dataType, explainFullStore, printDone, withQueue } from "./queue-calls.ts";

export const correctionArgs = {
  value: option("Replace the data of a single job with this JSON", dataType),
  "if-revision": option(
    "With --value, fail unless the job still has the revision that `show` printed",
    { ...revisionType, expected: "a revision, as printed by `client queue show NAME JOB`" },
  ),
};

type RetryCall = Parameters<typeof withQueue>[0] & {
  readonly args: {
    readonly job?: string | undefined;
    readonly value?: string | undefined;
    readonly "if-revision"?: number | undefined;
  };
};

type Correction = { readonly id: string; readonly text: string };

/** Returns the correction that the flags ask for, or null for a plain retry. */
export function correctionOf({ args }: RetryCall): Correction | null {
  const { name: queue, job: id, value: text } = args;
  const suggestions = [
    { command: "client queue retry", args: [queue, id ?? "JOB"], options: { value: "JSON" } },
  ];
  // With `--nodes`, the folder is not needed, so the job would run again with its old data.
  if (/^\s*[{[]/.test(args.data) && dataType.parse(args.data) !== null)
    throw usageError({
      code: "bad-value",
      message: "--data is the cluster's folder, not the job's data",
      reason: "it was given JSON",
      suggestions: ["pass the job's data with --value"],
    });
  if (text === undefined && args["if-revision"] === undefined) return null;
  if (text !== undefined && id !== undefined) return { id, text };
  throw usageError({
    code: "conflicting-flags",
    message: text === undefined ? "--if-revision needs --value" : "--value needs a job id",
    reason: "the flag is for correcting the data of a single job",
    suggestions,
  });
}

export const correctJob = (call: RetryCall, { id, text }: Correction): Promise<void> =>
  withQueue(call, async (admin) => {
    const { name: queue, "if-revision": seen } = call.args;
    const job = await admin.storedJob(id);
    if (job?.place !== "failed") throw await explainUnchanged(admin, { id, states: ["failed"] });
    const revision = seen ?? job.entry.revision;
    const isRetried =
      revision === job.entry.revision &&
      (await admin.retryWithData(job, text).catch(explainFullStore(call, admin)));
    if (!isRetried)
      throw new OperatorError({
        code: "conflict",
        message: `job ${JSON.stringify(id)} has changed`,
        reason: `it does not have revision ${revision}`,
        suggestions: [{ command: "client queue show", args: [queue, id] }],
        exitCode: exitCodes.negative,
        effect: "nothing was written",
      });
    await printDone(call.context, "1 job retried with the new data", { name: queue, id, count: 1 });
  });
