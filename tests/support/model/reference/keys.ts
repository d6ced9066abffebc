/** Models keys and TTLs as specified in docs/guides/keys.md. All values are numbers. */
import type { KeyCall, Put } from "./calls.ts";
import { Any, error } from "./replies.ts";
import { after, type Clock, type Deadline, deadlineOf, hasPassed, msUntil } from "./time.ts";

type Stored = { readonly value: number; readonly bytes: number; readonly expiry: Deadline | null };

export type Keys = Map<string, Stored>;

/** Deletes expired keys, because no read or condition may see a key after its TTL. */
export function expireKeys(keys: Keys, clock: Clock): void {
  for (const [key, { expiry }] of keys) if (hasPassed(clock, expiry)) keys.delete(key);
}

export const entriesOf = (keys: Keys, prefix: string): [string, number][] =>
  [...keys.keys()]
    .filter((key) => key.startsWith(prefix))
    .sort()
    .map((key) => [key, keys.get(key)!.value]);

/** Returns the number of bytes that the keys count toward the quota, excluding their TTLs. */
export const bytesOf = (keys: Keys, namespace: string): number =>
  [...keys].reduce((sum, [key, { bytes }]) => sum + bytes + (namespace + key).length + 72, 0);

/** Applies a key call to the model and returns the expected reply. */
export function callKeys(keys: Keys, clock: Clock, call: KeyCall): unknown {
  switch (call.kind) {
    case "get":
      return keys.get(call.key)?.value ?? null;
    case "list":
      return entriesOf(keys, call.prefix).slice(0, call.limit);
    case "readMirror":
      return entriesOf(keys, call.prefix);
    case "count":
      return entriesOf(keys, call.prefix).length;
    case "ttl": {
      const stored = keys.get(call.key);
      if (stored === undefined) return null;
      return stored.expiry === null ? Number.POSITIVE_INFINITY : msUntil(clock, stored.expiry);
    }
    case "put":
      return put(keys, clock, call);
    case "increment":
      return increment(keys, call.key, call.ttlMs === undefined ? null : after(clock, call.ttlMs));
    case "delete":
      return Number(keys.delete(call.key));
    case "deleteRange":
      return entriesOf(keys, call.prefix).filter(([key]) => keys.delete(key)).length;
    case "txn": {
      const succeeded = keys.has(call.ifExists);
      callKeys(keys, clock, succeeded ? call.do : call.else);
      return succeeded;
    }
    case "race": {
      // The transactions are serializable, so each must read a different value.
      const first = keys.get(call.key)?.value ?? 0;
      const seen = Array.from({ length: call.count }, (_, turn) => first + turn);
      put(keys, clock, { kind: "put", key: call.key, value: first + call.count });
      const isSeen = (actual: number[]) => seen.every((value) => actual.includes?.(value));
      return new Any(`${seen} in any order`, isSeen);
    }
  }
}

/** Applies a put. Without an expiry or `keepLease`, it makes the key permanent. */
function put(keys: Keys, clock: Clock, { key, value, bytes, expiry, only }: Put): unknown {
  const stored = keys.get(key);
  if (only === (stored === undefined ? "keepLease" : "ifAbsent")) return error("condition-failed");
  const given = expiry === undefined ? null : deadlineOf(clock, expiry);
  keys.set(key, {
    value,
    bytes: bytes ?? `${value}`.length,
    expiry: only === "keepLease" ? stored!.expiry : given,
  });
  return undefined;
}

/** Increments a key and returns the new value. `expiry` applies only if the key has none. */
export function increment(keys: Keys, key: string, expiry: Deadline | null): number {
  const stored = keys.get(key) ?? { value: 0, expiry };
  const value = stored.value + 1;
  keys.set(key, { value, bytes: `${value}`.length, expiry: stored.expiry ?? expiry });
  return value;
}
