/** Time, random numbers and the name of this machine. */
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import type { Clock } from "../base/clock.ts";
import { idLimits, type Millis } from "../base/ids.ts";
import { readU48 } from "../base/little-endian.ts";
import type { Random } from "../base/random.ts";
import { RealTime } from "./real-time.ts";

/** `setTimeout` does not support more than 2^31 - 1 ms. */
const timeoutMsMax = 2 ** 30;

const resolved = Promise.resolve();
const realTime = new RealTime();

/** Milliseconds since the process started. Not affected by changes of the system time. */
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
  // Test runners fake `queueMicrotask`.
  beforeInput: (callback) => void resolved.then(callback),
};

/** Random numbers of the operating system, for timeouts and for cryptography. */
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

/** Returns a random 48-bit id, for example for a cluster or an incarnation. Never 0. */
export const randomId = (random: Random = systemRandom()): number =>
  1 + random.below(idLimits.uint48Max - 1);

/** `HOST/PID`. A runtime that does not tell its host is named by the process alone. */
export function processName(): string {
  const pid = globalThis.process?.pid;
  try {
    return pid === undefined ? hostname() : `${hostname()}/${pid}`;
  } catch {
    return `process ${pid}`;
  }
}
