/**
 * Tracks `--timeout` for a command that queries the nodes several times. All of the command's steps
 * share one deadline.
 */
import { Patience } from "../../../connection/patience.ts";
import type { CommandContext } from "../../command.ts";

/** How long a command waits for unresponsive nodes if `--timeout` is not given. */
const defaultSilenceMs = 5000;

export type CommandTimeout = {
  readonly patience: Patience;
  /**
   * How long to wait for nodes that do not respond at all. By default this is shorter than the
   * overall timeout, which allows for slow changes and would take too long to report a wrong
   * address.
   */
  readonly silenceMs: number;
};

export function startTimeout(
  {
    args,
    context,
  }: { readonly args: { readonly timeout: number }; readonly context: CommandContext },
  firstAttemptMs: number,
): CommandTimeout {
  return {
    patience: new Patience({ timeoutMs: args.timeout, firstAttemptMs }),
    silenceMs: context.line.flags.has("timeout") ? args.timeout : defaultSilenceMs,
  };
}
