/**
 * Chooses the instance that runs the continuous backup. It is the leader's instance if the leader
 * offers a backup. Otherwise it is the responding follower with the lowest ID that offers one.
 *
 * Each instance decides for itself from the nodes' statuses, so the choice writes nothing and works
 * in a full store. Two instances can both be chosen, for example if they cannot reach each other,
 * or if the leader's release does not report its offer. That is safe, because a target tolerates
 * several writers.
 */
import type { NodeStatus } from "../../client/status/node-status.ts";
import type { OwnNode } from "./own-node.ts";

const timing = {
  /** The pause between two surveys of the other nodes. */
  surveyMs: 2000,
  /** A node that does not send its status within this time is passed over. */
  statusMs: 3000,
} as const;

export class BackupDuty {
  readonly #node: OwnNode;
  /** The term in which the latest survey chose this follower, or null if it chose another node. */
  #chosenInTerm: number | null = null;
  /** Infinity while a survey is running. */
  #surveyDueAt = Number.NEGATIVE_INFINITY;

  constructor(node: OwnNode) {
    this.#node = node;
  }

  /**
   * Returns whether this instance should run the backup, given its node's current status. Surveys
   * run in the background, so that a silent node delays neither a new leader nor a shutdown.
   */
  update(own: NodeStatus): boolean {
    if (this.#node.isInCharge(own)) return true;
    if (!this.#node.makesBackup() || !hasLeader(own)) return false;
    if (performance.now() >= this.#surveyDueAt) void this.#survey(own);
    return this.#chosenInTerm === own.term;
  }

  async #survey(own: NodeStatus): Promise<void> {
    this.#surveyDueAt = Number.POSITIVE_INFINITY;
    const [leader] = await this.#ask(own, (id) => id === own.leader);
    // If the leader is silent, the choice stands until the leader responds or is replaced.
    if (leader !== undefined) {
      const preferred = leader.offersBackup ? [leader] : await this.#ask(own, (id) => id < own.id);
      this.#chosenInTerm = preferred.some(({ offersBackup }) => offersBackup) ? null : own.term;
    }
    this.#surveyDueAt = performance.now() + timing.surveyMs;
  }

  /** Returns the statuses of the wanted nodes that have the same leader as our node. */
  async #ask(own: NodeStatus, isWanted: (id: number) => boolean): Promise<readonly NodeStatus[]> {
    const nodes = this.#node.client.report().filter(({ id }) => id !== null && isWanted(id));
    const statuses = await Promise.all(
      nodes.map(({ address }) => this.#node.statusAt(address, timing.statusMs)),
    );
    return statuses
      .filter((status) => status !== null)
      .filter((status) => isWanted(status.id) && hasLeader(status) && status.leader === own.leader);
  }
}

const hasLeader = ({ role, leader }: NodeStatus): boolean => role !== "removed" && leader !== null;
