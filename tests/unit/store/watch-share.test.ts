/** Tests how much of a turn, and how large a window, the watchers get. */

import { expect, test } from "bun:test";
import { millis, revision } from "../../../src/base/ids.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import { TurnShare } from "../../../src/store/watches/turn-share.ts";
import { Watcher } from "../../../src/store/watches/watcher.ts";

const { bytesPerTurn, changesPerTurn, batchesPerTurn, windowBytesMax } = watcherLimits;

const written = (changes: number, bytes: number) => ({
  changesEnd: 1000 + changes * changesPerTurn,
  writtenBytes: 1e6 + bytes * bytesPerTurn,
});

const startedShare = () => new TurnShare(written(0, 0));

function countUntilUsedUp(share: TurnShare, use: () => void): number {
  let count = 0;
  for (; !share.isUsedUp; count++) use();
  return count;
}

test.each([
  [0, 0, 1],
  [3, 1, 7],
  [1, 4, 9],
  [0, 1000, 32],
  [-1, -1, 1],
])(
  "after %d turns' changes and %d turns' bytes, the limits are %d times as high",
  (changes, bytes, scale) => {
    const uses = [
      (share) => share.onChangeRead(),
      (share) => share.onBatchSent(0),
      (share) => share.onBatchSent(bytesPerTurn),
    ];
    const counts = uses.map((use) => {
      const share = startedShare();
      share.begin(millis(1), written(changes, bytes));
      return countUntilUsedUp(share, () => use(share));
    });
    expect(counts).toEqual([scale * changesPerTurn, scale * batchesPerTurn, scale]);
  },
);

test("the writes during a pause count for the next turn, and their credit lasts until it is used", () => {
  const share = startedShare();
  share.leaveUnfinished(millis(0));
  expect(share.begin(millis(2), written(0, 1))).toBe(false);
  expect(share.nextDeadline(millis(2))).toBe(millis(8));
  expect([share.begin(millis(8), written(0, 3)), share.scale]).toEqual([true, 7]);
  const scaleAfter = (usedTurns: number): number => {
    share.onBatchSent(usedTurns * bytesPerTurn);
    share.begin(millis(9), written(0, 3));
    return share.scale;
  };
  expect([0, 1, 3, 9].map(scaleAfter)).toEqual([7, 7, 5, 1]);
});

test("a write earns credit for each watcher that is due, up to a limit", () => {
  const scales = [0, 1, 4, 16, 1000].map((watchers) => {
    const share = startedShare();
    share.begin(millis(1), written(0, 0.5));
    share.onScanned(watchers);
    return share.scale;
  });
  expect(scales).toEqual([2, 2, 5, 17, 17]);
});

test("a window is wide until the watchers have used up their shared budget", () => {
  const total = { bytes: 0, wideBytesMax: 2 * windowBytesMax };
  const request = (next) => ({ id: 1, next: revision(next), receiveWindow: 1 << 30, prefix: "" });
  const [slow, other] = [1, 2].map(() => new Watcher({ total }, request(1), millis(0)));
  const send = (last, bytes) => {
    slow.offer(revision(last));
    slow.onSent({ lastRevision: revision(last), bytes }, 1, millis(0));
  };
  const windows = () => [slow, other].map((one) => one.sendWindowBytes() / windowBytesMax);
  expect(windows()).toEqual([4, 4]);
  send(1, windowBytesMax);
  expect(windows()).toEqual([3, 4]);
  send(2, windowBytesMax);
  expect(windows()).toEqual([-1, 1]);
  slow.onRequest(request(2), millis(0));
  expect(windows()).toEqual([3, 4]);
  slow.forgetInflight();
  expect([total.bytes, windows()]).toEqual([0, [4, 4]]);

  for (let count = 0; count < 4 * watcherLimits.windowBatchesMax; count++) send(3 + count, 0);
  expect(windows()).toEqual([0, 4]);
});
