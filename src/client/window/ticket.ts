/** The window's record of a call. Callers use it only to cancel the call. */
import type { Millis } from "../../base/ids.ts";
import type { Operation } from "../../store/operations/command.ts";
import type { Link } from "../link.ts";
import type { KnownStore } from "../stores/known-store.ts";
import type { Call, Timeout } from "./call.ts";
import type { Role } from "./footprint.ts";
import type { Queue } from "./lanes.ts";
import type { Line } from "./progress.ts";
import type { CallKind } from "./window-size.ts";

export type Ticket = {
  readonly call: Call;
  /** The call's operation. A `get` that later writes have passed is given a revision. */
  operation: Operation | null;
  readonly kind: CallKind;
  /** For a call that is sent alone, this and `line` are only set when another call is made. */
  role: Role;
  line: Line;
  /** Counts the calls in the order in which they were made. */
  readonly serial: number;
  readonly createdAt: Millis;
  /** The store that was current when the call began to wait. */
  store: KnownStore | null;
  /** A "following" call waits for the results of writes, and a "waiting" one for its turn. */
  state: "new" | "following" | "waiting" | "sent" | "ended";
  link: Link | null;
  /** Set while the call is following a write. */
  stopFollowing: (() => void) | null;
  /** The reads that a write at the front of its lane waits for. The first `sentCount` have left. */
  heldBy: { readonly links: Link[]; sentCount: number } | null;
  /** The size of the call's keys and values, and its estimated heap while it waits. */
  bytes: number;
  heapBytes: number;
  timeout: Timeout;
  /** With the timeout "too-much-memory", the limit that was exceeded. */
  bytesMax: number | undefined;
  /** The earliest active time at which a default timeout expires. */
  expiresAt: number;
  cancelTimer: (() => void) | null;
  /** The queue of a waiting call, and its neighbors in that queue. */
  queue: Queue<Ticket> | null;
  previous: Ticket | null;
  next: Ticket | null;
};

export const isUnsent = ({ state }: Ticket): boolean =>
  state === "following" || state === "waiting";
