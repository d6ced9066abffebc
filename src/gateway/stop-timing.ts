/** How long a gateway that stops in order waits. Together with the stop of a node, this is less than the 10 s of `docker stop`. */
export const stopTiming = {
  /** After this time, watches and other calls without an end are ended, and idle connections are closed. */
  graceMs: 250,
  /** After this time, all calls are ended. As in etcd, it is the timeout of a request. */
  drainMs: 7000,
  /** After this time, the parent kills the process. */
  killMs: 8000,
  pollMs: 10,
} as const;
