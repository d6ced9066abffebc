/** Reads a scan of a key table in tests. */
import { toBinaryString } from "../../../src/base/bytes.ts";
import type { KeyTable, VersionScan } from "../../../src/store/keys/key-table.ts";
import type { KeyVersion } from "../../../src/store/operations/command.ts";

/** Returns copies of the next versions. */
export function readVersions(table: KeyTable, scan: VersionScan, bytesMin = 1 << 30): KeyVersion[] {
  const versions: KeyVersion[] = [];
  table.readScan(scan, bytesMin, ({ bytes, keyFrom, keyLength, valueLength, ...metadata }) => {
    const valueFrom = keyFrom + keyLength;
    const value = valueLength === null ? null : bytes.slice(valueFrom, valueFrom + valueLength);
    versions.push({ key: toBinaryString(bytes, keyFrom, valueFrom), value, ...metadata });
  });
  return versions;
}
