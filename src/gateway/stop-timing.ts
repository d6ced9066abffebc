/**
 * Timeouts for a gateway's graceful shutdown. They are short enough for both the gateway and its
 * node to stop within the 10 s that `docker stop` allows.
 */
export const stopTiming = {
  /**
   * How long to wait before closing idle connections and canceling open-ended calls such as
   * watches.
   */
  graceMs: 250,
  /**
   * After this time, all remaining calls are canceled. As in etcd, this time equals the request
   * timeout.
   */
  drainMs: 7000,
  /** The parent process kills the gateway if the shutdown takes longer than this. */
  killMs: 8000,
  pollMs: 10,
} as const;
