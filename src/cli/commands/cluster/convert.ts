/**
 * `cluster convert`: converts data written by the first release. It is needed only for nodes that
 * are not started by `cluster up`.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { type ExitCode, exitCodes, OperatorError } from "../../../base/error.ts";
import { convertAllFiles } from "../../../node/convert-files.ts";
import { listFolder } from "../../../platform/disk.ts";
import { type ConversionResult, isCopy } from "../../../upgrade/convert.ts";
import { nodesInFolder } from "../../../upgrade/detect-format.ts";
import { formatNodes } from "../../../upgrade/errors.ts";
import { convertedStateName } from "../../../upgrade/format1-files.ts";
import { command } from "../../command.ts";
import { pluralize } from "../../output/format-values.ts";

export const convertCommand = command({
  description:
    "Convert data from format 1 while all nodes are stopped. `cluster up` does this automatically. Exit 1 if a journal cannot be converted.",
  args: {},
  examples: {
    "rusty-boat cluster convert --data /var/lib/rusty-boat":
      "the folder must contain the node* files of all nodes, or copies of them",
  },
  async run({ args: { data }, context }) {
    if (nodesInFolder(listFolder(data)).length === 0) throw noLogError(data);
    const result = await convertAllFiles(data, (text) => void context.messages.printLine(text));
    const { converted = [], skipped = [], remaining = [], state = null } = result ?? {};
    const isComplete = skipped.every(isCopy);
    await context.output.print({
      text: () =>
        result === null
          ? `nothing to convert: no journal in ${data} is in format 1`
          : formatResult(data, result).join("\n"),
      json: () => ({
        ok: isComplete,
        data,
        converted,
        skipped: skipped.map(({ node, problem }) => ({ node, code: problem.details.code })),
        remaining,
        file: remaining.length === 0 ? null : join(data, convertedStateName),
        state,
      }),
    });
    return isComplete ? exitCodes.ok : exitCodes.negative;
  },
});

function formatResult(folder: string, result: ConversionResult): readonly string[] {
  const { converted, skipped, remaining, state } = result;
  const lines: string[] = [];
  if (state !== null) {
    const counts = `${pluralize(state.keys, "key")}, ${pluralize(state.leases, "lease")}`;
    lines.push(`cluster state: ${counts}, revision ${state.last.index}`);
  }
  if (converted.length > 0) lines.push(`converted: ${formatNodes(converted)}`);
  const copies = skipped.filter(isCopy).map(({ node }) => node);
  if (copies.length > 0)
    lines.push(`read but not converted, because they are copies: ${formatNodes(copies)}`);
  for (const { node, problem } of skipped.filter((journal) => !isCopy(journal)))
    lines.push(`not converted: node${node}: ${problem.details.reason}`);
  lines.push(
    remaining.length === 0
      ? "next: start the nodes as before"
      : `next: copy ${join(folder, convertedStateName)} into the data folder of ${formatNodes(remaining)}, then start all nodes as before`,
  );
  return lines;
}

/**
 * Returns the exit code to use when no log was found in a data folder. If the folder itself does
 * not exist, this counts as an environment error, like any other missing file.
 */
export const exitCodeWithoutLog = (folder: string): ExitCode =>
  existsSync(folder) ? exitCodes.negative : exitCodes.environment;

const noLogError = (folder: string): OperatorError =>
  new OperatorError({
    code: "no-readable-log",
    message: `cannot convert ${folder}`,
    reason: "the folder contains no logs",
    suggestions: ["select the folder that contains the nodes' data: --data FOLDER"],
    exitCode: exitCodeWithoutLog(folder),
    effect: "nothing was changed",
  });
