/** Tells the operator which clients have had to wait for their turn for several seconds. */
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import { formatHeldBack } from "../../machine/held-back.ts";
import { nameOfClient } from "../../machine/shared-limits.ts";
import { type RaftState, reportEvent } from "../../raft/state.ts";
import type { Counters } from "../counters.ts";
import type { Requester } from "./requests.ts";

const limits = {
  /** A client is held back if it has had queued requests for this long without a break. */
  waitMs: 3000,
  checkMs: 250,
  /** For this long afterward, the status still names the client, and the log does not repeat it. */
  keepMs: 60_000,
  clientsMax: 16,
} as const;

type Options = {
  readonly state: RaftState;
  readonly counters: Counters;
  readonly waitingSince: (time: Millis) => readonly Requester[];
};

export class HeldBackMonitor {
  readonly #options: Options;
  /** The last time at which each client was held back, by the client's name. */
  readonly #heldAt = new Map<string, Millis>();
  #checkAt: Millis = distantPast;

  constructor(options: Options) {
    this.#options = options;
  }

  advance(now: Millis): void {
    if (now < this.#checkAt) return;
    this.#checkAt = addMs(now, limits.checkMs);
    const { state, counters, waitingSince } = this.#options;
    this.#forgetOld(now);
    for (const { caller, origin } of waitingSince(addMs(now, -limits.waitMs))) {
      const client = nameOfClient(caller, origin.from);
      const isNew = !this.#heldAt.has(client);
      if (isNew && this.#heldAt.size >= limits.clientsMax) continue;
      this.#heldAt.set(client, now);
      if (!isNew) continue;
      counters.add("clients-held-back");
      reportEvent(state, "client-held-back", formatHeldBack({ node: state.settings.me, client }));
    }
  }

  describe(now: Millis): readonly string[] {
    this.#forgetOld(now);
    return [...this.#heldAt.keys()];
  }

  #forgetOld(now: Millis): void {
    for (const [client, heldAt] of this.#heldAt)
      if (now >= addMs(heldAt, limits.keepMs)) this.#heldAt.delete(client);
  }
}
