/** A test helper for reading a key table scan. */
import { toBinaryString } from "../../../src/base/bytes.ts";
import type { KeyVersion } from "../../../src/operations/command.ts";
import { withExpiry } from "../../../src/operations/key-timestamps.ts";
import { withLeaseTag } from "../../../src/operations/lease-tags.ts";
import type { KeyTable, VersionScan } from "../../../src/store/keys/key-table.ts";

/** Returns copies of the next versions in the scan. */
export function readVersions(table: KeyTable, scan: VersionScan, bytesMin = 1 << 30): KeyVersion[] {
  const versions: KeyVersion[] = [];
  table.readScan(scan, bytesMin, ({ bytes, keyFrom, keyLength, valueLength, ...metadata }) => {
    const valueFrom = keyFrom + keyLength;
    const value = valueLength === null ? null : bytes.slice(valueFrom, valueFrom + valueLength);
    const { leaseTag, expiresAt, ...rest } = metadata;
    const version = { key: toBinaryString(bytes, keyFrom, valueFrom), value, ...rest };
    versions.push(withExpiry(withLeaseTag(version, leaseTag), expiresAt));
  });
  return versions;
}
