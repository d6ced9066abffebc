/**
 * Log of a node: lines on stderr with a timestamp. Losing lines must never stop a node, so lines are dropped while
 * stderr cannot be written: its reader has exited or is too slow, or the disk is full.
 */
import { createConsola, LogLevels } from "consola/basic";
import { hideKeys, toSafeMessage } from "../base/safe-message.ts";
import type { LogLevel } from "./config.ts";

export type Logger = {
  /** Writes text without a time, on every log level. It may have colours, so the caller escapes it. */
  readonly print: (text: string) => void;
  readonly info: (message: string) => void;
  readonly warn: (message: string) => void;
};

export function createLogger(level: LogLevel): Logger {
  const stream = { write: createStderrWriter() } as unknown as NodeJS.WriteStream;
  const consola = createConsola({
    level: LogLevels[level],
    stdout: stream,
    stderr: stream,
    // Do not merge equal lines: their number matters.
    throttleMin: Number.MAX_SAFE_INTEGER,
    formatOptions: { date: true },
  });
  const withTime = (message: string): string =>
    `${new Date().toISOString()} ${toSafeMessage(message)}`;
  return {
    print: (text) => stream.write(`${hideKeys(text)}\n`),
    info: (message) => consola.info(withTime(message)),
    warn: (message) => consola.warn(withTime(message)),
  };
}

/** Never throws or blocks. Drops text until the previous write is completed, so that a slow reader costs no memory. */
function createStderrWriter(): (text: string) => void {
  let isBlocked = false;
  const unblock = (): void => {
    isBlocked = false;
  };
  process.stderr.on("drain", unblock);
  // After an error, the next line is tried again: a full disk may have space by then.
  process.stderr.on("error", unblock);
  return (text) => {
    if (!isBlocked) isBlocked = !process.stderr.write(text);
  };
}
