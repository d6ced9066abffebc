/**
 * The interface through which the fault injector and the liveness phase control the simulated
 * clients. workload.ts implements it for the key-value store.
 */
import type { Random } from "../../../../src/base/random.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { Invariant } from "../checkers/invariants.ts";

/** The members that the liveness phase has healed. */
export type HealedCluster = {
  readonly servers: readonly SimServer[];
  /**
   * Advances time until `findProblem` returns null, and restarts any of the servers that is down.
   * Throws a `Violation` after `ms`.
   */
  readonly waitFor: (invariant: Invariant, ms: number, findProblem: () => string | null) => void;
};

export type SimulatedClients = {
  start(): void;
  /**
   * Stops starting new requests. A request with an unknown outcome is retried until its outcome is
   * known.
   */
  finish(timeoutMs: number): void;
  /** Number of requests whose outcome is not known yet. */
  readonly unansweredCount: number;
  addressNames(): readonly string[];
  /** Returns true if every client knows the address of at least one of `nodes`. */
  canReach(nodes: readonly string[]): boolean;
  restartClient(random: Random): void;
  /**
   * Makes every client write and read once more. Call the returned function after all requests have
   * been answered. It describes a failed request, or returns null if none failed.
   */
  requestFromAll(): () => string | null;
  /**
   * Describes anything other than a response that the clients are still waiting for, such as watch
   * events. Returns null if there is nothing.
   */
  progressProblem(): string | null;
  /**
   * Called at the end of a run. Throws a `Violation` if the results contradict the committed log.
   */
  checkEnd(): void;
  /** Checks that timers fire. Called after `checkEnd`, and must first call `heal`. */
  checkTimers?(heal: () => HealedCluster): void;
};
