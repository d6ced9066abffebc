/**
 * The server side of gRPC over HTTP/2:
 * https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
 *
 * Each message is prefixed with a u8 that is 1 if the message is compressed, and a u32 length. The
 * status is sent as trailers after the last message. Responses are never compressed.
 *
 * Malformed calls get the same codes and error messages as in grpc-go, which etcd uses.
 */
import type { Duplex } from "node:stream";
import { gunzipSync } from "node:zlib";
import { asUint8Array, concat, sliceForReading } from "../../../base/bytes.ts";
import { errorCode, errorMessage } from "../../../base/error.ts";
import type { Callers } from "../auth/callers.ts";
import {
  type CallStart,
  checkDeadline,
  hasManyRequests,
  noDeadline,
  OpenCall,
  type OpenCalls,
  parseDeadline,
} from "../calls.ts";
import { EtcdError, grpcCodes, toEtcdError } from "../errors.ts";
import { Call, type EtcdServices, type Method, methodsByGrpcPath } from "../services.ts";
import type { ResponseWriter } from "../watches/watches.ts";
import { encodeHeaders, type Header } from "./hpack.ts";
import {
  Http2Connection,
  type Http2Stream,
  readUint32,
  type StreamHandler,
  writeUint32,
} from "./http2.ts";
import { NestingError } from "./protobuf.ts";

/**
 * Maximum size of a received message. As in etcd, the limit leaves room for the largest request
 * plus overhead.
 */
export const messageBytesMax = 2 << 20;
const prefixBytes = 5;

export type GrpcServerOptions = {
  readonly callers: Pick<Callers, "servicesOf">;
  readonly calls: OpenCalls;
  /** The URL scheme of the client addresses that `member list` reports. */
  readonly scheme: "http" | "https";
};

/** Serves gRPC calls on one connection. */
export const serveGrpc = (
  socket: Duplex,
  server: GrpcServerOptions,
  commonName = "",
): Http2Connection =>
  new Http2Connection(socket, (stream, list) => {
    const headers = readHeaders(list);
    const method = methodsByGrpcPath.get(headers.path);
    const deadline = headers.timeout === null ? noDeadline : parseDeadline(headers.timeout);
    if (!isGrpcType(headers.contentType)) {
      const text = `invalid gRPC request content-type "${headers.contentType}"`;
      return refuse(stream, 415, new EtcdError("invalidArgument", text));
    }
    if (deadline === null)
      return refuse(stream, 400, internal(`malformed grpc-timeout: "${headers.timeout}"`));
    if (headers.verb !== "POST") {
      const text = `Received a HEADERS frame with :method "${headers.verb}" which should be POST`;
      return refuse(stream, 405, internal(text));
    }
    if (method === undefined)
      return refuse(stream, 200, new EtcdError("unimplemented", `unknown method ${headers.path}`));
    const { encoding, authority, requiresLeader } = headers;
    if (encoding !== "identity" && encoding !== "gzip") {
      const text = `grpc: Decompressor is not installed for grpc-encoding "${encoding}"`;
      return refuse(stream, 200, new EtcdError("unimplemented", text));
    }
    const call = new Call({ url: `${server.scheme}://${authority}`, requiresLeader });
    const writer = new GrpcWriter(stream, server.calls, { method, call, deadline });
    const services = server.callers.servicesOf(headers.token, commonName);
    return serveCall({ services, calls: server.calls }, writer, new MessageReader(encoding));
  });

function readHeaders(list: readonly Header[]) {
  const headers = {
    verb: "",
    path: "",
    authority: "",
    contentType: "",
    encoding: "identity",
    timeout: null as string | null,
    requiresLeader: false,
    token: null as string | null,
  };
  for (const { 0: name, 1: value } of list) {
    if (name === ":method") headers.verb = value;
    else if (name === ":path") headers.path = value;
    else if (name === ":authority") headers.authority = value;
    else if (name === "content-type") headers.contentType = value;
    else if (name === "grpc-timeout") headers.timeout = value;
    else if (name === "grpc-encoding") headers.encoding = value || "identity";
    else if (name === "hasleader") headers.requiresLeader = value === "true";
    else if (name === "token") headers.token = value;
    else if (name === "authorization") headers.token ??= value;
  }
  return headers;
}

const isGrpcType = (type: string): boolean =>
  type === "application/grpc" || /^application\/grpc[+;]/.test(type);

const internal = (text: string): EtcdError => new EtcdError("internal", text);

/** Rejects a stream with an error, without starting a call. */
function refuse(stream: Http2Stream, httpStatus: number, error: EtcdError): StreamHandler {
  const headers = { ...headerFields, ":status": `${httpStatus}`, ...acceptedEncodings };
  stream.end(concat([encodeHeaders(headers), encodeStatus(error)]));
  return { onData: () => undefined, onEnd: () => undefined, onCancel: () => undefined };
}

function serveCall(
  { services, calls }: { readonly services: EtcdServices; readonly calls: OpenCalls },
  writer: GrpcWriter,
  messages: MessageReader,
): StreamHandler {
  const { method, call } = writer;
  calls.add(writer);
  const { receive, finish } = method.open(services, call, writer);
  const hasOneRequest = !method.hasManyResponses || !hasManyRequests(method);
  /**
   * Returns whether to read more requests. A unary method ignores everything after its first
   * request.
   */
  const isReading = (): boolean =>
    !writer.hasEnded && (method.hasManyResponses || writer.requests === "none");
  const onMessage = (message: Uint8Array): void => {
    if (writer.requests === "none") checkDeadline(writer);
    else if (hasOneRequest) throw cardinalityError("multiple request messages for");
    const request = decodeRequest(method, message);
    writer.requests = "some";
    receive(request);
  };
  return {
    onData: (bytes) => {
      if (!isReading()) return;
      messages.add(bytes);
      try {
        while (isReading()) {
          const message = messages.next();
          if (message === null) break;
          onMessage(message);
        }
      } catch (error) {
        calls.abort(writer, toEtcdError(error as Error));
      }
    },
    onEnd: () => {
      const isMissing = hasOneRequest && writer.requests === "none";
      if (isReading() && (isMissing || !messages.isEmpty))
        calls.abort(writer, earlyEndError(method, messages));
      if (writer.hasEnded) return;
      writer.requests = "all";
      finish();
    },
    onCancel: () => calls.cancel(writer),
  };
}

const cardinalityError = (what: string): EtcdError =>
  internal(`cardinality violation: received ${what} non-client-streaming RPC`);

function earlyEndError({ hasManyResponses }: Method, { isEmpty }: MessageReader): EtcdError {
  if (!hasManyResponses) return new EtcdError("unknown", isEmpty ? "EOF" : "unexpected EOF");
  return isEmpty ? cardinalityError("no request message from") : internal("unexpected EOF");
}

function decodeRequest(method: Method, message: Uint8Array): unknown {
  try {
    return method.request.decode(message);
  } catch (error) {
    if (error instanceof NestingError) throw error;
    throw internal(`grpc: error unmarshalling request: ${errorMessage(error)}`);
  }
}

/**
 * Reassembles gRPC messages from a stream's data. The chunks of a large message are concatenated
 * only once, when all of them have arrived.
 */
class MessageReader {
  readonly #encoding: "identity" | "gzip";
  #parts: Uint8Array[] = [];
  #bytes = 0;
  /**
   * Number of bytes that must be buffered before parsing can continue. This is the size of the
   * message prefix until the prefix has been read, and then the size of the whole message.
   */
  #neededBytes = prefixBytes;

  constructor(encoding: "identity" | "gzip") {
    this.#encoding = encoding;
  }

  get isEmpty(): boolean {
    return this.#bytes === 0;
  }

  add(bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    this.#parts.push(bytes);
    this.#bytes += bytes.length;
  }

  /** Returns the next message, or null if it has not fully arrived. */
  next(): Uint8Array | null {
    if (this.#bytes < this.#neededBytes) return null;
    if (this.#parts.length > 1) this.#parts = [concat(this.#parts)];
    const received = this.#parts[0]!;
    const length = readUint32(received, 1);
    checkMessageLength(length);
    const end = prefixBytes + length;
    this.#neededBytes = end > received.length ? end : prefixBytes;
    if (end > received.length) return null;
    this.#bytes -= end;
    if (end === received.length) this.#parts.pop();
    else this.#parts[0] = received.subarray(end);
    const message = sliceForReading(received, prefixBytes, end);
    return received[0] === 0 ? message : this.#decompress(received[0]!, message);
  }

  #decompress(format: number, message: Uint8Array): Uint8Array {
    if (format !== 1) throw internal(`grpc: received unexpected payload format ${format}`);
    if (this.#encoding === "identity")
      throw internal("grpc: compressed flag set with identity or empty encoding");
    try {
      return asUint8Array(gunzipSync(message, { maxOutputLength: messageBytesMax }));
    } catch (error) {
      if (errorCode(error) !== "ERR_BUFFER_TOO_LARGE")
        throw internal(`grpc: failed to decompress the message: ${errorMessage(error)}`);
      const text = `grpc: received message after decompression larger than max ${messageBytesMax}`;
      throw new EtcdError("resourceExhausted", text);
    }
  }
}

const headerFields = { ":status": "200", "content-type": "application/grpc" } as const;
const acceptedEncodings = { "grpc-accept-encoding": "identity,gzip" } as const;
const responseHeaders = encodeHeaders(headerFields);
const success = encodeHeaders({ "grpc-status": "0" });

class GrpcWriter extends OpenCall implements ResponseWriter<unknown> {
  readonly #stream: Http2Stream;

  constructor(stream: Http2Stream, calls: OpenCalls, start: CallStart) {
    super(calls, start);
    this.#stream = stream;
  }

  async send(response: unknown): Promise<void> {
    if (this.hasEnded) return;
    const framed = this.method.response.encode(response, prefixBytes);
    framed[0] = 0;
    writeUint32(framed, 1, framed.length - prefixBytes);
    this.#stream.sendHeaders(responseHeaders);
    if (!this.#stream.send(framed)) await this.#stream.drained();
  }

  async sendInPieces(bytes: number, pieces: Iterable<Uint8Array>): Promise<void> {
    if (this.hasEnded) return;
    const prefix = new Uint8Array(prefixBytes);
    writeUint32(prefix, 1, bytes);
    this.#stream.sendHeaders(responseHeaders);
    this.#stream.send(prefix);
    for (const piece of pieces) {
      if (this.hasEnded || this.call.cancelReason !== null) return;
      // Yield to the event loop. Frames are only flushed at the end of an event loop iteration, so
      // the socket cannot signal backpressure before then.
      if (this.#stream.send(piece)) await new Promise(setImmediate);
      else await this.#stream.drained();
    }
  }

  override interrupt(error: EtcdError): void {
    this.sendStatus(error);
    // If flow control is blocking the stream, the status is stuck behind the unsent data, so reset
    // the stream.
    if (error.code === "deadlineExceeded") this.#stream.resetIfWaiting();
  }

  /**
   * Sends the final status. If no response has been sent, the headers and the status go into a
   * single header block ("Trailers-Only"). gRPC clients apply their retry policy only to
   * Trailers-Only errors.
   */
  protected sendStatus(error: EtcdError | null): void {
    if (this.hasEnded) return;
    this.hasEnded = true;
    const status = error === null ? success : encodeStatus(error);
    this.#stream.end(this.#stream.hasHeaders ? status : concat([responseHeaders, status]));
  }
}

/**
 * Maximum length of a status message. The message may quote the request, and the headers must fit
 * into one frame.
 */
const statusTextCharactersMax = 1000;

function encodeStatus({ code, message }: EtcdError): Uint8Array {
  const text = message.slice(0, statusTextCharactersMax).toWellFormed();
  return encodeHeaders({
    "grpc-status": `${grpcCodes[code].code}`,
    "grpc-message": text.replaceAll(/[^ -$&-~]/gu, encodeURIComponent),
  });
}

export function checkMessageLength(length: number): void {
  if (length <= messageBytesMax) return;
  const text = `grpc: received message larger than max (${length} vs. ${messageBytesMax})`;
  throw new EtcdError("resourceExhausted", text);
}
