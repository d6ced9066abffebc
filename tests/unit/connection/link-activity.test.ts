/** Tests when a node counts as silent, directly and behind a gateway. */
import { expect, test } from "bun:test";
import { LinkActivity, timeoutFor } from "../../../src/connection/link-activity.ts";
import { WebSocketNetwork } from "../../../src/platform/websocket-network.ts";
import { SimClock } from "../../../src/simulator/clock.ts";

/** Returns the time at which a timeout of 500 ms reports silence, or null if it never does. */
async function silenceAt({ datagramsAt = [], opensAt = null, cancelAt = null, isProgress = true }) {
  const clock = new SimClock();
  const link = new LinkActivity({
    clock,
    async openSocket(_, events) {
      for (const time of datagramsAt) clock.scheduleAt(time, () => events.onDatagram());
      if (opensAt === null) return {};
      const socket = new EventTarget();
      clock.scheduleAt(opensAt, () => socket.dispatchEvent(new Event("open")));
      return new WebSocketNetwork(["ws://gateway"], events, { clock, open: () => socket });
    },
  });
  await link.machine.openSocket(null, { onDatagram: () => {} });
  let silentAt = null;
  const onSilence = () => (silentAt = clock.now());
  const cancel = link.afterSilence(500, { onSilence, isProgress: () => isProgress });
  if (cancelAt !== null) clock.scheduleAt(cancelAt, cancel);
  clock.advance(5000);
  return silentAt;
}

test.each([
  [{}, 500],
  [{ datagramsAt: [400, 800] }, 1300],
  [{ datagramsAt: [400, 800], isProgress: false }, 500],
  [{ datagramsAt: [400], cancelAt: 600 }, null],
  [{ cancelAt: 500 }, null],
  [{ opensAt: 1200 }, 1700],
  [{ opensAt: 1200, datagramsAt: [1600] }, 2100],
])("with %j, the node counts as silent at %p", async (events, expected) => {
  expect(await silenceAt(events)).toBe(expected);
});

test("further round trips multiply a short timeout, but add little to a long one", () => {
  expect([100, 500, 60_000].map((ms) => timeoutFor(4, ms))).toEqual([400, 2000, 61_500]);
});
