/**
 * The route between an embedded node and the clients in the same process.
 *
 * The node's thread and the clients' thread share an address space, and messages between the
 * threads arrive exactly once and in order. The route therefore needs no channel, which means no
 * handshake, encryption or acknowledgements. In-process clients have operator rights, since the
 * node's secret would give them those rights anyway.
 *
 * Both threads sleep between calls. Busy-waiting for the next call would take CPU time away from the
 * application, and the only significant speedup would be for `get` calls on Node.js.
 *
 * A batch consists of a marker byte followed by the messages of one `send` call. Each message is:
 * client number (u32), kind (u8), length (u32), body. Each side keeps a counter of received bytes
 * in shared memory, so the sender knows how many bytes are in flight.
 */

import { type Address, addressesEqual } from "../base/address.ts";
import { must } from "../base/assert.ts";
import { freeBytes, toBinaryString } from "../base/bytes.ts";
import type { Clock } from "../base/clock.ts";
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
import { streamLimits } from "../protocol/stream/packets.ts";
import { type Route, unusedStreams } from "../protocol/stream/status.ts";
import { DirectInbox } from "./direct-inbox.ts";

/**
 * The information that clients need to use the direct route. The node's thread sends it to the
 * application's thread before the first batch.
 */
export type DirectAccess = { readonly node: Endpoint; readonly counters: SharedArrayBuffer };

/**
 * A batch of messages as posted between threads. A short batch is encoded as a string with one
 * character per byte, because runtimes deliver a string twice as fast as an object that contains a
 * buffer.
 */
export type Batch = string | { readonly kind: "batch"; readonly buffer: ArrayBuffer };

/** A `MessagePort` or a `Worker`. */
type Port = { postMessage(batch: Batch, transfer: ArrayBuffer[]): void };

/**
 * Returns whether a posted message is one of our batches. Tools that the runtime loads into a
 * thread can post messages too.
 */
export const isBatch = (message: unknown): message is Batch =>
  typeof message === "string"
    ? message.charCodeAt(0) === firstByte
    : (message as { readonly kind?: unknown } | null)?.kind === "batch";

type OnMessage = (client: number, kind: DatagramKind, body: Uint8Array) => void;

const firstByte = 1;
const headerBytes = 9;
const shortBatch = new Uint8Array(4096);
const sides = { node: 0, clients: 1 } as const;

/** One end of the direct route. */
class Link {
  readonly route: Route;
  readonly #port: Port;
  /**
   * The number of bytes that each side has received, in shared memory. Like `#sentBytes`, these
   * counters wrap around.
   */
  readonly #receivedBytes: Int32Array;
  readonly #side: number;
  #sentBytes = 0;

  constructor(side: keyof typeof sides, counters: SharedArrayBuffer, port: Port) {
    this.#port = port;
    this.#receivedBytes = new Int32Array(counters);
    this.#side = sides[side];
    const get = (): number => this.#pendingBytes();
    const route: Route = { ...unusedStreams.client };
    this.route = Object.defineProperty(route, "pendingBytes", {
      get,
    });
  }

  #pendingBytes(): number {
    return (this.#sentBytes - Atomics.load(this.#receivedBytes, 1 - this.#side)) | 0;
  }

  /**
   * Posts the datagrams as one batch. As with a stream, a large message is dropped if the other
   * thread already has too much unread data.
   */
  send(datagrams: readonly DatagramToSend[], clientOf: (to: Address) => number): void {
    const { pendingBytesMax, reserveFactor } = streamLimits;
    const pendingBytes = this.#pendingBytes();
    const accepted: DatagramToSend[] = [];
    let size = 1;
    for (const datagram of datagrams) {
      const end = size + headerBytes + datagram.body.length;
      const bytesMax = (datagram.usesReserve === true ? reserveFactor : 1) * pendingBytesMax.client;
      if (datagram.streamedAt !== undefined && pendingBytes + end > bytesMax) continue;
      accepted.push(datagram);
      size = end;
    }
    if (accepted.length === 0) return;
    const batch = size <= shortBatch.length ? shortBatch : new Uint8Array(size);
    batch[0] = firstByte;
    let at = 1;
    for (const { to, kind, body, streamedAt } of accepted) {
      writeU32(batch, at, clientOf(to));
      batch[at + 4] = codeOfKind(kind);
      writeU32(batch, at + 5, body.length);
      batch.set(body, at + headerBytes);
      at += headerBytes + body.length;
      if (streamedAt !== undefined) freeBytes(body);
    }
    this.#sentBytes = (this.#sentBytes + size) | 0;
    if (batch === shortBatch) this.#port.postMessage(toBinaryString(batch, 0, size), []);
    else this.#port.postMessage({ kind: "batch", buffer: batch.buffer }, [batch.buffer]);
  }

  /** Takes back bytes that were counted as received, or counts them again if `bytes` is negative. */
  countAsUnread(bytes: number): void {
    Atomics.sub(this.#receivedBytes, this.#side, bytes);
  }

  receive(posted: Batch, onMessage: OnMessage): void {
    const isShort = typeof posted === "string";
    const batch = isShort ? Buffer.from(posted, "latin1") : new Uint8Array(posted.buffer);
    Atomics.add(this.#receivedBytes, this.#side, batch.length);
    for (let at = 1; at < batch.length;) {
      const length = readU32(batch, at + 5);
      const kind = must(kindOfCode(batch[at + 4]!), "both threads are of one release");
      const view = new Uint8Array(batch.buffer, batch.byteOffset + at + headerBytes, length);
      // The receiver of a long batch gets copies, so that it can free each one.
      onMessage(readU32(batch, at), kind, isShort ? view : view.slice());
      at += headerBytes + length;
    }
    if (!isShort) freeBytes(batch);
  }
}

/**
 * The host name in the addresses of in-process clients. The port of such an address is the client's
 * number. These addresses cannot collide with those of network clients, whose host is always a
 * numeric IP address.
 */
const ownHost = "localhost";
const ownClient: Sender = { cluster: 0, node: 0, incarnation: 0, role: "operator" };
const portOf = ({ port }: Address): number => port;

export class DirectServer {
  readonly #counters = new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT);
  readonly #link: Link;
  readonly #inbox: DirectInbox;
  #socket: Parameters<OpenDirectRoute>[0] | null = null;
  /**
   * The source address of the last request. Later requests from the same source reuse this object,
   * because the node compares addresses by identity when it batches responses into one message.
   */
  #lastSource: Address = { host: ownHost, port: 0 };

  constructor(port: Port, clock: Clock) {
    this.#link = new Link("node", this.#counters, port);
    this.#inbox = new DirectInbox({
      clock,
      deliver: (datagram) => this.#socket?.onDatagram(datagram),
      onWaiting: (bytes) => this.#link.countAsUnread(bytes),
    });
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
    this.#inbox.add({ from: this.#lastSource, sender: ownClient, kind, body });
  };
}

type Connection = {
  readonly link: Link;
  readonly sender: Sender;
  /**
   * The node's addresses, or null if the node has no port. A node without a port receives every
   * datagram, regardless of the destination address (see thread-network.ts).
   */
  readonly addresses: readonly Address[] | null;
};

type Receiver = {
  readonly from: Address;
  readonly onDatagram: (datagram: ReceivedDatagram) => void;
};

/**
 * The client side of the direct route. Whenever this process is not running the node, the clients
 * use their sockets instead.
 */
export class DirectClients {
  #connection: Connection | null = null;
  /**
   * The receivers by client number. A client is assigned one number for each address that it has
   * used to reach the node.
   */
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
