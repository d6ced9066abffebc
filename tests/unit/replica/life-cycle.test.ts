/** Tests how stopping, failing, a full disk and lost commits combine into a replica's phase. */
import { expect, test } from "bun:test";
import { diskFailedError } from "../../../src/replica/errors.ts";
import { LifeCycle } from "../../../src/replica/life-cycle.ts";
import { DiskError } from "../../../src/storage/disk.ts";

const error = diskFailedError(
  new DiskError({ code: "disk-full", operation: "append", file: "node1.log" }),
);

const events = {
  fill: (lifeCycle: LifeCycle) => lifeCycle.withdraw("disk-full"),
  free: (lifeCycle: LifeCycle) => lifeCycle.onDiskSpaceFreed(),
  ahead: (lifeCycle: LifeCycle) => lifeCycle.withdraw("ahead"),
  stop: (lifeCycle: LifeCycle) => lifeCycle.stop(),
  fail: (lifeCycle: LifeCycle) => lifeCycle.fail(error),
};

const historiesOf = (length: number): string[][] =>
  length === 0
    ? [[]]
    : historiesOf(length - 1).flatMap((past) => Object.keys(events).map((next) => [...past, next]));

test("in any order of events, a replica can only recover from a full disk", () => {
  for (const history of [0, 1, 2, 3, 4].flatMap(historiesOf)) {
    const lifeCycle = new LifeCycle();
    for (const name of history) events[name](lifeCycle);

    const obstacles = history.includes("ahead") ? ["ahead"] : [];
    if (history.lastIndexOf("fill") > history.lastIndexOf("free")) obstacles.push("disk-full");
    let kind = obstacles.length > 0 ? "withdrawn" : "participating";
    if (history.includes("stop")) kind = "stopping";
    if (history.includes("fail")) kind = "failed";

    const label = history.join(", ");
    expect(lifeCycle.phase.kind, label).toBe(kind);
    expect(lifeCycle.obstacles.toSorted(), label).toEqual(obstacles);
    expect(lifeCycle.isRunning, label).toBe(kind !== "stopping" && kind !== "failed");
    expect(lifeCycle.failure, label).toBe(kind === "failed" ? error : null);
  }
});
