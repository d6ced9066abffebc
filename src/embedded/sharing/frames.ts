/**
 * A framed connection to a data folder's socket. Each frame is: body length (u32), kind (u8), body.
 * The body is either a JSON handshake message (see greeting.ts) or a batch of datagrams (see
 * thread-network.ts).
 */
import type { Socket } from "node:net";
import { readU32, writeU32 } from "../../base/little-endian.ts";

const headerBytes = 5;
const kinds = { message: 0, datagrams: 1 } as const;

export const frameLimits = {
  messageBytesMax: 64 << 10,
  /**
   * Maximum number of bytes buffered for a peer that is not reading. Further datagrams are dropped,
   * as they would be on a network. This is also the maximum size of a batch.
   */
  waitingBytesMax: 32 << 20,
} as const;

export class Frames {
  /**
   * Receives batches of datagrams. If a batch arrives before this is set, the connection is closed.
   */
  onDatagrams: ((batch: Uint8Array) => void) | null = null;
  readonly #socket: Socket;
  readonly #closed = Promise.withResolvers<null>();
  /**
   * The next incoming message. The two sides take turns, so at most one message is ever waiting.
   */
  #message = Promise.withResolvers<unknown>();
  readonly #header = new Uint8Array(headerBytes);
  /** The buffer currently being filled: either the header or a frame's body. */
  #part = this.#header;
  #filled = 0;

  constructor(socket: Socket) {
    this.#socket = socket;
    socket.on("data", (bytes: Uint8Array) => this.#receive(bytes));
    socket.on("error", () => socket.destroy());
    socket.on("end", () => socket.destroy());
    socket.on("close", () => this.#closed.resolve(null));
  }

  get closed(): Promise<null> {
    return this.#closed.promise;
  }

  /** Resolves with the next message, or with null if the connection closes first. */
  async nextMessage(): Promise<unknown> {
    const message = await Promise.race([this.#message.promise, this.closed]);
    this.#message = Promise.withResolvers();
    return message;
  }

  sendMessage(message: object): void {
    this.#send(kinds.message, Buffer.from(JSON.stringify(message)));
  }

  readonly sendDatagrams = (batch: Uint8Array): void => {
    if (this.#socket.writableLength + batch.length <= frameLimits.waitingBytesMax)
      this.#send(kinds.datagrams, batch);
  };

  /** Closes the connection, discarding any data that has not been handed to the kernel yet. */
  close(): void {
    this.#socket.destroy();
  }

  #send(kind: number, body: Uint8Array): void {
    if (this.#socket.destroyed) return;
    const frame = Buffer.allocUnsafe(headerBytes + body.length);
    writeU32(frame, 0, body.length);
    frame[4] = kind;
    frame.set(body, headerBytes);
    this.#socket.write(frame);
  }

  #receive(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length && !this.#socket.destroyed;) {
      const count = Math.min(bytes.length - at, this.#part.length - this.#filled);
      this.#part.set(bytes.subarray(at, at + count), this.#filled);
      at += count;
      this.#filled += count;
      if (this.#filled < this.#part.length) return;
      this.#filled = 0;
      if (this.#part === this.#header) this.#onHeader();
      else this.#onBody();
    }
  }

  #onHeader(): void {
    const length = readU32(this.#header, 0);
    const kind = this.#header[4];
    const isExpected =
      kind === kinds.message
        ? length <= frameLimits.messageBytesMax
        : kind === kinds.datagrams &&
          this.onDatagrams !== null &&
          length <= frameLimits.waitingBytesMax;
    if (isExpected && length > 0) this.#part = new Uint8Array(length);
    else this.close();
  }

  #onBody(): void {
    const body = this.#part;
    this.#part = this.#header;
    if (this.#header[4] === kinds.datagrams) return this.onDatagrams?.(body);
    try {
      this.#message.resolve(JSON.parse(Buffer.from(body).toString()));
    } catch {
      this.close();
    }
  }
}
