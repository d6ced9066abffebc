/** A rate limit for all processes: one step of a transaction, on the key `rate-limit/NAME`, which ends with its windows. */
import { ifSupported } from "../../connection/features.ts";
import type { AdmitMode } from "../../store/operations/timed-command.ts";
import { argumentError, checkOptions } from "../arguments.ts";
import { type CallOptions, callOptions } from "../calls.ts";
import { checkedKey } from "../entry.ts";
import { quote } from "../errors.ts";
import { checkNameType } from "../holdings.ts";
import { type Admission, checkRate, type Rate } from "../transaction.ts";
import type { Host } from "./host.ts";
import { warn } from "./warnings.ts";

/** Options of `rateLimit`. */
export type RateLimitOptions = Rate & CallOptions;

/** The result of `rateLimit`. */
export type RateLimitResult = Admission & {
  /** The time until the window is empty, and the whole limit is available again, unless further calls come. */
  readonly resetMs: number;
};

function keyOf(host: Host, name: string, call: string): string {
  const start = `rate-limit/${host.prefix}`;
  if (typeof name === "string") checkedKey(start + name, { call, name: "rate-limit/NAME" });
  checkNameType(name, call);
  if (name === "") throw argumentError("`name` is empty", call, "name-empty");
  return start + name;
}

/** Checks the arguments. The result sends the step. */
function prepare(
  host: Host,
  { name, call }: Record<"name" | "call", string>,
  options: RateLimitOptions,
) {
  const key = keyOf(host, name, call);
  checkOptions(options, ["limit", "windowMs", "cost", ...callOptions], call);
  const { limit: _limit, windowMs: _windowMs, cost: _cost, ...limits } = options;
  const step = { admit: key, ...checkRate(options, call) };
  const send = async (fields: { admit?: string; mode?: AdmitMode }): Promise<RateLimitResult> =>
    (await host.root.txn({ do: [{ ...step, ...fields }] }, limits)).results[0] as RateLimitResult;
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
  if (isLook) return await send({ mode: "look" });
  const { windowMs } = options;
  const result = host.supports("rate-windows") ? await ifSupported(send({ mode: "count" })) : null;
  const { resetMs = windowMs, ...admission } =
    result ?? (await send({ admit: keyBelowLevel3(host, key, windowMs) }));
  // Not enumerable: programs compare the result with its three other fields.
  return Object.defineProperty(admission as RateLimitResult, "resetMs", { value: resetMs });
}

/** @internal */
export async function refundRateLimit(
  host: Host,
  name: string,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  return await prepare(host, { name, call: "refundRateLimit" }, options).send({ mode: "refund" });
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

const shorterWindows = "/:window/";
const rememberedNamesMax = 10_000;
/** By client: the longest window of each recent name, and whether the client has warned. */
const seen = new WeakMap<object, { readonly longest: Map<string, number>; hasWarned: boolean }>();

/**
 * Below feature level 3, a key has one window. The longest one keeps the key, which earlier releases share; a shorter one gets its own.
 * A client knows only the windows of its own calls, so its first call can still cut the count of another process.
 */
function keyBelowLevel3(host: Host, key: string, windowMs: number): string {
  const known = seen.get(host.closed) ?? { longest: new Map<string, number>(), hasWarned: false };
  seen.set(host.closed, known);
  const { longest } = known;
  const earlierMs = longest.get(key) ?? windowMs;
  longest.delete(key);
  longest.set(key, Math.max(earlierMs, windowMs));
  if (longest.size > rememberedNamesMax) longest.delete(longest.keys().next().value!);
  if (earlierMs !== windowMs && !known.hasWarned) {
    known.hasWarned = true;
    warn(
      "rate-windows",
      `${quote(key)} is used with windows of ${earlierMs} and ${windowMs} ms. Below feature level 3, the longer one can ` +
        "allow too many calls: give each window its own name, or upgrade all nodes",
    );
  }
  return windowMs < earlierMs ? key + shorterWindows + windowMs : key;
}
