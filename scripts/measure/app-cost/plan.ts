/** What `measure app-cost` and the applications that it starts tell each other. */

export const callNames = [
  "get",
  "put",
  "put with a TTL",
  "increment",
  "transact",
  "add",
  "rateLimit",
  "rateLimit, 10 busy keys",
  "express-rate-limit",
  "session set",
  "session get",
  "session touch",
  "lock and release",
] as const;
export type CallName = (typeof callNames)[number];

export const callerCounts = [1, 64, "burst"] as const;

/**
 * An application reads one load per line, and answers with the CPU time per call in µs. If
 * `serverPid` is given, the time of that process counts too.
 */
export type Load = {
  readonly call: CallName;
  readonly callers: number | "burst";
  readonly serverPid?: number | undefined;
};

export const loadSizes = { turnMs: 600, burstCalls: 10_000 } as const;
