/** Test helpers for format 1 journals on the simulated disk. */

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { packValue } from "../../../src/protocol/messagepack.ts";
import { emptyConfiguration } from "../../../src/raft/membership.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { acceptCopy, checkNotCopied } from "../../../src/storage/copy-detection.ts";
import type { Disk } from "../../../src/storage/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { type ConversionOptions, convert, planConversion } from "../../../src/upgrade/convert.ts";
import { isFormat1, nodesInFolder } from "../../../src/upgrade/detect-format.ts";
import { format1Location } from "../../../src/upgrade/format1-files.ts";
import { type FixtureName, fixturesFolder } from "../../support/harness/released-data.ts";
import type { Body, LogWriter } from "../cli/inspect-support.ts";

export const newDisk = (): SimDisk => new SimDisk({ folder: "data", onSyncStarted: () => {} });

export const readFile = (disk: Disk, name: string): Uint8Array =>
  disk.read(name, 0, disk.size(name));

export const contentsOf = (disk: Disk): Record<string, string> =>
  Object.fromEntries(disk.list().map((name) => [name, toBinaryString(readFile(disk, name))]));

export function addFile(disk: Disk, name: string, bytes: Uint8Array): void {
  disk.create(name, bytes);
  disk.sync(name);
  disk.syncFolder();
}

export function copyFiles(from: Disk, to: Disk, pattern = /./): void {
  for (const name of from.list()) if (pattern.test(name)) addFile(to, name, readFile(from, name));
}

/** Returns a simulated disk with copies of the fixture's files that match `pattern`. */
export function fixtureDisk(name: FixtureName, pattern = /./): SimDisk {
  const disk = newDisk();
  const folder = join(fixturesFolder, name);
  for (const file of readdirSync(folder).filter((one) => pattern.test(one)))
    addFile(disk, file, new Uint8Array(readFileSync(join(folder, file))));
  return disk;
}

/** Adds format 1 location files, so that the journals count as originals rather than copies. */
export function withHomeFiles(disk: SimDisk): SimDisk {
  for (const node of nodesInFolder(disk.list())) acceptCopy(disk, node, format1Location);
  disk.syncFolder();
  return disk;
}

export function diskOf(...logs: readonly LogWriter[]): SimDisk {
  const disk = newDisk();
  for (const log of logs) copyFiles(log.disk, disk);
  return withHomeFiles(disk);
}

/**
 * Returns a format 1 request from session 2 that acknowledges all earlier requests. Strings in
 * `operation` are encoded as keys or values.
 */
export function oldRequest(sequence: number, ...operation: readonly (number | string)[]): Body {
  const fields = operation.map((field) => (typeof field === "string" ? encodeUtf8(field) : field));
  return { kind: "raw", bytes: toBinaryString(packValue([1, 2, sequence, sequence, ...fields])) };
}

export function convertDisk(
  disk: Disk,
  scope: ConversionOptions["scope"] = "folder",
  originals: Disk = newDisk(),
) {
  const nodes = nodesInFolder(disk.list()).filter((node) => isFormat1(disk, node));
  const options = { disk, nodes, scope, report: () => {} };
  return convert(planConversion(options), options, () => originals);
}

/** Opens the journal the way a node does at startup. */
export function startNode(disk: Disk, id: number) {
  const node = nodeId(id);
  if (isFormat1(disk, node)) throw new Error(`node ${id} has format 1`);
  checkNotCopied(disk, node);
  const create = { incarnation: 1, configuration: emptyConfiguration };
  return openJournal({ restore: restoreStore, disk, node, cluster: 0, create }).recovered;
}

/**
 * Returns the code of the OperatorError that `act` throws. If `act` changes any file or does not
 * throw, returns a message that says so instead.
 */
export function refusalOf(disk: Disk, act: () => unknown): string {
  const before = contentsOf(disk);
  try {
    act();
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    return Bun.deepEquals(contentsOf(disk), before) ? error.details.code : "files have changed";
  }
  return "no error";
}
