/**
 * The phases of a node. start-node.ts goes through them.
 *
 *   starting ──▶ (repairing) ──▶ open ──▶ serving ──▶ (stopping) ──▶ closed
 *
 * A node that fails while it serves skips `stopping`. If a start fails or is canceled, the node
 * remains in the phase that it has reached.
 */
import type { Address } from "../base/address.ts";
import { assert, unreachable } from "../base/assert.ts";
import type { NodeId } from "../base/ids.ts";
import type { UdpSocket } from "../platform/udp-socket.ts";
import type { Replica } from "../replica/replica.ts";
import type { ServedReplica } from "./serve-replica.ts";

type Served = { readonly replica: Replica; readonly served: ServedReplica<UdpSocket> };

type NodePhase =
  /** The node claims its folder, checks that it may start, and replays its journal. */
  | { readonly kind: "starting" }
  /** The journal is damaged. The node fetches the lost entries, and then replays them. */
  | { readonly kind: "repairing"; readonly describe: () => string }
  /** The replica exists, but has no socket yet. */
  | { readonly kind: "open"; readonly replica: Replica }
  | ({ readonly kind: "serving" } & Served)
  /** The node is stopping gracefully (stop-node.ts). */
  | ({ readonly kind: "stopping" } & Served)
  /** The replica has had its last turn. The driver ignores late inputs, such as a completed fsync. */
  | ({ readonly kind: "closed" } & Served);

const nextPhases: Readonly<Record<NodePhase["kind"], readonly NodePhase["kind"][]>> = {
  starting: ["repairing", "open"],
  repairing: ["open"],
  open: ["serving"],
  serving: ["stopping", "closed"],
  stopping: ["closed"],
  closed: [],
};

/** Whether a leader transfers its leadership before it stops. */
export type StopMode = "transfer" | "no-transfer";

/**
 * Thrown by a slow step of the start if the node is asked to stop. It is not a failure, and
 * `startNode` does not pass it on.
 */
export class StartCanceled extends Error {}

export class NodeLifeCycle {
  #phase: NodePhase = { kind: "starting" };

  enter(next: NodePhase): void {
    const { kind } = this.#phase;
    assert(nextPhases[kind].includes(next.kind), `a node can go from ${kind} to ${next.kind}`);
    this.#phase = next;
  }

  /** The socket and driver. The replica and its disk are created first, and find them here. */
  get served(): ServedReplica<UdpSocket> {
    assert("served" in this.#phase, "the node has opened its socket");
    return this.#phase.served;
  }

  isAddressOf(node: NodeId, address: Address): boolean {
    return "replica" in this.#phase && this.#phase.replica.isAddressOf(node, address);
  }

  describe(): string {
    const phase = this.#phase;
    switch (phase.kind) {
      case "starting":
        return "(starting)";
      case "repairing":
        return phase.describe();
      case "open":
      case "serving":
      case "stopping":
      case "closed":
        return phase.replica.describe();
      default:
        return unreachable(phase);
    }
  }
}
