/**
 * Tests the gRPC protocol layer, using fake methods that only record their requests. The expected
 * status codes and messages come from etcd 3.7.4.
 */
import { afterEach, describe, expect, mock, spyOn, test } from "bun:test";
import { once } from "node:events";
import { Duplex } from "node:stream";
import { gzipSync } from "node:zlib";
import { OpenCalls } from "../../../src/gateway/etcd/calls.ts";
import { serveGrpc } from "../../../src/gateway/etcd/grpc/grpc.ts";
import { NestingError } from "../../../src/gateway/etcd/grpc/protobuf.ts";
import { JsonValueReader } from "../../../src/gateway/etcd/json-values.ts";
import { putRequest } from "../../../src/gateway/etcd/messages.ts";
import { type Call, methodsByGrpcPath } from "../../../src/gateway/etcd/services.ts";
import { frameTypes, GrpcPeer, grpcMessage } from "../../support/harness/grpc-peer.ts";

afterEach(() => mock.restore());

const paths = {
  put: "/etcdserverpb.KV/Put",
  txn: "/etcdserverpb.KV/Txn",
  watch: "/etcdserverpb.Watch/Watch",
  keepAlive: "/etcdserverpb.Lease/LeaseKeepAlive",
  lock: "/v3lockpb.Lock/Lock",
  observe: "/v3electionpb.Election/Observe",
} as const;

type Received = { readonly request: unknown; readonly call: Call; end(error: Error | null): void };

/**
 * Connects a test client to a gRPC server in memory. If `responds` is true, the methods respond
 * immediately. Otherwise the test has to end each call.
 */
function connect({ responds }: { readonly responds: boolean }) {
  const received: Received[] = [];
  for (const path of Object.values(paths)) {
    const method = methodsByGrpcPath.get(path)!;
    spyOn(method, "open").mockImplementation((_, call, writer) => ({
      receive: (request) => {
        received.push({ request, call, end: (error) => writer.end(error) });
        if (responds) void writer.send(method.response.create({})).then(() => writer.end(null));
      },
      finish: () => undefined,
    }));
  }
  const toward = (other: () => Duplex): Duplex =>
    new Duplex({
      read: () => undefined,
      write: (bytes, _, done) => {
        other().push(bytes);
        done();
      },
      final: () => void other().push(null),
    });
  const [client, server]: [Duplex, Duplex] = [toward(() => server), toward(() => client)];
  const calls = new OpenCalls();
  const connection = serveGrpc(server, {
    callers: { servicesOf: () => ({}) as never },
    calls,
    scheme: "http",
  });
  const peer = new GrpcPeer(client);
  const start = (path: string, headers = {}, isLast = true): number => {
    const stream = peer.open(path, headers);
    peer.send(stream, grpcMessage(empty), { isLast });
    return stream;
  };
  /**
   * Waits for the next event loop iteration, by which time the in-memory streams have delivered
   * their bytes.
   */
  const sync = (): Promise<void> => new Promise(setImmediate);
  return { peer, received, calls, connection, start, sync };
}

const empty = new Uint8Array(0);
const put = putRequest.encode(putRequest.create({ key: "k" }));
const plain = grpcMessage(put);
const zipped = grpcMessage(gzipSync(put), 1);
const gzip = { "grpc-encoding": "gzip" };

describe("a put", () => {
  test.each<[string, Record<string, string>, Uint8Array]>([
    ["with gzip", gzip, zipped],
    ["that announces gzip but does not use it", gzip, plain],
    ["with a content subtype", { "content-type": "application/grpc+proto" }, plain],
    ["with the longest timeout", { "grpc-timeout": "99999999H" }, plain],
    ["with a second message", {}, Buffer.concat([plain, plain])],
    ["with the beginning of a second message", {}, Buffer.concat([plain, Buffer.alloc(2)])],
  ])("%s is executed once, regardless of the frame size", async (_, headers, body) => {
    for (const frameBytes of [1, 7, 1000]) {
      const { peer, received } = connect({ responds: true });
      peer.send(peer.open(paths.put, headers), body, { frameBytes });
      expect(await peer.status(1)).toBe("0");
      expect(received).toMatchObject([{ request: { key: "k" } }]);
    }
  });

  const bomb = grpcMessage(gzipSync(Buffer.alloc((2 << 20) + 1), { level: 1 }), 1);
  test.each<[string, number, Record<string, string>, Uint8Array]>([
    ["4 context deadline exceeded", 200, { "grpc-timeout": "1n" }, plain],
    ["4 context deadline exceeded", 200, { "grpc-timeout": "0S" }, plain],
    ["13 malformed grpc-timeout", 400, { "grpc-timeout": "123456789S" }, plain],
    ["13 malformed grpc-timeout", 400, { "grpc-timeout": "1.5S" }, plain],
    ["13 malformed grpc-timeout", 400, { "grpc-timeout": "5" }, plain],
    [
      '3 invalid gRPC request content-type "text/plain"',
      415,
      { "content-type": "text/plain" },
      plain,
    ],
    ["3 invalid gRPC request content-type", 415, { "content-type": "application/grpc-web" }, plain],
    ['13 Received a HEADERS frame with :method "GET"', 405, { ":method": "GET" }, plain],
    ["12 unknown method", 200, { ":path": "/etcdserverpb.KV/None" }, plain],
    ["12 grpc: Decompressor is not installed", 200, { "grpc-encoding": "deflate" }, plain],
    ["13 grpc: compressed flag set with identity or empty encoding", 200, {}, zipped],
    ["13 grpc: received unexpected payload format 2", 200, gzip, grpcMessage(put, 2)],
    ["13 grpc: failed to decompress the message", 200, gzip, grpcMessage(put, 1)],
    ["8 grpc: received message after decompression larger than max 2097152", 200, gzip, bomb],
    [
      "8 grpc: received message larger than max (2097153 vs. 2097152)",
      200,
      {},
      Uint8Array.of(0, 0, 32, 0, 1),
    ],
    ["13 grpc: error unmarshalling request", 200, {}, grpcMessage(Uint8Array.of(10, 50, 1))],
    ["2 EOF", 200, {}, empty],
    ["2 unexpected EOF", 200, {}, plain.subarray(0, 6)],
  ])(
    "that is invalid is rejected with gRPC status %s and HTTP status %d, in a single header block",
    async (status, http, headers, body) => {
      const { peer, received, calls } = connect({ responds: true });
      peer.send(peer.open(paths.put, headers), body);
      expect(await peer.status(1)).toStartWith(status);
      expect(peer.frames.filter(({ type }) => type === frameTypes.headers)).toMatchObject([
        { flags: 5, headers: { ":status": `${http}`, "content-type": "application/grpc" } },
      ]);
      expect([received.length, calls.count]).toEqual([0, 0]);
    },
  );
});

test("a server-streaming method accepts only one request, whereas watch and keep-alive streams accept many", async () => {
  const { peer, received } = connect({ responds: false });
  for (const path of [paths.watch, paths.keepAlive, paths.observe])
    peer.send(peer.open(path), Buffer.concat([grpcMessage(empty), grpcMessage(empty)]));
  expect(await peer.status(5)).toStartWith("13 cardinality violation: received multiple");
  expect(received.map(({ call }) => call.signal.aborted)).toEqual([
    false,
    false,
    false,
    false,
    true,
  ]);
});

test("a long error message is truncated to fit in one frame", async () => {
  const { peer, received, start, sync } = connect({ responds: false });
  start(paths.put);
  await sync();
  received[0]!.end(new Error("€".repeat(20_000)));
  expect(await peer.status(1)).toStartWith("13 €€");
  expect(Math.max(...peer.frames.map(({ payload }) => payload.length))).toBeLessThan(1 << 14);
});

test("headers that exceed the limit only after decompression reset their own stream, but not other streams", async () => {
  const { peer, start } = connect({ responds: true });
  // Add a 3,967-byte value to the dynamic table, and then refer to it 10,000 times.
  const entry = Buffer.concat([
    Buffer.from([0x40, 1, 97, 0x7f, 0x80, 30]),
    Buffer.alloc(3967, 120),
  ]);
  peer.open(paths.put, {}, Buffer.concat([entry, Buffer.alloc(10_000, 0xbe)]));
  const { payload } = await peer.find(({ type }) => type === frameTypes.reset);
  expect(payload.readUInt32BE()).toBe(6);
  expect(await peer.status(start(paths.put))).toBe("0");
});

describe("nesting", () => {
  const inField = (tag: number, bytes: readonly number[]): number[] =>
    bytes.length < 128
      ? [tag, bytes.length, ...bytes]
      : [tag, (bytes.length & 127) | 128, bytes.length >> 7, ...bytes];
  const nested = (depth: number): number[] =>
    depth === 0 ? [] : inField(0x12, inField(0x22, nested(depth - 1)));

  test.each([
    [128, "0"],
    [200, "3 etcdserver: too many operations in txn request"],
  ])("of %d transactions results in the status %s", async (depth, status) => {
    const { peer } = connect({ responds: true });
    peer.send(peer.open(paths.txn), grpcMessage(Uint8Array.from(nested(depth))));
    expect(await peer.status(1)).toBe(status);
  });

  const read = (text: string) => [...new JsonValueReader().read(Buffer.from(text))];

  test("that is too deep in JSON is rejected before the body is complete", () => {
    const level = '{"success":[{"request_txn":';
    expect(read(`${level.repeat(128)}{}${"}]}".repeat(128)}`)).toHaveLength(1);
    for (const text of [level.repeat(1000), `{"key":${"[".repeat(1000)}`])
      expect(() => read(text)).toThrow(NestingError);
  });

  test("ignores brackets inside JSON strings, no matter where the chunks are split", () => {
    const values = [{ key: `\\"${"{".repeat(1000)}\\` }, { key: "é}" }];
    const reader = new JsonValueReader();
    const bytes = [...Buffer.from(values.map((value) => `${JSON.stringify(value)}\n`).join(""))];
    expect(bytes.flatMap((byte) => [...reader.read(Uint8Array.of(byte))])).toEqual(values);
    expect(reader.finish()).toEqual([]);
  });
});

describe("a call's abort signal", () => {
  test("fires at the call's deadline, even if an earlier call has a later deadline", async () => {
    const { peer, received, start } = connect({ responds: false });
    start(paths.put, { "grpc-timeout": "1H" });
    const streams = ["40m", "20m"].map((timeout) => start(paths.put, { "grpc-timeout": timeout }));
    for (const stream of streams)
      expect(await peer.status(stream)).toBe("4 context deadline exceeded");
    expect(received.filter(({ call }) => !call.signal.aborted)).toEqual([received[0]!]);
  });

  test("fires when the caller resets the stream", async () => {
    const { peer, received, calls, start, sync } = connect({ responds: false });
    start(paths.put);
    await sync();
    const aborted = once(received[0]!.call.signal, "abort");
    peer.write(frameTypes.reset, 0, 1, Uint8Array.of(0, 0, 0, 8));
    await aborted;
    expect(calls.count).toBe(0);
  });
});

describe("a server that is shutting down", () => {
  test("serves the calls that the client sent before it saw GOAWAY, ignores later calls, and then closes the connection", async () => {
    const { peer, received, connection, start, sync } = connect({ responds: false });
    const before = start(paths.put);
    await sync();
    connection.drain();
    await peer.find(({ type }) => type === frameTypes.goAway);
    const onItsWay = start(paths.put);
    await peer.answerPing();
    const late = start(paths.put);
    await sync();
    expect(received).toHaveLength(2);
    for (const { end } of received) end(null);
    await peer.closed;
    expect([await peer.status(before), await peer.status(onItsWay)]).toEqual(["0", "0"]);
    const goAways = peer.frames.filter(({ type }) => type === frameTypes.goAway);
    expect(goAways.map(({ payload }) => payload.readUInt32BE())).toEqual([2 ** 31 - 1, onItsWay]);
    expect(peer.frames.filter(({ stream }) => stream === late)).toEqual([]);
  });

  test("cancels open-ended streams immediately, but ends a waiting lock call only after it has left the queue", async () => {
    const { peer, received, calls, start, sync } = connect({ responds: false });
    const lock = start(paths.lock);
    const finite = [start(paths.put), start(paths.keepAlive)];
    const endless = [start(paths.watch), start(paths.observe), start(paths.keepAlive, {}, false)];
    await sync();
    calls.stopWaiting();
    for (const stream of endless)
      expect(await peer.status(stream)).toBe("14 etcdserver: server stopped");
    expect(peer.frames.filter(({ stream }) => [lock, ...finite].includes(stream))).toEqual([]);
    expect(received[0]!.call.signal.aborted).toBe(true);
    received[0]!.end(new Error("the request was cancelled"));
    expect(await peer.status(lock)).toBe("14 etcdserver: server stopped");
    expect(calls.count).toBe(finite.length);
  });
});
