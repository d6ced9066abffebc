/**
 * gRPC on HTTP/2. Each message is preceded by u8 0 (not compressed) and its u32 length. The status follows the last one, as trailers.
 * https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
 */
import type { Duplex } from "node:stream";
import { concat, emptyBytes, sliceForReading } from "../../base/bytes.ts";
import { EtcdError, etcdError, grpcCodes, toEtcdError } from "./errors.ts";
import { encodeHeaders } from "./hpack.ts";
import {
  Http2Connection,
  type Http2Stream,
  headerValue,
  readUint32,
  type StreamHandler,
  writeUint32,
} from "./http2.ts";
import { Call, type EtcdServices, type Method, methodsByGrpcPath } from "./services.ts";
import type { ResponseWriter } from "./watches.ts";

/** As in etcd: the largest request, and room for what surrounds it. */
const messageBytesMax = 2 << 20;
const prefixBytes = 5;

/** Serves the calls of one connection. `scheme`: that of the addresses in `member list`. */
export const serveGrpc = (
  socket: Duplex,
  services: EtcdServices,
  scheme: "http" | "https",
): Http2Connection =>
  new Http2Connection(socket, (stream, headers) => {
    const path = headerValue(headers, ":path");
    const method = methodsByGrpcPath.get(path);
    if (method === undefined) {
      endStream(stream, new EtcdError("unimplemented", `unknown method ${path}`));
      return ignoreRest;
    }
    const call = new Call({
      url: `${scheme}://${headerValue(headers, ":authority")}`,
      requiresLeader: headerValue(headers, "hasleader") === "true",
    });
    return serveCall(services, method, { stream, call });
  });

const ignoreRest: StreamHandler = {
  onData: () => undefined,
  onEnd: () => undefined,
  onCancel: () => undefined,
};

function serveCall(
  services: EtcdServices,
  method: Method,
  { stream, call }: { readonly stream: Http2Stream; readonly call: Call },
): StreamHandler {
  const writer = new GrpcWriter(stream, method);
  const { receive, finish } = method.open(services, call, writer);
  const messages = new MessageReader();
  let hasRequest = false;
  return {
    onData: (bytes) => {
      try {
        for (const message of messages.read(bytes)) {
          receive(method.request.decode(message));
          hasRequest = true;
        }
      } catch (error) {
        call.cancel();
        writer.end(error as Error);
      }
    },
    onEnd: () => {
      if (hasRequest) finish();
      else writer.end(new EtcdError("internal", "the call has no request"));
    },
    onCancel: () => call.cancel(),
  };
}

/** Collects the messages of a stream. */
class MessageReader {
  #received: Uint8Array = emptyBytes;

  /** Returns the messages that are complete. */
  read(bytes: Uint8Array): readonly Uint8Array[] {
    const messages: Uint8Array[] = [];
    let received = this.#received.length === 0 ? bytes : concat([this.#received, bytes]);
    while (received.length >= prefixBytes) {
      const end = prefixBytes + readUint32(received, 1);
      if (received[0] !== 0)
        throw new EtcdError("unimplemented", "compressed messages are not supported");
      if (end > messageBytesMax) throw etcdError("requestTooLarge");
      if (received.length < end) break;
      messages.push(sliceForReading(received, prefixBytes, end));
      received = end === received.length ? emptyBytes : received.subarray(end);
    }
    this.#received = received;
    return messages;
  }
}

const responseHeaders = encodeHeaders({ ":status": "200", "content-type": "application/grpc" });
const success = encodeHeaders({ "grpc-status": "0" });

class GrpcWriter implements ResponseWriter<unknown> {
  readonly #stream: Http2Stream;
  readonly #method: Method;

  constructor(stream: Http2Stream, method: Method) {
    this.#stream = stream;
    this.#method = method;
  }

  async send(response: unknown): Promise<void> {
    const framed = this.#method.response.encode(response, prefixBytes);
    framed[0] = 0;
    writeUint32(framed, 1, framed.length - prefixBytes);
    this.#stream.sendHeaders(responseHeaders);
    if (!this.#stream.send(framed)) await this.#stream.drained();
  }

  end(error: Error | null): void {
    endStream(this.#stream, error);
  }
}

function endStream(stream: Http2Stream, error: Error | null): void {
  stream.sendHeaders(responseHeaders);
  if (error === null) return stream.end(success);
  const { code, message } = toEtcdError(error);
  const status = `${grpcCodes[code].code}`;
  const encoded = message.replaceAll(/[^ -$&-~]/gu, encodeURIComponent);
  stream.end(encodeHeaders({ "grpc-status": status, "grpc-message": encoded }));
}
