/** Describes a call to the window (call-window.ts), and explains a timeout that follows a wait. */
import { formatBytes } from "../../base/byte-size.ts";
import type { Millis } from "../../base/ids.ts";
import { formatRoundedDuration, type Request, type RequestResult } from "../request.ts";
import type { WrittenKeys } from "./footprint.ts";
import type { Guard } from "./guards.ts";

export const backlogLimits = {
  /** The timeout of a call for which the application has not set one. */
  defaultTimeoutMs: 5000,
  /** While the waiting calls use more memory than this, a new call keeps its deadline. */
  bytesMax: 1 << 30,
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
export type Wait = { readonly ms: number; readonly timeout: Timeout };

type Common = {
  readonly deadline: Millis;
  readonly timeout: "default" | "fixed";
  /** The window only compares signals. To abort a call, use `CallWindow.cancel`. */
  readonly signal?: object | undefined;
  /** `wait` is null unless the call has had to wait. */
  readonly onResult: (result: RequestResult, wait: Wait | null) => void;
};

export type RequestCall = Common &
  Pick<Request, "operation" | "consistency" | "retryOf" | "pin"> & {
    /** True if the call does not wait in the line, and takes up no space in the window. */
    readonly isUrgent?: boolean;
    readonly onSend?: (() => void) | undefined;
  };

/**
 * A place in the line for requests that must not be built in advance, because they start a clock or
 * depend on the latest renewal. `onSend` builds them and passes them to `submitAtOnce`. `onResult`
 * is called instead if the place is not reached.
 */
export type Place = Common & {
  readonly operation: null;
  readonly writtenKeys: WrittenKeys;
  /** The lock or job whose release, progress or result the place is for. */
  readonly guard?: Guard | undefined;
  readonly onSend: () => void;
};

export type Call = RequestCall | Place;

const reasons: Readonly<Record<Exclude<Timeout, "default">, string>> = {
  fixed: ", which counts toward the time limit that you have set",
  "too-much-memory": `, which use more than the limit of ${formatBytes(backlogLimits.bytesMax)}`,
  "too-long": `, and the limit is ${backlogLimits.waitMsMax / 60_000} minutes`,
  "guard-lost": ", and the client has lost a lock or job in the meantime",
};

/** Returns the text to append to the reason for a timeout. It is empty if the wait did not count. */
export function explainWait(wait: Wait | null): string {
  if (wait === null || wait.timeout === "default") return "";
  const duration = formatRoundedDuration(wait.ms);
  return `; the call waited for ${duration} behind this client's other calls${reasons[wait.timeout]}`;
}
