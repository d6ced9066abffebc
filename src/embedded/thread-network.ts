/**
 * Carries the datagrams between a node without a port and the clients of its application, as messages between their threads. Both
 * sides run their usual code on it, with channels and retries. The node sees each client as a port of the loopback address.
 *
 * A message has the datagrams of one `send`, each as: port of the client (u16), length (u32), bytes.
 */
import { type Address, formatAddress } from "../base/address.ts";
import { readU16, readU32, writeU16, writeU32 } from "../base/little-endian.ts";
import type { Network, OnDatagram, OutgoingDatagram } from "../base/network.ts";
import type { SocketEvents, UdpSocket } from "../platform/udp-socket.ts";
import type { Datagrams } from "./messages.ts";

type Post = (message: Datagrams, transfer: ArrayBuffer[]) => void;

const headerBytes = 6;
const portMax = 65_535;

function postAll(
  post: Post,
  datagrams: readonly OutgoingDatagram[],
  portOf: (to: Address) => number,
): void {
  if (datagrams.length === 0) return;
  const size = datagrams.reduce((sum, { bytes }) => sum + headerBytes + bytes.length, 0);
  const buffer = new ArrayBuffer(size);
  const all = new Uint8Array(buffer);
  let at = 0;
  for (const { to, bytes } of datagrams) {
    writeU16(all, at, portOf(to));
    writeU32(all, at + 2, bytes.length);
    all.set(bytes, at + headerBytes);
    at += headerBytes + bytes.length;
  }
  post({ kind: "datagrams", buffer }, [buffer]);
}

function forEachIn({ buffer }: Datagrams, use: (port: number, bytes: Uint8Array) => void): void {
  const all = new Uint8Array(buffer);
  for (let at = 0; at < all.length; ) {
    const end = at + headerBytes + readU32(all, at + 2);
    use(readU16(all, at), all.subarray(at + headerBytes, end));
    at = end;
  }
}

/** The side of the node. */
export class NodeNetwork {
  readonly #post: Post;
  #onDatagram: OnDatagram | null = null;

  constructor(post: Post) {
    this.#post = post;
  }

  readonly openSocket = async (address: Address, events: SocketEvents): Promise<UdpSocket> => {
    this.#onDatagram = events.onDatagram;
    return {
      address,
      receiveBuffer: { kind: "default", reason: "the node has no port" },
      refused: () => 0,
      send: (datagrams) => postAll(this.#post, datagrams, ({ port }) => port),
      close: () => {
        this.#onDatagram = null;
      },
    };
  };

  receive(message: Datagrams): void {
    forEachIn(message, (port, bytes) => this.#onDatagram?.({ host: "127.0.0.1", port }, bytes));
  }
}

/** The side of the application. The node answers at every address, because its log can have one from a time when it had a port. */
export class ClientNetwork {
  readonly #post: Post;
  /** Each socket has a port for each address that it has sent to. */
  readonly #receivers = new Map<number, (bytes: Uint8Array) => void>();
  #lastPort = 0;

  constructor(post: Post) {
    this.#post = post;
  }

  readonly openSocket = async (address: Address, events: SocketEvents): Promise<Network> => {
    const ports = new Map<string, number>();
    const portOf = (to: Address): number => {
      const name = formatAddress(to);
      const port = ports.get(name) ?? this.#addReceiver((bytes) => events.onDatagram(to, bytes));
      ports.set(name, port);
      return port;
    };
    return {
      address,
      send: (datagrams) => postAll(this.#post, datagrams, portOf),
      close: () => {
        for (const port of ports.values()) this.#receivers.delete(port);
      },
    };
  };

  receive(message: Datagrams): void {
    forEachIn(message, (port, bytes) => this.#receivers.get(port)?.(bytes));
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
