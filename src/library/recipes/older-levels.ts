/** What `rateLimit` does below feature level 3. queue/ has its own file of this kind. */
import { ifSupported } from "../../connection/features.ts";
import type { AdmitMode } from "../../store/operations/timed-command.ts";
import { quote } from "../errors.ts";
import type { Host } from "./host.ts";
import { warn } from "./warnings.ts";

/** @internal Counts one call. `send` sends the step "admit", with these fields changed. */
export async function countAtAnyLevel<Result>(
  host: Host,
  { key, windowMs }: { readonly key: string; readonly windowMs: number },
  send: (fields: { admit?: string; mode?: AdmitMode }) => Promise<Result>,
): Promise<Result> {
  const result = host.supports("rate-windows") ? await ifSupported(send({ mode: "count" })) : null;
  return result ?? (await send({ admit: keyBelowLevel3(host, key, windowMs) }));
}

/** @internal Between the key of a rate limit and the length of a shorter window. */
export const shorterWindows = "/:window/";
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
