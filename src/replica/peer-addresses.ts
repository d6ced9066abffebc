/**
 * Where to send the datagrams for another server.
 *
 * While a server responds, datagrams are sent to the address that its datagrams come from: only the server itself can send
 * valid ones, and each only once (protocol/secure-channels.ts).
 *
 * Addresses in the log and in the settings are hints for finding a silent server. It can move while others are stopped, so
 * either can be older than the other, and all of them are tried. A channel opens only with the right server.
 */
import { type Address, addressesEqual, formatAddress, type ResolveHost } from "../base/address.ts";
import { addMs, distantPast, type Millis, millis, type NodeId } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { MemberInfo } from "../raft/types.ts";

export type AddressSettings = {
  readonly me: NodeId;
  /** Addresses of servers from the settings, this server included. Hosts can be names. */
  readonly addresses: ReadonlyMap<NodeId, Address>;
  /** Where clients reach this server, if the other servers reach it at another address. */
  readonly clientAddress?: Address | null;
  /** Addresses of members whose ids are unknown. */
  readonly joinAddresses?: readonly Address[];
  /** Default: all hosts are numeric. */
  readonly resolveHost?: ResolveHost;
};

/** An address from which a valid datagram has arrived, or that the server has announced. */
type Source = { readonly address: Address; heardAt: Millis; announcedAt: Millis };

/** A server announces its address for clients at this interval. */
export const clientAddressIntervalMs = 3000;

const limits = {
  /** A server that has sent nothing for this time may have moved. */
  silentMs: 500,
  /** Sources per server. Further sources are ignored until a known source is silent. */
  sourcesMax: 4,
  /** Servers whose sources are remembered. The oldest is dropped. */
  serversMax: 64,
  /** How long the address for clients that a server has announced is valid. */
  clientAddressMs: 4 * clientAddressIntervalMs,
} as const;

export class PeerAddresses {
  readonly #settings: AddressSettings;
  readonly #resolveHost: ResolveHost;
  /** With the addresses from the log. */
  #members: ReadonlyMap<NodeId, MemberInfo> = new Map();
  readonly #sources = new Map<NodeId, Source[]>();
  readonly #clientAddresses = new Map<NodeId, { readonly text: string; readonly at: Millis }>();
  /** The last text in the log about the addresses of a server. */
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

  /** Called when the configuration has changed. */
  setMembers(members: ReadonlyMap<NodeId, MemberInfo>): void {
    this.#members = members;
  }

  /** An address from which the server has responded lately; null if it is silent. */
  sourceOf(peer: NodeId): Address | null {
    const source = this.#sources.get(peer)?.find(({ heardAt }) => this.#isRecent(heardAt));
    return source?.address ?? null;
  }

  /** A stream needs one address: the first that responds, or else the one that has responded last. */
  streamTargetOf(peer: NodeId): Address | null {
    let latest: Source | null = null;
    for (const source of this.#sources.get(peer) ?? []) {
      if (this.#isRecent(source.heardAt)) return source.address;
      if (source.heardAt > (latest?.heardAt ?? distantPast)) latest = source;
    }
    return latest?.address ?? null;
  }

  /** When the last datagram of the server has arrived; null if none has arrived. */
  lastHeardAt(peer: NodeId): Millis | null {
    const heard = (this.#sources.get(peer) ?? []).map(({ heardAt }) => heardAt);
    const last = Math.max(distantPast, ...heard);
    return last === distantPast ? null : millis(last);
  }

  onClientAddress(peer: NodeId, text: string): void {
    this.#clientAddresses.set(peer, { text, at: this.#now });
  }

  /** Where clients reach the server; null if they use the address that the servers use. */
  clientAddressOf(peer: NodeId): string | null {
    const { me, clientAddress = null } = this.#settings;
    if (peer === me) return clientAddress === null ? null : formatAddress(clientAddress);
    const announced = this.#clientAddresses.get(peer);
    const isValid =
      announced !== undefined && this.#now < addMs(announced.at, limits.clientAddressMs);
    return isValid ? announced.text : null;
  }

  /** Numeric addresses to which datagrams for the server are sent now. */
  targetsOf(peer: NodeId): readonly Address[] {
    const sources = this.#sources.get(peer) ?? [];
    if (sources.length === 1 && this.#isRecent(sources[0]!.heardAt)) return [sources[0]!.address];
    if (!sources.some(({ heardAt }) => this.#isRecent(heardAt))) return this.#allOf(peer, sources);
    return sources.filter((source) => this.#isActive(source)).map(({ address }) => address);
  }

  /** All addresses that the server may have. Used while it is silent. */
  #allOf(peer: NodeId, sources: readonly Source[]): readonly Address[] {
    const { joinAddresses = [] } = this.#settings;
    const all: Address[] = [];
    const add = (address: Address): void => {
      if (!all.some((known) => addressesEqual(known, address))) all.push(address);
    };
    for (const address of this.#resolved(this.#ownAddressesOf(peer))) add(address);
    for (const { address } of sources) add(address);
    if (this.#members.has(peer)) for (const address of this.#resolved(joinAddresses)) add(address);
    if (all.length > 1) this.#reportSearch(peer, all);
    return all;
  }

  /** Addresses of this server in the log and in the settings. Hosts can be names. */
  #ownAddressesOf(peer: NodeId): readonly Address[] {
    const logged = this.#members.get(peer)?.address ?? null;
    const configured = this.#settings.addresses.get(peer) ?? null;
    return [logged, configured].filter((address) => address !== null);
  }

  /** Whether `address`, whose host can be a name, is this numeric address now. */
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
    const text = `n${this.#settings.me} tries several addresses of n${peer}: ${list}`;
    if (this.#reported.get(peer) === text) return;
    this.#reported.set(peer, text);
    this.#report({ code: "addresses-tried", text });
  }

  /** Whether the address belongs to the server, according to the log, the settings, or its datagrams. */
  isAddressOf(peer: NodeId, address: Address): boolean {
    const isSource = ({ address: known }: Source): boolean => addressesEqual(known, address);
    const source = this.#sources.get(peer)?.find(isSource);
    if (source !== undefined && this.#isActive(source)) return true;
    return this.#ownAddressesOf(peer).some((own) => this.matches(own, address));
  }

  /** A valid datagram of the server has arrived. */
  onDatagram(peer: NodeId, from: Address): void {
    const source = this.#sourceAt(peer, from);
    if (source !== null) source.heardAt = this.#now;
  }

  /**
   * The server has announced this address. Returns whether the server responds there. Until it
   * does, datagrams for the server are also sent there, as long as this method is called repeatedly.
   */
  confirm(peer: NodeId, announced: Address): boolean {
    return this.#resolved([announced]).some((address) => {
      const source = this.#sourceAt(peer, address);
      if (source !== null) source.announcedAt = this.#now;
      return source !== null && this.#isRecent(source.heardAt);
    });
  }

  /** null: the server has too many active sources. */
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
