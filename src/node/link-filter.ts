/**
 * Simulates a network partition by dropping datagrams to and from the peers that the supervisor has
 * blocked.
 */
import type { Address } from "../base/address.ts";
import { isNodeId, type NodeId } from "../base/ids.ts";
import type { OutgoingDatagram } from "../base/network.ts";

/** A message from the supervisor that tells a node which peers to block, in each direction. */
export type BlockedLinks = {
  readonly kind: "block";
  readonly receiveFrom: readonly number[];
  readonly sendTo: readonly number[];
};

export const noBlockedLinks: BlockedLinks = { kind: "block", receiveFrom: [], sendTo: [] };

export class LinkFilter {
  readonly #isAddressOf: (id: NodeId, address: Address) => boolean;
  #blockedLinks: BlockedLinks = noBlockedLinks;

  /** `isAddressOf` is called for every datagram, because a member's address can change. */
  constructor(isAddressOf: (id: NodeId, address: Address) => boolean) {
    this.#isAddressOf = isAddressOf;
  }

  apply(message: BlockedLinks): void {
    this.#blockedLinks = message;
  }

  acceptsFrom(from: Address): boolean {
    return !this.#includesAddress(this.#blockedLinks.receiveFrom, from);
  }

  filterOutgoing(datagrams: readonly OutgoingDatagram[]): readonly OutgoingDatagram[] {
    const { sendTo } = this.#blockedLinks;
    return sendTo.length === 0
      ? datagrams
      : datagrams.filter(({ to }) => !this.#includesAddress(sendTo, to));
  }

  #includesAddress(ids: readonly number[], address: Address): boolean {
    return ids.some((id) => isNodeId(id) && this.#isAddressOf(id, address));
  }
}

export function isBlockedLinks(message: unknown): message is BlockedLinks {
  if (typeof message !== "object" || message === null) return false;
  if (!("kind" in message && "receiveFrom" in message && "sendTo" in message)) return false;
  return (
    message.kind === "block" && Array.isArray(message.receiveFrom) && Array.isArray(message.sendTo)
  );
}
