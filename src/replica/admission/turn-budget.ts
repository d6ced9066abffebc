/**
 * Bounds one kind of work in a replica's turn, so that heartbeats and responses are sent in time.
 * Applying and reading each have a budget, so neither can starve the other. Watches have separate
 * limits (`watcherLimits`).
 */
import { workLimits } from "./limits.ts";

/** In a cluster, longer turns would delay heartbeats enough to cause elections. */
const scaling = { blockedMsPerStep: 3, clusterMax: 10, aloneMax: 32 } as const;

/**
 * Returns the factor for a turn's limits while each fsync blocks the thread for `blockedMs`. Under
 * load, every turn ends with an fsync, so short turns would spend most of the time waiting.
 */
export function turnScaleFor(blockedMs: number, isAlone: boolean): number {
  const scale = 1 + Math.floor(blockedMs / scaling.blockedMsPerStep);
  return Math.min(scale, isAlone ? scaling.aloneMax : scaling.clusterMax);
}

export class TurnBudget {
  /** The result of `turnScaleFor`. */
  scale = 1;
  #maxUs: number = workLimits.turnUs;
  #spentUs = 0;
  /**
   * A task that does not fit is "postponed", so that the turn's responses and appends are sent
   * first. In the next turn, it is "due" and starts whatever it costs.
   */
  #largeTask: "none" | "postponed" | "due" = "none";

  beginTurn(): void {
    this.#spentUs = 0;
    this.#largeTask = this.#largeTask === "postponed" ? "due" : "none";
  }

  /** Returns true if a task may start in this turn. Otherwise the caller must request a new turn. */
  admit(estimatedUs: number): boolean {
    const maxUs = this.scale * this.#maxUs;
    if (this.#spentUs >= maxUs) return false;
    if (this.#spentUs + estimatedUs <= maxUs || this.#largeTask === "due") return true;
    this.#largeTask = "postponed";
    return false;
  }

  /** Lifts the limit for a server that is stopping, and so may not get another turn. */
  lift(): void {
    this.#maxUs = Number.POSITIVE_INFINITY;
  }

  spend(workUs: number): void {
    this.#spentUs += workUs;
  }
}
