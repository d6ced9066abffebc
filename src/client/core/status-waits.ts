/**
 * The requests that wait for a node's *short status*, which is an abbreviated form of its status.
 * All requests for one use the same ID on the wire, so the response cannot be matched to an attempt.
 */
import type { Call } from "../call.ts";
import type { Node } from "../nodes.ts";
import type { PendingRequests } from "../pending-requests.ts";
import type { NodeResponse } from "../request.ts";

export class StatusWaits {
  readonly #requests: PendingRequests;
  /**
   * Requests that are held back until the client knows which feature level the destination node
   * supports. In place of each held request, the client has sent a status request to the node.
   */
  readonly #held = new Set<Call>();
  /** The requests whose callers have asked for the short status itself. */
  readonly #queries = new Set<Call>();

  constructor(requests: PendingRequests) {
    this.#requests = requests;
  }

  get held(): ReadonlySet<Call> {
    return this.#held;
  }

  hold(pending: Call): void {
    this.#held.add(pending);
  }

  /** Call it when any node's status has arrived. The sender then checks the levels again. */
  requeueHeld(): void {
    for (const pending of this.#held) if (pending.state === "sent") this.#requests.enqueue(pending);
    this.#held.clear();
  }

  addQuery(pending: Call): void {
    this.#queries.add(pending);
  }

  /** Nodes are compared by ID, because a node can be known under several addresses. */
  queriesTo(sender: Node): readonly Call[] {
    return [...this.#queries].filter(
      ({ spec }) => spec.kind === "node-query" && spec.node.id === sender.id,
    );
  }

  onShortStatus(node: Node, response: NodeResponse): void {
    for (const pending of this.queriesTo(node)) {
      this.#queries.delete(pending);
      this.#requests.complete(pending, { kind: "node-response", response });
    }
  }

  forget(pending: Call): void {
    this.#held.delete(pending);
    this.#queries.delete(pending);
  }
}
