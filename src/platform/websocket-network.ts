/**
 * Tunnels datagrams through a WebSocket, for clients that cannot use UDP. One of the cluster's
 * gateways relays the datagrams (gateway/relay.ts describes the frame format). If a connection
 * fails, does not open or goes silent, the client connects to the next gateway. As on any network,
 * datagrams may be lost in the meantime.
 */

import { type Address, formatAddress, parseAddress } from "../base/address.ts";
import { concat, decodeUtf8, encodeUtf8 } from "../base/bytes.ts";
import type { Clock } from "../base/clock.ts";
import { exponentialBackoff } from "../base/duration.ts";
import { errorMessage } from "../base/error.ts";
import { addMs, type Millis } from "../base/ids.ts";
import type { Network, OutgoingDatagram } from "../base/network.ts";
import { toSafeMessage } from "../base/safe-message.ts";
import { kindOfDatagram } from "../protocol/datagram.ts";
import { systemClock } from "./system.ts";
import type { SocketEvents } from "./udp-socket.ts";

/** Default timeout for connecting and receiving the gateway's greeting. */
export const greetingMs = 5000;

const limits = {
  /** Initial delay before reconnecting. It doubles up to `reconnectMsMax`. */
  reconnectMsMin: 50,
  reconnectMsMax: 2000,
  /** Maximum bytes buffered for a slow connection. Further datagrams are dropped. */
  waitingBytesMax: 1 << 20,
  /**
   * Maximum number of datagrams buffered until the connection opens. The oldest are dropped first.
   */
  earlyFramesMax: 32,
  /**
   * Initial timeout for opening a connection and for receiving a response to a datagram. After
   * failures, the timeout doubles until it reaches `silentMsMax`.
   */
  silentMsMin: 1500,
  silentMsMax: 6000,
} as const;

/** The first message that a gateway sends on a new connection. */
export type Greeting = {
  /**
   * The members' addresses. The client uses them only as names and never connects to them directly.
   */
  readonly nodes: readonly string[];
  readonly datagramBytesMax: number;
};

export const encodeFrame = (node: string, datagram: Uint8Array): Uint8Array<ArrayBuffer> =>
  concat([Uint8Array.of(node.length), encodeUtf8(node), datagram]) as Uint8Array<ArrayBuffer>;

/**
 * Splits a frame into the node's address and the datagram. Returns null if the frame is malformed.
 */
export function decodeFrame(
  frame: Uint8Array,
): { readonly node: string; readonly datagram: Uint8Array } | null {
  const end = 1 + (frame[0] ?? 0);
  const node = decodeUtf8(frame.subarray(1, end));
  return frame.length <= end || node === null ? null : { node, datagram: frame.subarray(end) };
}

/**
 * Returns the candidate WebSocket URLs for a gateway such as `wss://boat.example`, most likely
 * first. There can be several candidates, because a path in the gateway's URL is ambiguous. The
 * path could be the prefix under which a reverse proxy serves the gateway, or the path of the
 * WebSocket itself.
 */
function clientUrls(gateway: string): readonly string[] {
  const url = new URL(gateway);
  const { href, pathname } = url;
  url.pathname = `${pathname.replace(/\/$/, "")}/client`;
  if (pathname === "/") return [url.href];
  return pathname.endsWith("/client") ? [href] : [url.href, href];
}

/** Parses a gateway's greeting. Returns null if the text is not a valid greeting. */
function parseGreeting(text: string): Greeting | null {
  try {
    const { nodes, datagramBytesMax } = JSON.parse(text) as Partial<Greeting>;
    const isValid =
      Array.isArray(nodes) &&
      nodes.length > 0 &&
      nodes.every((node) => typeof node === "string" && parseAddress(node) !== null) &&
      Number.isSafeInteger(datagramBytesMax);
    return isValid ? { nodes, datagramBytesMax: datagramBytesMax as number } : null;
  } catch {
    return null;
  }
}

/** The runtime facilities that this module needs: a clock and a way to open WebSockets. */
export type WebSocketRuntime = {
  readonly clock: Clock;
  readonly open: (url: string) => WebSocket;
};

const thisRuntime: WebSocketRuntime = { clock: systemClock, open: (url) => new WebSocket(url) };

type LinkEvents = {
  readonly onOpen?: () => void;
  readonly onMessage: (data: unknown) => void;
  /**
   * Called at most once when the connection fails. It is never called synchronously or after
   * `close`.
   */
  readonly onFailed: (reason: string) => void;
};

/**
 * Wraps one WebSocket and reports its failure in a uniform way. Depending on the runtime, a failure
 * can surface as an exception, an `error` event, a `close` event or both events.
 */
class Link {
  readonly #socket: WebSocket | null = null;
  readonly #events: LinkEvents;
  #isEnded = false;

  constructor(url: string, { clock, open }: WebSocketRuntime, events: LinkEvents) {
    this.#events = events;
    try {
      this.#socket = open(url);
    } catch (error) {
      clock.defer(() => this.fail(errorMessage(error)));
      return;
    }
    this.#socket.binaryType = "arraybuffer";
    this.#socket.addEventListener("open", () => this.#isEnded || events.onOpen?.());
    this.#socket.addEventListener("message", ({ data }) => this.#isEnded || events.onMessage(data));
    for (const name of ["error", "close"])
      this.#socket.addEventListener(name, () => this.fail("no connection"));
  }

  /**
   * Sends a frame, or drops it if too much data is already buffered. Returns false if the
   * connection is not open.
   */
  send(frame: Uint8Array<ArrayBuffer>): boolean {
    const socket = this.#socket;
    if (socket === null || this.#isEnded || socket.readyState !== socket.OPEN) return false;
    if (socket.bufferedAmount <= limits.waitingBytesMax) socket.send(frame);
    return true;
  }

  fail(reason: string): void {
    if (this.#isEnded) return;
    this.close();
    // `close` waits for the peer to respond. Only Bun has `terminate`, which does not wait.
    (this.#socket as { terminate?: () => void } | null)?.terminate?.();
    this.#events.onFailed(reason);
  }

  close(): void {
    if (this.#isEnded) return;
    // Set the flag first, because Node.js emits `error` from inside `close` if the connection is
    // not open yet.
    this.#isEnded = true;
    this.#socket?.close();
  }
}

/**
 * Connects to all gateways in parallel and returns the first one that sends a greeting. If none
 * does, throws an AggregateError with the reasons.
 */
export async function readGreeting(
  gateways: readonly string[],
  options: Partial<WebSocketRuntime> & { readonly timeoutMs?: number | undefined } = {},
): Promise<{ readonly gateway: string; readonly greeting: Greeting }> {
  const { timeoutMs: given = 0, ...ownRuntime } = options;
  const runtime = { ...thisRuntime, ...ownRuntime };
  const timeoutMs = given > 0 ? given : greetingMs;
  const links: Link[] = [];
  const greetings = gateways.flatMap((gateway) =>
    clientUrls(gateway).map(
      (url) =>
        new Promise<{ gateway: string; greeting: Greeting }>((resolve, reject) => {
          const onFailed = (reason: string): void => reject(new Error(reason));
          const onMessage = (data: unknown): void => {
            const greeting = parseGreeting(String(data));
            if (greeting === null) onFailed("the server is not a cluster gateway");
            else resolve({ gateway, greeting });
          };
          links.push(new Link(url, runtime, { onMessage, onFailed }));
        }),
    ),
  );
  const { clock } = runtime;
  const cancel = clock.scheduleAt(addMs(clock.now(), timeoutMs), () => {
    for (const link of links) link.fail(`no greeting within ${timeoutMs / 1000} s`);
  });
  try {
    return await Promise.any(greetings);
  } finally {
    cancel();
    for (const link of links) link.close();
  }
}

/**
 * Returns the reason why a gateway refuses WebSockets, or null if no gateway gives one. The
 * WebSocket API hides the response, so the request is repeated over plain HTTP.
 */
export function readRefusal(
  gateways: readonly string[],
  timeoutMs: number,
): Promise<string | null> {
  const done = new AbortController();
  const cancel = systemClock.scheduleAt(addMs(systemClock.now(), timeoutMs), () => done.abort());
  const reasons = gateways.flatMap(clientUrls).map(async (url) => {
    const init = { signal: done.signal, redirect: "manual" } as const;
    const { status, body } = await fetch(url.replace(/^ws/, "http"), init);
    // A refusal fits into the first chunk, and another server's response could be endless.
    const first = status === 403 || status === 421 ? await body?.getReader().read() : undefined;
    const { error } = JSON.parse(new TextDecoder().decode(first?.value));
    if (typeof error !== "string") throw new TypeError("the response is not a gateway's refusal");
    return toSafeMessage(error);
  });
  return Promise.any(reasons)
    .catch(() => null)
    .finally(() => {
      cancel();
      done.abort();
    });
}

export class WebSocketNetwork implements Network {
  readonly address: Address = { host: "websocket", port: 0 };
  /** When the first connection opened, or null if none has opened yet. */
  firstOpenedAt: Millis | null = null;
  /**
   * The URLs in the order in which they are tried: first each gateway's most likely URL, then the
   * alternatives.
   */
  readonly #urls: readonly string[];
  readonly #events: SocketEvents;
  readonly #runtime: WebSocketRuntime;
  #link: Link;
  /** Number of connections opened so far. This count determines which URL to try next. */
  #linkCount = 0;
  /** Number of failed connections since the last datagram arrived. */
  #failures = 0;
  /**
   * Number of `send` calls since the last datagram arrived. A single unanswered send does not
   * indicate a failure, because some datagrams never get a response.
   */
  #unansweredSends = 0;
  /**
   * Deadline for the connection to open or for a datagram to arrive. Null if we are not waiting for
   * either.
   */
  #failsAt: Millis | null = null;
  /**
   * Cancels the current timer, which is either the `#failsAt` check or the delay before
   * reconnecting.
   */
  #cancelTimer: (() => void) | null = null;
  /**
   * Frames buffered until the socket opens, so that the first request on a connection does not have
   * to wait for a retry.
   */
  #earlyFrames: Uint8Array<ArrayBuffer>[] = [];

  constructor(gateways: readonly string[], events: SocketEvents, runtime = thisRuntime) {
    this.#urls = [0, 1].flatMap((at) =>
      gateways.flatMap((gateway) => clientUrls(gateway)[at] ?? []),
    );
    this.#events = events;
    this.#runtime = runtime;
    this.#link = this.#connect();
  }

  #connect(): Link {
    const url = this.#urls[this.#linkCount % this.#urls.length]!;
    this.#linkCount += 1;
    this.#expectInput();
    return new Link(url, this.#runtime, {
      onOpen: () => {
        this.firstOpenedAt ??= this.#runtime.clock.now();
        this.#failsAt = null;
        this.#unansweredSends = Math.min(1, this.#earlyFrames.length);
        for (const frame of this.#earlyFrames.splice(0)) this.#link.send(frame);
      },
      onMessage: (data) => this.#onMessage(data),
      onFailed: () => this.#reconnectLater(),
    });
  }

  #onMessage(data: unknown): void {
    if (typeof data === "string") return this.#onGreeting(parseGreeting(data));
    // Avoid `instanceof` here, because under jsdom the buffer is not an instance of the global
    // `ArrayBuffer`.
    const frame = decodeFrame(new Uint8Array(data as ArrayBuffer));
    const from = frame === null ? null : parseAddress(frame.node);
    if (frame === null || from === null) return;
    this.#failures = 0;
    this.#unansweredSends = 0;
    this.#failsAt = null;
    this.#events.onDatagram(from, frame.datagram);
  }

  /** The previous connection may have gone silent because all nodes have moved. */
  #onGreeting(greeting: Greeting | null): void {
    if (greeting !== null && this.#linkCount > 1)
      this.#events.onGatewayNodes?.(greeting.nodes.map((text) => parseAddress(text)!));
  }

  /**
   * Returns the current backoff delay. The delay doubles after each round in which every URL has
   * failed.
   */
  #backoffMs(min: number, max: number): number {
    return exponentialBackoff({ min, max }, Math.floor(this.#failures / this.#urls.length));
  }

  #expectInput(): void {
    const { clock } = this.#runtime;
    this.#failsAt = addMs(clock.now(), this.#backoffMs(limits.silentMsMin, limits.silentMsMax));
    // Leave a running timer in place, so that a busy connection does not constantly reset it.
    this.#cancelTimer ??= clock.scheduleAt(this.#failsAt, this.#checkSilence);
  }

  readonly #checkSilence = (): void => {
    const { clock } = this.#runtime;
    this.#cancelTimer = null;
    if (this.#failsAt === null) return;
    if (this.#failsAt <= clock.now()) this.#link.fail("silence");
    else this.#cancelTimer = clock.scheduleAt(this.#failsAt, this.#checkSilence);
  };

  #reconnectLater(): void {
    const { clock } = this.#runtime;
    const pauseMs = this.#backoffMs(limits.reconnectMsMin, limits.reconnectMsMax);
    this.#failures += 1;
    this.#cancelTimer?.();
    this.#cancelTimer = clock.scheduleAt(addMs(clock.now(), pauseMs), () => {
      this.#cancelTimer = null;
      this.#link = this.#connect();
    });
  }

  readonly send = (datagrams: readonly OutgoingDatagram[]): void => {
    let isSent = false;
    for (const { to, bytes } of datagrams) {
      const frame = encodeFrame(formatAddress(to), bytes);
      isSent = this.#link.send(frame);
      if (!isSent && this.#earlyFrames.push(frame) > limits.earlyFramesMax)
        this.#earlyFrames.shift();
    }
    const areAcks = datagrams.every(({ bytes }) => kindOfDatagram(bytes) === "stream-ack");
    if (isSent && !areAcks && ++this.#unansweredSends === 2) this.#expectInput();
  };

  readonly close = (): void => {
    this.#cancelTimer?.();
    this.#link.close();
  };
}
