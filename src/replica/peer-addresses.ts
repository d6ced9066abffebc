/**
 * Chooses the addresses to use when sending datagrams to another server.
 *
 * While a peer is responding, this server sends to the source address of the peer's datagrams. That
 * address can be trusted, because only the peer can produce valid datagrams and replayed datagrams
 * are rejected (protocol/secure-channels.ts).
 *
 * The addresses in the log and in the local settings are only hints for finding a peer that has
 * gone silent. A peer can move while other servers are down, so either hint may be outdated. This
 * server therefore tries both. Trying a wrong address is safe, because a channel can only be
 * established with the intended peer.
 */
import { type Address, addressesEqual, formatAddress, type ResolveHost } from "../base/address.ts";
import { addMs, distantPast, type Millis, millis, type NodeId } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { MemberInfo } from "../raft/types.ts";

export type AddressSettings = {
  readonly me: NodeId;
  /** Configured addresses of the servers, including this one. They may use hostnames. */
  readonly addresses: ReadonlyMap<NodeId, Address>;
  /**
   * The address at which clients reach this server, if it differs from the address that other
   * servers use.
   */
  readonly clientAddress?: Address | null;
  /**
   * The addresses that this server was given for joining the cluster. They belong to existing
   * members, but those members' node IDs are not known.
   */
  readonly joinAddresses?: readonly Address[];
  /**
   * Resolves a hostname to IP addresses. If omitted, every host is assumed to be an IP address
   * already.
   */
  readonly resolveHost?: ResolveHost;
};

/** An address from which a peer has sent a valid datagram, or which the peer has announced. */
type Source = { readonly address: Address; heardAt: Millis; announcedAt: Millis };

/** Interval at which a server announces its client-facing address to the other members. */
export const clientAddressIntervalMs = 3000;

const limits = {
  /** A peer that has been silent for this long may have moved to another address. */
  silentMs: 500,
  /**
   * Maximum number of source addresses tracked per peer. Additional addresses are ignored until a
   * tracked one goes silent.
   */
  sourcesMax: 4,
  /**
   * Maximum number of peers whose source addresses are tracked. Beyond this limit, the oldest is
   * evicted.
   */
  serversMax: 64,
  /** How long a peer's announced client-facing address remains valid. */
  clientAddressMs: 4 * clientAddressIntervalMs,
} as const;

export class PeerAddresses {
  readonly #settings: AddressSettings;
  readonly #resolveHost: ResolveHost;
  /** The current members, including the addresses recorded for them in the log. */
  #members: ReadonlyMap<NodeId, MemberInfo> = new Map();
  readonly #sources = new Map<NodeId, Source[]>();
  readonly #clientAddresses = new Map<NodeId, { readonly text: string; readonly at: Millis }>();
  /** The last message logged about each peer's addresses, kept to avoid logging it again. */
  readonly #reported = new Map<NodeId, string>();
  readonly #report: (event: NodeEvent) => void;
  #now: Millis = distantPast;

  constructor(settings: AddressSettings, report: (event: NodeEvent) => void) {
    this.#report = report;
    this.#settings = settings;
    this.#resolveHost = settings.resolveHost ?? ((host) => [host]);
  }

  advanceTo(now: Millis): void {
    if (now > this.#now) this.#now = now;
  }

  /** Updates the member list. Called whenever the cluster configuration changes. */
  setMembers(members: ReadonlyMap<NodeId, MemberInfo>): void {
    this.#members = members;
  }

  /**
   * Returns an address from which the peer has responded recently, or null if the peer is silent.
   */
  sourceOf(peer: NodeId): Address | null {
    const source = this.#sources.get(peer)?.find(({ heardAt }) => this.#isRecent(heardAt));
    return source?.address ?? null;
  }

  /**
   * Returns the address to use for a stream to the peer. This is the first of the peer's addresses
   * that has sent a datagram recently. If none has, it is the address that the peer's last datagram
   * came from.
   */
  streamTargetOf(peer: NodeId): Address | null {
    let latest: Source | null = null;
    for (const source of this.#sources.get(peer) ?? []) {
      if (this.#isRecent(source.heardAt)) return source.address;
      if (source.heardAt > (latest?.heardAt ?? distantPast)) latest = source;
    }
    return latest?.address ?? null;
  }

  /**
   * Returns the arrival time of the peer's last datagram, or null if it has never been heard from.
   */
  lastHeardAt(peer: NodeId): Millis | null {
    const heard = (this.#sources.get(peer) ?? []).map(({ heardAt }) => heardAt);
    const last = Math.max(distantPast, ...heard);
    return last === distantPast ? null : millis(last);
  }

  onClientAddress(peer: NodeId, text: string): void {
    this.#clientAddresses.set(peer, { text, at: this.#now });
  }

  /**
   * Returns the peer's client-facing address, or null if clients use the same address as the
   * servers do.
   */
  clientAddressOf(peer: NodeId): string | null {
    const { me, clientAddress = null } = this.#settings;
    if (peer === me) return clientAddress === null ? null : formatAddress(clientAddress);
    const announced = this.#clientAddresses.get(peer);
    const isValid =
      announced !== undefined && this.#now < addMs(announced.at, limits.clientAddressMs);
    return isValid ? announced.text : null;
  }

  /** Returns the resolved IP addresses to which the peer's datagrams should currently be sent. */
  targetsOf(peer: NodeId): readonly Address[] {
    const sources = this.#sources.get(peer) ?? [];
    if (sources.length === 1 && this.#isRecent(sources[0]!.heardAt)) return [sources[0]!.address];
    if (!sources.some(({ heardAt }) => this.#isRecent(heardAt))) return this.#allOf(peer, sources);
    return sources.filter((source) => this.#isActive(source)).map(({ address }) => address);
  }

  /** Returns every address at which the peer might be found. Used while the peer is silent. */
  #allOf(peer: NodeId, sources: readonly Source[]): readonly Address[] {
    const { joinAddresses = [] } = this.#settings;
    const all: Address[] = [];
    const add = (address: Address): void => {
      if (!all.some((known) => addressesEqual(known, address))) all.push(address);
    };
    for (const address of this.#resolved(this.#knownAddressesOf(peer))) add(address);
    for (const { address } of sources) add(address);
    if (this.#members.has(peer)) for (const address of this.#resolved(joinAddresses)) add(address);
    if (all.length > 1) this.#reportSearch(peer, all);
    return all;
  }

  /**
   * Returns the peer's addresses from the log and from the local settings. They may use hostnames.
   */
  #knownAddressesOf(peer: NodeId): readonly Address[] {
    const logged = this.#members.get(peer)?.address ?? null;
    const configured = this.#settings.addresses.get(peer) ?? null;
    return [logged, configured].filter((address) => address !== null);
  }

  /**
   * Returns true if `address`, which may use a hostname, currently resolves to the IP address and
   * port in `numeric`.
   */
  matches(address: Address, numeric: Address): boolean {
    return address.port === numeric.port && this.#resolveHost(address.host).includes(numeric.host);
  }

  #resolved(addresses: readonly Address[]): readonly Address[] {
    return addresses.flatMap(({ host, port }) =>
      this.#resolveHost(host).map((numeric) => ({ host: numeric, port })),
    );
  }

  #reportSearch(peer: NodeId, addresses: readonly Address[]): void {
    const list = addresses.map(formatAddress).join(", ");
    const text = `n${this.#settings.me} is trying several addresses for n${peer}: ${list}`;
    if (this.#reported.get(peer) === text) return;
    this.#reported.set(peer, text);
    this.#report({ code: "addresses-tried", text });
  }

  /**
   * Returns true if the address belongs to the peer according to the log, the local settings or the
   * peer's recent datagrams.
   */
  isAddressOf(peer: NodeId, address: Address): boolean {
    const isSource = ({ address: known }: Source): boolean => addressesEqual(known, address);
    const source = this.#sources.get(peer)?.find(isSource);
    if (source !== undefined && this.#isActive(source)) return true;
    return this.#knownAddressesOf(peer).some((own) => this.matches(own, address));
  }

  /** Records that a valid datagram from the peer arrived from this address. */
  onDatagram(peer: NodeId, from: Address): void {
    const source = this.#sourceAt(peer, from);
    if (source !== null) source.heardAt = this.#now;
  }

  /**
   * Returns true if the peer is responding at the address that it has announced. Until the peer
   * responds at that address, this server sends each datagram for the peer to both the announced
   * address and the usual address. The extra copies are sent only as long as the caller keeps
   * calling this method.
   */
  confirm(peer: NodeId, announced: Address): boolean {
    return this.#resolved([announced]).some((address) => {
      const source = this.#sourceAt(peer, address);
      if (source !== null) source.announcedAt = this.#now;
      return source !== null && this.#isRecent(source.heardAt);
    });
  }

  /**
   * Finds or creates the record for one of the peer's source addresses. Returns null if the peer
   * already has too many active addresses.
   */
  #sourceAt(peer: NodeId, address: Address): Source | null {
    const sources = this.#sources.get(peer) ?? this.#addServer(peer);
    const known = sources.find((source) => addressesEqual(source.address, address));
    if (known !== undefined) return known;
    const added: Source = { address, heardAt: distantPast, announcedAt: distantPast };
    const free =
      sources.length < limits.sourcesMax
        ? sources.length
        : sources.findIndex((source) => !this.#isActive(source));
    if (free < 0) return null;
    sources[free] = added;
    return added;
  }

  #addServer(peer: NodeId): Source[] {
    const oldest = this.#sources.keys().next();
    if (this.#sources.size >= limits.serversMax && oldest.done !== true) {
      this.#sources.delete(oldest.value);
    }
    const sources: Source[] = [];
    this.#sources.set(peer, sources);
    return sources;
  }

  #isActive({ heardAt, announcedAt }: Source): boolean {
    return this.#isRecent(heardAt) || this.#isRecent(announcedAt);
  }

  #isRecent(time: Millis): boolean {
    return this.#now < addMs(time, limits.silentMs);
  }
}
