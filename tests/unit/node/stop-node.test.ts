/** Tests the order and the time limits of the steps of a graceful shutdown. */
import { afterEach, expect, test } from "bun:test";
import { stopGracefully } from "../../../src/node/stop-node.ts";
import * as drain from "../../../src/replica/failover/drain.ts";
import { restoreStubs, stub, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const never = Number.POSITIVE_INFINITY;
const usual = { handedOver: 10, drained: 20, snapshot: 30, trailer: 40, location: 40 };

/** Stops a mock node whose work completes at the given times. Returns when each step has begun. */
async function stop({ mode = "transfer", needsSnapshot = true, failsAt = never, ...changes }) {
  const time = stubTime();
  const doneAt = { ...usual, ...changes };
  const steps: Record<string, number> = {};
  const record = (name: string): void => {
    steps[name] = time.now();
  };
  const failed = Promise.withResolvers<never>();
  if (failsAt !== never) setTimeout(() => failed.reject("failed"), failsAt);
  const prepareStop = (): void => {
    record("prepare-stop");
    if (changes.failsInLastTurn) failed.reject("failed");
  };
  stub(drain, "startDrain", () => () => time.now() >= doneAt.drained);
  const node = {
    failed,
    push: ({ kind }) => record(kind),
    keeper: { prepareStop: async () => record("check-files") },
    served: { driver: { prepareStop } },
    replica: {
      get hasHandedOver() {
        return time.now() >= doneAt.handedOver;
      },
      get snapshots() {
        return {
          hasWorkBeforeStop: needsSnapshot,
          get isReadyToStop() {
            return time.now() >= doneAt.snapshot;
          },
        };
      },
    },
    journal: {
      get hasTrailer() {
        return time.now() >= doneAt.trailer;
      },
    },
    locationRecorder: {
      get isSyncing() {
        return time.now() < doneAt.location;
      },
      stop: () => record("stop-recorder"),
      recordNow: () => record("record-location"),
    },
  };
  record((await time.finish(stopGracefully(node, mode))) ?? "stopped");
  return steps;
}

test("each step waits for the one before it", async () => {
  expect(await stop({})).toEqual({
    "check-files": 0,
    "hand-over": 0,
    "snapshot-before-stop": 20,
    "stop-recorder": 30,
    "prepare-stop": 30,
    "record-location": 40,
    stopped: 40,
  });
});

test("the transfer and the snapshot are skipped if they are not needed", async () => {
  const steps = await stop({ mode: "no-transfer", needsSnapshot: false });
  expect(steps).not.toContainAnyKeys(["hand-over", "snapshot-before-stop"]);
  expect(steps["prepare-stop"]).toBe(20);
});

test.each([
  ["handedOver", 1500],
  ["drained", usual.handedOver + 5000],
  ["snapshot", usual.drained + 2000],
  ["trailer", usual.snapshot + 1000],
  ["location", usual.snapshot + 1000],
])("if the wait for `%s` never ends, the node stops after %d ms", async (name, ms) => {
  expect((await stop({ [name]: never })).stopped).toBe(ms);
});

test.each([5, 15, 25, 37])("a failure after %d ms ends the shutdown at once", async (failsAt) => {
  const steps = await stop({ failsAt });
  expect(steps.failed).toBe(failsAt);
  expect(steps).not.toContainKey("record-location");
});

test.each([
  ["stopped", 0],
  ["failed", usual.trailer],
])("if the last turn finds the folder deleted, the node has %s", async (outcome, trailer) => {
  expect(await stop({ failsInLastTurn: true, trailer, location: 0 })).toContainKey(outcome);
});
