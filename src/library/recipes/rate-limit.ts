/**
 * Rate limits shared by all processes. Each call is a single transaction step on the key
 * `rate-limit/NAME`, which expires once its windows are empty.
 */

import type { AdmitMode } from "../../operations/rate-window.ts";
import { argumentError, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn } from "../calls.ts";
import { checkedKey } from "../entry.ts";
import { checkNameType } from "../holdings.ts";
import type { Host } from "../host/host.ts";
import { type Admission, checkRate, type Rate } from "../transaction.ts";

/** Options for `rateLimit`. */
export type RateLimitOptions = Rate & CallOptions;

/** The result of `rateLimit`. */
export type RateLimitResult = Admission & {
  /**
   * Milliseconds until the window is empty and the full limit is available again, assuming no
   * further calls.
   */
  readonly resetMs: number;
};

const rateLimitOptions: readonly (keyof RateLimitOptions)[] = [
  "limit",
  "windowMs",
  "cost",
  ...callOptions,
];

/**
 * The separator in `KEY/:window/DURATION`. Old stores kept each window other than the longest in
 * such a key, which lasts until its window is empty.
 */
const shorterWindows = "/:window/";

function keyOf(host: Host, name: string, call: string): string {
  const start = `rate-limit/${host.prefix}`;
  if (typeof name === "string") checkedKey(start + name, { call, name: "rate-limit/NAME" });
  checkNameType(name, call);
  if (name === "") throw argumentError("`name` is empty", call, "name-empty");
  return start + name;
}

/** Validates the arguments, and sends a transaction with one "admit" step. */
async function admit(
  host: Host,
  { name, call, mode }: { readonly name: string; readonly call: string; readonly mode: AdmitMode },
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  const key = keyOf(host, name, call);
  checkOptions(options, rateLimitOptions, call);
  const { limit, windowMs, cost } = checkRate(options, call);
  const step = { admit: key, limit, windowMs, cost, mode };
  const { results } = await host.root.txn({ do: [step] }, limitsIn(options));
  return results[0] as RateLimitResult;
}

/** @internal */
export async function rateLimit(
  host: Host,
  name: string,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  const call = "rateLimit";
  if (options?.cost === 0)
    return await admit(host, { name, call, mode: "look" }, { ...options, cost: 1 });
  return await admit(host, { name, call, mode: "count" }, options);
}

/** @internal */
export async function refundRateLimit(
  host: Host,
  name: string,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  return await admit(host, { name, call: "refundRateLimit", mode: "refund" }, options);
}

/** @internal */
export async function resetRateLimit(
  host: Host,
  name: string,
  options: CallOptions,
): Promise<boolean> {
  const call = "resetRateLimit";
  const key = keyOf(host, name, call);
  checkOptions(options, callOptions, call);
  const steps = [{ delete: key }, { delete: { prefix: key + shorterWindows } }];
  return (await host.root.txn({ do: steps }, options)).results.some(Boolean);
}
