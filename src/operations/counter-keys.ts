/**
 * Defines the keys of the counters that the adapters for rate limiting libraries keep. A counter's
 * key is `rate-limit/NAME~boat-count`, and its value is an integer. The mark follows the name, so
 * that namespaces and named keys cover the name as they cover the name of a rate limit.
 *
 * At feature level 9 and above, incrementing such a key is limited like an "admit" step: it counts
 * toward the rate limits' share of the quota, and may use their part of the reserve. A put is an
 * ordinary write, as it is for a rate limit's key. The share would otherwise refuse a restore.
 */
import { rateLimitPrefix } from "./limits.ts";

const counterMark = "~boat-count";

export const counterKeyOf = (name: string): string => rateLimitPrefix + name + counterMark;

export const isCounterKey = (key: string): boolean =>
  key.startsWith(rateLimitPrefix) && key.endsWith(counterMark);

/**
 * Returns the key with which a counter's transactions read the store's clock. It is no counter's key,
 * and exists only inside those transactions.
 */
export const clockKeyOf = (counterKey: string): string => `${counterKey}/now`;
