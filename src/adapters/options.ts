/**
 * Checks the options that an application carries over from the Redis store that an adapter replaces.
 * An adapter refuses each option that has an effect there and that the adapter cannot honor. Like
 * the Redis stores, it ignores all other fields.
 */
import { checkMissingValues } from "../internal.ts";
import { BoatError } from "../library/errors.ts";

/** @internal What to do instead of passing an option, and the values that need no refusal. */
export type Refusal = { readonly advice: string; readonly unless?: readonly unknown[] };

/** @internal */
export type Refusals = Readonly<Record<string, Refusal>>;

/** @internal */
export const invalidArgument = (message: string): BoatError =>
  new BoatError(message, { code: "invalid-argument", applied: "no" });

/** @internal An option that is undefined or null counts as omitted. */
export function checkRedisOptions(adapter: string, options: unknown, refusals: Refusals): void {
  if (typeof options !== "object" || options === null)
    throw invalidArgument(`${adapter}: the options must be an object`);
  for (const [name, { advice, unless = [] }] of Object.entries(refusals)) {
    const value: unknown = Reflect.get(options, name);
    if (![undefined, null, ...unless].includes(value))
      throw invalidArgument(`${adapter}: \`${name}\` is not supported; ${advice}`);
  }
}

/** @internal In a cache, a store without a prefix would read and clear all of its entries. */
export function checkPrefixInCache(adapter: string, options: { readonly cache?: string }): void {
  if (options.cache !== undefined) checkMissingValues(options, ["prefix"], adapter);
}

/** @internal The refusal of an option that separates applications in Redis. */
export const prefixRefusal: Refusal = {
  advice: "use `prefix`, or remove the option to keep using what is already stored",
  unless: [""],
};

/** @internal The refusal of an option that says which Redis server to use, or how to log in. */
export const serverRefusal: Refusal = {
  advice: "remove it, because the client's `nodes` and `secret` select the cluster",
  unless: [""],
};

const wait: Refusal = { advice: "use `timeoutMs` to limit how long a call waits" };

/**
 * @internal For stores that pass their options to ioredis. These select the data, or decide when a
 * call fails. The others only tune the connection, or have no effect without one of these.
 */
export const ioredisRefusals: Refusals = {
  keyPrefix: prefixRefusal,
  db: { ...prefixRefusal, unless: [0, "0", ""] },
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
