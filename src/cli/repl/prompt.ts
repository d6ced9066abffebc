/**
 * `rusty-boat client` without a command. On a terminal, it shows a prompt, which continues after
 * errors. From a pipe, it runs one command per line and stops at the first error. All lines share one
 * connection.
 */

import { resolve } from "node:path";
import { exitCodes } from "../../base/error.ts";
import { type TargetFlags, targetFlagNames } from "../args/target.ts";
import { usageError } from "../args/usage-errors.ts";
import { type CommandContext, type CommandExit, command } from "../command.ts";
import type { ClientContext } from "../commands/client/connection.ts";
import {
  clientArgs,
  clientOf,
  stdinOf,
  untilInterrupted,
  withConnection,
} from "../commands/client/context.ts";
import { LineRunner } from "./line-runner.ts";
import { invalidLineError, splitLines } from "./parse-line.ts";

export const promptCommand = command({
  description: "Run commands line by line. This is the default command of client.",
  args: clientArgs,
  examples: {
    "rusty-boat client": "start a prompt with history, completion and .help",
    "rusty-boat client < commands.txt": "run the commands of a file; stop at the first error",
    [`echo '(put "color" "blue")' | rusty-boat client`]: "run an s-expression",
  },
  run: (call) =>
    withConnection(call, async ({ connection, context }) => {
      const { stdin, ...client } = clientOf(call);
      const shared: ClientContext = {
        ...client,
        // The lines share the connection, so a line must not close it.
        connect: async (flags) => {
          checkSameCluster(call.args, flags);
          return { ...connection, close: () => undefined };
        },
        stdin: null,
        alwaysEndsWithNewline: true,
      };
      if (context.isStdinTerminal) {
        const { runTerminal } = await import("./terminal.ts");
        return runTerminal({ connection, context, client: shared, dataFolder: call.args.data });
      }
      const lines = untilInterrupted(connection, splitLines(stdinOf(call, "the prompt")));
      return runScript(new LineRunner(context, shared), lines, context);
    }),
});

/** The flags of the prompt apply to its lines. Other flags would select another cluster. */
function checkSameCluster(prompt: TargetFlags, line: TargetFlags): void {
  const isSame =
    resolve(prompt.data) === resolve(line.data) &&
    targetFlagNames.every((name) => prompt[name] === line[name]);
  if (isSame) return;
  throw usageError({
    code: "other-cluster",
    message: "the flags of this line select another cluster",
    reason: `the prompt is connected to the cluster in ${prompt.data}`,
    suggestions: [{ purpose: "start another prompt", command: "client" }],
  });
}

/** Runs the lines of a pipe. Stops at the first error and returns its exit code. */
async function runScript(
  commands: LineRunner,
  lines: AsyncIterable<string>,
  { output }: CommandContext,
): Promise<CommandExit> {
  let unfinished = "";
  for await (const line of lines) {
    const text = unfinished + line;
    const result = await commands.run(text);
    // The writer of the pipe may wait for this output before it sends the next line.
    await output.flush();
    if (result.kind === "exit") return exitCodes.ok;
    if (result.kind === "unfinished") unfinished = `${text}\n`;
    else if (result.exit !== exitCodes.ok) return result.exit;
    else unfinished = "";
  }
  if (unfinished === "") return exitCodes.ok;
  throw invalidLineError("the input ends within a command");
}
