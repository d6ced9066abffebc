/**
 * A low-level gRPC client that sends individual HTTP/2 frames, so that tests can send input that no
 * gRPC library would produce.
 */
import type { Duplex } from "node:stream";
import { encodeHeaders, HeaderDecoder } from "../../../src/gateway/etcd/grpc/hpack.ts";

export const frameTypes = {
  data: 0,
  headers: 1,
  reset: 3,
  settings: 4,
  ping: 6,
  goAway: 7,
} as const;

export type Frame = {
  readonly type: number;
  readonly flags: number;
  readonly stream: number;
  readonly payload: Buffer;
  readonly headers: Readonly<Record<string, string>>;
};

/**
 * Adds the 5-byte gRPC prefix to a message. Set `format` to 1 to mark the message as compressed.
 */
export function grpcMessage(bytes: Uint8Array, format = 0): Buffer {
  const prefix = Buffer.from([format, 0, 0, 0, 0]);
  prefix.writeUInt32BE(bytes.length, 1);
  return Buffer.concat([prefix, bytes]);
}

export class GrpcPeer {
  readonly frames: Frame[] = [];
  readonly closed: Promise<void>;
  readonly #socket: Duplex;
  #arrived = Promise.withResolvers<void>();
  #lastStream = -1;

  constructor(socket: Duplex) {
    this.#socket = socket;
    this.closed = new Promise((resolve) => socket.on("end", resolve).on("close", resolve));
    const decoder = new HeaderDecoder();
    let bytes = Buffer.alloc(0);
    socket.on("error", () => undefined);
    socket.on("data", (chunk: Buffer) => {
      bytes = Buffer.concat([bytes, chunk]);
      while (bytes.length >= 9 && bytes.length >= 9 + bytes.readUIntBE(0, 3)) {
        const [type, flags, stream] = [bytes[3]!, bytes[4]!, bytes.readUInt32BE(5)];
        const payload = bytes.subarray(9, 9 + bytes.readUIntBE(0, 3));
        const headers = type === frameTypes.headers ? decoder.decode(payload) : [];
        this.frames.push({ type, flags, stream, payload, headers: Object.fromEntries(headers) });
        bytes = bytes.subarray(9 + payload.length);
      }
      this.#arrived.resolve();
      this.#arrived = Promise.withResolvers();
    });
    socket.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    this.write(frameTypes.settings, 0, 0, Buffer.alloc(0));
  }

  write(type: number, flags: number, stream: number, payload: Uint8Array): void {
    const header = Buffer.from([0, 0, 0, type, flags, 0, 0, 0, 0]);
    header.writeUIntBE(payload.length, 0, 3);
    header.writeUInt32BE(stream, 5);
    this.#socket.write(Buffer.concat([header, payload]));
  }

  /**
   * Opens a stream and returns its ID. `encoded` contains extra headers that are already
   * HPACK-encoded.
   */
  open(
    path: string,
    headers: Readonly<Record<string, string>> = {},
    encoded: Uint8Array = Buffer.alloc(0),
  ): number {
    this.#lastStream += 2;
    const block = encodeHeaders({
      ...{ ":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost" },
      ...{ "content-type": "application/grpc", ...headers },
    });
    this.write(frameTypes.headers, 4, this.#lastStream, Buffer.concat([block, encoded]));
    return this.#lastStream;
  }

  send(stream: number, bytes: Uint8Array, { isLast = true, frameBytes = 1 << 14 } = {}): void {
    for (let at = 0; at < bytes.length; at += frameBytes)
      this.write(frameTypes.data, 0, stream, bytes.subarray(at, at + frameBytes));
    if (isLast) this.write(frameTypes.data, 1, stream, Buffer.alloc(0));
  }

  /** Returns the first received frame that matches `isWanted`, waiting for it if necessary. */
  async find(isWanted: (frame: Frame) => boolean): Promise<Frame> {
    for (;;) {
      const frame = this.frames.find(isWanted);
      if (frame !== undefined) return frame;
      await this.#arrived.promise;
    }
  }

  /**
   * Waits for the call on stream `id` to end. Returns its status code and message, such as "4
   * context deadline exceeded".
   */
  async status(id: number): Promise<string> {
    const { headers } = await this.find(
      ({ stream, headers }) => stream === id && "grpc-status" in headers,
    );
    return `${headers["grpc-status"]} ${decodeURIComponent(headers["grpc-message"] ?? "")}`.trim();
  }

  /**
   * Sends a ping and waits for the reply, which proves that the server has read everything sent so
   * far.
   */
  async sync(): Promise<void> {
    const earlier = new Set(this.frames);
    this.write(frameTypes.ping, 0, 0, Buffer.alloc(8));
    await this.find(
      (frame) => frame.type === frameTypes.ping && frame.flags === 1 && !earlier.has(frame),
    );
  }

  async answerPing(): Promise<void> {
    const { payload } = await this.find(
      ({ type, flags }) => type === frameTypes.ping && flags === 0,
    );
    this.write(frameTypes.ping, 1, 0, payload);
  }

  close(): void {
    this.#socket.destroy();
  }
}
