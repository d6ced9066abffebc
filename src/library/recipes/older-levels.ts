/**
 * The fallback that `rateLimit` uses on clusters below feature level 3. The fallbacks for queues
 * are in queue/older-levels.ts.
 */
import { isLevelTooLow } from "../../connection/features.ts";
import type { AdmitMode } from "../../operations/queues/timed-steps.ts";
import { quote } from "../errors.ts";
import type { Host } from "./host.ts";
import { warn } from "./warnings.ts";

/**
 * @internal Counts one call against a rate limit, using the newest form of the "admit" step that
 * the cluster supports. The `send` callback sends that step, with the given fields overridden.
 */
export async function countAtAnyLevel<Result>(
  host: Host,
  { key, windowMs }: { readonly key: string; readonly windowMs: number },
  send: (fields: { admit?: string; mode?: AdmitMode }) => Promise<Result>,
): Promise<Result> {
  try {
    if (host.supports("rate-windows")) return await send({ mode: "count" });
  } catch (error) {
    if (!isLevelTooLow(error)) throw error;
  }
  return await send({ admit: keyBelowLevel3(host, key, windowMs) });
}

/**
 * @internal The separator between a rate limit's key and a window duration. Below feature level 3,
 * each window other than the longest is stored at `KEY/:window/DURATION`.
 */
export const shorterWindows = "/:window/";
const rememberedNamesMax = 10_000;
/**
 * Each client's rate limit state. `longest` maps each recently used rate limit to the longest
 * window seen for it. `hasWarned` is true once the client has warned that a rate limit was used
 * with different window lengths.
 */
const seen = new WeakMap<object, { readonly longest: Map<string, number>; hasWarned: boolean }>();

/**
 * Returns the key in which to store one of a rate limit's windows. Used below feature level 3,
 * where a key can hold only one window. The longest window is stored in `key` itself, as in earlier
 * releases. Each shorter window gets its own key.
 *
 * A client only knows about the windows that it has used itself, so its first call for a rate limit
 * always uses `key`. If another process keeps a longer window in `key`, that call can erase part of
 * the longer window's count.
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
