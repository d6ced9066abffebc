/**
 * The route between an embedded node and the clients in its process. Their threads share an address space, and messages between them arrive
 * once and in order. So they need no channel: no handshake, no cipher, no acknowledgement. Such a client has the rights of an
 * operator, as the secret of the node gives them.
 *
 * A batch has a first byte, and the messages of one `send`, each as: number of the client (u32), kind (u8), length (u32), body. Each side counts the
 * bytes that it has received in shared memory, so the sender knows how many bytes are in flight.
 */

import { type Address, addressesEqual } from "../base/address.ts";
import { must } from "../base/assert.ts";
import { toBinaryString } from "../base/bytes.ts";
import { readU32, writeU32 } from "../base/little-endian.ts";
import type { DirectRoute, OpenDirectRoute } from "../platform/secure-socket.ts";
import {
  codeOfKind,
  type DatagramKind,
  type DatagramToSend,
  type Endpoint,
  kindOfCode,
  type ReceivedDatagram,
  type Sender,
} from "../protocol/datagram.ts";
import { ownFeatures } from "../protocol/peer-features.ts";
import type { Route } from "../protocol/stream/status.ts";
import { streamBudgets, unusedStreams } from "../protocol/stream/streams.ts";

/** Sent from the node's thread to the application's thread before the first batch. */
export type DirectAccess = { readonly node: Endpoint; readonly counters: SharedArrayBuffer };

/** A short batch is a string with a character per byte, which the runtimes pass on in half the time of an object with a buffer. */
export type Batch = string | { readonly kind: "batch"; readonly buffer: ArrayBuffer };

/** A `MessagePort`, or a `Worker`. */
type Port = { postMessage(batch: Batch, transfer: ArrayBuffer[]): void };

/** Tools that the runtime has loaded into a thread can post messages too. */
export const isBatch = (message: unknown): message is Batch =>
  typeof message === "string"
    ? message.charCodeAt(0) === firstByte
    : (message as { readonly kind?: unknown } | null)?.kind === "batch";

type OnMessage = (client: number, kind: DatagramKind, body: Uint8Array) => void;

const firstByte = 1;
const headerBytes = 9;
const shortBatch = new Uint8Array(4096);
const sides = { node: 0, clients: 1 } as const;

/** One end of the route. */
class Link {
  readonly route: Route;
  readonly #port: Port;
  /** Indexed by side. Like `#sentBytes`, the counters wrap around. */
  readonly #receivedBytes: Int32Array;
  readonly #side: number;
  #sentBytes = 0;

  constructor(side: keyof typeof sides, counters: SharedArrayBuffer, port: Port) {
    this.#port = port;
    this.#receivedBytes = new Int32Array(counters);
    this.#side = sides[side];
    const get = (): number => this.#pendingBytes();
    const route: Route = { ...unusedStreams.client, features: ownFeatures };
    this.route = Object.defineProperty(route, "pendingBytes", {
      get,
    });
  }

  #pendingBytes(): number {
    return (this.#sentBytes - Atomics.load(this.#receivedBytes, 1 - this.#side)) | 0;
  }

  /** As in a stream, a large message is dropped if too much waits for a thread that does not read. */
  send(datagrams: readonly DatagramToSend[], clientOf: (to: Address) => number): void {
    const room = streamBudgets.pendingBytesMax.client - this.#pendingBytes();
    const accepted: DatagramToSend[] = [];
    let size = 1;
    for (const datagram of datagrams) {
      const end = size + headerBytes + datagram.body.length;
      if (datagram.streamedAt !== undefined && end > room) continue;
      accepted.push(datagram);
      size = end;
    }
    if (accepted.length === 0) return;
    const batch = size <= shortBatch.length ? shortBatch : new Uint8Array(size);
    batch[0] = firstByte;
    let at = 1;
    for (const { to, kind, body } of accepted) {
      writeU32(batch, at, clientOf(to));
      batch[at + 4] = codeOfKind(kind);
      writeU32(batch, at + 5, body.length);
      batch.set(body, at + headerBytes);
      at += headerBytes + body.length;
    }
    this.#sentBytes = (this.#sentBytes + size) | 0;
    if (batch === shortBatch) this.#port.postMessage(toBinaryString(batch, 0, size), []);
    else this.#port.postMessage({ kind: "batch", buffer: batch.buffer }, [batch.buffer]);
  }

  receive(posted: Batch, onMessage: OnMessage): void {
    const batch =
      typeof posted === "string" ? Buffer.from(posted, "latin1") : new Uint8Array(posted.buffer);
    Atomics.add(this.#receivedBytes, this.#side, batch.length);
    for (let at = 1; at < batch.length; ) {
      const length = readU32(batch, at + 5);
      const kind = must(kindOfCode(batch[at + 4]!), "both threads are of one release");
      const body = new Uint8Array(batch.buffer, batch.byteOffset + at + headerBytes, length);
      onMessage(readU32(batch, at), kind, body);
      at += headerBytes + length;
    }
  }
}

/** The source of a datagram is numeric, so no other client has this host. The port is the number of the client. */
const ownHost = "localhost";
const ownClient: Sender = { cluster: 0, node: 0, incarnation: 0, role: "operator" };
const portOf = ({ port }: Address): number => port;

export class DirectServer {
  readonly #counters = new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT);
  readonly #link: Link;
  #socket: Parameters<OpenDirectRoute>[0] | null = null;
  /** Responses share a message if their address is the same object. */
  #lastSource: Address = { host: ownHost, port: 0 };

  constructor(port: Port) {
    this.#link = new Link("node", this.#counters, port);
  }

  get access(): DirectAccess {
    return { node: must(this.#socket, "the node listens").me, counters: this.#counters };
  }

  readonly open: OpenDirectRoute = (socket): DirectRoute => {
    this.#socket = socket;
    const link = this.#link;
    return {
      routeTo: ({ host }, receiver) => (host === ownHost && receiver === 0 ? link.route : null),
      send: (datagrams) => link.send(datagrams, portOf),
      close: () => {
        this.#socket = null;
      },
    };
  };

  receive(batch: Batch): void {
    this.#link.receive(batch, this.#onMessage);
  }

  readonly #onMessage: OnMessage = (port, kind, body) => {
    if (this.#lastSource.port !== port) this.#lastSource = { host: ownHost, port };
    this.#socket?.onDatagram({ from: this.#lastSource, sender: ownClient, kind, body });
  };
}

type Connection = {
  readonly link: Link;
  readonly sender: Sender;
  /** null: the node has no port, and answers at every address (thread-network.ts). */
  readonly addresses: readonly Address[] | null;
};

type Receiver = {
  readonly from: Address;
  readonly onDatagram: (datagram: ReceivedDatagram) => void;
};

/** The side of the clients. While this process does not run the node, the clients use their sockets. */
export class DirectClients {
  #connection: Connection | null = null;
  /** A client has a number for each address at which it has asked the node. */
  readonly #receivers = new Map<number, Receiver>();
  #lastNumber = 0;

  connect({ node, counters }: DirectAccess, addresses: Connection["addresses"], port: Port): void {
    const link = new Link("clients", counters, port);
    this.#connection = { link, sender: { ...node, role: "operator" }, addresses };
  }

  readonly open: OpenDirectRoute = ({ onDatagram }): DirectRoute => {
    const own: { readonly to: Address; readonly number: number }[] = [];
    const numberOf = (to: Address): number => {
      for (const known of own) if (addressesEqual(known.to, to)) return known.number;
      const number = ++this.#lastNumber;
      own.push({ to, number });
      this.#receivers.set(number, { from: to, onDatagram });
      return number;
    };
    return {
      routeTo: (to) => {
        const connection = this.#connection;
        const isOwn = connection?.addresses?.some((one) => addressesEqual(one, to)) ?? true;
        return isOwn ? (connection?.link.route ?? null) : null;
      },
      send: (datagrams) => this.#connection?.link.send(datagrams, numberOf),
      close: () => {
        for (const { number } of own) this.#receivers.delete(number);
      },
    };
  };

  receive(batch: Batch): void {
    this.#connection?.link.receive(batch, this.#onMessage);
  }

  readonly #onMessage: OnMessage = (number, kind, body) => {
    const receiver = this.#receivers.get(number);
    const { sender } = this.#connection!;
    receiver?.onDatagram({ from: receiver.from, sender, kind, body });
  };
}
