/** The system's clock, random numbers and host name. */
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import type { Clock } from "../base/clock.ts";
import { idLimits, type Millis } from "../base/ids.ts";
import { readU48 } from "../base/little-endian.ts";
import type { Random } from "../base/random.ts";
import { RealTime } from "./real-time.ts";

/**
 * The longest single timeout. Longer delays are split up, because `setTimeout` supports at most
 * 2^31 - 1 ms.
 */
const timeoutMsMax = 2 ** 30;

const resolved = Promise.resolve();
const realTime = new RealTime();

/**
 * Returns the milliseconds since the process started. Changes to the system clock do not affect it.
 */
const monotonic = realTime.now as () => Millis;

export const systemClock: Clock = {
  now: monotonic,
  scheduleAt(time, callback) {
    const delayMs = Math.max(0, Math.ceil(time - monotonic()));
    let cancel =
      delayMs <= timeoutMsMax
        ? realTime.after(delayMs, callback)
        : realTime.after(timeoutMsMax, () => {
            cancel = systemClock.scheduleAt(time, callback);
          });
    return () => cancel();
  },
  defer: realTime.defer,
  canLag: realTime.canLag,
  // Use a promise instead of `queueMicrotask`, which test runners may replace with a fake.
  beforeInput: (callback) => void resolved.then(callback),
};

/**
 * Returns a generator backed by the operating system's secure random numbers. It is used for both
 * timeouts and cryptography.
 */
export function systemRandom(): Random {
  let pool = new Uint8Array(0);
  let used = 0;
  return {
    below(exclusiveMax) {
      if (used === pool.length) {
        pool = randomBytes(randomPoolBytes);
        used = 0;
      }
      const drawn = readU48(pool, used);
      used += 6;
      return Math.floor((drawn / 2 ** 48) * exclusiveMax);
    },
  };
}

const randomPoolBytes = 6 * 256;

/** Returns a random, nonzero 48-bit ID, for example for a cluster or an incarnation. */
export const randomId = (random: Random = systemRandom()): number =>
  1 + random.below(idLimits.uint48Max - 1);

/**
 * Returns a name for this process in the form `HOST/PID`, or `process PID` if the runtime does not
 * reveal the host name.
 */
export function processName(): string {
  const pid = globalThis.process?.pid;
  try {
    return pid === undefined ? hostname() : `${hostname()}/${pid}`;
  } catch {
    return `process ${pid}`;
  }
}

/** V8's heap limit includes a young generation of up to this size, in which no object stays. */
const youngGenerationBytesMax = 96 << 20;

/**
 * Returns the size of the heap that long-lived objects may fill, or undefined if the runtime reports
 * no limit. Bun reports one for compatibility with Node.js, but does not enforce it.
 */
export function heapBytesMax(): number | undefined {
  const runtime = globalThis.process;
  if (runtime?.versions?.bun !== undefined) return undefined;
  const limit = runtime?.getBuiltinModule?.("node:v8").getHeapStatistics().heap_size_limit;
  return limit ? Math.max(limit - youngGenerationBytesMax, limit / 4) : undefined;
}
