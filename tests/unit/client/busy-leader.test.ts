/** Tests that a client does not flood a leader that is rejecting its large writes as busy. */
import { expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import type { Call } from "../../../src/client/call.ts";
import { BusyLeader } from "../../../src/client/core/busy-leader.ts";

const command = new Uint8Array(1 << 20);
const write = (bytes = command.length) =>
  ({
    ...{ state: "sent", openAttempts: [{}], wasBusy: false },
    body: { kind: "write", command: command.subarray(0, bytes) },
  }) as unknown as Call;

test("after a busy response, large writes in flight are limited to 2 MiB for one second", () => {
  const leader = new BusyLeader();
  const sent = (now: number, writes: Call[]) =>
    writes.filter((one) => leader.pace(one, false, millis(now)) === now).length;
  const writes = Array.from({ length: 8 }, () => write());
  expect(sent(0, writes)).toBe(8);
  leader.onBusy(millis(0));
  expect([sent(1, writes), sent(1, [write(16_000)])]).toEqual([2, 1]);
  writes[0]!.state = "completed";
  expect([sent(2, writes.slice(2)), sent(1000, writes.slice(3))]).toEqual([1, 5]);
});

test("while the leader throttles writes, they are paced at its rate and marked as delayed by a busy leader", () => {
  const leader = new BusyLeader();
  const second = write();
  expect(leader.pace(write(), true, millis(0))).toBe(millis(0));
  expect([leader.pace(second, true, millis(1)), second.wasBusy]).toEqual([millis(512), true]);
  expect(leader.pace(second, false, millis(2))).toBe(millis(2));
});
