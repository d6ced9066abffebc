/** Runs the scenario for cache hits from memory (I35), and shows that it finds faults. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { EntryReads } from "../../src/library/cache/entry-reads.ts";
import { LocalCopies } from "../../src/library/cache/local-copies.ts";
import { windowTiming } from "../../src/operations/cache-check.ts";
import { ReplyHold } from "../../src/replica/reply-hold.ts";
import { ReplacedEntries } from "../../src/store/caches/replaced-entries.ts";
import { UnsettledKeys } from "../../src/store/caches/unsettled-keys.ts";
import { WriteLog } from "../../src/store/caches/write-log.ts";
import { CacheScenario, drawCachePlan } from "../support/simulator/caches/scenario.ts";

const { holdMs } = windowTiming;

afterEach(() => {
  windowTiming.holdMs = holdMs;
  mock.restore();
});

function run(seed: number, plan: object = {}): CacheScenario {
  const usual = {
    servers: 3,
    instances: 3,
    keyCount: 2,
    delayMsMax: 0.1,
    faults: [],
    hasRows: false,
    hasTags: false,
  };
  const scenario = new CacheScenario({ ...drawCachePlan(seed), ...usual, ...plan });
  scenario.run();
  return scenario;
}

test.each([
  [["transfer", "kill", "isolate", "pause-node"]],
  [["restore", "pause-client", "suspend-client", "cut-client", "loss", "timeouts"]],
])("no read is outdated with %j", (faults) => {
  expect(run(1, { faults, hasRows: true }).localHits).toBeGreaterThan(20);
});

test("a write that has timed out is not followed by an outdated hit once it is settled", () => {
  const plan = drawCachePlan(155000654);
  expect(plan.faults).toContain("timeouts");
  new CacheScenario({ ...plan, hasRows: false, hasTags: false }).run();
});

test.each([
  ["writes are not held", () => spyOn(ReplyHold.prototype, "timeForCommand").mockReturnValue(null)],
  ["reads are not held", () => spyOn(ReplyHold.prototype, "timeForQuery").mockReturnValue(null)],
  ["the hold is 2 ms shorter", () => Object.assign(windowTiming, { holdMs: holdMs - 2 })],
  ["checks list nothing", () => spyOn(ReplacedEntries.prototype, "keysSince").mockReturnValue([])],
  ["the store accepts every fill", () => spyOn(WriteLog.prototype, "writtenAt").mockReturnValue(0)],
])("the check fails if %s", (_, breakIt) => {
  breakIt();
  expect(() => {
    for (let seed = 1; seed <= 10; seed++) run(seed);
  }).toThrow(expect.objectContaining({ invariant: "I35" }));
});

test.each([
  ["watches", "revisionSettledAt"],
  ["reads", "settledAt"],
])("the check fails if %s reveal a row that changed together with an entry", (_, method) => {
  spyOn(UnsettledKeys.prototype, method).mockReturnValue(0);
  expect(() => {
    for (let seed = 1; seed <= 10; seed++) run(seed, { hasRows: true });
  }).toThrow(expect.objectContaining({ invariant: "I35" }));
});

test.each([1500, 1e6])("no read returns an invalidated entry with a quota of %d", (quotaBytes) => {
  const faults = ["transfer", "kill", "isolate", "pause-client", "timeouts"];
  expect(run(1, { faults, quotaBytes, hasTags: true }).history.readCount).toBeGreaterThan(100);
});

test.each([
  [
    "a call shares a load without checking its tags",
    () => spyOn(EntryReads.prototype, "areUnwritten").mockResolvedValue(true),
  ],
  ["every tag key is old", () => spyOn(LocalCopies.prototype, "createdOf").mockReturnValue(1)],
  [
    "the store accepts a fill whose tag was invalidated",
    () => {
      const { writtenAt } = WriteLog.prototype;
      spyOn(WriteLog.prototype, "writtenAt").mockImplementation(function (this: WriteLog, key) {
        return key.includes("\xff") ? 0 : writtenAt.call(this, key);
      });
    },
  ],
])("the check of tags fails if %s", (_, breakIt) => {
  breakIt();
  expect(() => {
    for (let seed = 1; seed <= 10; seed++) run(seed, { quotaBytes: 1e6, hasTags: true });
  }).toThrow(expect.objectContaining({ invariant: "I35" }));
});
