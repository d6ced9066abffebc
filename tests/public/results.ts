/**
 * How another program runs the suite. The last release's copy is run in this way too, so these names
 * and fields must still work with it.
 *
 * The program starts `bun test tests/public` with these environment variables:
 *
 * - SUITE_SETUPS: the setups to use, separated by commas.
 * - SUITE_BUILD: the built tree to test.
 * - SUITE_HOSTS: 1 if the suite runs in fresh namespaces. The setup `udp` or `websocket`, but only
 *   one of them, can then put each node on a host of its own.
 * - SUITE_RESULTS: a file to which the suite appends one `Result` per line, as JSON.
 */

export const setupNames = [
  "testCluster",
  "embedded",
  "shared",
  "grown",
  "udp",
  "websocket",
] as const;
export type SetupName = (typeof setupNames)[number];

/** Explains why a test fails with the last release. */
export type Mark = {
  readonly kind: "new feature" | "wrong result";
  readonly reason: string;
};

export type Result = {
  readonly name: string;
  readonly setup: SetupName;
  /** Why the test failed, or null if it passed. */
  readonly error: string | null;
  readonly marks: readonly Mark[];
};
