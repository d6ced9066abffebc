/** Derives from a session's cookie whether the session has expired, and how long to keep its key. */
import { storeLimits } from "../../operations/limits.ts";

/** The same as the public `StoredSession`, which must be declared in the entry point. */
export type Session = {
  readonly cookie?: {
    readonly originalMaxAge?: number | null | undefined;
    readonly expires?: Date | string | null | undefined;
  };
};

const { leaseMsMin, leaseMsMax } = storeLimits;

/** The time until the cookie's `expires`, or infinity if the cookie has no expiry. */
export const msUntilExpires = ({ cookie }: Session): number =>
  cookie?.expires ? new Date(cookie.expires).getTime() - Date.now() : Number.POSITIVE_INFINITY;

/** True if each request moves the session's expiry. The key's TTL then holds the expiry. */
export const isSliding = ({ cookie }: Session): boolean => (cookie?.originalMaxAge ?? 0) > 0;

/**
 * `expires` alone is not enough, because `touch` does not store it for a sliding session. If only
 * `touch` has kept such a session alive, `expires` is in the past.
 */
export const hasExpired = (session: Session): boolean =>
  !isSliding(session) && msUntilExpires(session) <= 0;

/** The TTL of the session's key. `defaultTtlMs` applies if the cookie has no expiry. */
export function ttlMsOf(session: Session, defaultTtlMs: number): number {
  const { cookie } = session;
  const ttlMs = cookie?.expires
    ? Math.max(msUntilExpires(session), cookie.originalMaxAge ?? 0)
    : defaultTtlMs;
  return Math.min(Math.max(ttlMs, leaseMsMin), leaseMsMax);
}
