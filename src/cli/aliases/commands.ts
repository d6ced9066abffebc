/**
 * Commands from earlier releases, and variants of current commands that accept the flags from those
 * releases. See table.ts.
 */
import { joinOptions } from "../../base/command-line.ts";
import { exitCodes, OperatorError } from "../../base/error.ts";
import { hasResponse, queryCluster, queryPatiently } from "../../connection/node-client.ts";
import { countIn, duration, flag, option } from "../args/flag-values.ts";
import { resolveTarget, type TargetFlags, targetArgs } from "../args/target.ts";
import { type Command, command } from "../command.ts";
import { checkImport, importArgs, runImport } from "../commands/client/import.ts";
import type { CommandTimeout } from "../commands/cluster/command-timeout.ts";
import { replyTimeoutArg } from "../commands/cluster/command-timeout.ts";
import {
  addCommand,
  memberArgs,
  replaceCommand,
  startChange,
} from "../commands/cluster/members.ts";
import { pluralize } from "../output/format-values.ts";
import { formatResult } from "../output/output.ts";
import { statusResult } from "../output/status-table.ts";
import { pollUntilSignal } from "../signals.ts";

export const partialImportCommand = command({
  description: "Validate an export, or import part of it.",
  args: {
    ...importArgs,
    skip: option("Resume after this line", countIn({ min: 0, max: 2 ** 40 })),
    check: flag("Read the whole file without writing anything"),
  },
  examples: {},
  async run(call) {
    const { file, skip = 0, check } = call.args;
    if (check !== true) return runImport(call, skip);
    const { keys, lines } = await checkImport(call, skip);
    const name = file === "-" ? "standard input" : file;
    await call.context.output.print({
      text: () => `valid  ${name}: ${pluralize(keys, "key")} in ${pluralize(lines, "line")}`,
      json: () => ({ ok: true, keys, lines }),
    });
  },
});

export const watchStatusCommand = command({
  description: "Print the status whenever it changes, until Ctrl-C.",
  args: {
    ...targetArgs,
    timeout: replyTimeoutArg,
    every: option("Delay between queries", duration, { default: "1s" }),
  },
  examples: {},
  async run({ args, context: { output } }) {
    const isRedrawn = output.isTerminal && output.format === "text";
    let printed = "";
    await pollUntilSignal(args.every, async () => {
      // The target is resolved on every poll because the supervisor rewrites cluster.json when the
      // membership changes.
      const target = await resolveTarget(args);
      const status = await queryCluster(target, args.timeout);
      const result = statusResult({ status, clusterId: target.clusterId, colors: output.colors });
      const text = formatResult(result, output.format);
      if (text === printed) return;
      if (isRedrawn && printed !== "")
        await output.write(`\u001b[${printed.split("\n").length}A\u001b[J`);
      printed = text;
      await output.print(result);
      await output.flush();
    });
  },
});

/**
 * Returns a variant of the `original` command that also accepts the cluster selection flags, such
 * as `--nodes`. A supervisor can start nodes only in its own cluster, so the flags cannot actually
 * select another cluster. The variant just checks that the flags refer to the supervisor's cluster
 * before running `original`.
 */
const withTargetFlags = (original: Command): Command =>
  command({
    description: original.description,
    examples: original.examples,
    args: { ...original.args, ...memberArgs },
    async run({ args, context }) {
      await checkIsLocalCluster(args, startChange({ args, context }));
      return original.start!(context);
    },
  });

export const targetedAddCommand = withTargetFlags(addCommand);
export const targetedReplaceCommand = withTargetFlags(replaceCommand);

async function checkIsLocalCluster(
  flags: TargetFlags,
  { patience, silenceMs }: CommandTimeout,
): Promise<void> {
  const local = await resolveTarget({ data: flags.data });
  // If there is no supervisor, leave it to the wrapped command to report the error.
  if (!local.isLocalCluster) return;
  // An empty environment is passed because `cluster add` and `cluster replace` must ignore
  // environment variables, which may select a different cluster.
  const target = await resolveTarget(flags, {});
  const { clusterId } = local;
  if (target.clusterId === 0 || target.clusterId === clusterId) {
    const step = patience.limitedTo(silenceMs);
    if (hasResponse(await queryPatiently({ ...target, clusterId }, step, hasResponse))) return;
  }
  throw new OperatorError({
    code: "no-cluster",
    message: `no node of the cluster in ${flags.data} responds with these flags`,
    reason: "a node can only be started for the cluster in the data folder",
    suggestions: [
      "omit --nodes, --cluster-id and --secret-file",
      {
        purpose: "for another cluster, run on the new machine",
        command: "node",
        options: joinOptions(null),
      },
    ],
    exitCode: exitCodes.unreachable,
    effect: "nothing was done",
  });
}
