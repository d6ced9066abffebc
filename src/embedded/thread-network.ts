/**
 * Carries datagrams between a shared node that has no network port and the other processes that use
 * the node (see sharing/). Each process has a *link*, which sends batches of datagrams through the
 * data folder's socket.
 *
 * The node and the clients run their usual code on top of the link, including channels, sessions
 * and retries. When another process takes over the node, the clients therefore only need a new
 * link. Clients in the node's own process use direct-route.ts instead.
 *
 * A batch holds the datagrams of one `send` call. Each datagram is: client port (u16), length
 * (u32), bytes.
 */
import { type Address, formatAddress } from "../base/address.ts";
import { readU16, readU32, writeU16, writeU32 } from "../base/little-endian.ts";
import type { Network, OnDatagram, OutgoingDatagram } from "../base/network.ts";
import type { SocketEvents, UdpSocket } from "../platform/udp-socket.ts";

/**
 * Sends a batch over a link. The batch must cover the whole of its underlying `ArrayBuffer`,
 * because the link may keep that buffer or transfer it to another thread.
 */
export type SendBatch = (batch: Uint8Array<ArrayBuffer>) => void;

const headerBytes = 6;
const portMax = 65_535;

function toBatch(
  datagrams: readonly OutgoingDatagram[],
  portOf: (to: Address) => number,
): Uint8Array<ArrayBuffer> {
  const size = datagrams.reduce((sum, { bytes }) => sum + headerBytes + bytes.length, 0);
  const batch = new Uint8Array(size);
  let at = 0;
  for (const { to, bytes } of datagrams) {
    writeU16(batch, at, portOf(to));
    writeU32(batch, at + 2, bytes.length);
    batch.set(bytes, at + headerBytes);
    at += headerBytes + bytes.length;
  }
  return batch;
}

function forEachIn(batch: Uint8Array, use: (port: number, bytes: Uint8Array) => void): void {
  for (let at = 0; at + headerBytes <= batch.length;) {
    const end = at + headerBytes + readU32(batch, at + 2);
    use(readU16(batch, at), batch.subarray(at + headerBytes, end));
    at = end;
  }
}

/**
 * The node's end of its links to the other processes that share it. To the node, each process
 * appears as a loopback address, and each client in that process as a port on that address.
 */
export class NodeNetwork {
  /** Maps each link's loopback address to the function that sends on that link. */
  readonly #links = new Map<string, SendBatch>();
  #lastLink = 0;
  #onDatagram: OnDatagram | null = null;

  readonly openSocket = async (address: Address, events: SocketEvents): Promise<UdpSocket> => {
    this.#onDatagram = events.onDatagram;
    return {
      address,
      receiveBuffer: { kind: "default", reason: "the node has no port" },
      refused: () => 0,
      send: (datagrams) => this.#send(datagrams),
      close: () => {
        this.#onDatagram = null;
      },
    };
  };

  addLink(send: SendBatch): {
    readonly receive: (batch: Uint8Array) => void;
    readonly close: () => void;
  } {
    const host = this.#freeHost();
    this.#links.set(host, send);
    return {
      receive: (batch) =>
        forEachIn(batch, (port, bytes) => this.#onDatagram?.({ host, port }, bytes)),
      close: () => void this.#links.delete(host),
    };
  }

  #freeHost(): string {
    for (;;) {
      const number = ++this.#lastLink % 2 ** 24;
      const host = `127.${number >> 16}.${(number >> 8) & 255}.${number & 255}`;
      if (!this.#links.has(host)) return host;
    }
  }

  #send(datagrams: readonly OutgoingDatagram[]): void {
    const byHost = new Map<string, OutgoingDatagram[]>();
    for (const datagram of datagrams) {
      const { host } = datagram.to;
      if (byHost.get(host)?.push(datagram) === undefined) byHost.set(host, [datagram]);
    }
    for (const [host, some] of byHost) {
      const send = this.#links.get(host);
      if (send === undefined) continue;
      send(toBatch(some, ({ port }) => port));
    }
  }
}

/**
 * The clients' side of a link. The Raft log may still contain an address from a time when the node
 * had a network port, and clients may send to that address. Every datagram therefore goes to the
 * node, regardless of the destination address.
 */
export class ClientNetwork {
  /**
   * Returns true while the node is replaying its log at startup (see `Network`). Set by the owner
   * of the link.
   */
  isNodeReplaying = (): boolean => false;
  #send: SendBatch | null = null;
  /**
   * The receivers by port. Each socket is assigned one port for each address that it has sent to.
   */
  readonly #receivers = new Map<number, (bytes: Uint8Array) => void>();
  readonly #sockets = new Set<SocketEvents>();
  #lastPort = 0;

  /** Sets the link to the node. While it is null, datagrams are dropped. */
  link(send: SendBatch | null): void {
    this.#send = send;
  }

  readonly openSocket = async (address: Address, events: SocketEvents): Promise<Network> => {
    const ports = new Map<string, number>();
    const portOf = (to: Address): number => {
      const name = formatAddress(to);
      const port = ports.get(name) ?? this.#addReceiver((bytes) => events.onDatagram(to, bytes));
      ports.set(name, port);
      return port;
    };
    this.#sockets.add(events);
    return {
      address,
      isNodeReplaying: () => this.isNodeReplaying(),
      send: (datagrams) => {
        if (datagrams.length > 0) this.#send?.(toBatch(datagrams, portOf));
      },
      close: () => {
        this.#sockets.delete(events);
        for (const port of ports.values()) this.#receivers.delete(port);
      },
    };
  };

  readonly receive = (batch: Uint8Array): void =>
    forEachIn(batch, (port, bytes) => this.#receivers.get(port)?.(bytes));

  /** Tells the clients that no node is running, as the kernel would for a closed port. */
  reportRefusal(): void {
    for (const events of this.#sockets) events.onConnectionRefused?.();
  }

  /**
   * Assigns a free port to `receiver` and returns it. If all ports are in use, returns 0, and
   * responses to that port are dropped.
   */
  #addReceiver(receiver: (bytes: Uint8Array) => void): number {
    if (this.#receivers.size === portMax) return 0;
    do this.#lastPort = (this.#lastPort % portMax) + 1;
    while (this.#receivers.has(this.#lastPort));
    this.#receivers.set(this.#lastPort, receiver);
    return this.#lastPort;
  }
}
