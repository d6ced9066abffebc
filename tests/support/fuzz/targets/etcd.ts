/**
 * Fuzz targets for input from etcd clients: HPACK, gRPC over HTTP/2, and requests encoded as
 * Protocol Buffers or JSON.
 */
import { Duplex } from "node:stream";
import { gzipSync } from "node:zlib";
import { assert } from "../../../../src/base/assert.ts";
import { concat, emptyBytes, encodeUtf8 } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import { OpenCalls } from "../../../../src/gateway/etcd/calls.ts";
import { EtcdError } from "../../../../src/gateway/etcd/errors.ts";
import { serveGrpc } from "../../../../src/gateway/etcd/grpc/grpc.ts";
import {
  encodeHeaders,
  HeaderDecoder,
  HpackError,
} from "../../../../src/gateway/etcd/grpc/hpack.ts";
import { DecodeError } from "../../../../src/gateway/etcd/grpc/protobuf.ts";
import { JsonValueReader } from "../../../../src/gateway/etcd/json-values.ts";
import { type Method, methodsByGrpcPath } from "../../../../src/gateway/etcd/services.ts";
import { randomBytes } from "../../../../src/simulator/distributions.ts";
import { grpcMessage } from "../../harness/grpc-peer.ts";
import { jsonTokens, stringifyWithDamage } from "../json.ts";
import {
  anyOf,
  anySize,
  cut,
  edgeNumber,
  mutateBytes,
  mutateText,
  oneIn,
  pick,
  repeatBytes,
  times,
} from "../mutate.ts";
import { checkEqual, type Note, type Target } from "../target.ts";

const methods = [...methodsByGrpcPath];

function varint(value: number): number[] {
  return value < 0x80 ? [value] : [(value % 0x80) | 0x80, ...varint(Math.floor(value / 0x80))];
}

// HPACK.

function prefixed(flags: number, bits: number, value: number): Uint8Array {
  const max = (1 << bits) - 1;
  return Uint8Array.from(value < max ? [flags | value] : [flags | max, ...varint(value - max)]);
}

/**
 * Huffman-encoded strings, in hex: the examples from RFC 7541, appendix C.4, and a run of zero
 * bytes, in which every 5 bits decode to "0".
 */
const huffmanTexts = [
  "f1e3c2e5f23a6ba0ab90f4ff",
  "a8eb10649cbf",
  "25a849e95ba97d7f",
  "00".repeat(500),
];

function generateHeaderBlock(random: Random): Uint8Array {
  const text = (): Uint8Array => {
    const isCompressed = oneIn(random, 2);
    const bytes = isCompressed
      ? oneIn(random, 8)
        ? randomBytes(random.below(9), random)
        : Buffer.from(pick(random, huffmanTexts), "hex")
      : encodeUtf8(pick(random, ["a", "A", "te", ":path", "connection", "", "x".repeat(4000)]));
    return concat([prefixed(isCompressed ? 0x80 : 0, 7, bytes.length), bytes]);
  };
  const index = (): number => (oneIn(random, 30) ? edgeNumber(random) : 1 + random.below(63));
  const literal = (flags: number, bits: number): Uint8Array =>
    concat(
      oneIn(random, 2)
        ? [prefixed(flags, bits, 0), text(), text()]
        : [prefixed(flags, bits, index()), text()],
    );
  const resize = oneIn(random, 8)
    ? prefixed(0x20, 5, pick(random, [0, 100, 4096, 4097]))
    : emptyBytes;
  const fields = times(random.below(6), () =>
    anyOf(
      random,
      () =>
        repeatBytes(
          prefixed(0x80, 7, pick(random, [index(), 62])),
          oneIn(random, 10) ? anySize(random, 1 << 16) : 1,
        ),
      () => literal(0x40, 6),
      () => literal(0x40, 6),
      () => literal(pick(random, [0, 0x10]), 4),
    ),
  );
  return concat([resize, ...fields]);
}

export const hpack: Target = {
  name: "hpack",
  reaches: ["headers", "refused"],
  generate(random) {
    const blocks = times(4, () => generateHeaderBlock(random)).map((block) =>
      oneIn(random, 4) ? mutateBytes(random, block) : block,
    );
    return {
      input: blocks,
      check(note) {
        const decoder = new HeaderDecoder();
        try {
          for (const block of blocks) if (decoder.decode(block).length > 0) note("headers");
        } catch (error) {
          if (!(error instanceof HpackError)) throw error;
          note("refused");
        }
      },
    };
  },
};

// Requests.

const lengthDelimited = (number: number, bytes: Uint8Array): Uint8Array =>
  concat([Uint8Array.from([...varint(8 * number + 2), ...varint(bytes.length)]), bytes]);

function decodeRequest({ request }: Method, bytes: Uint8Array): unknown {
  try {
    return request.decode(bytes);
  } catch (error) {
    // The decoder wraps every exception from its library in a `DecodeError`, so crashes have to be
    // recognized by their message.
    if (!(error instanceof DecodeError) || /call stack|undefined|of memory/.test(error.message))
      throw error;
    return null;
  }
}

/**
 * Generates a Protocol Buffers request by trying random field numbers and wire types, and keeping
 * the fields that decode. `path` lists the field numbers of the enclosing messages.
 */
function generateRequest(random: Random, method: Method, path: readonly number[] = []): Uint8Array {
  const fields = times(random.below(7 - path.length), () => {
    const number = oneIn(random, 3) ? 1 + random.below(13) : 1 + random.below(4);
    const field = anyOf(
      random,
      () =>
        Uint8Array.from([
          8 * number,
          ...varint(pick(random, [0, 1, 2, 9, edgeNumber(random), 2 ** 63, 2 ** 64 - 2048])),
        ]),
      () => lengthDelimited(number, encodeUtf8(pick(random, ["", "a", "\0", "é"]))),
      () => lengthDelimited(number, generateRequest(random, method, [...path, number])),
    );
    const whole = path.reduceRight((inner, outer) => lengthDelimited(outer, inner), field);
    return decodeRequest(method, whole) === null ? emptyBytes : field;
  });
  return concat(fields);
}

function generateDamagedRequest(random: Random, method: Method): Uint8Array {
  let bytes = generateRequest(random, method);
  if (oneIn(random, 20)) {
    // Build deeply nested transactions, or deeply nested groups (an obsolete wire type).
    const depth = anySize(random, 1000);
    if (oneIn(random, 2)) return repeatBytes(Uint8Array.of(8 * 15 + 3), 100 * depth);
    for (let left = depth; left > 0; left--) bytes = lengthDelimited(2, lengthDelimited(4, bytes));
  }
  return oneIn(random, 3) ? mutateBytes(random, bytes) : bytes;
}

const transaction = methodsByGrpcPath.get("/etcdserverpb.KV/Txn")!;

export const requests: Target = {
  name: "etcd-requests",
  reaches: ["binary", "binary refused", "JSON", "JSON refused"],
  generate(random) {
    const method = oneIn(random, 4) ? transaction : pick(random, methods)[1];
    const bytes = generateDamagedRequest(random, method);
    const valid = method.request.decode(generateRequest(random, method));
    const json = stringifyWithDamage(random, method.request.messageToJson(valid), 6);
    const chunks = cut(
      random,
      encodeUtf8(oneIn(random, 4) ? mutateText(random, json, jsonTokens) : json),
    );
    return {
      input: [bytes, ...chunks],
      check(note) {
        note(decodeRequest(method, bytes) === null ? "binary refused" : "binary");
        const reader = new JsonValueReader();
        try {
          for (const value of [
            ...chunks.flatMap((chunk) => [...reader.read(chunk)]),
            ...reader.finish(),
          ])
            method.request.encode(method.request.messageFromJson(value));
          note("JSON");
        } catch (error) {
          if (!(error instanceof DecodeError || error instanceof EtcdError)) throw error;
          note("JSON refused");
        }
      },
    };
  },
};

// HTTP/2.

const uint32 = (value: number): Uint8Array =>
  Uint8Array.of(value >>> 24, value >>> 16, value >>> 8, value);

function frame(type: number, flags: number, stream: number, payload: Uint8Array): Uint8Array {
  return concat([
    uint32((payload.length << 8) | type),
    Uint8Array.of(flags),
    uint32(stream),
    payload,
  ]);
}

const inflatedBytesMax = 2 << 20;
const compressedZeros = [inflatedBytesMax, 64 * inflatedBytesMax].map((length) => {
  let bytes: Uint8Array | undefined;
  return () => (bytes ??= gzipSync(new Uint8Array(length)));
});

class Conversation {
  readonly parts: Uint8Array[] = [encodeUtf8("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")];
  inflatedBytes = 0;
  readonly #random: Random;
  #stream = -1;
  #method = transaction;

  constructor(random: Random) {
    this.#random = random;
  }

  step(): void {
    anyOf(
      this.#random,
      () => this.#open(),
      () => this.#open(),
      () => this.#sendMessage(),
      () => this.#sendMessage(),
      () => this.parts.push(this.#control()),
    );
  }

  /** Opens many streams or sends a long header block, and then sends many small frames. */
  flood(): void {
    const random = this.#random;
    const count = (max: number): number => (oneIn(random, 2) ? max : anySize(random, max));
    if (oneIn(random, 3)) {
      this.#stream += 2;
      this.parts.push(frame(1, 0, this.#stream, emptyBytes));
      this.parts.push(
        repeatBytes(frame(9, 0, this.#stream, new Uint8Array(1 << 14).fill(0x82)), count(12)),
      );
      this.parts.push(repeatBytes(frame(9, 0, this.#stream, Uint8Array.of(0x82)), count(50_000)));
      return;
    }
    // The first header block adds its headers to the HPACK dynamic table, and later blocks refer to
    // them by index.
    const indexed = (headers: Record<string, string>) => encodeHeaders(headers).with(0, 0x40);
    const path = pick(random, methods)[0];
    const first = concat([
      Uint8Array.of(0x83, 0x86),
      indexed({ ":path": path }),
      indexed({ "content-type": "application/grpc" }),
    ]);
    const hasRequests = oneIn(random, 2);
    for (let at = 0, streams = count(10_001); at < streams; at++) {
      this.#stream += 2;
      this.parts.push(
        frame(1, 4, this.#stream, at === 0 ? first : Uint8Array.of(0x83, 0x86, 0xbf, 0xbe)),
      );
      if (hasRequests) this.parts.push(frame(0, 0, this.#stream, grpcMessage(emptyBytes)));
    }
    const small = oneIn(random, 4) ? frame(0, 0, this.#stream, Uint8Array.of(0)) : this.#control();
    this.parts.push(repeatBytes(small, count(Math.ceil(2 ** 18 / small.length))));
  }

  #open(): void {
    const random = this.#random;
    const [path, method] = pick(random, methods);
    [this.#stream, this.#method] = [this.#stream + 2, method];
    const rarely = (usual: string, ...others: string[]): string =>
      oneIn(random, 15) ? pick(random, others) : usual;
    const headers = encodeHeaders({
      ...{
        ":method": rarely("POST", "GET"),
        ":scheme": "http",
        ":path": rarely(path, "", "/\xff".repeat(3000)),
      },
      ...{
        "content-type": rarely("application/grpc", "text/html"),
        te: rarely("trailers", "gzip"),
      },
      ...{
        "grpc-encoding": rarely("gzip", "", "br"),
        "grpc-timeout": rarely("9H", "0n", "x", "999999999S"),
      },
    });
    const block = oneIn(random, 10) ? concat([headers, generateHeaderBlock(random)]) : headers;
    const pieces = oneIn(random, 4) ? cut(random, block) : [block];
    for (const [at, piece] of pieces.entries()) {
      const flags = at === pieces.length - 1 ? 4 : 0;
      if (at > 0) this.parts.push(frame(9, flags, this.#stream, piece));
      else if (oneIn(random, 8))
        this.#pushPadded(1, flags | 0x20, concat([new Uint8Array(5), piece]));
      else this.#pushPadded(1, flags | Number(oneIn(random, 10)), piece);
    }
  }

  #sendMessage(): void {
    const random = this.#random;
    if (this.#stream < 0) this.#open();
    const request = generateDamagedRequest(random, this.#method);
    const isBomb = oneIn(random, 300);
    if (isBomb) this.inflatedBytes += inflatedBytesMax;
    const plain =
      isBomb || oneIn(random, 4)
        ? grpcMessage(isBomb ? pick(random, compressedZeros)() : gzipSync(request), 1)
        : grpcMessage(request);
    const message = oneIn(random, 8) ? mutateBytes(random, new Uint8Array(plain)) : plain;
    for (const piece of cut(random, message))
      for (let at = 0; at < piece.length; at += 16_000)
        this.#pushPadded(0, 0, piece.subarray(at, at + 16_000));
    if (oneIn(random, 2))
      this.parts.push(
        oneIn(random, 8)
          ? frame(1, 5, this.#stream, emptyBytes)
          : frame(0, 1, this.#stream, emptyBytes),
      );
  }

  #pushPadded(type: number, flags: number, payload: Uint8Array): void {
    const padding = oneIn(this.#random, 8) ? this.#random.below(20) : null;
    const padded =
      padding === null
        ? payload
        : concat([Uint8Array.of(padding), payload, new Uint8Array(padding)]);
    this.parts.push(frame(type, padding === null ? flags : flags | 8, this.#stream, padded));
  }

  #control(): Uint8Array {
    const random = this.#random;
    const number = (): Uint8Array =>
      uint32(oneIn(random, 4) ? edgeNumber(random) : random.below(10));
    const stream = Math.max(0, this.#stream - 2 * random.below(2));
    return anyOf(
      random,
      () =>
        frame(
          4,
          0,
          0,
          repeatBytes(
            concat([Uint8Array.of(0, pick(random, [1, 2, 4, 4, 4, 5])), number()]),
            anySize(random, 2730),
          ),
        ),
      () => frame(4, random.below(2), 0, emptyBytes),
      () => frame(8, 0, pick(random, [0, stream]), number()),
      () => frame(3, 0, stream, number()),
      () => frame(6, random.below(2), 0, new Uint8Array(8)),
      () =>
        frame(
          random.below(12),
          random.below(256),
          pick(random, [0, stream, edgeNumber(random)]),
          randomBytes(random.below(10), random),
        ),
    );
  }
}

/**
 * Feeds the chunks to a gRPC server connection and returns the server's output. Every method is
 * stubbed to respond immediately, and methods with a single response then end the call.
 */
async function serve(chunks: readonly Uint8Array[], note: Note): Promise<Buffer> {
  const originals = methods.map(([, { open }]) => open);
  for (const [, method] of methods) {
    method.open = (_, call, writer) => ({
      receive() {
        note("request");
        const sent = writer.send(method.response.create({}));
        if (!method.hasManyResponses) void sent.then(() => writer.end(call.cancelReason));
      },
      finish: () => {},
    });
  }
  const output: Uint8Array[] = [];
  const write = (bytes: Uint8Array, _: unknown, done: () => void): void => {
    output.push(bytes);
    done();
  };
  const [socket, calls] = [new Duplex({ read() {}, write }), new OpenCalls()];
  try {
    const connection = serveGrpc(socket, {
      callers: { servicesOf: () => ({}) as never },
      calls,
      scheme: "http",
    });
    for (const chunk of chunks) {
      connection.receive(chunk);
      await new Promise(setImmediate);
    }
    socket.destroy();
    await new Promise(setImmediate);
    checkEqual(calls.count, 0, "no call outlives its connection");
    return Buffer.concat(output);
  } finally {
    calls.close();
    for (const [at, [, method]] of methods.entries()) method.open = originals[at]!;
  }
}

export const http2: Target = {
  name: "http2",
  reaches: [
    "request",
    "status 0",
    "status 12",
    "status 13",
    "GOAWAY 1",
    "GOAWAY 3",
    "GOAWAY 6",
    "GOAWAY 9",
    "reset 1",
  ],
  generate(random) {
    const conversation = new Conversation(random);
    for (let left = random.below(12); left > 0; left--) conversation.step();
    if (oneIn(random, 100)) conversation.flood();
    const { parts, inflatedBytes } = conversation;
    const at = random.below(parts.length);
    if (oneIn(random, 3)) parts[at] = mutateBytes(random, parts[at]!, pick(random, parts));
    const chunks = cut(random, concat(parts));
    return {
      input: chunks,
      // Each frame gets an extra allowance, because a frame of only a few bytes can start a call.
      extraBytes: inflatedBytes + 10 * parts.length,
      async check(note) {
        const output = await serve(chunks, note);
        const decoder = new HeaderDecoder();
        for (let at = 0; at < output.length;) {
          const [length, type] = [output.readUIntBE(at, 3), output[at + 3]];
          const payload = output.subarray(at + 9, at + 9 + length);
          assert(payload.length === length && length <= 1 << 14, "the server sends valid frames");
          if (type === 3) note(`reset ${payload.readUInt32BE(0)}`);
          if (type === 7) note(`GOAWAY ${payload.readUInt32BE(4)}`);
          if (type === 7)
            assert(payload.readUInt32BE(4) !== 2, `no internal error: ${payload.subarray(8)}`);
          for (const [name, value] of type === 1 ? decoder.decode(payload) : [])
            if (name === "grpc-status") note(`status ${value}`);
          at += 9 + length;
        }
      },
    };
  },
};
