/**
 * Makes real nodes and clients that run in the test's thread independent of the machine's speed. On
 * a busy machine, they would rightly miss their deadlines, and report a slow or stalled disk.
 */
import { afterAll, beforeAll, spyOn } from "bun:test";
import * as fs from "node:fs";
import { systemClock } from "../../../src/platform/system.ts";
import { DurationCounter } from "../../../src/replica/counters.ts";

/** The most that the clock advances between two readings. */
const stepMsMax = 5;

/** Stops the clocks while the thread is blocked or waits for a core. */
function hideStalls(undo: DisposableStack): void {
  const real = { ...systemClock };
  const realUnixMs = Date.now;
  let readAt = real.now();
  let hiddenMs = 0;
  const now = () => {
    const previous = readAt;
    readAt = real.now();
    hiddenMs += Math.max(0, readAt - previous - stepMsMax);
    return readAt - hiddenMs;
  };
  const scheduleAt = (time, callback) => {
    let cancel = real.scheduleAt(time + hiddenMs, () => {
      // A timer that outlives its file could set another one on a later file's simulated clock.
      if (undo.disposed) return;
      if (now() >= time) callback();
      else cancel = scheduleAt(time, callback);
    });
    return () => cancel();
  };
  const unixOffsetMs = realUnixMs() - now();
  Object.assign(systemClock, { now, scheduleAt });
  Date.now = () => Math.floor(now() + unixOffsetMs);
  // Without these readings, idle time would be hidden too.
  const ticker = setInterval(now, stepMsMax / 2);
  undo.defer(() => {
    clearInterval(ticker);
    Object.assign(systemClock, real);
    Date.now = realUnixMs;
  });
}

/** Makes syncs do nothing, and records them as taking no time. */
function skipSyncs(undo: DisposableStack): void {
  for (const name of ["fsync", "fdatasync"]) {
    undo.use(spyOn(fs, name)).mockImplementation((_, onDone) => setImmediate(onDone, null));
    undo.use(spyOn(fs, `${name}Sync`)).mockImplementation(() => {});
  }
  const { add } = DurationCounter.prototype;
  undo.use(spyOn(DurationCounter.prototype, "add")).mockImplementation(function () {
    add.call(this, 0);
  });
}

/** Applies to all tests of the calling file. Call it before any hook that starts a node. */
export function useFastMachine(): void {
  const undo = new DisposableStack();
  beforeAll(() => {
    hideStalls(undo);
    skipSyncs(undo);
  });
  afterAll(() => undo.dispose());
}
