/**
 * Counters for fixed windows, which the store may evict (operations/counter-keys.ts). The adapters
 * for rate limiting libraries build on the same keys (adapters/counters.ts).
 */

import { createHash } from "node:crypto";
import { encodeUtf8 } from "../../base/bytes.ts";
import { counterKeyOf, windowKeyOf, windowMark } from "../../operations/counter-keys.ts";
import { argumentError, checkOptions, checkTtl, checkValue, missingError } from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn } from "../calls.ts";
import type { Entry } from "../entry.ts";
import { type Host, sleep } from "../host/host.ts";
import type { StoreTime } from "../host/store-time.ts";

/** Options for `incrementWindow`. */
export type WindowOptions = CallOptions & {
  /** The length of the window in milliseconds. It applies only if this call starts a window. */
  readonly windowMs: number;
};

/** The result of `incrementWindow`. */
export type WindowCount = {
  /** The number of calls in the current window, including this one. */
  readonly count: number;
  /** Milliseconds until the window ends. */
  readonly resetMs: number;
};

type CounterKeys = Readonly<Record<"window" | "lasting", string>>;

const windowOptions: readonly (keyof WindowOptions)[] = ["windowMs", ...callOptions];

/** Names often come from requests. Longer ones are hashed, so that each takes little space. */
const nameLengthMax = 200;

function hashOf(name: string): string {
  const digest: Uint8Array = createHash("sha256").update(encodeUtf8(name)).digest();
  return digest.toBase64({ alphabet: "base64url", omitPadding: true });
}

/** @internal Returns the two keys of a counter. `prefix` includes the namespace. */
export function counterKeysOf(prefix: string, name: string): CounterKeys {
  const kept = prefix + name.slice(0, nameLengthMax).toWellFormed();
  // A shortened name is longer than `nameLengthMax`, so it cannot equal a name that is kept. With
  // the mark at its end, a name could reach the window key of another name.
  const isKept = name.length <= nameLengthMax && !kept.endsWith(windowMark);
  const full = isKept ? kept : kept + hashOf(name);
  return { window: windowKeyOf(full), lasting: counterKeyOf(full) };
}

/** @internal */
export async function incrementWindow(
  { host, time }: { readonly host: Host; readonly time: StoreTime },
  name: string,
  options: WindowOptions,
): Promise<WindowCount> {
  const call = "incrementWindow";
  checkValue(name, typeof name === "string", "`name` must be a string", call);
  if (name === "") throw argumentError("`name` is empty", call, "name-empty");
  checkOptions(options ?? {}, windowOptions, call, { ttlMs: "`windowMs`" });
  const ttlMs = checkTtl(options?.windowMs, { call, name: "windowMs" });
  if (ttlMs === undefined) throw missingError({ call, name: "windowMs" });
  const { signal, timeoutMs = Infinity } = options;
  const deadline = host.clock.now() + timeoutMs;
  const key = counterKeysOf(host.prefix, name).window;
  const steps = [{ increment: key, by: 1, ttlMs }, { get: key }];
  const sent = host.root.txn({ do: steps }, limitsIn(options));
  time.prepare();
  const { results } = await sent;
  const { expiresAt = Infinity } = results[1] as Entry;
  // The call has been counted, so it must not fail if the store's clock cannot be read in time.
  const left = time.msUntil(expiresAt, ttlMs).catch(() => ttlMs);
  const isKnown = await sleep(host, deadline - host.clock.now(), { signal, until: left });
  return { count: results[0] as number, resetMs: isKnown ? Math.max(1, await left) : ttlMs };
}
