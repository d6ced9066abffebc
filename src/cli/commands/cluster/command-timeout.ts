/** The `--timeout` of a command that queries the nodes several times. All its steps share it. */
import { Patience } from "../../../connection/patience.ts";
import type { CommandContext } from "../../command.ts";

/** Without `--timeout`, a command waits this long for nodes that do not respond at all. */
const defaultSilenceMs = 5000;

export type CommandTimeout = {
  readonly patience: Patience;
  /** How long to wait for silent nodes. The default timeout is meant for slow changes, not for a wrong address. */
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
