/**
 * Checks that a server sends no stale read and no watch events before it has had the data (I36). It
 * must have applied the entry that made it a member, and an initial member must have applied an entry.
 */
import type { NodeId } from "../../../../src/base/ids.ts";
import { storeCodec } from "../../../../src/operations/messages.ts";
import type { DatagramToSend } from "../../../../src/protocol/datagram.ts";
import { memberIds } from "../../../../src/raft/membership.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { World } from "../world.ts";
import { Violation } from "./invariants.ts";

export class FirstCatchUpChecker {
  readonly #world: World;
  /** For each server, the lowest index of a configuration that lists it. */
  readonly #addedAt = new Map<NodeId, number>();

  constructor(world: World) {
    this.#world = world;
    for (const server of world.servers)
      server.hooks.push({
        afterStep: () => this.#noteMembers(server),
        onSend: (datagrams) => this.#check(server, datagrams),
      });
  }

  #noteMembers({ replica }: SimServer): void {
    if (replica === null) return;
    const { current, configurationIndex } = replica.state.membership;
    for (const id of memberIds(current))
      this.#addedAt.set(id, Math.min(configurationIndex, this.#addedAt.get(id) ?? Infinity));
  }

  #check({ id, replica }: SimServer, datagrams: readonly DatagramToSend[]): void {
    const addedAt = Math.max(1, this.#addedAt.get(id) ?? Infinity);
    const neededIndex = Math.min(addedAt, this.#world.safety.commitIndex);
    if (replica === null || replica.applied >= neededIndex) return;
    for (const { kind, body } of datagrams) {
      const responses = kind === "response-batch" ? (storeCodec.decodeResponses(body) ?? []) : [];
      const hasStaleRead = responses.some(({ outcome }) => outcome.kind === "stale-read");
      if (!hasStaleRead && kind !== "watch-events" && kind !== "watch-part") continue;
      const what = hasStaleRead ? "a stale read" : "a watch";
      throw new Violation(
        "I36",
        `n${id} serves ${what} as of entry ${replica.applied}, before it has entry ${neededIndex}`,
      );
    }
  }
}
