/** Checks which calls the end of a lock or job waits for, against a model of a cluster. */
import { expect, mock, test } from "bun:test";
import { getOperation, putOperation } from "../../../../src/operations/command.ts";
import { play } from "../../../support/harness/window-model.ts";

const putOf = (key) => putOperation(key, new Uint8Array(1));

test("the end of a job waits for a slow write, however many writes have passed it", () => {
  const { window, clock, call, burst, finish } = play({ ignores: ({ key }) => key === "slow" });
  const guard = { validUntil: 60_000 };
  window.addGuard(guard);
  call(putOf("slow"));
  const others = burst(2000, putOf("other"));
  const onDone = mock();
  window.afterWrites(guard, onDone);
  clock.advance(3000);
  expect(others.at(-1).kind).toBe("committed");
  expect(onDone).not.toHaveBeenCalled();
  finish();
  expect(onDone).toHaveBeenCalledTimes(1);
});

test("a job's last write waits for a call from before the job only if they share a key", () => {
  const { window, call, finish } = play();
  call(putOf("k"));
  const guard = { validUntil: 60_000 };
  window.addGuard(guard);
  const mustWait = (key) => window.hasWrites(guard, putOf(key));
  expect(["k", "other"].map(mustWait)).toEqual([true, false]);
  finish();
  expect(mustWait("k")).toBe(false);
});

test("a job's last write stays behind a read of its key that another write has passed", () => {
  const { window, clock, call, finish } = play({ latencyMs: 100 });
  call(putOf("other"));
  const guard = { validUntil: 60_000 };
  window.addGuard(guard);
  const compare = { kind: "and", operands: [] };
  const success = [getOperation("other"), getOperation("k")];
  call({ kind: "txn", compare, success, failure: [] });
  const onDone = mock();
  window.afterWrites(guard, onDone, putOf("k"));
  clock.advance(50);
  expect(call(putOf("other")).record.state).toBe("sent");
  clock.advance(99);
  expect(onDone).not.toHaveBeenCalled();
  finish();
  expect(onDone).toHaveBeenCalledTimes(1);
});
