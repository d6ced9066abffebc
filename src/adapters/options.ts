/**
 * Checks the options that an application carries over from the Redis store that an adapter replaces,
 * or from another adapter. An adapter refuses each option that it cannot honor, if the option has an
 * effect in that store or is in `dataOptions`. Like the Redis stores, it ignores all other fields.
 */
import { checkMissingValues, checkWidePrefix } from "../internal.ts";
import type { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import { namePrefixes, reservedPrefixes } from "../operations/rights.ts";

/** @internal What to do instead of passing an option, and the values that need no refusal. */
export type Refusal = { readonly advice: string; readonly unless?: readonly unknown[] };

/** @internal */
export type Refusals = Readonly<Record<string, Refusal>>;

/**
 * The names by which any adapter or its Redis store separates or expires data. If an adapter ignored
 * one, applications would share their data, or values would never expire.
 */
const dataOptions = {
  prefix: "prefix",
  key: "prefix",
  keyPrefix: "prefix",
  channelPrefix: "prefix",
  namespace: "prefix",
  base: "prefix",
  db: "prefix",
  ttl: "expiry",
  ttlMs: "expiry",
  duration: "expiry",
  cache: "cache",
} as const;

type DataOption = keyof typeof dataOptions;

/** @internal */
export type OptionRules = {
  /** The data options that the adapter honors. The first one is its name for the prefix. */
  readonly honored: readonly [prefix: DataOption, ...others: DataOption[]];
  /** What to do instead of passing another name for the expiry. */
  readonly expiryAdvice: string;
  /** The other options that are refused, and the data options that need their own advice. */
  readonly refusals?: Refusals;
};

/** @internal */
export const invalidArgument = (message: string): BoatError =>
  new BoatError(message, { code: "invalid-argument", applied: "no" });

/** @internal An option that is undefined or null counts as omitted. */
export function checkAdapterOptions(adapter: string, options: unknown, rules: OptionRules): void {
  if (typeof options !== "object" || options === null)
    throw invalidArgument(`${adapter}: the options must be an object`);
  for (const [name, { advice, unless = [] }] of Object.entries(refusalsOf(rules))) {
    const value: unknown = Reflect.get(options, name);
    if (![undefined, null, ...unless].includes(value))
      throw invalidArgument(`${adapter}: \`${name}\` is not supported; ${advice}`);
  }
}

function refusalsOf({ honored, expiryAdvice, refusals }: OptionRules): Refusals {
  const byKind = {
    prefix: {
      advice: `use \`${honored[0]}\`, or remove the option to keep using what is already stored`,
      unless: [""],
    },
    expiry: { advice: expiryAdvice, unless: [0] },
    cache: { advice: "remove it, because this adapter cannot use a cache", unless: [false] },
  };
  const all: Record<string, Refusal> = {};
  for (const [name, kind] of Object.entries(dataOptions))
    if (!honored.includes(name as DataOption)) all[name] = byKind[kind];
  // Database 0 is Redis's default.
  return { ...all, db: { ...byKind.prefix, unless: [0, "0", ""] }, ...refusals };
}

/** @internal In a cache, a store without a prefix would read and clear all of its entries. */
export function checkPrefixInCache(adapter: string, options: { readonly cache?: string }): void {
  if (options.cache !== undefined) checkMissingValues(options, ["prefix"], adapter);
}

/** The keys that an adapter's `clear` deletes. Without `boat`, the client has no namespace. */
type ClearedKeys = {
  readonly boat: Boat | undefined;
  readonly cache?: string | undefined;
  readonly prefix: string;
};

/** @internal Refuses a prefix under which `clear` would delete other data, unless that is allowed. */
export function checkClearedKeys(
  adapter: string,
  { boat, cache, prefix }: ClearedKeys,
  options: { readonly widePrefixes?: boolean },
): void {
  checkWidePrefix(prefix, options, adapter);
  if (cache !== undefined || options.widePrefixes === true) return;
  const refuse = (covered: string, advice: string): never => {
    throw invalidArgument(
      `${adapter}: with the prefix ${JSON.stringify(prefix)}, \`clear\` would also delete ${covered}; ${advice}, or pass \`{ widePrefixes: true }\` to reach keys that are already stored under this prefix`,
    );
  };
  if (prefix === "") refuse("all other keys of the client", "omit `prefix`");
  const start = (boat?.scope?.().prefix ?? "") + prefix;
  const reserved = [...namePrefixes, ...reservedPrefixes].find(
    (one) => one.startsWith(start) || start.startsWith(one),
  );
  if (reserved !== undefined)
    refuse(`keys that rusty-boat keeps under "${reserved}"`, "choose another prefix");
}

/** @internal The refusal of an option that says which Redis server to use, or how to log in. */
export const serverRefusal: Refusal = {
  advice: "remove it, because the client's `nodes` and `secret` select the cluster",
  unless: [""],
};

const wait: Refusal = { advice: "use `timeoutMs` to limit how long a call waits" };

/**
 * @internal For stores that pass their options to ioredis. These select the server, or decide when a
 * call fails. The others only tune the connection, or have no effect without one of these.
 */
export const ioredisRefusals: Refusals = {
  host: serverRefusal,
  port: serverRefusal,
  path: serverRefusal,
  sentinels: serverRefusal,
  Connector: serverRefusal,
  username: serverRefusal,
  password: serverRefusal,
  tls: { ...serverRefusal, unless: [false] },
  commandTimeout: wait,
  connectTimeout: wait,
  socketTimeout: wait,
  maxRetriesPerRequest: wait,
  retryStrategy: wait,
  enableOfflineQueue: { ...wait, unless: [true] },
};
