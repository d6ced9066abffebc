/** Tests the election timer that the web UI shows for a node. */
import { expect, test } from "bun:test";
import { electionTimerAt } from "../../../src/page/model/election-timer.ts";
import { recordingOf } from "./hand-recording.ts";

/** Returns a report from node 1, which started at time 1000. */
function report(at: number, fields: string) {
  const status = `(node 1 (role follower) (term 1) (commit 0) (log (last 0)) ${fields})`;
  const activity = { events: [], entries: [], status, startedAt: 1000, now: at };
  return { node: 1, at, error: null, activity };
}

test("the timer is read from the last report, and is absent if the node does not report it", () => {
  const timer = "(election-timer (due-ms 7000) (max-ms 10000))";
  const reports = [report(2000, timer), report(5000, timer), report(8100, timer), report(9000, "")];
  const track = recordingOf(...reports).tracks.get(1);
  const remaining = [1999, 2400, 5000, 8100, 9000].map(
    (at) => electionTimerAt(track, at)?.remainingMs,
  );
  expect(remaining).toEqual([undefined, 6000, 3000, 0, undefined]);
});
