/** Sends a request for the library, the commands, backups and the web UI, and checks its reply. */
import type { Operation, Reply } from "../operations/command.ts";
import { isResultOf, type ResultOf } from "../operations/results.ts";

/**
 * Sends an operation and returns its result. Any other reply goes to `onDeclined`, which throws the
 * caller's kind of error, or returns a substitute.
 */
export async function requestResult<Sent extends Operation, Substitute = never>(
  send: (operation: Sent) => Promise<Reply>,
  operation: Sent,
  onDeclined: (reply: Reply) => Substitute,
): Promise<ResultOf<Sent> | Substitute> {
  const reply = await send(operation);
  return isResultOf(operation, reply) ? (reply as ResultOf<Sent>) : onDeclined(reply);
}
