/**
 * Implements `rusty-boat client` without a subcommand. On a terminal, the CLI shows an interactive
 * prompt that keeps going after errors. With piped input, the CLI runs one command per line and
 * stops at the first error. All lines share one connection.
 */

import { resolve } from "node:path";
import { type TargetFlags, targetFlagNames } from "../args/target.ts";
import { usageError } from "../args/usage-errors.ts";
import { command } from "../command.ts";
import { type ClientContext, warnOfNewStores } from "../commands/client/connection.ts";
import {
  clientArgs,
  clientOf,
  stdinOf,
  untilInterrupted,
  withConnection,
} from "../commands/client/context.ts";
import { readText } from "../text-input.ts";
import { LineRunner } from "./line-runner.ts";
import { runScript, splitLines } from "./script.ts";

export const promptCommand = command({
  description: "Run commands line by line. This is what client does if no command is given.",
  args: clientArgs,
  examples: {
    "rusty-boat client": "start a prompt with history, completion and .help",
    "rusty-boat client < commands.txt": "run the commands in a file, stopping at the first error",
    [`echo '(put "color" "blue")' | rusty-boat client`]: "run an s-expression",
  },
  // Each line's own command decides whether a closed pipe is an error.
  onlyLists: true,
  run: (call) =>
    withConnection(call, async ({ connection, context }) => {
      const { stdin, ...client } = clientOf(call);
      warnOfNewStores(connection, context.messages);
      const shared: ClientContext = {
        ...client,
        // All commands at the prompt share one connection, so each command receives a wrapper whose
        // `close` does nothing.
        connect: async (flags) => {
          checkSameCluster(call.args, flags);
          return { ...connection, close: () => undefined };
        },
        members: connection.members,
        stdin: null,
        alwaysEndsWithNewline: true,
      };
      if (context.isStdinTerminal) {
        const { runTerminal } = await import("./terminal.ts");
        return runTerminal({ connection, context, client: shared, dataFolder: call.args.data });
      }
      const lines = untilInterrupted(connection, splitLines(readText(stdinOf(call, "the prompt"))));
      return runScript(new LineRunner(context, shared), lines, context.messages);
    }),
});

/**
 * Throws if a command entered at the prompt selects a different cluster than the prompt itself.
 * Commands inherit the prompt's flags, so the flags differ only if the user overrode them.
 */
function checkSameCluster(prompt: TargetFlags, line: TargetFlags): void {
  const isSame =
    resolve(prompt.data) === resolve(line.data) &&
    targetFlagNames.every((name) => prompt[name] === line[name]);
  if (isSame) return;
  throw usageError({
    code: "other-cluster",
    message: "the flags on this line select a different cluster",
    reason: `the prompt is connected to the cluster in ${prompt.data}`,
    suggestions: [{ purpose: "start another prompt", command: "client" }],
  });
}
