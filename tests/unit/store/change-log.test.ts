/** The copies that a store keeps of compacted changes, for watchers that are behind. */
import { expect, test } from "bun:test";
import { ChangeLog } from "../../../src/store/watches/change-log.ts";
import { put, SessionStore } from "./session-store.ts";

/** Each list of sizes is one revision. The store is then compacted. */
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

test("the kept bytes return to zero when revisions with several changes are released", () => {
  const log = compactedLog(1e6, [100, 200, 300], [400, 500]);
  expect(log.keptBytes).toBeGreaterThan(1500);
  log.releaseBefore(null);
  expect(log.keptBytes).toBe(0);
});

test("a large change displaces as many older revisions as it needs", () => {
  const log = compactedLog(10_000, [2000], [2000], [2000], [9000]);
  expect([log.first, log.keptBytes <= 10_000]).toEqual([5, true]);
});
