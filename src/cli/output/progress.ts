/** The progress of long work, on stderr if that is a terminal. */
import type { Messages } from "./output.ts";

const intervalMs = 2000;

/** `1.5 MiB`, `312 B`. */
export function formatBytes(bytes: number): string {
  const power = [3, 2, 1].find((one) => bytes >= 1024 ** one);
  if (power === undefined) return `${bytes} B`;
  return `${(bytes / 1024 ** power).toFixed(1)} ${["KiB", "MiB", "GiB"][power - 1]}`;
}

export const formatShare = (bytes: number, totalBytes: number): string =>
  `${formatBytes(bytes)} of ${formatBytes(totalBytes)}`;

/** Returns a function that prints a line, at most every two seconds. Short work prints none. */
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
