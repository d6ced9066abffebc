/** Finds out which cluster the journals of a data folder belong to, without opening the folder. */
import { closeSync, openSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { errorCode } from "../base/error.ts";
import { readFully } from "../platform/file-io.ts";
import { frameBytes, payloadBytesAt, readSegmentHeader } from "../storage/record.ts";

/** A segment header with the addresses of all members is smaller. */
const headerBytesMax = 1 << 16;

/** Returns null if the folder has no journal, and 0 if it has one that this user may not read. */
export function readJournalCluster(folder: string): number | null {
  try {
    const name = readdirSync(folder).findLast((one) => /^node\d+(\.\d{15})?\.log$/.test(one));
    if (name === undefined) return null;
    const bytes = readStart(join(folder, name));
    const header = readSegmentHeader(bytes, frameBytes, frameBytes + payloadBytesAt(bytes, 0));
    return typeof header === "string" ? null : header.identity.cluster;
  } catch (error) {
    return errorCode(error) === "EACCES" ? 0 : null;
  }
}

function readStart(path: string): Uint8Array {
  const bytes = new Uint8Array(headerBytesMax);
  const file = openSync(path, "r");
  try {
    readFully(file, bytes, 0);
    return bytes;
  } finally {
    closeSync(file);
  }
}
