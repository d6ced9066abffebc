/** What `measure app-cost` and the applications that it starts tell each other. */

export const callNames = ["get", "put", "rateLimit", "add"] as const;
export type CallName = (typeof callNames)[number];

export const callerCounts = [1, 64, "burst"] as const;

/** An application reads one load per line, and answers with its CPU time per call in µs. */
export type Load = { readonly call: CallName; readonly callers: (typeof callerCounts)[number] };

export const loadSizes = { turnMs: 600, burstCalls: 10_000 } as const;
