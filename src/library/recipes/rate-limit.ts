/** A rate limit for all processes: one step of a transaction, on the key `rate-limit/NAME`, which ends with its window. */
import { argumentError, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { checkedKey } from "../entry.ts";
import { checkNameType } from "../holdings.ts";
import { type Admission, checkRate, type Rate } from "../transaction.ts";
import type { Host } from "./host.ts";

/** Options of `rateLimit`. */
export type RateLimitOptions = Rate & CallOptions;

/** @internal */
export async function rateLimit(
  host: Host,
  name: string,
  options: RateLimitOptions,
): Promise<Admission> {
  const call = "rateLimit";
  checkNameType(name, call);
  if (name === "") throw argumentError("`name` is empty", call, "name-empty");
  checkOptions(options, ["limit", "windowMs", "cost", ...callOptions], call);
  const key = `rate-limit/${host.prefix}${name}`;
  checkedKey(key, { call, name: "rate-limit/NAME" });
  const { limit: _limit, windowMs: _windowMs, cost: _cost, ...limits } = options;
  const step = { admit: key, ...checkRate(options, call) };
  return (await host.root.txn({ do: [step] }, limits)).results[0] as Admission;
}
