/**
 * Carries the datagrams between a node without a port and its guests (sharing/). A *link* takes batches of them through the folder's
 * socket. Both sides run their usual code on it, with channels, sessions and retries. So when another process takes over the node, the
 * clients only get another link. The clients of the node's own process use direct-route.ts.
 *
 * A batch has the datagrams of one `send`, each as: port of the client (u16), length (u32), bytes.
 */
import { type Address, formatAddress } from "../base/address.ts";
import { readU16, readU32, writeU16, writeU32 } from "../base/little-endian.ts";
import type { Network, OnDatagram, OutgoingDatagram } from "../base/network.ts";
import type { SocketEvents, UdpSocket } from "../platform/udp-socket.ts";

/** The batch fills its buffer, which the link may keep or transfer. */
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
  for (let at = 0; at + headerBytes <= batch.length; ) {
    const end = at + headerBytes + readU32(batch, at + 2);
    use(readU16(batch, at), batch.subarray(at + headerBytes, end));
    at = end;
  }
}

/** The side of the node. It sees each link as a loopback address, and each client as a port of that address. */
export class NodeNetwork {
  /** By host. */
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
    for (const [host, some] of byHost) this.#links.get(host)?.(toBatch(some, ({ port }) => port));
  }
}

/** The side of the clients. The node answers at every address, because its log can have one from a time when it had a port. */
export class ClientNetwork {
  /** See `Network`. The owner of the link sets it. */
  isNodeReplaying = (): boolean => false;
  #send: SendBatch | null = null;
  /** Each socket has a port for each address that it has sent to. */
  readonly #receivers = new Map<number, (bytes: Uint8Array) => void>();
  readonly #sockets = new Set<SocketEvents>();
  #lastPort = 0;

  /** Sets the link to the node. While there is none, datagrams are lost. */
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

  /** Tells the clients that no node runs, as the kernel does for a closed port. */
  reportRefusal(): void {
    for (const events of this.#sockets) events.onConnectionRefused?.();
  }

  /** If all ports are in use, it returns 0, whose answers are lost. */
  #addReceiver(receiver: (bytes: Uint8Array) => void): number {
    if (this.#receivers.size === portMax) return 0;
    do this.#lastPort = (this.#lastPort % portMax) + 1;
    while (this.#receivers.has(this.#lastPort));
    this.#receivers.set(this.#lastPort, receiver);
    return this.#lastPort;
  }
}
