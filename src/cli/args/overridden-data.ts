/** Warns if an environment variable sends a command to another cluster than its `--data` names. */
import { resolve } from "node:path";
import { formatUnsetting } from "../../base/command-line.ts";
import { dataFlag } from "../../base/data-flag.ts";
import { parseDuration } from "../../base/duration.ts";
import { OperatorError } from "../../base/error.ts";
import { hasResponse, queryPatiently } from "../../connection/node-client.ts";
import { Patience } from "../../connection/patience.ts";
import { readClusterFile } from "../../devcluster/cluster-file.ts";
import { readJournalCluster } from "../../platform/journal-cluster.ts";
import { findSecretFile } from "../../platform/secret-file.ts";
import type { CommandContext } from "../command.ts";
import { addressVariablesIn, resolveTarget, targetArgs } from "./target.ts";

/** How long the check waits for a node's response, unless `--timeout` is shorter. */
const wait = { firstAttemptMs: 300, msMax: 5000 } as const;

/** Call this before a command that has `--data` on its command line, if such a variable is set. */
export async function warnIfDataIsOverridden(context: CommandContext): Promise<void> {
  const { command, commandLineFlags, parsed } = context.line;
  // At the prompt, the cluster has been chosen already.
  if (context.client !== undefined || command.args["nodes"] !== targetArgs.nodes) return;
  if (commandLineFlags.has("nodes")) return;
  const variables = addressVariablesIn(context.environment);
  const mismatch = await findMismatch(context).catch((error: unknown) => {
    // The command reports invalid flags and unreadable files itself.
    if (error instanceof OperatorError) return null;
    throw error;
  });
  if (mismatch === null) return;
  await context.messages.printLine(
    `warning: this command uses the nodes in ${variables[0]} instead of ${dataFlag(parsed.data)}, and ${mismatch}\n` +
      `  to use the folder, put \`${formatUnsetting(variables)}\` before the command; to use those nodes, pass them as --nodes`,
  );
}

async function findMismatch({ line, environment }: CommandContext): Promise<string | null> {
  const data = resolve(line.parsed.data);
  const clusterId = readClusterFile(data)?.clusterId ?? readJournalCluster(data);
  // A folder without a cluster may be meant to supply only the secret.
  if (clusterId === null)
    return findSecretFile(data) === null ? "that folder contains no cluster" : null;
  const { flags } = line;
  const target = await resolveTarget(
    { data, nodes: flags.get("nodes"), "secret-file": flags.get("secret-file") },
    environment,
  );
  const timeoutMs = Math.min(parseDuration(`${line.parsed["timeout"]}`) ?? wait.msMax, wait.msMax);
  const patience = new Patience({ timeoutMs, firstAttemptMs: wait.firstAttemptMs });
  const status = await queryPatiently({ ...target, clusterId }, patience, hasResponse);
  return hasResponse(status) ? null : "no node of that folder's cluster responds there";
}
