/** `etcdctl snapshot save`: the keys at one revision, in the format that `client import` reads. */
import { encodeUtf8 } from "../../base/bytes.ts";
import { noRevision } from "../../base/ids.ts";
import { formatFirstLine, formatKeyLine, formatLastLine } from "../../client/export-format.ts";
import { listAllKeys } from "../../store/command.ts";
import { etcdError } from "./errors.ts";
import { etcdClusterVersion } from "./maintenance.ts";
import type { SnapshotResponse } from "./messages.ts";
import { type EtcdStore, unexpected } from "./store.ts";

/** As in etcd. Clients limit the size of a message. */
const blobBytesMax = 32 << 10;

/** A file of etcd consists of sectors and a SHA-256. etcdctl checks only that the size fits, so empty lines take the place of both. */
const sectorBytes = 512;
const checksumBytes = 32;
const paddingAfter = (bytes: number): string =>
  "\n".repeat(sectorBytes - (bytes % sectorBytes) + checksumBytes);

/** Reads a page of keys only when the caller has taken the previous one. */
export async function* readSnapshot(store: EtcdStore): AsyncGenerator<SnapshotResponse> {
  let revision = noRevision;
  let [keys, totalBytes] = [0, 0];
  // The size is not known in advance. Some clients stop reading when `remainingBytes` is 0.
  const toResponse = (blob: Uint8Array, remainingBytes: number): SnapshotResponse => ({
    header: store.header(revision),
    remainingBytes,
    blob,
    version: etcdClusterVersion,
  });
  for (let after: string | null = ""; after !== null; ) {
    const page = await store.request({ ...listAllKeys, includeValues: true, after, revision });
    if (page.kind === "revision-unavailable") throw etcdError("compacted");
    if (page.kind !== "listed") throw unexpected(page);
    // The format has no leases. Without its lease, a restored lock would never be released.
    const lines = page.items.filter(({ lease }) => lease === 0).map(formatKeyLine);
    keys += lines.length;
    if (revision === noRevision) lines.unshift(formatFirstLine("", page.revision));
    if (page.continueAfter === null) lines.push(formatLastLine(keys));
    revision = page.revision;
    after = page.continueAfter;
    const bytes = encodeUtf8(lines.map((line) => `${line}\n`).join(""));
    totalBytes += bytes.length;
    for (let at = 0; at < bytes.length; at += blobBytesMax)
      yield toResponse(bytes.subarray(at, at + blobBytesMax), 1);
  }
  yield toResponse(encodeUtf8(paddingAfter(totalBytes)), 0);
}
