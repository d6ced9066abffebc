/** `cluster logs`: prints the log files of the nodes. Works even if no node is running. */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import { readClusterFile } from "../../../devcluster/cluster-file.ts";
import {
  type LogLines,
  lastLines,
  nodeLogPath,
  readNewLines,
} from "../../../devcluster/node-process.ts";
import { unknownNodeError } from "../../../devcluster/supervisor.ts";
import { countIn, flag, nodeName, option, optionalArgument } from "../../args/flag-values.ts";
import { command } from "../../command.ts";
import { escapeControl } from "../../output/format-values.ts";
import { pollUntilSignal } from "../../signals.ts";

const linesMax = 1_000_000;
const pollMs = 100;

export const logsCommand = command({
  description: "Print the nodes' logs.",
  args: {
    node: optionalArgument("Node id (default: all nodes)", nodeName),
    follow: flag("Print new lines until interrupted", { alias: "f" }),
    lines: option("Maximum number of lines per node", countIn({ min: 0, max: linesMax }), {
      default: "100",
    }),
  },
  examples: {
    "rusty-boat cluster logs": "the last lines of every node",
    "rusty-boat cluster logs 3 -f": "follow node3's log",
  },
  onlyLists: true,
  async run({ args, context }) {
    const dataFolder = resolve(args.data);
    const nodes = selectNodes(dataFolder, args.node ?? null);
    const { output } = context;
    const readers = nodes.map((node) => ({ node, path: nodeLogPath(dataFolder, node), offset: 0 }));
    const print = async (reader: (typeof readers)[number], { lines, offset }: LogLines) => {
      reader.offset = offset;
      const prefix = readers.length > 1 ? `${output.colors.cyan(`node${reader.node}`)} | ` : "";
      for (const line of lines) {
        await output.print({
          text: () => `${prefix}${escapeControl(line) || " "}`,
          json: () => ({ node: reader.node, line }),
        });
      }
    };
    for (const reader of readers) await print(reader, lastLines(reader.path, args.lines));
    if (args.follow !== true) return;
    await pollUntilSignal(pollMs, async () => {
      for (const reader of readers) await print(reader, readNewLines(reader.path, reader.offset));
      await output.flush();
    });
  },
});

function selectNodes(dataFolder: string, selected: NodeId | null): readonly NodeId[] {
  // A removed node is not listed in cluster.json, but its log file still exists.
  if (selected !== null && existsSync(nodeLogPath(dataFolder, selected))) return [selected];
  const file = readClusterFile(dataFolder);
  if (file !== null) {
    const nodes = file.nodes.map((node) => node.id);
    if (selected === null) return nodes;
    if (nodes.includes(selected)) return [selected];
    throw unknownNodeError(selected, nodes);
  }
  throw new OperatorError({
    code: "no-cluster",
    message: `there are no logs in ${dataFolder}`,
    reason: "the folder does not contain a cluster.json",
    suggestions: [{ command: "cluster up" }, "select another data folder: --data FOLDER"],
    exitCode: exitCodes.unreachable,
  });
}
