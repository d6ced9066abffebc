/** What `measure bursts` and the application that it starts tell each other. */

/** The number of calls in each burst at scale 1. */
export const burstSizes = {
  get: 100_000,
  put: 100_000,
  getThenPut: 50_000,
  add: 50_000,
  rateLimit: 50_000,
  transact: 400,
  addMany: 150,
} as const;
export type BurstName = keyof typeof burstSizes;

/** `library` is the folder of the built package, and `module` the path that resolves BullMQ. */
export type Target =
  | { readonly kind: "embedded"; readonly library: string; readonly data: string }
  | {
      readonly kind: "cluster";
      readonly library: string;
      readonly nodes: string;
      readonly secretFile: string;
    }
  | { readonly kind: "valkey"; readonly module: string; readonly port: number };

export type Plan = {
  readonly target: Target;
  readonly burst: BurstName;
  readonly calls: number;
  readonly lockTtlMs: number;
  /** If undefined, the client keeps its default timeout. */
  readonly timeoutMs: number | undefined;
};

export type Report = {
  readonly seconds: number;
  /** How long the event loop was blocked while the calls were started. */
  readonly blockedMs: number;
  readonly visitP50Ms: number;
  readonly visitP99Ms: number;
  readonly peakMiB: number;
  /** Describes the failed calls, the failed visits and a lost lock. Empty if all went well. */
  readonly failures: readonly string[];
};
