/**
 * Keeps retries from saturating a slow link. If a reply is late or lost, the client sends its write
 * again. Replicating that write once more would delay further replies, and cause further retries.
 */
import { isSettled } from "../machine/sessions.ts";
import { encodeCommand } from "../operations/encoding.ts";
import { viewRequestId } from "../operations/plain-put.ts";
import type { Store } from "./store.ts";

/** A command of this size fits into one datagram, so a lookup for each would save little. */
const smallBytesMax = 1100;

/**
 * Replaces a large request that can no longer be executed by a no-op with the same request ID. The
 * no-op gets the same reply, and `apply` still checks that the sender owns the session.
 */
export function shortenRetry({ sessions }: Store, command: Uint8Array): Uint8Array {
  const id = command.length > smallBytesMax ? viewRequestId(command) : null;
  if (id === null || !isSettled(sessions, id)) return command;
  return encodeCommand({ kind: "request", ...id, acknowledged: 1, operation: { kind: "noop" } });
}
