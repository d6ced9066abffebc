/** Tests the copies of compacted changes that a store keeps for lagging watchers. */
import { expect, test } from "bun:test";
import { ChangeLog } from "../../../src/store/watches/change-log.ts";
import { put, SessionStore } from "./session-store.ts";

/**
 * Writes one revision for each list of value sizes, compacts the store, and returns its change log.
 */
function compactedLog(keptBytesMax: number, ...revisions: number[][]) {
  const session = new SessionStore();
  const { keys } = session.store;
  const log = new ChangeLog(keys, { isNeeded: () => true, keptBytesMax });
  log.need(2);
  const compare = { kind: "and", operands: [] };
  for (const sizes of revisions) {
    const success = sizes.map((bytes, at) => put(`k${at}`, bytes));
    session.write({ kind: "txn", compare, success, failure: [] });
  }
  session.write({ kind: "compact", revision: keys.revision });
  return log;
}

test("keptBytes returns to zero when revisions with multiple changes are released", () => {
  const log = compactedLog(1e6, [100, 200, 300], [400, 500]);
  expect(log.keptBytes).toBeGreaterThan(1500);
  log.releaseBefore(null);
  expect(log.keptBytes).toBe(0);
});

test("a large change evicts as many older revisions as necessary", () => {
  const log = compactedLog(10_000, [2000], [2000], [2000], [9000]);
  expect([log.first, log.keptBytes <= 10_000]).toEqual([5, true]);
});
