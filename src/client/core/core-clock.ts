/** The time that the parts of the core share. It moves only when the core's caller passes it in. */
import type { Millis } from "../../base/ids.ts";

export class CoreClock {
  now: Millis;

  constructor(now: Millis) {
    this.now = now;
  }

  /** The time never moves backward, even if the caller's clock does. */
  advanceTo(now: Millis): void {
    if (now > this.now) this.now = now;
  }
}
