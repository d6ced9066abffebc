/** Tests how a worker measures the time that a job has waited. */
import { expect, test } from "bun:test";
import { WaitingTimes } from "../../../../src/library/queue/worker/waiting-times.ts";
import { epoch, failure, keys, runningKey, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();

test("wait times use the store's clock, read at most once per second, and fall back to `addedAt`", async () => {
  const waiting = new WaitingTimes(s.host, keys);
  const due = 2 ** 40;
  const waitedMs = (at, addedAt?) =>
    waiting.of({ original: { key: runningKey(0, 1, at) }, record: { addedAt } });
  const replies = [{ realTime: due + 50 }, failure("no-answer")];
  s.replies.readTime = () => replies.shift();
  expect([
    await waitedMs(due - 1, epoch - 3),
    await waitedMs(0),
    await waitedMs(due),
    await waitedMs(due + 60),
  ]).toEqual([3, 0, 50, 0]);
  s.block(1000);
  expect(await waitedMs(due, epoch)).toBe(1050);
  s.block(1);
  expect(await waitedMs(due, epoch)).toBe(1001);
});
