/**
 * Datagrams through a WebSocket, for clients that cannot use UDP. The gateway of a cluster relays them (gateway/relay.ts describes
 * the frames). If a connection is lost, the client connects to the next gateway. Until then, datagrams are
 * lost, as on any network.
 */
import { type Address, formatAddress, parseAddress } from "../base/address.ts";
import { concat, decodeUtf8, encodeUtf8 } from "../base/bytes.ts";
import type { Network, OutgoingDatagram } from "../base/network.ts";
import type { SocketEvents } from "./udp-socket.ts";

const limits = {
  /** Pause before the next attempt to connect. Doubles up to the maximum. */
  reconnectMsMin: 50,
  reconnectMsMax: 2000,
  /** Bytes that wait for a slow connection. Further datagrams are dropped. */
  waitingBytesMax: 1 << 20,
  /** Datagrams that wait until the connection is open. Further ones are dropped. */
  earlyFramesMax: 32,
  /** Time for the connection and the greeting. */
  greetingMs: 5000,
} as const;

/** The first message of the gateway. */
export type Greeting = {
  /** Addresses of the members. The client uses them only as names. */
  readonly nodes: readonly string[];
  readonly datagramBytesMax: number;
};

export const encodeFrame = (node: string, datagram: Uint8Array): Uint8Array<ArrayBuffer> =>
  concat([Uint8Array.of(node.length), encodeUtf8(node), datagram]) as Uint8Array<ArrayBuffer>;

/** Returns null if the frame is malformed. */
export function decodeFrame(
  frame: Uint8Array,
): { readonly node: string; readonly datagram: Uint8Array } | null {
  const end = 1 + (frame[0] ?? 0);
  const node = decodeUtf8(frame.subarray(1, end));
  return frame.length <= end || node === null ? null : { node, datagram: frame.subarray(end) };
}

/** The address of a gateway, `wss://boat.example`, as the URL of its WebSocket. */
export function clientUrl(gateway: string): string {
  const url = new URL(gateway);
  if (url.pathname === "/") url.pathname = "/client";
  return url.href;
}

/** Returns null if the text is not the greeting of a gateway. */
function parseGreeting(text: string): Greeting | null {
  try {
    const { nodes, datagramBytesMax } = JSON.parse(text) as Partial<Greeting>;
    const isValid =
      Array.isArray(nodes) &&
      nodes.every((node) => parseAddress(String(node)) !== null) &&
      Number.isSafeInteger(datagramBytesMax);
    return isValid ? { nodes, datagramBytesMax: datagramBytesMax as number } : null;
  } catch {
    return null;
  }
}

/** Connects to one of the gateways and returns its greeting. Otherwise throws an AggregateError with the reasons. */
export async function readGreeting(urls: readonly string[]): Promise<Greeting> {
  const connections = urls.map(openWebSocket);
  const closeAll = (): void => {
    for (const connection of connections) connection.close();
  };
  const timer = setTimeout(closeAll, limits.greetingMs);
  const greetings = connections.map(
    (connection) =>
      new Promise<Greeting>((resolve, reject) => {
        connection.addEventListener("message", ({ data }) => {
          const greeting = parseGreeting(String(data));
          if (greeting === null) reject(new Error("the server is not a gateway of a cluster"));
          else resolve(greeting);
        });
        connection.addEventListener("close", () => reject(new Error("no connection")));
      }),
  );
  try {
    return await Promise.any(greetings);
  } finally {
    clearTimeout(timer);
    closeAll();
  }
}

export class WebSocketNetwork implements Network {
  readonly address: Address = { host: "websocket", port: 0 };
  readonly #urls: readonly string[];
  readonly #events: SocketEvents;
  #connection: WebSocket;
  /** Number of connections so far. Each goes to the next gateway. */
  #connectionCount = 0;
  #pauseMs: number = limits.reconnectMsMin;
  #reconnect: ReturnType<typeof setTimeout> | undefined;
  /** Without them, the first request of each client, watch and lock would wait for its retry. */
  #earlyFrames: Uint8Array<ArrayBuffer>[] = [];
  #isClosed = false;

  constructor(urls: readonly string[], events: SocketEvents) {
    this.#urls = urls;
    this.#events = events;
    this.#connection = this.#connect();
  }

  #connect(): WebSocket {
    const connection = openWebSocket(this.#urls[this.#connectionCount % this.#urls.length]!);
    this.#connectionCount += 1;
    this.#earlyFrames = [];
    connection.addEventListener("open", () => {
      for (const frame of this.#earlyFrames.splice(0)) connection.send(frame);
    });
    connection.addEventListener("message", ({ data }) => {
      this.#pauseMs = limits.reconnectMsMin;
      const frame = data instanceof ArrayBuffer ? decodeFrame(new Uint8Array(data)) : null;
      const from = frame === null ? null : parseAddress(frame.node);
      if (frame !== null && from !== null) this.#events.onDatagram(from, frame.datagram);
    });
    connection.addEventListener("close", () => {
      if (this.#isClosed) return;
      this.#reconnect = setTimeout(() => {
        this.#connection = this.#connect();
      }, this.#pauseMs);
      this.#pauseMs = Math.min(2 * this.#pauseMs, limits.reconnectMsMax);
    });
    return connection;
  }

  readonly send = (datagrams: readonly OutgoingDatagram[]): void => {
    for (const { to, bytes } of datagrams) {
      const { readyState, bufferedAmount } = this.#connection;
      const frame = encodeFrame(formatAddress(to), bytes);
      if (readyState === WebSocket.OPEN && bufferedAmount <= limits.waitingBytesMax)
        this.#connection.send(frame);
      if (readyState === WebSocket.CONNECTING && this.#earlyFrames.length < limits.earlyFramesMax)
        this.#earlyFrames.push(frame);
    }
  };

  readonly close = (): void => {
    this.#isClosed = true;
    clearTimeout(this.#reconnect);
    this.#connection.close();
  };
}

function openWebSocket(url: string): WebSocket {
  const connection = new WebSocket(url);
  connection.binaryType = "arraybuffer";
  return connection;
}
