/**
 * Determines which cluster the journals in a data folder belong to, without locking or opening the
 * folder.
 */
import { closeSync, openSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { errorCode } from "../base/error.ts";
import { frameBytes, payloadBytesAt, readSegmentHeader } from "../storage/record.ts";
import { readFully } from "./file-io.ts";

/**
 * Number of bytes to read from the start of a segment. This is enough for a header that contains
 * the addresses of all members.
 */
const headerBytesMax = 1 << 16;

/**
 * Returns the cluster ID recorded in the folder's journal. Returns null if there is no valid
 * journal, and 0 if the current user lacks permission to read the journal.
 */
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
