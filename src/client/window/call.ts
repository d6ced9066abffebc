/** Describes a call to the window (call-window.ts), and explains a timeout that follows a wait. */
import { formatBytes } from "../../base/byte-size.ts";
import type { Millis } from "../../base/ids.ts";
import { formatRoundedDuration, type Request, type RequestResult } from "../request.ts";

export const backlogLimits = {
  /** The timeout of a call for which the application has not set one. */
  defaultTimeoutMs: 5000,
  /** While the waiting calls use more memory than this, a new call keeps its deadline. */
  bytesMax: 1 << 30,
  /** The same in a lasting backlog, if they use more than this share of the runtime's heap. */
  heapShareMax: 1 / 4,
  /** A call with the default timeout waits for at most this long. */
  waitMsMax: 300_000,
} as const;

/**
 * How a call's deadline is applied. With "default", it moves while the calls ahead are answered or
 * the event loop is blocked. With "fixed", the application has set it. The other values say why a
 * default timeout has become fixed.
 */
export type Timeout = "default" | "fixed" | "too-much-memory" | "too-long" | "guard-lost";

/** How long a call has waited behind the client's other calls, and why that was too long. */
export type Wait = {
  readonly ms: number;
  readonly timeout: Timeout;
  /** With "too-much-memory", the limit that was exceeded. */
  readonly bytesMax?: number | undefined;
};

/** If `onResult` is set, it is called once a write has either taken effect or been canceled. */
export type Settlement = { onResult?: (result: RequestResult) => void };

type Common = {
  readonly deadline: Millis;
  readonly timeout: "default" | "fixed";
  /**
   * `wait` is null unless the call has had to wait. If a write has timed out with an unknown
   * outcome, the callback also gets a `settlement`.
   */
  readonly onResult: (result: RequestResult, wait: Wait | null, settlement?: Settlement) => void;
};

export type RequestCall = Common &
  Pick<Request, "operation" | "consistency" | "retryOf" | "pin"> & {
    /** True if the call takes up no space in the window, and waits for no other call. */
    readonly isUrgent?: boolean;
    /** True for a read of a range that must see the earlier writes, as a `get` does. */
    readonly followsWrites?: boolean;
    /** The window only compares these two fields. To abort a call, use `CallWindow.cancel`. */
    readonly signal?: object | undefined;
    readonly timeoutMs?: number | undefined;
    readonly onSend?: (() => void) | undefined;
    /** Called before `onResult` if a later write to one of the call's keys has been made. */
    readonly onFollowed?: (() => void) | undefined;
  };

/**
 * A place among the small writes for requests that must not be built in advance, because they start
 * a clock. `onSend` builds them and passes them to `submitAtOnce`. `onResult` is called instead if
 * the place is not reached.
 */
export type Place = Common & {
  readonly operation: null;
  readonly onSend: () => void;
};

export type Call = RequestCall | Place;

function explainTimeout({ timeout, bytesMax = backlogLimits.bytesMax }: Wait): string {
  if (timeout === "too-much-memory")
    return `which use more than the limit of ${formatBytes(bytesMax)}`;
  if (timeout === "too-long") return `and the limit is ${backlogLimits.waitMsMax / 60_000} minutes`;
  if (timeout === "guard-lost") return "and the client has lost a lock or job in the meantime";
  return "which counts toward the time limit that you have set";
}

/** Returns the text to append to the reason for a timeout. It is empty if the wait did not count. */
export function explainWait(wait: Wait | null): string {
  if (wait === null || wait.timeout === "default") return "";
  const duration = formatRoundedDuration(wait.ms);
  return `; the call waited for ${duration} behind this client's other calls, ${explainTimeout(wait)}`;
}
