/**
 * The server side of HTTP/2 (RFC 9113), limited to what gRPC needs. `node:http2` could do the job,
 * but that module accounted for more than half of the gateway's time in measurements. This
 * implementation writes all frames from one event loop iteration together.
 *
 * Frame layout: u24 payload length, u8 type, u8 flags, u32 stream ID, payload.
 */
import type { Duplex } from "node:stream";
import {
  asUint8Array,
  concat,
  emptyBytes,
  encodeUtf8,
  sliceForReading,
} from "../../../base/bytes.ts";
import { type Header, HeaderDecoder, HpackError, sizeOf } from "./hpack.ts";

const frameTypes = {
  data: 0,
  headers: 1,
  priority: 2,
  reset: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goAway: 7,
  windowUpdate: 8,
  continuation: 9,
} as const;
const flags = { acknowledged: 1, endStream: 1, endHeaders: 4, padded: 8, priority: 0x20 } as const;
const settings = {
  enablePush: 2,
  streamsMax: 3,
  initialWindow: 4,
  frameBytesMax: 5,
  headerBytesMax: 6,
} as const;
const errors = {
  none: 0,
  protocol: 1,
  internal: 2,
  flowControl: 3,
  streamClosed: 5,
  frameSize: 6,
  refusedStream: 7,
  cancel: 8,
  compression: 9,
} as const;

const preface = encodeUtf8("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
const goAwayPing = encodeUtf8("stopping");
const frameHeaderBytes = 9;
const frameBytesMax = 1 << 14;
const defaultWindow = 65_535;
const windowMax = 2 ** 31 - 1;
const limits = {
  /** The flow-control window that clients get, both per stream and for the whole connection. */
  windowBytes: 4 << 20,
  /**
   * Maximum size of a request's decoded headers. The decoded size needs its own limit, because one
   * encoded byte can refer to a 4 KiB header.
   */
  headerBytesMax: 64 << 10,
  /**
   * Maximum size of an encoded header block. A larger block closes the connection, whereas
   * exceeding `headerBytesMax` only resets the stream.
   */
  headerBlockBytesMax: 256 << 10,
  streamsMax: 10_000,
  /**
   * Delay before acknowledging a ping. To estimate bandwidth, a grpc-go client sends a ping after
   * each response, unless its previous ping is still unacknowledged. If the server acknowledged
   * pings immediately, the client would write to its socket twice as often.
   */
  pingDelayMs: 50,
  /**
   * Timeouts for a graceful shutdown. `goAwayPingMs` limits the wait for the client to acknowledge
   * our ping. `lingerMs` limits the wait for the client to close the connection afterward.
   */
  goAwayPingMs: 1000,
  lingerMs: 250,
} as const;

class Http2Error extends Error {
  readonly code: number;
  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

type Frame = {
  readonly type: number;
  readonly frameFlags: number;
  readonly stream: number;
  readonly payload: Uint8Array;
};

type Headers = readonly Header[];

type OpenBlock = {
  readonly stream: number;
  readonly flags: number;
  readonly parts: Uint8Array[];
  bytes: number;
};

/** Callbacks for the events of one stream. */
export type StreamHandler = {
  onData(bytes: Uint8Array): void;
  /** Called when the client has finished sending. */
  onEnd(): void;
  /**
   * Called when the stream is reset or the connection is lost. Not called once the stream has ended
   * normally.
   */
  onCancel(): void;
};

export class Http2Connection {
  readonly #socket: Duplex;
  readonly #onStream: (stream: Http2Stream, headers: Headers) => StreamHandler;
  readonly #headers = new HeaderDecoder();
  readonly #streams = new Map<number, Http2Stream>();
  #received = emptyBytes;
  #hasPreface = false;
  #lastStream = 0;
  #validHeaders: Headers = [];
  /** A header block that is still waiting for CONTINUATION frames. */
  #openBlock: OpenBlock | null = null;
  /**
   * Set when the connection window or the initial stream window has changed. The streams are then
   * resumed once, after all received frames have been processed.
   */
  #hasNewWindow = false;
  #unacknowledgedBytes = 0;
  #output: Frame[] = [];
  #isFlushScheduled = false;
  #hasDelayedPing = false;
  /**
   * The phase of a graceful shutdown. The phase is "announced" after the first GOAWAY frame, and
   * "draining" after the second. The second frame names the last stream that will be served.
   */
  #phase: "open" | "announced" | "draining" = "open";
  /** Streams with a higher ID than this are ignored. */
  #lastServedStream = windowMax;
  #isClosed = false;
  /**
   * The sum of the client's WINDOW_UPDATE increments, minus the bytes sent. The connection's send
   * window is `defaultWindow + credit`.
   */
  credit = 0;
  initialStreamWindow = defaultWindow;

  constructor(socket: Duplex, onStream: (stream: Http2Stream, headers: Headers) => StreamHandler) {
    this.#socket = socket;
    this.#onStream = onStream;
    const own = [
      [settings.streamsMax, limits.streamsMax],
      [settings.initialWindow, limits.windowBytes],
      [settings.headerBytesMax, limits.headerBytesMax],
    ] as const;
    const payload = new DataView(new ArrayBuffer(6 * own.length));
    for (const [at, [name, value]] of own.entries()) {
      payload.setUint16(6 * at, name);
      payload.setUint32(6 * at + 2, value);
    }
    this.writeFrame(frameTypes.settings, 0, 0, new Uint8Array(payload.buffer));
    this.#writeNumber(frameTypes.windowUpdate, 0, limits.windowBytes - defaultWindow);
    socket.on("data", (bytes: Uint8Array) => this.receive(bytes));
    socket.on("drain", () => {
      socket.resume();
      this.#continueStreams();
    });
    socket.on("close", () => this.#close());
  }

  /** Number of bytes that connection-level flow control currently allows us to send. */
  get window(): number {
    return defaultWindow + this.credit;
  }

  /** False while the socket's write buffer is full. */
  get canWrite(): boolean {
    return !this.#socket.writableNeedDrain;
  }

  writeFrame(type: number, frameFlags: number, stream: number, payload: Uint8Array): void {
    if (this.#isClosed) return;
    this.#output.push({ type, frameFlags, stream, payload });
    this.#scheduleFlush();
  }

  #scheduleFlush(): void {
    if (this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    setImmediate(() => this.#flush());
  }

  /**
   * Acknowledges a ping after a delay of `pingDelayMs`. If another acknowledgement is already being
   * delayed, this one is sent immediately, so that a client cannot make delayed acknowledgements
   * pile up.
   */
  #answerPing(payload: Uint8Array): void {
    const answer = () => this.writeFrame(frameTypes.ping, flags.acknowledged, 0, payload);
    if (this.#hasDelayedPing) return answer();
    this.#hasDelayedPing = true;
    setTimeout(() => {
      this.#hasDelayedPing = false;
      answer();
    }, limits.pingDelayMs);
  }

  remove(stream: number): void {
    this.#streams.delete(stream);
    if (this.#phase === "draining") this.#scheduleFlush();
  }

  /**
   * Shuts the connection down gracefully, letting its streams finish (RFC 9113, section 6.8).
   *
   * The server first sends a GOAWAY frame that tells the client to stop opening streams, followed
   * by a ping. Any streams already in flight arrive before the ping's acknowledgment and are still
   * served. The server then sends a second GOAWAY that names the last stream served. The client may
   * safely retry any later stream.
   */
  drain(): void {
    if (this.#phase !== "open") return;
    this.#phase = "announced";
    this.#writeGoAway(windowMax, errors.none, "");
    this.writeFrame(frameTypes.ping, 0, 0, goAwayPing);
    setTimeout(() => this.#refuseStreams(), limits.goAwayPingMs).unref();
  }

  #refuseStreams(): void {
    if (this.#phase !== "announced") return;
    this.#phase = "draining";
    this.#lastServedStream = this.#lastStream;
    this.#writeGoAway(this.#lastStream, errors.none, "");
  }

  #writeGoAway(lastStream: number, code: number, reason: string): void {
    const text = encodeUtf8(reason);
    const payload = new Uint8Array(8 + text.length);
    writeUint32(payload, 0, lastStream);
    writeUint32(payload, 4, code);
    payload.set(text, 8);
    this.writeFrame(frameTypes.goAway, 0, 0, payload);
  }

  #writeNumber(type: number, stream: number, number: number): void {
    const payload = new Uint8Array(4);
    writeUint32(payload, 0, number);
    this.writeFrame(type, 0, stream, payload);
  }

  reset(stream: number, code: number = errors.cancel): void {
    this.#writeNumber(frameTypes.reset, stream, code);
  }

  #flush(): void {
    const output = this.#output;
    this.#output = [];
    this.#isFlushScheduled = false;
    if (this.#isClosed) return;
    if (this.#phase === "draining" && this.#streams.size === 0) return this.#end(output);
    // Stop reading from a client that is not reading its responses, because each new request would
    // use more memory.
    if (output.length > 0 && !this.#socket.write(encodeFrames(output))) this.#socket.pause();
  }

  /**
   * Writes the last frames and closes the socket after a short delay. During the delay, the
   * connection keeps reading incoming data. If the socket were closed with unread data, the kernel
   * would reset the connection and the client could lose the last responses.
   */
  #end(output: readonly Frame[]): void {
    const socket = this.#socket;
    this.#isClosed = true;
    socket.resume();
    socket.end(encodeFrames(output), () => {
      setTimeout(() => socket.destroy(), limits.lingerMs).unref();
    });
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    for (const stream of this.#streams.values()) stream.cancel();
    this.#streams.clear();
    this.#socket.destroy();
  }

  /**
   * Processes incoming bytes. The connection reads from the socket on its own. Callers only need
   * this method to pass in data that was read before the connection was created.
   */
  receive(bytes: Uint8Array): void {
    if (this.#isClosed) return;
    this.#received =
      this.#received.length === 0 ? asUint8Array(bytes) : concat([this.#received, bytes]);
    try {
      this.#readFrames();
      if (this.#hasNewWindow) this.#continueStreams();
    } catch (error) {
      const code =
        error instanceof Http2Error
          ? error.code
          : error instanceof HpackError
            ? errors.compression
            : errors.internal;
      this.#fail(code, error as Error);
    }
  }

  /** Sends a GOAWAY with the error and closes the connection. */
  #fail(code: number, { message }: Error): void {
    if (this.#isClosed) return;
    this.#writeGoAway(Math.min(this.#lastStream, this.#lastServedStream), code, message);
    this.#flush();
    this.#socket.end();
    this.#close();
  }

  #readFrames(): void {
    const bytes = this.#received;
    let at = 0;
    if (!this.#hasPreface) {
      if (bytes.length < preface.length) return;
      if (preface.some((byte, index) => bytes[index] !== byte))
        throw new Http2Error(errors.protocol, "the connection does not begin as in HTTP/2");
      this.#hasPreface = true;
      at = preface.length;
    }
    while (bytes.length - at >= frameHeaderBytes && !this.#isClosed) {
      const length = (bytes[at]! << 16) | (bytes[at + 1]! << 8) | bytes[at + 2]!;
      if (length > frameBytesMax) throw new Http2Error(errors.frameSize, "a frame is too large");
      const end = at + frameHeaderBytes + length;
      if (end > bytes.length) break;
      const stream = readUint32(bytes, at + 5) & windowMax;
      const payload = sliceForReading(bytes, at + frameHeaderBytes, end);
      this.#onFrame(bytes[at + 3]!, bytes[at + 4]!, stream, payload);
      at = end;
    }
    this.#received = at === bytes.length ? emptyBytes : sliceForReading(bytes, at, bytes.length);
  }

  #onFrame(type: number, frameFlags: number, stream: number, payload: Uint8Array): void {
    if (this.#openBlock !== null && type !== frameTypes.continuation)
      throw new Http2Error(errors.protocol, "headers are interrupted");
    switch (type) {
      case frameTypes.data:
        return this.#onData(stream, frameFlags, payload);
      case frameTypes.headers:
        return this.#onHeaders(stream, frameFlags, payload);
      case frameTypes.continuation:
        return this.#onContinuation(stream, frameFlags, payload);
      case frameTypes.settings:
        return this.#onSettings(stream, frameFlags, payload);
      case frameTypes.ping:
        checkLength(payload, 8);
        if (stream !== 0) throw new Http2Error(errors.protocol, "a ping belongs to no stream");
        if ((frameFlags & flags.acknowledged) === 0) this.#answerPing(payload.slice());
        else if (Buffer.compare(payload, goAwayPing) === 0) this.#refuseStreams();
        return;
      case frameTypes.windowUpdate:
        return this.#onWindowUpdate(stream, payload);
      case frameTypes.reset:
        checkLength(payload, 4);
        this.#checkKnown(stream);
        this.#streams.get(stream)?.cancel();
        this.remove(stream);
        return;
      case frameTypes.priority:
        checkLength(payload, 5);
        if (stream === 0) throw new Http2Error(errors.protocol, "a priority belongs to a stream");
        return;
      case frameTypes.goAway:
        if (stream !== 0) throw new Http2Error(errors.protocol, "GOAWAY belongs to no stream");
        return;
      case frameTypes.pushPromise:
        throw new Http2Error(errors.protocol, "clients push nothing");
      default:
        return;
    }
  }

  #checkKnown(stream: number): void {
    if (stream === 0 || stream > this.#lastStream)
      throw new Http2Error(errors.protocol, "the stream does not exist");
  }

  #onData(id: number, frameFlags: number, payload: Uint8Array): void {
    this.#checkKnown(id);
    this.#unacknowledgedBytes += payload.length;
    if (this.#unacknowledgedBytes > limits.windowBytes / 2) {
      this.#writeNumber(frameTypes.windowUpdate, 0, this.#unacknowledgedBytes);
      this.#unacknowledgedBytes = 0;
    }
    const stream = this.#streams.get(id);
    // Ignore a stream whose ID is higher than the last stream ID announced in GOAWAY. If the server
    // reset the stream instead, the client would treat the request as failed and would not retry.
    if (id > this.#lastServedStream) return;
    if (stream === undefined) return this.reset(id, errors.streamClosed);
    if (stream.hasClientEnded) return stream.reset(errors.streamClosed);
    const consumed = stream.receive(withoutPadding(payload, frameFlags), payload.length);
    if (consumed > 0) this.#writeNumber(frameTypes.windowUpdate, id, consumed);
    if ((frameFlags & flags.endStream) !== 0) stream.receiveEnd();
  }

  #onHeaders(stream: number, frameFlags: number, payload: Uint8Array): void {
    if (stream % 2 === 0) throw new Http2Error(errors.protocol, "clients open odd streams");
    const unpadded = withoutPadding(payload, frameFlags);
    const bytes = (frameFlags & flags.priority) === 0 ? unpadded : unpadded.subarray(5);
    if ((frameFlags & flags.endHeaders) !== 0) return this.#onBlock(stream, frameFlags, bytes);
    this.#openBlock = { stream, flags: frameFlags, parts: [bytes.slice()], bytes: bytes.length };
  }

  #onContinuation(stream: number, frameFlags: number, payload: Uint8Array): void {
    const block = this.#openBlock;
    if (block === null || block.stream !== stream)
      throw new Http2Error(errors.protocol, "a continuation has no beginning");
    if (payload.length > 0) block.parts.push(payload.slice());
    block.bytes += payload.length;
    if (block.bytes > limits.headerBlockBytesMax)
      throw new Http2Error(errors.protocol, "the headers are too large");
    if ((frameFlags & flags.endHeaders) === 0) return;
    this.#openBlock = null;
    this.#onBlock(stream, block.flags, concat(block.parts));
  }

  #onBlock(id: number, frameFlags: number, block: Uint8Array): void {
    // Always decode the block, because even the headers of a rejected stream update the HPACK
    // table.
    const headers = this.#headers.decode(block);
    const hasEnded = (frameFlags & flags.endStream) !== 0;
    const open = this.#streams.get(id);
    if (open !== undefined) {
      // A second header block on an open stream must be the client's trailers.
      if (!hasEnded || open.hasClientEnded)
        throw new Http2Error(errors.protocol, "headers arrived twice");
      return open.receiveEnd();
    }
    if (id <= this.#lastStream) throw new Http2Error(errors.streamClosed, "the stream has ended");
    this.#lastStream = id;
    if (id > this.#lastServedStream) return;
    if (decodedBytes(headers) > limits.headerBytesMax) return this.reset(id, errors.frameSize);
    if (!areRequestHeaders(headers, this.#validHeaders)) return this.reset(id, errors.protocol);
    this.#validHeaders = headers;
    if (this.#streams.size >= limits.streamsMax) return this.reset(id, errors.refusedStream);
    const stream = new Http2Stream(this, id);
    this.#streams.set(id, stream);
    stream.handler = this.#onStream(stream, headers);
    if (hasEnded) stream.receiveEnd();
  }

  #onSettings(stream: number, frameFlags: number, payload: Uint8Array): void {
    if (stream !== 0) throw new Http2Error(errors.protocol, "settings belong to no stream");
    if ((frameFlags & flags.acknowledged) !== 0) return checkLength(payload, 0);
    if (payload.length % 6 !== 0) throw new Http2Error(errors.frameSize, "a setting is truncated");
    for (let at = 0; at < payload.length; at += 6) {
      const name = (payload[at]! << 8) | payload[at + 1]!;
      const value = readUint32(payload, at + 2);
      const isInvalid =
        (name === settings.enablePush && value > 1) ||
        (name === settings.frameBytesMax && (value < frameBytesMax || value >= 1 << 24));
      if (isInvalid) throw new Http2Error(errors.protocol, `setting ${name} is invalid`);
      if (name !== settings.initialWindow) continue;
      if (value > windowMax) throw new Http2Error(errors.flowControl, "the window is too large");
      this.initialStreamWindow = value;
    }
    this.writeFrame(frameTypes.settings, flags.acknowledged, 0, new Uint8Array(0));
    this.#hasNewWindow = true;
  }

  #onWindowUpdate(id: number, payload: Uint8Array): void {
    checkLength(payload, 4);
    const increment = readUint32(payload, 0) & windowMax;
    if (id !== 0) this.#checkKnown(id);
    const target = id === 0 ? this : this.#streams.get(id);
    if (target === undefined) return;
    target.credit += increment;
    const isInvalid = increment === 0 || target.window > windowMax;
    if (isInvalid && id === 0) throw new Http2Error(errors.flowControl, "the window is invalid");
    if (isInvalid) {
      this.reset(id, increment === 0 ? errors.protocol : errors.flowControl);
      this.#streams.get(id)?.cancel();
      this.remove(id);
      return;
    }
    if (target instanceof Http2Stream) target.continue();
    else this.#hasNewWindow = true;
  }

  #continueStreams(): void {
    this.#hasNewWindow = false;
    for (const stream of this.#streams.values()) stream.continue();
  }
}

export class Http2Stream {
  readonly #connection: Http2Connection;
  readonly #id: number;
  handler: StreamHandler | null = null;
  hasClientEnded = false;
  /**
   * The sum of the client's WINDOW_UPDATE increments, minus the bytes sent. The initial window size
   * is not included, so a change to that setting does not require updating each stream.
   */
  credit = 0;
  #unacknowledgedBytes = 0;
  /** Data waiting for flow-control capacity. The trailers are sent after it. */
  #waiting: Uint8Array[] = [];
  #trailers: Uint8Array | null = null;
  #onDrained: (() => void)[] = [];
  #hasHeaders = false;
  #isClosed = false;

  constructor(connection: Http2Connection, id: number) {
    this.#connection = connection;
    this.#id = id;
  }

  /** Number of bytes that stream-level flow control currently allows us to send. */
  get window(): number {
    return this.#connection.initialStreamWindow + this.credit;
  }

  /**
   * Passes received data to the handler. Returns the increment to send in a WINDOW_UPDATE, or 0 if
   * no update is needed yet.
   */
  receive(data: Uint8Array, frameBytes: number): number {
    this.handler?.onData(data);
    this.#unacknowledgedBytes += frameBytes;
    if (this.#unacknowledgedBytes <= limits.windowBytes / 2) return 0;
    const consumed = this.#unacknowledgedBytes;
    this.#unacknowledgedBytes = 0;
    return consumed;
  }

  receiveEnd(): void {
    this.hasClientEnded = true;
    this.handler?.onEnd();
  }

  get hasHeaders(): boolean {
    return this.#hasHeaders;
  }

  /**
   * Sends the response headers, unless they were already sent. `headers` must be HPACK-encoded
   * (hpack.ts).
   */
  sendHeaders(headers: Uint8Array): void {
    if (this.#isClosed || this.#hasHeaders) return;
    this.#hasHeaders = true;
    this.#connection.writeFrame(frameTypes.headers, flags.endHeaders, this.#id, headers);
  }

  /**
   * Queues data for sending. Returns false if the caller should wait for `drained` before sending
   * more.
   */
  send(data: Uint8Array): boolean {
    if (this.#isClosed) return true;
    this.#waiting.push(data);
    this.continue();
    return this.#waiting.length === 0 && this.#connection.canWrite;
  }

  /** Resolves when more data can be sent or the stream has closed. */
  drained(): Promise<void> {
    return new Promise((resolve) => this.#onDrained.push(resolve));
  }

  /**
   * Sends the trailers and ends the stream once all queued data is sent. `trailers` must be
   * HPACK-encoded (hpack.ts).
   */
  end(trailers: Uint8Array): void {
    this.#trailers = trailers;
    this.continue();
  }

  /**
   * Sends as much of the queued data as flow control allows, followed by the trailers if the stream
   * has ended.
   */
  continue(): void {
    if (this.#isClosed) return;
    const connection = this.#connection;
    while (this.#waiting.length > 0) {
      const data = this.#waiting[0]!;
      const length = Math.min(data.length, frameBytesMax, this.window, connection.window);
      if (length <= 0) return;
      const part = length === data.length ? data : data.subarray(0, length);
      connection.writeFrame(frameTypes.data, 0, this.#id, part);
      this.credit -= length;
      connection.credit -= length;
      if (length === data.length) this.#waiting.shift();
      else this.#waiting[0] = data.subarray(length);
    }
    if (connection.canWrite) this.#wake();
    if (this.#trailers === null) return;
    const endFlags = flags.endHeaders | flags.endStream;
    connection.writeFrame(frameTypes.headers, endFlags, this.#id, this.#trailers);
    // The response is complete, so tell a client that is still sending to stop (RFC 9113, section
    // 8.1).
    if (!this.hasClientEnded) connection.reset(this.#id, errors.none);
    this.#isClosed = true;
    this.#wake();
    connection.remove(this.#id);
  }

  /** Resets the stream if it has data that is blocked by flow control, discarding that data. */
  resetIfWaiting(): void {
    if (this.#waiting.length > 0) this.reset(errors.cancel);
  }

  reset(code: number): void {
    if (this.#isClosed) return;
    this.#connection.reset(this.#id, code);
    this.cancel();
    this.#connection.remove(this.#id);
  }

  /** Closes the stream locally, discards its queued data, and notifies the handler. */
  cancel(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#waiting = [];
    this.#wake();
    this.handler?.onCancel();
  }

  #wake(): void {
    const waiting = this.#onDrained;
    if (waiting.length === 0) return;
    this.#onDrained = [];
    for (const resolve of waiting) resolve();
  }
}

/**
 * Maps each valid request pseudo-header to a bit. The bits are combined into a mask that tracks
 * which headers have been seen.
 */
const pseudoHeaders: ReadonlyMap<string, number> = new Map([
  [":method", 1],
  [":scheme", 2],
  [":path", 4],
  [":authority", 8],
]);
const requiredPseudoHeaders = 1 | 2 | 4;
/** Connection-specific headers, which HTTP/2 forbids. */
const connectionHeaders: ReadonlySet<string> = new Set([
  "connection",
  "keep-alive",
  "proxy-connection",
  "transfer-encoding",
  "upgrade",
]);

function decodedBytes(headers: Headers): number {
  let bytes = 0;
  for (const header of headers) bytes += sizeOf(header);
  return bytes;
}

/**
 * Validates a request's headers (RFC 9113, sections 8.2 and 8.3). `earlier` holds the headers of a
 * previous valid request. Most requests start with the same entries from the HPACK table, so any
 * leading headers that match `earlier` are not checked again.
 */
function areRequestHeaders(headers: Headers, earlier: Headers): boolean {
  let from = 0;
  while (from < headers.length && headers[from] === earlier[from]) from += 1;
  // Pseudo-headers come before regular headers. So if any regular header matched `earlier`, all the
  // pseudo-headers matched too and need no further validation.
  let hasRegular = from > 0 && headers[from - 1]![0][0] !== ":";
  let seen = hasRegular ? requiredPseudoHeaders : 0;
  for (let at = hasRegular ? from : 0; at < headers.length; at++) {
    const { 0: name, 1: value } = headers[at]!;
    if (name[0] === ":") {
      const bit = pseudoHeaders.get(name);
      if (hasRegular || bit === undefined || (seen & bit) !== 0) return false;
      if (value === "" && name === ":path") return false;
      seen |= bit;
    } else {
      if (connectionHeaders.has(name) || (name === "te" && value !== "trailers")) return false;
      if (name !== name.toLowerCase()) return false;
      hasRegular = true;
    }
  }
  return (seen & requiredPseudoHeaders) === requiredPseudoHeaders;
}

function encodeFrames(frames: readonly Frame[]): Uint8Array {
  let length = 0;
  for (const { payload } of frames) length += frameHeaderBytes + payload.length;
  const bytes = Buffer.allocUnsafe(length);
  let at = 0;
  for (const { type, frameFlags, stream, payload } of frames) {
    writeUint32(bytes, at, (payload.length << 8) | type);
    bytes[at + 4] = frameFlags;
    writeUint32(bytes, at + 5, stream);
    bytes.set(payload, at + frameHeaderBytes);
    at += frameHeaderBytes + payload.length;
  }
  return bytes;
}

export const readUint32 = (bytes: Uint8Array, at: number): number =>
  ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0;

export function writeUint32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value >>> 24;
  bytes[at + 1] = value >>> 16;
  bytes[at + 2] = value >>> 8;
  bytes[at + 3] = value;
}

function checkLength(payload: Uint8Array, length: number): void {
  if (payload.length !== length) throw new Http2Error(errors.frameSize, "a frame has another size");
}

function withoutPadding(payload: Uint8Array, frameFlags: number): Uint8Array {
  if ((frameFlags & flags.padded) === 0) return payload;
  const end = payload.length - payload[0]!;
  if (end < 1 || payload.length === 0)
    throw new Http2Error(errors.protocol, "the padding is longer than the frame");
  return payload.subarray(1, end);
}
