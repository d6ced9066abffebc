/**
 * Holds back the replies that would reveal a change while another client can still serve the older
 * state from its memory (machine/read-windows.ts). The request has already been executed, so the
 * hold delays no other request, and a stream of changes cannot extend it.
 */
import { type Millis, minTime, noDeadline } from "../base/ids.ts";
import type { WindowReader } from "../machine/read-windows.ts";
import type { RaftState } from "../raft/state.ts";
import type { Applier } from "./applier.ts";

type HeldReply = { readonly until: Millis; readonly send: () => void };

export class ReplyHold {
  readonly #state: RaftState;
  readonly #applier: Applier;
  /** In the order of execution, so that the replies about one key keep that order. */
  #held: HeldReply[] = [];
  #releaseAt: Millis = noDeadline;
  #now = 0 as Millis;

  constructor({ state, applier }: { readonly state: RaftState; readonly applier: Applier }) {
    this.#state = state;
    this.#applier = applier;
  }

  /** Sends the replies that are due. Call it in each turn before entries are applied. */
  advance(now: Millis): void {
    const { role, term } = this.#state;
    const { machine, applied } = this.#applier;
    this.#now = now;
    machine.windows?.advance({ now, applied, leaderTerm: role.kind === "leader" ? term : null });
    if (now < this.#releaseAt) return;
    const replies = this.#held;
    this.#held = [];
    this.#releaseAt = noDeadline;
    for (const { until, send } of replies)
      if (until <= now) send();
      else this.hold(until, send);
  }

  /** Returns the time until which the reply to a query must be held, or null if it need not be. */
  timeForQuery(query: unknown, reader: WindowReader): Millis | null {
    return this.#ifLater(this.#applier.machine.windows?.queryHeldUntil(query, reader));
  }

  /** Like `timeForQuery`, for the command that has just been applied. */
  timeForCommand(client: string): Millis | null {
    return this.#ifLater(this.#applier.machine.windows?.commandHeldUntil(client));
  }

  #ifLater(time: Millis | undefined): Millis | null {
    return time !== undefined && time > this.#now ? time : null;
  }

  hold(until: Millis, send: () => void): void {
    this.#held.push({ until, send });
    this.#releaseAt = minTime(this.#releaseAt, until);
  }

  nextDeadline(): Millis {
    return this.#releaseAt;
  }
}
