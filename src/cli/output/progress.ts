/** Reports the progress of long-running work on stderr, if stderr is a terminal. */
import { formatBytes } from "../../base/byte-size.ts";
import type { Messages } from "./output.ts";

const intervalMs = 2000;

export const formatShare = (bytes: number, totalBytes: number): string =>
  `${formatBytes(bytes)} of ${formatBytes(totalBytes)}`;

/**
 * Returns a function that prints a progress line at most once every two seconds. Work that finishes
 * sooner prints nothing.
 */
export function createProgress(
  messages: Messages,
  now: () => number = () => performance.now(),
): (line: () => string) => void {
  let printedAt = now();
  return (line) => {
    if (!messages.isTerminal || now() - printedAt < intervalMs) return;
    printedAt = now();
    void messages.printLine(line());
  };
}
