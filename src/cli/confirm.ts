/** Asks the user at the terminal for confirmation before a step that cannot be undone. */
import { createInterface } from "node:readline";
import type { CommandContext } from "./command.ts";

export const canAsk = (context: CommandContext): boolean =>
  context.isStdinTerminal && context.messages.isTerminal;

/**
 * Asks a yes/no question on the terminal. Any answer other than "y" or "yes" means no, including
 * Ctrl-C and Ctrl-D.
 */
export async function confirm(question: string): Promise<boolean> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  const answer = await new Promise<string>((resolve) => {
    terminal.on("close", () => resolve(""));
    terminal.question(`${question} [y/N] `, resolve);
  });
  terminal.close();
  return /^y(es)?$/i.test(answer.trim());
}
