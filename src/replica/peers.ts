/**
 * Tracks the addresses and incarnations of the other servers. peer-addresses.ts chooses the
 * addresses to send to.
 *
 * A peer whose data folder was wiped has a new incarnation and has forgotten its votes, so we
 * reject its messages (P16, P33). Such a peer may only ask which incarnation we have on record for
 * it (identity-handshake.ts), and whether we reject it (rejection-monitor.ts).
 *
 * Incarnations in the current configuration take precedence. If the configuration has no
 * incarnation for a member, this server uses the incarnation that it has seen itself.
 *
 * Messages from non-members are also accepted (dissertation 4.1), because a new server has no
 * configuration yet, and a lagging server may not know that its leader is a member. Accepting these
 * messages is safe, since a vote or acknowledgement counts only if the configuration includes its
 * sender. stranger-filter.ts first checks that a non-member belongs to this cluster.
 */
import type { Address } from "../base/address.ts";
import { formatAddress, isWildcard } from "../base/address.ts";
import type { NodeId } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import { memberIds } from "../raft/membership.ts";
import type { Configuration, MemberInfo } from "../raft/types.ts";
import { type AddressSettings, PeerAddresses } from "./peer-addresses.ts";

type PeerCheckResult =
  | { readonly kind: "known" }
  /**
   * This is the first message from the member, and its incarnation must be stored in the journal.
   */
  | { readonly kind: "new-peer"; readonly peer: NodeId; readonly incarnation: number }
  /** The sender has an unexpected incarnation, which means that its data folder was replaced. */
  | { readonly kind: "refused" };

const known: PeerCheckResult = { kind: "known" };
const refused: PeerCheckResult = { kind: "refused" };

export class Peers {
  readonly #me: NodeId;
  readonly #incarnation: number;
  readonly addresses: PeerAddresses;
  /** Peer addresses from this server's local settings. */
  readonly #configured: ReadonlyMap<NodeId, Address>;
  /**
   * Incarnations that this server has seen, including those loaded from the journal. This server's
   * own incarnation is added once all peers have confirmed it.
   */
  readonly #incarnations: Map<NodeId, number>;
  /** Peers that have confirmed this server's incarnation. */
  readonly #confirmedBy = new Set<NodeId>();
  #members: ReadonlyMap<NodeId, MemberInfo> = new Map();
  /** Peers whose changed incarnation has already been logged. */
  readonly #reported = new Set<NodeId>();

  constructor(
    options: AddressSettings & {
      incarnation: number;
      incarnations: ReadonlyMap<NodeId, number>;
      configuration: Configuration;
      report: (event: NodeEvent) => void;
    },
  ) {
    this.#me = options.me;
    this.#incarnation = options.incarnation;
    this.addresses = new PeerAddresses(options, options.report);
    this.#configured = options.addresses;
    this.#incarnations = new Map(options.incarnations);
    this.applyConfiguration(options.configuration);
  }

  /**
   * Updates the members' addresses and incarnations. Called whenever the cluster configuration
   * changes.
   */
  applyConfiguration(configuration: Configuration): void {
    const configured = new Map(configuration.memberInfo?.map((member) => [member.id, member]));
    const infos = memberIds(configuration).map((id): [NodeId, MemberInfo] => {
      const address = configured.get(id)?.address ?? this.#configured.get(id) ?? null;
      const incarnation = configured.get(id)?.incarnation ?? this.#incarnations.get(id) ?? null;
      return [id, { id, address, incarnation }];
    });
    this.#members = new Map(infos);
    this.addresses.setMembers(this.#members);
  }

  /**
   * Returns the initial members with which the identity handshake is incomplete. Either the member
   * has not confirmed this server's incarnation, or this server does not know the member's
   * incarnation yet.
   */
  unconfirmedPeers(): readonly NodeId[] {
    const knownOwnIncarnation =
      this.#members.get(this.#me)?.incarnation ?? this.#incarnations.get(this.#me);
    const initialMembers = [...this.#members.values()].filter(({ id }) => this.#configured.has(id));
    const unconfirmed = initialMembers.filter(({ id, incarnation }) => {
      if (id === this.#me) return false;
      return (
        incarnation === null ||
        (knownOwnIncarnation !== this.#incarnation && !this.#confirmedBy.has(id))
      );
    });
    return unconfirmed.map(({ id }) => id);
  }

  /**
   * Returns the peer's incarnation as observed by this server, or null if it has not observed one.
   * The incarnation recorded in the configuration is not consulted.
   */
  knownIncarnation(peer: NodeId): number | null {
    return this.#incarnations.get(peer) ?? null;
  }

  /**
   * Records that `peer` has stored this server's incarnation. Returns true if all peers have now
   * confirmed it.
   */
  markConfirmedBy(peer: NodeId): boolean {
    this.#confirmedBy.add(peer);
    const peers = [...this.#configured.keys()].filter((id) => id !== this.#me);
    if (peers.some((id) => !this.#confirmedBy.has(id))) return false;
    this.#incarnations.set(this.#me, this.#incarnation);
    return true;
  }

  memberInfo(peer: NodeId): MemberInfo | null {
    return this.#members.get(peer) ?? null;
  }

  /**
   * Returns the address at which clients should contact a peer. The address may contain a hostname.
   * The client-facing address that the peer has announced is preferred. The first fallback is the
   * address that the peer is responding from, and the second is its configured address.
   */
  addressText(peer: NodeId | null): string | null {
    if (peer === null) return null;
    const announced = this.addresses.clientAddressOf(peer);
    if (announced !== null) return announced;
    const address = this.addresses.sourceOf(peer) ?? this.#members.get(peer)?.address ?? null;
    return address === null || isWildcard(address.host) ? null : formatAddress(address);
  }

  /** Returns the client-facing address of every member for which one is known. */
  memberAddresses(): ReadonlyMap<NodeId, string> {
    const known = new Map<NodeId, string>();
    for (const id of this.#members.keys()) {
      const address = this.addressText(id);
      if (address !== null) known.set(id, address);
    }
    return known;
  }

  /** Decides whether to accept a datagram from another server. */
  validateSender(peer: NodeId, incarnation: number, from: Address): PeerCheckResult {
    const member = this.#members.get(peer);
    const expected = member === undefined ? this.#incarnations.get(peer) : member.incarnation;
    if (expected != null && expected !== incarnation) return refused;
    this.addresses.onDatagram(peer, from);
    if (member === undefined || this.#incarnations.has(peer)) return known;
    // Store an initial member's incarnation even if the configuration already contains it, because
    // that member may be waiting for our confirmation (identity-handshake.ts). In contrast, members
    // that joined later need no confirmation. If we stored their incarnations too, the journal's
    // peer list would grow forever.
    const isNeeded = member.incarnation === null || this.#configured.has(peer);
    return isNeeded ? this.#recordIncarnation(member, incarnation) : known;
  }

  #recordIncarnation(member: MemberInfo, incarnation: number): PeerCheckResult {
    this.#incarnations.set(member.id, incarnation);
    this.#members = new Map(this.#members).set(member.id, { ...member, incarnation });
    return { kind: "new-peer", peer: member.id, incarnation };
  }

  /**
   * Returns whether to log that the peer's incarnation has changed. The result is true only on the
   * first call for each peer.
   */
  shouldReport(peer: NodeId): boolean {
    if (this.#reported.has(peer)) return false;
    this.#reported.add(peer);
    return true;
  }
}
