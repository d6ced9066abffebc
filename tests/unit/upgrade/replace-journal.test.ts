/** Tests how the files of a converted journal are written. */
import { expect, test } from "bun:test";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { writeSynced } from "../../../src/upgrade/replace-journal.ts";

test("all of a file's chunks are written, even if it replaces a file from an earlier attempt", () => {
  const disk = new SimDisk({ folder: "data", onSyncStarted() {} });
  for (const chunks of [[[9, 9, 9, 9, 9]], [[1], [2, 3], [4]]])
    writeSynced(
      disk,
      "a",
      chunks.map((bytes) => Uint8Array.from(bytes)),
    );
  expect([...disk.read("a", 0, 9)]).toEqual([1, 2, 3, 4]);
});
