/**
 * Timeouts for a gateway's graceful shutdown. They are short enough for both the gateway and its
 * node to stop within the 10 s that `docker stop` allows.
 */
export const stopTiming = {
  /**
   * After this time, watches and other open-ended calls are canceled, and idle connections are
   * closed.
   */
  graceMs: 250,
  /**
   * After this time, all remaining calls are canceled. As in etcd, it equals the request timeout.
   */
  drainMs: 7000,
  /** After this time, the parent process kills the gateway. */
  killMs: 8000,
  pollMs: 10,
} as const;
