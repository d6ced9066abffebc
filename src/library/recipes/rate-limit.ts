/**
 * Rate limits shared by all processes. Each call is a single transaction step on the key
 * `rate-limit/NAME`, which expires once its windows are empty.
 */

import type { AdmitMode } from "../../operations/queues/timed-steps.ts";
import { argumentError, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn } from "../calls.ts";
import { checkedKey } from "../entry.ts";
import { checkNameType } from "../holdings.ts";
import { type Admission, checkRate, type Rate } from "../transaction.ts";
import type { Host } from "./host.ts";
import { countAtAnyLevel, shorterWindows } from "./older-levels.ts";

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

type Sent = { readonly results: readonly unknown[] };

const resultOf = ({ results }: Sent): RateLimitResult => results[0] as RateLimitResult;

function keyOf(host: Host, name: string, call: string): string {
  const start = `rate-limit/${host.prefix}`;
  if (typeof name === "string") checkedKey(start + name, { call, name: "rate-limit/NAME" });
  checkNameType(name, call);
  if (name === "") throw argumentError("`name` is empty", call, "name-empty");
  return start + name;
}

/**
 * Validates the arguments. Returns the rate limit's key, and a function that sends a transaction
 * with an "admit" step for that key.
 */
function prepare(
  host: Host,
  { name, call }: Record<"name" | "call", string>,
  options: RateLimitOptions,
) {
  const key = keyOf(host, name, call);
  checkOptions(options, rateLimitOptions, call);
  const { limit, windowMs, cost } = checkRate(options, call);
  const limits = limitsIn(options);
  const send = ({ admit = key, mode }: { admit?: string; mode?: AdmitMode }): Promise<Sent> =>
    host.root.txn({ do: [{ admit, limit, windowMs, cost, ...(mode && { mode }) }] }, limits);
  return { key, send };
}

/** @internal */
export async function rateLimit(
  host: Host,
  name: string,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  const isLook = options?.cost === 0;
  const { key, send } = prepare(
    host,
    { name, call: "rateLimit" },
    isLook ? { ...options, cost: 1 } : options,
  );
  if (isLook) return resultOf(await send({ mode: "look" }));
  const { windowMs } = options;
  const sent = await countAtAnyLevel(host, { key, windowMs }, send);
  const { allowed, remaining, retryAfterMs, resetMs = windowMs } = resultOf(sent);
  return { allowed, remaining, retryAfterMs, resetMs };
}

/** @internal */
export async function refundRateLimit(
  host: Host,
  name: string,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  const { send } = prepare(host, { name, call: "refundRateLimit" }, options);
  return resultOf(await send({ mode: "refund" }));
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
