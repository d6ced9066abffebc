/**
 * The phases of a replica.
 *
 *   participating ◀──▶ withdrawn
 *   participating, withdrawn ──▶ stopping
 *   any phase ──▶ failed
 */
import { unreachable } from "../base/assert.ts";
import type { OperatorError } from "../base/error.ts";

/** A reason why a server cannot participate in Raft. Both can apply at once. */
export type Obstacle =
  /** The disk is full. This lasts until space is freed. */
  | "disk-full"
  /** The server has committed entries that a leader lacks (lost-commit-check.ts). This is final. */
  | "ahead";

export type Phase =
  | { readonly kind: "participating" }
  /**
   * The server neither follows a leader nor starts elections, so its peers treat it as down. They
   * neither retain log entries nor throttle writes on its behalf. It still responds to clients.
   */
  | { readonly kind: "withdrawn"; readonly obstacles: readonly Obstacle[] }
  /** The server completes its journal writes. It ignores datagrams, which could cause more. */
  | { readonly kind: "stopping"; readonly obstacles: readonly Obstacle[] }
  /** The server accepts no input and performs no I/O. Only its status shows the obstacles. */
  | {
      readonly kind: "failed";
      readonly error: OperatorError;
      readonly obstacles: readonly Obstacle[];
    };

const noObstacles: readonly Obstacle[] = [];

export class LifeCycle {
  #phase: Phase = { kind: "participating" };

  get phase(): Phase {
    return this.#phase;
  }

  /** True until the server begins to stop, or fails. */
  get isRunning(): boolean {
    return this.#phase.kind === "participating" || this.#phase.kind === "withdrawn";
  }

  get failure(): OperatorError | null {
    return this.#phase.kind === "failed" ? this.#phase.error : null;
  }

  get obstacles(): readonly Obstacle[] {
    return this.#phase.kind === "participating" ? noObstacles : this.#phase.obstacles;
  }

  has(obstacle: Obstacle): boolean {
    return this.obstacles.includes(obstacle);
  }

  withdraw(obstacle: Obstacle): void {
    if (!this.has(obstacle)) this.#setObstacles([...this.obstacles, obstacle]);
  }

  onDiskSpaceFreed(): void {
    this.#setObstacles(this.obstacles.filter((obstacle) => obstacle !== "disk-full"));
  }

  stop(): void {
    if (this.isRunning) this.#phase = { kind: "stopping", obstacles: this.obstacles };
  }

  /** If a turn finds several errors, the server reports the last one. */
  fail(error: OperatorError): void {
    this.#phase = { kind: "failed", error, obstacles: this.obstacles };
  }

  #setObstacles(obstacles: readonly Obstacle[]): void {
    const phase = this.#phase;
    switch (phase.kind) {
      case "participating":
      case "withdrawn":
        this.#phase =
          obstacles.length === 0 ? { kind: "participating" } : { kind: "withdrawn", obstacles };
        return;
      case "stopping":
      case "failed":
        this.#phase = { ...phase, obstacles };
        return;
      default:
        return unreachable(phase);
    }
  }
}
