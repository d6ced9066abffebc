/**
 * The clients of a simulated world, as the faults and the liveness phase see them. workload.ts has
 * those of the store.
 */
import type { Random } from "../../../src/base/random.ts";

export type SimulatedClients = {
  start(): void;
  /** Starts no new requests. Requests with an unknown outcome are retried until it is known. */
  finish(timeoutMs: number): void;
  /** Number of requests whose outcome is not known yet. */
  readonly unansweredCount: number;
  addressNames(): readonly string[];
  /** Whether every client knows one of these nodes. */
  canReach(nodes: readonly string[]): boolean;
  restartClient(random: Random): void;
  /**
   * Every client writes and reads once more. When all are answered, the returned function names one
   * that has failed, or returns null.
   */
  requestFromAll(): () => string | null;
  /**
   * What the clients still wait for besides responses, such as the events of a watch; null if
   * nothing.
   */
  progressProblem(): string | null;
  /** Called at the end of a run. Throws a Violation if the results do not fit the committed log. */
  checkEnd(): void;
};
