/** Asks the user at the terminal for confirmation before a step that cannot be undone. */
import { createInterface } from "node:readline";
import { exitCodes, OperatorError } from "../base/error.ts";
import { flag } from "./args/flag-values.ts";
import type { CommandContext } from "./command.ts";
import { escapeControl } from "./output/format-values.ts";
import { Interrupted, recordInterrupt } from "./signals.ts";

export const canAsk = (context: CommandContext): boolean =>
  context.isStdinTerminal && context.messages.isTerminal;

/**
 * Asks a yes/no question on the terminal. Any answer other than "y" or "yes" means no, including
 * Ctrl-D. Ctrl-C throws `Interrupted`.
 */
export async function confirm(question: string, ask = askOnTerminal): Promise<boolean> {
  return /^y(es)?$/i.test((await ask(`${question} [y/N] `)).trim());
}

async function askOnTerminal(question: string): Promise<string> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  try {
    return await new Promise<string>((resolve, reject) => {
      terminal.on("SIGINT", () => {
        recordInterrupt("keystroke");
        reject(new Interrupted("SIGINT"));
      });
      terminal.on("close", () => resolve(""));
      terminal.question(question, resolve);
    });
  } finally {
    terminal.close();
  }
}

export const yesArg = flag("Delete without asking for confirmation");

/**
 * Asks the user to confirm a deletion. Throws if the user declines or if there is no terminal.
 * `what` describes the items to delete, and is inserted into the question "Delete …?".
 */
export async function askToDelete(
  context: CommandContext,
  what: string,
  advice = "run the command again with --yes",
): Promise<void> {
  const question = escapeControl(`Delete ${what}?`);
  if (canAsk(context) && (await confirm(question, context.client?.ask))) return;
  throw new OperatorError({
    code: "not-confirmed",
    message: `the command would delete ${what}`,
    reason: canAsk(context)
      ? "the deletion was not confirmed"
      : "there is no terminal to ask for confirmation",
    suggestions: [advice],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });
}
