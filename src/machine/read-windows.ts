/**
 * The interface of a state machine that lets clients serve reads from their own copies for a short
 * time, the *read window*. A server must hold back any reply that would reveal a change while
 * another client can still serve the older state (replica/reply-hold.ts).
 *
 * Unlike the rest of a state machine, this state is local to one server. All times are on that
 * server's monotonic clock, and `client` identifies a connection.
 */
import type { LogIndex, Millis, Term } from "../base/ids.ts";
import type { Caller } from "./access.ts";

export type WindowTurn = {
  readonly now: Millis;
  readonly applied: LogIndex;
  /** The server's term if it is the leader, and null otherwise. */
  readonly leaderTerm: Term | null;
};

export type WindowRequester = {
  readonly client: string;
  readonly caller: Caller;
  /** The server's wall-clock time, and the cluster time. */
  readonly unixMs: number;
  readonly time: Millis;
};

/** `isStale` is true if the read need not be linearizable. */
export type WindowReader = { readonly client: string; readonly isStale: boolean };

export type MachineWindows<Query = unknown, Reply = unknown> = {
  /** Called in each turn, before any entry is applied or any query is answered. */
  advance(turn: WindowTurn): void;
  /** Opens a window if the linearizable query asks for one. Returns the reply to send. */
  grant(query: Query, reply: Reply, requester: WindowRequester): Reply;
  /** Returns the earliest time at which the client may get the reply to a query. */
  queryHeldUntil(query: Query, reader: WindowReader): Millis;
  /** Like `queryHeldUntil`, for the command that was applied last. */
  commandHeldUntil(client: string): Millis;
};
