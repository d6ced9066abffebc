/**
 * Emits the library's warnings. They are process warnings, so the runtime's flags can silence them.
 */
import type { Clock } from "../base/clock.ts";
import { toSafeMessage } from "../base/safe-message.ts";

/** @internal The codes of the warnings. scripts/build/warning-table.ts must describe each one. */
export type WarningCode =
  | "cache-failing"
  | "job-failed"
  | "job-not-added"
  | "lock-not-released"
  | "messages-missed"
  | "mirror-failing"
  | "nested-lock"
  | "other-store"
  | "result-failing"
  | "session-store"
  | "socket-io-error"
  | "store-replaced"
  | "subscription-error"
  | "transact-conflicts"
  | "watch-unserved"
  | "worker-error"
  | "write-unfinished";

/** @internal The code of an error that is emitted as a warning. The manual lists it as an error. */
export type ForwardedErrorCode = string & { readonly isErrorCode: true };

/**
 * @internal Emits a process warning, or logs to the console if the runtime has no process
 * warnings. `more` is printed below the message.
 */
export function warn(code: WarningCode | ForwardedErrorCode, message: string, more?: string): void {
  const text = toSafeMessage(message);
  const detail = more && toSafeMessage(more);
  // The Edge runtime of Next.js defines `emitWarning` as a function that throws.
  const emitWarning = "EdgeRuntime" in globalThis ? undefined : globalThis.process?.emitWarning;
  if (emitWarning === undefined) console.warn(`rusty-boat: ${text}`, detail ?? "");
  else emitWarning(text, { type: "RustyBoatWarning", code, ...(detail ? { detail } : {}) });
}

const printed = new Set<string>();
const printedMax = 1000;

/**
 * @internal Emits a warning unless the same text has been emitted before. Use this function for
 * programming mistakes, which would otherwise trigger the same warning on every call. If the text
 * varies between those calls, pass a `topic` to compare instead.
 */
export function warnOnce(code: WarningCode, text: string, topic: string = text): void {
  if (printed.has(topic) || printed.size >= printedMax) return;
  printed.add(topic);
  warn(code, text);
}

const burst = { warnings: 10, ms: 60_000 };

/**
 * @internal Returns a rate-limited `warn` that emits at most ten warnings per code per minute.
 * `elsewhere` tells the user where the suppressed ones can still be seen.
 */
export function limitedWarnings(
  clock: Pick<Clock, "now">,
  elsewhere: string = "`onError` receives all of them",
): typeof warn {
  const bursts = new Map<string, { readonly since: number; count: number }>();
  return (code, text, detail) => {
    const last = bursts.get(code);
    const isOver = last === undefined || clock.now() >= last.since + burst.ms;
    const current = isOver ? { since: clock.now(), count: 0 } : last;
    bursts.set(code, current);
    current.count += 1;
    const skipped = isOver ? (last?.count ?? 0) - burst.warnings : 0;
    let note = skipped > 0 ? ` (${skipped} similar warnings were suppressed)` : "";
    if (current.count === burst.warnings)
      note = ` (similar warnings are suppressed for a minute; ${elsewhere})`;
    if (current.count <= burst.warnings) warn(code, text + note, detail);
  };
}
