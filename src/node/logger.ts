/**
 * A node's logger, which writes timestamped lines to stderr. Logging must never stop a node, so the
 * logger drops lines while stderr is not writable. This happens if the process that reads stderr
 * has exited or is too slow, or if the disk is full.
 */
import { createConsola, LogLevels } from "consola/basic";
import { hideKeys, toSafeMessage } from "../base/safe-message.ts";
import type { LogLevel } from "./config.ts";

export type Logger = {
  /**
   * Writes text without a timestamp, regardless of the log level. The text is not escaped, so that
   * it can contain color codes. The caller must do any escaping.
   */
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
    // Do not collapse repeated lines, because how often a message occurs is useful information.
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

/**
 * Returns a function that writes to stderr without ever throwing or blocking. It drops text while
 * stderr is backed up, so that a slow reader cannot make memory use grow.
 */
function createStderrWriter(): (text: string) => void {
  let isBlocked = false;
  const unblock = (): void => {
    isBlocked = false;
  };
  process.stderr.on("drain", unblock);
  // After an error, try again with the next line, because a full disk may have free space by then.
  process.stderr.on("error", unblock);
  return (text) => {
    if (!isBlocked) isBlocked = !process.stderr.write(text);
  };
}
