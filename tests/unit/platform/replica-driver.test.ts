/** Tests the order of ReplicaDriver's steps and how it handles disk errors. */
import { expect, test } from "bun:test";
import { type Millis, millis, nodeId, term } from "../../../src/base/ids.ts";
import { ReplicaDriver } from "../../../src/platform/replica-driver.ts";
import type { Message } from "../../../src/raft/message.ts";
import { type DiskFaultPlan, SimDisk } from "../../../src/simulator/disk.ts";
import type { Disk } from "../../../src/storage/disk.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";

/**
 * A time after the longest election timeout, so that a single server elects itself in its first
 * turn.
 */
const afterElectionTimeout = millis(5_000);

type Harness = {
  readonly driver: ReplicaDriver;
  readonly lone: LoneReplica;
  /** The driver's steps in order. Each is either "send" or the kind of a disk operation. */
  readonly steps: readonly string[];
  /** The times for which the driver has set a timer. */
  readonly timers: readonly Millis[];
  readonly stopped: Promise<unknown>;
};

function start(options: { peers: number; now: Millis; faults?: DiskFaultPlan }): Harness {
  const steps: string[] = [];
  const timers: Millis[] = [];
  const stopped = Promise.withResolvers<unknown>();
  const disk: SimDisk = new SimDisk({
    folder: "n1",
    onSyncStarted: (operationId) => setImmediate(() => driver.push(disk.finishSync(operationId))),
  });
  const lone = new LoneReplica({ peers: options.peers, disk });
  disk.faults = (operation) => {
    steps.push(operation.kind);
    return options.faults?.(operation) ?? null;
  };
  const driver = new ReplicaDriver({
    replica: lone.replica,
    clock: {
      now: () => options.now,
      scheduleAt: (time) => {
        timers.push(time);
        return () => {};
      },
      defer: (callback) => void setImmediate(callback),
    },
    disk: disk satisfies Disk,
    send: () => steps.push("send"),
    log: () => {},
    onStopped: stopped.resolve,
  });
  return { driver, lone, steps, timers, stopped: stopped.promise };
}

/** Runs the event loop until `isDone` returns true. */
async function runTurns(isDone: () => boolean): Promise<void> {
  for (let turn = 0; turn < 100 && !isDone(); turn++) {
    await new Promise<void>((resolve) => setImmediate(resolve));
  }
  expect(isDone()).toBe(true);
}

test("datagrams are sent before the disk write starts", async () => {
  const { steps, driver } = start({ peers: 1, now: afterElectionTimeout });
  await runTurns(() => steps.includes("startSync"));
  driver.stop();
  expect(steps.slice(0, 3)).toEqual(["send", "append", "startSync"]);
});

test("a failed write stops the server, and the remaining disk effects are not performed", async () => {
  const faults: DiskFaultPlan = ({ kind }) =>
    kind === "append" ? { kind: "refused", code: "disk-full" } : null;
  const { steps, stopped } = start({ peers: 1, now: afterElectionTimeout, faults });
  await runTurns(() => steps.filter((step) => step === "send").length === 2);
  expect(await stopped).toMatchObject({ details: { code: "disk-full" } });
  expect(steps).toEqual(["send", "append", "send"]);
});

test("the timer is rescheduled if an earlier deadline appears", async () => {
  const { driver, lone, timers } = start({ peers: 3, now: millis(0) });
  const heartbeat: Message = {
    ...{
      kind: "heartbeat",
      clusterTime: millis(0),
      from: nodeId(2),
      to: nodeId(1),
      term: term(1),
      round: 1,
    },
    commitIndex: lone.replica.state.commitIndex,
  };
  await runTurns(() => timers.length === 1);
  expect(timers[0]).toBeGreaterThanOrEqual(600);
  // The heartbeat has a new term, which the driver writes and syncs. The journal then writes its
  // trailer 200 ms later, long before the election timeout.
  driver.push(lone.fromPeer(heartbeat));
  await runTurns(() => timers.includes(millis(200)));
  driver.stop();
});

test("datagrams are handled as soon as 1 MiB has accumulated, and each is handled only once", () => {
  const handled = [];
  const driver = new ReplicaDriver({
    replica: {
      handle(_, inputs) {
        handled.push(inputs.map(({ kind }) => kind));
        return { datagrams: [], events: [], disk: [], stop: null, wakeAt: Infinity };
      },
    },
    // Deferred turns never run, as if a flood of datagrams were keeping the event loop busy.
    clock: { now: () => 0, scheduleAt: () => () => {}, defer() {} },
    send() {},
    onStopped: (error) => expect.unreachable(error),
  });
  for (let count = 0; count < 12; count++) driver.onDatagram({ body: new Uint8Array(1 << 18) });
  driver.stop();
  expect(handled).toEqual(Array(3).fill([...Array(4).fill("datagram"), "flooded"]));
});

test.each([
  [true, 3],
  [false, 1],
])(
  "with hasWork %p, a turn without inputs leads to %d turns before any timer fires",
  (hasWork, expected) => {
    const deferred = [];
    let turns = 0;
    const handle = () => {
      turns += 1;
      return {
        datagrams: [],
        events: [],
        disk: [],
        stop: null,
        wakeAt: 0,
        hasWork: hasWork && turns < 3,
      };
    };
    const driver = new ReplicaDriver({
      replica: { handle },
      clock: { now: () => 0, scheduleAt: () => () => {}, defer: (run) => deferred.push(run) },
      send() {},
      onStopped: (error) => expect.unreachable(error),
    });
    for (const run of deferred) run();
    driver.stop();
    expect(turns).toBe(expected);
  },
);
