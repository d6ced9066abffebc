/**
 * Tests the HTTP/2 server that carries gRPC: header compression, and flow control against a client
 * from another implementation.
 */
import { describe, expect, spyOn, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:http2";
import { type AddressInfo, createServer } from "node:net";
import { Duplex } from "node:stream";
import { concat, encodeUtf8, fromHex } from "../../../src/base/bytes.ts";
import { encodeHeaders, HeaderDecoder, HpackError } from "../../../src/gateway/etcd/grpc/hpack.ts";
import { Http2Connection, Http2Stream } from "../../../src/gateway/etcd/grpc/http2.ts";
import { fc } from "../../support/harness/properties.ts";

const decode = (decoder: HeaderDecoder, hex: string) =>
  decoder.decode(fromHex(hex.replaceAll(" ", ""))!).map((header) => header.join(" "));

describe("headers", () => {
  const request = [":method GET", ":scheme http", ":path /", ":authority www.example.com"];

  test.each([
    // These are the examples in RFC 7541, appendices C.3 and C.4.
    [
      "without",
      "8286 8441 0f77 7777 2e65 7861 6d70 6c65 2e63 6f6d",
      "8286 84be 5808 6e6f 2d63 6163 6865",
    ],
    ["with", "8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff", "8286 84be 5886 a8eb 1064 9cbf"],
  ])("%s Huffman coding are decoded, and later headers can refer to them", (_, first, second) => {
    const decoder = new HeaderDecoder();
    expect(decode(decoder, first)).toEqual(request);
    expect(decode(decoder, second)).toEqual([...request, "cache-control no-cache"]);
  });

  test("survive an encode and decode round trip", () => {
    const long = "x".repeat(300);
    const encoded = encodeHeaders({ "grpc-status": "0", long });
    expect(new HeaderDecoder().decode(encoded)).toEqual([
      ["grpc-status", "0"],
      ["long", long],
    ]);
  });

  test.each(["be", "41", "418c f1e3", "3fe1ffff7f", "0082 ffff"])(
    "with the bytes %s are rejected as malformed",
    (hex) => {
      expect(() => decode(new HeaderDecoder(), hex)).toThrow(HpackError);
    },
  );
});

test("a request and a response that exceed the flow control windows arrive intact", async () => {
  const body = new Uint8Array(5 << 20).map((_, at) => at * 7);
  const server = createServer((socket) => {
    new Http2Connection(socket, (stream) => {
      const received: Uint8Array[] = [];
      return {
        onData: (bytes) => void received.push(bytes.slice()),
        onEnd: () => {
          stream.sendHeaders(encodeHeaders({ ":status": "200" }));
          stream.send(Buffer.concat(received));
          stream.end(encodeHeaders({ "grpc-status": "0" }));
        },
        onCancel: () => undefined,
      };
    });
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const session = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const request = session.request({ ":method": "POST", ":path": "/" });
  const chunks: Buffer[] = [];
  request.on("data", (chunk: Buffer) => chunks.push(chunk));
  request.end(body);
  const [trailers] = await once(request, "trailers");
  await once(request, "close");
  expect(trailers["grpc-status"]).toBe("0");
  expect(Buffer.compare(Buffer.concat(chunks), body)).toBe(0);
  session.close();
  server.close();
});

test("arbitrary frames never make the connection throw", async () => {
  const preface = encodeUtf8("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
  const frame = fc
    .record({
      type: fc.nat(10),
      flags: fc.constantFrom(0, 1, 4, 5, 8, 0x2d),
      stream: fc.nat(5),
      payload: fc.uint8Array({ maxLength: 40 }),
    })
    .map(({ type, flags, stream, payload }) =>
      Uint8Array.from([0, 0, payload.length, type, flags, 0, 0, 0, stream, ...payload]),
    );
  const sink = () => new Duplex({ read: () => undefined, write: (_, __, done) => done() });
  await fc.assert(
    fc.property(fc.array(frame), (frames) => {
      const handler = {
        onData: () => undefined,
        onEnd: () => undefined,
        onCancel: () => undefined,
      };
      const connection = new Http2Connection(sink(), () => handler);
      for (const bytes of [preface, ...frames]) connection.receive(bytes);
    }),
  );
});

describe("a connection", () => {
  const frame = (type: number, flags: number, stream: number, payload: ArrayLike<number>) =>
    Uint8Array.from([0, 0, payload.length, type, flags, 0, 0, 0, stream, ...Array.from(payload)]);
  const headersFrame = (headers: string) =>
    frame(
      1,
      5,
      1,
      headers.split(" ").flatMap((one) => [...encodeHeaders(Object.fromEntries([one.split("=")]))]),
    );
  const valid = ":method=POST :scheme=http :path=/";
  const pingData = [1, 2, 3, 4, 5, 6, 7, 8];

  /**
   * Opens a connection. Returns a function that sends a frame and resolves with the server's next
   * write. The server answers each request with `response` and empty trailers.
   */
  async function open(response = new Uint8Array(0)) {
    let written = Promise.withResolvers<Uint8Array>();
    const socket = new Duplex({
      read: () => undefined,
      write: (bytes, _, done) => {
        written.resolve(new Uint8Array(bytes));
        done();
      },
    });
    const connection = new Http2Connection(socket, (stream) => ({
      onData: () => undefined,
      onEnd: () => {
        if (response.length > 0) stream.send(response);
        stream.end(new Uint8Array(0));
      },
      onCancel: () => undefined,
    }));
    connection.receive(encodeUtf8("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"));
    await written.promise;
    return (bytes: Uint8Array) => {
      written = Promise.withResolvers();
      connection.receive(bytes);
      return written.promise;
    };
  }

  test("answers every ping, even if it has nothing else to send", async () => {
    const send = await open();
    expect(await send(frame(6, 0, 0, pingData))).toEqual(frame(6, 1, 0, pingData));
    expect(await send(frame(6, 0, 0, pingData))).toEqual(frame(6, 1, 0, pingData));
  });

  test("delays only one ping acknowledgement at a time", async () => {
    const send = await open();
    const otherData = pingData.toReversed();
    void send(frame(6, 0, 0, pingData));
    expect(await send(frame(6, 0, 0, otherData))).toEqual(frame(6, 1, 0, otherData));
  });

  test("serves a request with valid headers", async () => {
    const send = await open();
    expect(await send(headersFrame(`${valid} te=trailers`))).toEqual(frame(1, 5, 1, []));
  });

  const request = (stream: number) => frame(1, 5, stream, [0x83, 0x86, 0x84]);
  const initialWindow = (bytes: number) => frame(4, 0, 0, [0, 4, 0, 0, 0, bytes]);
  const settingsAck = frame(4, 1, 0, []);

  test("sends only as much data as changes to the initial window and stream window updates allow", async () => {
    const send = await open(Uint8Array.of(1, 2, 3, 4, 5, 6));
    expect(await send(concat([initialWindow(1), request(1)]))).toEqual(
      concat([settingsAck, frame(0, 0, 1, [1])]),
    );
    expect(await send(initialWindow(3))).toEqual(concat([settingsAck, frame(0, 0, 1, [2, 3])]));
    expect(await send(initialWindow(2))).toEqual(settingsAck);
    expect(await send(frame(8, 0, 1, [0, 0, 0, 2]))).toEqual(frame(0, 0, 1, [4]));
  });

  test("visits each stream only once for a batch of settings and window updates", async () => {
    const send = await open(Uint8Array.of(1));
    const requests = Array.from({ length: 100 }, (_, at) => request(2 * at + 1));
    await send(concat([initialWindow(0), ...requests]));
    using visit = spyOn(Http2Stream.prototype, "continue");
    await send(concat(requests.flatMap(() => [initialWindow(0), frame(8, 0, 0, [0, 0, 0, 1])])));
    await send(frame(8, 0, 1, [0, 0, 0, 1]));
    expect(visit).toHaveBeenCalledTimes(requests.length + 1);
  });

  test("copies each fragment of a header block only once, no matter how many there are", async () => {
    const send = await open();
    const parts = Array.from({ length: 1000 }, () => frame(9, 0, 1, [0x90]));
    const frames = concat([frame(1, 1, 1, [0x83, 0x86, 0x84]), ...parts, frame(9, 4, 1, [])]);
    using copy = spyOn(Uint8Array.prototype, "set");
    expect(await send(frames)).toEqual(frame(1, 5, 1, []));
    expect(copy.mock.calls.reduce((sum, [{ length }]) => sum + length, 0)).toBeLessThan(2000);
  });

  test("validates headers even if they start like those in an earlier valid request", async () => {
    const send = await open();
    // These are indexes in the static table: POST, http, / and accept-encoding. 0x82 is GET.
    const known = [0x83, 0x86, 0x84, 0x90];
    expect(await send(frame(1, 5, 1, known))).toEqual(frame(1, 5, 1, []));
    expect(await send(frame(1, 5, 3, known))).toEqual(frame(1, 5, 3, []));
    expect(await send(frame(1, 5, 5, [...known, 0x82]))).toEqual(frame(3, 0, 5, [0, 0, 0, 1]));
    expect(await send(frame(1, 5, 7, known.slice(0, 2)))).toEqual(frame(3, 0, 7, [0, 0, 0, 1]));
  });

  test.each([
    ":method=POST :path=/",
    ":method=POST :scheme=http :path=",
    `${valid} :path=/`,
    `${valid} :status=200`,
    `${valid} a=b :authority=c`,
    `${valid} Upper=case`,
    `${valid} connection=close`,
    `${valid} te=gzip`,
  ])("resets a stream with the invalid headers %s", async (headers) => {
    const send = await open();
    expect(await send(headersFrame(headers))).toEqual(frame(3, 0, 1, [0, 0, 0, 1]));
  });
});
