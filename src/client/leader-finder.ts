/**
 * Tracks the node that is probably the leader. The target changes if its node redirects or does not
 * respond. Each change starts a new epoch, and responses to requests of older
 * epochs do not change the target: so a thousand redirects in one datagram count as one.
 */
import { addMs, type Millis, millis } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import { isSuspect, type Node, type Nodes } from "./nodes.ts";
import { clientTiming, exponentialBackoff } from "./timing.ts";

export class LeaderFinder {
  target: Node;
  /**
   * Whether the target has responded as a leader with a quorum since it became the target. Writes are
   * sent only to a confirmed leader. So during an outage most writes are never sent, and the client
   * can report that they had no effect.
   */
  isConfirmed = false;
  /** Number of target changes. Each attempt remembers the epoch in which it was sent. */
  epoch = 0;
  /** No request is sent to the target before this time. */
  resumeAt: Millis = millis(Number.NEGATIVE_INFINITY);
  /**
   * Redirects followed since the last confirmation. Limited, because nodes can redirect to each
   * other.
   */
  #redirects = 0;
  #backoffs = 0;
  /** Last node that was chosen by round robin, not by a redirect. */
  #roundRobinNode: Node;
  readonly #nodes: Nodes;
  readonly #random: Random;

  constructor(nodes: Nodes, random: Random) {
    this.#nodes = nodes;
    this.#random = random;
    this.target = nodes.all[random.below(nodes.all.length)] ?? nodes.all[0]!;
    this.#roundRobinNode = this.target;
  }

  /** The target responded as a leader with a quorum. */
  onConfirmed(epoch: number): void {
    if (epoch !== this.epoch) return;
    this.isConfirmed = true;
    this.#redirects = 0;
    this.#backoffs = 0;
  }

  /** The target is not the leader. `hint`: the leader that it named, or null. */
  onRedirect(epoch: number, hint: Node | null, now: Millis): void {
    if (epoch !== this.epoch) return;
    if (hint === null || hint === this.target || this.#redirects >= this.#nodes.all.length) {
      this.#tryNextLater(now);
      return;
    }
    this.#redirects++;
    // The named leader is suspected to be down. Try it nevertheless after a pause: lost datagrams
    // also cause suspicion, and skipping a live leader would cost more than one request.
    if (isSuspect(hint, now)) this.#backOff(now);
    this.#setTarget(hint);
  }

  /** The node does not respond. */
  onTimeout(node: Node, now: Millis): void {
    if (node !== this.target) return;
    this.#tryNext(now);
    if (isSuspect(this.target, now)) this.#backOff(now);
  }

  /** Tries the next node after a pause: more requests do not speed up an election. */
  #tryNextLater(now: Millis): void {
    this.#redirects = 0;
    this.#backOff(now);
    this.#tryNext(now);
  }

  /**
   * Continues the round robin where it stopped, not at the target: if all nodes redirect to the
   * same node, each of them is still tried.
   */
  #tryNext(now: Millis): void {
    const next = this.#nodes.nextAvailable(this.#roundRobinNode, now);
    const isTarget = next === this.target && this.#nodes.all.length > 1;
    this.#roundRobinNode = isTarget ? this.#nodes.nextAvailable(next, now) : next;
    this.#setTarget(this.#roundRobinNode);
  }

  #setTarget(node: Node): void {
    this.target = node;
    this.isConfirmed = false;
    this.epoch++;
  }

  #backOff(now: Millis): void {
    const backoffMs = exponentialBackoff(
      { min: clientTiming.backoffMsMin, max: clientTiming.backoffMsMax },
      this.#backoffs,
    );
    this.#backoffs++;
    this.resumeAt = addMs(now, backoffMs / 2 + this.#random.below(Math.ceil(backoffMs / 2)));
  }
}
