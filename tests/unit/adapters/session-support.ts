/** Shared helpers for the session store's tests. */
import { promisify } from "node:util";

export const [minuteMs, hourMs, dayMs] = [60_000, 3_600_000, 86_400_000];

/** Calls a method that takes a callback, and returns a promise. */
export const call = (target: object, method: string, ...args: unknown[]) =>
  promisify(target[method]).apply(target, args);

/** A session whose cookie expires in `ms`. */
export const lasting = (ms: number, originalMaxAge: number | null = ms) => ({
  cookie: { expires: new Date(Date.now() + ms), originalMaxAge },
});
