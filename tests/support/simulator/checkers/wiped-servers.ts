/**
 * Checks that a server that has lost its disk stops serving, and that no other server does (I32).
 *
 * A wiped server restarts with its original flags. If it was the only initial member, it creates a
 * second cluster, as a real node does if its operator removes `--no-bootstrap`. The clients are
 * therefore cut off from it, and the checks are about what happens once the members reach it.
 */
import { OperatorError } from "../../../../src/base/error.ts";
import type { NodeId } from "../../../../src/base/ids.ts";
import { memberIds } from "../../../../src/raft/membership.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { World } from "../world.ts";
import { Violation } from "./invariants.ts";

export class WipedServerChecker {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
    for (const server of world.servers)
      server.hooks.push({
        afterStep: () => {
          const by = server.replica?.rejectedBy ?? null;
          if (by === null || this.#isWiped(server)) return;
          throw new Violation("I32", `n${by} has rejected n${server.id}, which has all its data`);
        },
        onStop: ({ details }) => {
          if (details.code === "node-rejected") world.after(1, () => this.#checkRestart(server));
        },
      });
  }

  #isWiped({ id }: SimServer): boolean {
    return this.#world.downReasons.get(id) === "wiped";
  }

  /** Returns true if the server is the wiped first node of a cluster that started with one node. */
  isWipedFounder(server: SimServer): boolean {
    return this.#isWiped(server) && this.#world.initialMembers.join() === `${server.id}`;
  }

  /** Checks that a rejected server does not start again, even after a power cut. */
  #checkRestart(server: SimServer): void {
    const { faultRates } = this.#world.plan;
    // These faults can keep the server from writing its mark.
    const kinds = ["disk-cut", "disk-full", "disk-fill", "sync-error"] as const;
    if (server.isRunning || kinds.some((kind) => faultRates[kind] > 0)) return;
    server.disk.crash("lose-all");
    try {
      server.start();
    } catch (error) {
      if (!(error instanceof OperatorError && error.details.code === "node-rejected")) throw error;
      return this.#world.coverage.add("rejected-starts-refused");
    }
    throw new Violation("I32", `n${server.id} was rejected, but starts again`);
  }

  /** Returns the wiped initial members that the leader still lists, and therefore contacts. */
  listedServers(): readonly SimServer[] {
    const world = this.#world;
    const current = world.newestLeader()?.membership.current;
    const isListed = (id: NodeId): boolean =>
      current !== undefined && memberIds(current).includes(id) && world.initialMembers.includes(id);
    return world.servers.filter((server) => this.#isWiped(server) && isListed(server.id));
  }

  /** Describes a listed server that still serves clients, or returns null. */
  servingProblem(): string | null {
    const server = this.listedServers().find(
      ({ replica }) => replica !== null && (replica.rejectedBy ?? null) === null,
    );
    if (server === undefined) return null;
    return server.replica?.state.role.kind === "leader"
      ? `n${server.id} was wiped, and still leads a second cluster`
      : `n${server.id} was wiped, and still serves stale reads`;
  }
}
