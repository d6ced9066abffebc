/** Tests the updates that a WatchStream reports for each state of its watch. */
import { expect, mock, test } from "bun:test";
import { noStore } from "../../../src/base/ids.ts";
import { watchWindowBytes } from "../../../src/client/watches/watch.ts";
import { lockServicesOf } from "../../../src/connection/lock-runner.ts";
import { WatchStream } from "../../../src/connection/watch-stream.ts";
import { settle } from "../../support/harness/stubs.ts";
import { ManualClock } from "../library/calls/support.ts";

function open() {
  const clock = new ManualClock();
  const watch = {
    next: 5,
    room: watchWindowBytes,
    ended: null,
    store: null,
    servedAt: 0,
    isAccepted: false,
    isConnected: () => true,
  };
  const host = {
    clock,
    drainEvents: () => ["event"],
    report: () => ["node"],
    ownDenial: (denial) => `own ${denial}`,
    askForProgress: mock(),
    onClose: mock(),
  };
  const stream = new WatchStream(watch, host);
  function change(fields) {
    Object.assign(watch, fields);
    stream.onUpdate();
  }
  return { clock, host, stream, change };
}

test("silence is measured from when the watch was last served or from the last silence report", async () => {
  const { clock, stream, change } = open();
  const first = stream.accepted(70);
  change({ servedAt: 1010 });
  expect(clock.delays).toEqual([80]);
  await clock.advance(80);
  expect(await first).toEqual({ kind: "silence", nodes: ["node"], hasAnswered: false });
  const second = stream.accepted(70);
  void stream.next(Infinity);
  expect(clock.delays).toEqual([70]);
  change({ isAccepted: true });
  expect([await second, clock.delays]).toEqual([{ kind: "accepted" }, []]);
});

test("the stream's position advances only after the consumer has handled all events", async () => {
  const { stream, change, host } = open();
  change({ next: 8 });
  expect([stream.nextRevision, stream.progressSince(4)]).toEqual([8, 4]);
  change({ room: 1 });
  expect(stream.nextRevision).toBe(5);
  expect(await stream.next(70)).toEqual({ kind: "events", events: ["event"], next: 8 });
  change({ next: 9 });
  expect(stream.nextRevision).toBe(8);
  stream.askForProgress();
  expect(host.askForProgress).toHaveBeenCalled();
});

test("a stream exposes its watch's store and the reason it ended, and closes only once", async () => {
  const { stream, change, host } = open();
  expect([stream.storeId, stream.pin, stream.isConnected]).toEqual([noStore, {}, true]);
  change({ store: { id: 3 } });
  const update = stream.next(70);
  stream.close();
  stream.close();
  expect([stream.storeId, stream.pin, stream.isConnected]).toEqual([
    3,
    { store: { id: 3 } },
    false,
  ]);
  expect([await update, host.onClose.mock.calls.length]).toEqual([{ kind: "closed" }, 1]);
  change({ ended: { kind: "denied", denial: "key" } });
  expect(await stream.next(70)).toEqual({ kind: "denied", denial: "own key" });
});

test.each([true, false])(
  "a lock is notified when its watch ends, unless the lock closed the watch itself (closed: %p)",
  async (closes) => {
    const { clock, stream, change, host } = open();
    const heard = [];
    const close = lockServicesOf({ clock, watch: () => stream }).access.watch(
      {},
      { onEvents: (events) => heard.push(...events), onEnded: () => heard.push("end") },
    );
    change({ next: 6 });
    await settle();
    if (closes) close();
    else change({ ended: { kind: "compacted" } });
    await settle();
    expect([heard, host.onClose.mock.calls.length]).toEqual(
      closes ? [["event"], 1] : [["event", "end"], 0],
    );
  },
);
