/** The records of a log, and then the result of its scan. */
import type { LogFiles } from "./log-files.ts";
import { type LogRecord, type LogScan, readRecords, scanLog } from "./log-reader.ts";

export class LogStream {
  readonly scan: LogScan;

  constructor(log: LogFiles) {
    this.scan = scanLog(log);
  }

  records(): Generator<LogRecord> {
    return readRecords(this.scan);
  }
}
