/**
 * Tests the HTTP/2 server against the rules of RFC 9113. Each case lists the frames that a client
 * sends, and what the server should send back and report to its handlers.
 */
import { afterEach, beforeEach, describe, expect, jest, test } from "bun:test";
import { EventEmitter } from "node:events";
import { encodeHeaders } from "../../../src/gateway/etcd/grpc/hpack.ts";
import { Http2Connection } from "../../../src/gateway/etcd/grpc/http2.ts";

const { setImmediate: nextTurn } = globalThis;
beforeEach(() => jest.useFakeTimers());
afterEach(() => jest.useRealTimers());

const types = "DATA HEADERS PRIORITY RST SETTINGS PUSH PING GOAWAY WINDOW CONTINUATION".split(" ");
const codes = "none protocol internal flow-control - closed size refused cancel compression".split(
  " ",
);
const [endStream, ack, endHeaders, padded, priority] = [1, 1, 4, 8, 32];
const preface = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
const windowMax = 2 ** 31 - 1;

const u32 = (number: number) => Buffer.from(number.toString(16).padStart(8, "0"), "hex");
const zeros = (length: number) => Buffer.alloc(length);

function frame(type: string | number, flags: number, stream: number, ...parts) {
  const payload = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const code = typeof type === "number" ? type : types.indexOf(type);
  return Buffer.concat([u32(payload.length * 256 + code), Buffer.of(flags), u32(stream), payload]);
}

const required = { ":method": "POST", ":scheme": "http", ":path": "/" };
const block = encodeHeaders(required);
const open = (stream: number, flags = 0, headers = {}) =>
  frame("HEADERS", endHeaders | flags, stream, encodeHeaders({ ...required, ...headers }));
const setting = (name: number, value: number) =>
  frame("SETTINGS", 0, 0, [name >> 8, name], u32(value));
const window = (stream: number, increment: number) => frame("WINDOW", 0, stream, u32(increment));
const data = (stream: number, bytes: number) =>
  Array.from({ length: Math.ceil(bytes / 16_384) }, (_, at) =>
    frame("DATA", 0, stream, zeros(Math.min(16_384, bytes - 16_384 * at))),
  );

/** Splits a header block into a HEADERS frame and as many CONTINUATION frames as needed. */
function continued(stream: number, bytes: Uint8Array, frameBytes = 16_384) {
  const count = Math.ceil(bytes.length / frameBytes);
  return Array.from({ length: count }, (_, at) => {
    const part = bytes.subarray(at * frameBytes, (at + 1) * frameBytes);
    return frame(
      at === 0 ? "HEADERS" : "CONTINUATION",
      at === count - 1 ? endHeaders : 0,
      stream,
      part,
    );
  });
}

function describeFrame(bytes: Buffer): string {
  const [type, flags, stream, payload] = [
    types[bytes[3]],
    bytes[4],
    bytes.readUInt32BE(5),
    bytes.subarray(9),
  ];
  const code = (at: number) => codes[payload.readUInt32BE(at)];
  if (type === "RST") return `RST ${stream} ${code(0)}`;
  if (type === "WINDOW") return `WINDOW ${stream} ${payload.readUInt32BE()}`;
  if (type === "SETTINGS") return `SETTINGS ${flags === ack ? "ack" : payload.toString("hex")}`;
  if (type === "PING") return `PING ${flags === ack ? "ack " : ""}${payload}`;
  if (type !== "GOAWAY")
    return `${type} ${stream} ${payload.length}${flags & endStream ? " end" : ""}`;
  expect(payload.length > 8, "an error has a reason").toBe(code(4) !== "none");
  return `GOAWAY ${payload.readUInt32BE()} ${code(4)}`;
}

async function start(first: Uint8Array = preface) {
  const [reports, sent, streams] = [[], [], []];
  const socket = Object.assign(new EventEmitter(), {
    ...{ writableNeedDrain: false, isPaused: false },
    write(bytes: Buffer) {
      for (let at = 0, end = 0; at < bytes.length; at = end) {
        end = at + 9 + bytes.readUIntBE(at, 3);
        sent.push(describeFrame(bytes.subarray(at, end)));
      }
      return !socket.writableNeedDrain;
    },
    end(bytes = zeros(0), onSent = () => undefined) {
      socket.write(bytes);
      sent.push("FIN");
      onSent();
    },
    destroy: () => sent.push("destroyed"),
    pause: () => (socket.isPaused = true),
    resume: () => (socket.isPaused = false),
  });
  const connection = new Http2Connection(socket, (stream, headers) => {
    streams.push(stream);
    reports.push(`open ${headers.length}`);
    return {
      onData: ({ length }) => length < 100 && reports.push(`data ${length}`),
      onEnd: () => reports.push("end"),
      onCancel: () => reports.push("cancel"),
    };
  });
  /**
   * Feeds `frames` to the server. Returns the handler events since the last call, followed by the
   * frames that the server has sent.
   */
  const say = async (...frames) => {
    for (const bytes of frames.flat()) socket.emit("data", bytes);
    jest.advanceTimersByTime(0);
    await new Promise(nextTurn);
    return [...reports.splice(0), ...sent.splice(0)].join(", ");
  };
  const wait = (ms: number) => {
    jest.advanceTimersByTime(ms);
    return say();
  };
  return { greeting: await say(first), say, wait, socket, connection, streams };
}

const fails = (code: string, lastStream = 0) => `GOAWAY ${lastStream} ${code}, FIN, destroyed`;
/** The expected output for a connection error while stream 1 is open. */
const failsOpen = (code: string) => `open 3, cancel, ${fails(code, 1)}`;

/**
 * Encodes request headers with a total size of `bytes`. Each header counts as the length of its
 * name and value plus 32.
 */
const headersOf = (bytes: number) => encodeHeaders({ ...required, x: "x".repeat(bytes - 157) });

const conversations = {
  "4.1 an unknown frame type is ignored": [[frame(99, 255, 7, "?")], ""],
  "4.1 the reserved bit is ignored": [
    [open(2 ** 31 + 1), frame("DATA", 0, 1, "a")],
    "open 3, data 1",
  ],
  "4.2 the largest frame": [[frame(99, 0, 0, zeros(16_384))], ""],
  "4.2 a frame that is too large": [[frame(99, 0, 0, zeros(16_385))], fails("size")],
  "4.3 headers that cannot be decoded": [
    [frame("HEADERS", endHeaders, 1, [0xbe])],
    fails("compression"),
  ],
  "5.1 DATA on an idle stream": [[open(1), frame("DATA", 0, 3)], failsOpen("protocol")],
  "5.1 RST on an idle stream": [[frame("RST", 0, 1, u32(8))], fails("protocol")],
  "5.1 WINDOW on an idle stream": [[window(1, 1)], fails("protocol")],
  "5.1 DATA after the end of the stream": [
    [open(1, endStream), frame("DATA", 0, 1), frame("DATA", 0, 1)],
    "open 3, end, cancel, RST 1 closed, RST 1 closed",
  ],
  "5.1 HEADERS after the end of the stream": [
    [open(1, endStream), open(1, endStream)],
    `open 3, end, cancel, ${fails("protocol", 1)}`,
  ],
  "5.1 frames after RST": [
    [
      open(1),
      frame("RST", 0, 1, u32(8)),
      window(1, 1),
      frame("RST", 0, 1, u32(8)),
      frame("DATA", 0, 1),
    ],
    "open 3, cancel, RST 1 closed",
  ],
  "5.1 HEADERS after RST": [[open(1), frame("RST", 0, 1, u32(8)), open(1)], failsOpen("closed")],
  "5.1.1 an even stream ID": [[open(2)], fails("protocol")],
  "5.1.1 a decreasing stream ID": [[open(3), open(1)], `open 3, cancel, ${fails("closed", 3)}`],
  "5.4.1 nothing is read after an error": [
    [Buffer.concat([open(2), open(3)]), open(5)],
    fails("protocol"),
  ],
  "6.1 DATA without a stream": [[open(1), frame("DATA", 0, 0)], failsOpen("protocol")],
  "6.1 padding": [
    [
      open(1),
      frame("DATA", padded, 1, [2], "abc", zeros(2)),
      frame("DATA", padded | endStream, 1, [1, 0]),
    ],
    "open 3, data 3, data 0, end",
  ],
  "6.1 too much padding": [[open(1), frame("DATA", padded, 1, [2, 0])], failsOpen("protocol")],
  "6.1 a missing pad length": [[open(1), frame("DATA", padded, 1)], failsOpen("protocol")],
  "6.2 padding and priority": [
    [frame("HEADERS", endHeaders | padded | priority, 1, [3], zeros(5), block, zeros(3))],
    "open 3",
  ],
  "6.3 PRIORITY": [[frame("PRIORITY", 0, 9, zeros(5))], ""],
  "6.3 PRIORITY without a stream": [[frame("PRIORITY", 0, 0, zeros(5))], fails("protocol")],
  "6.3 PRIORITY with the wrong size": [[frame("PRIORITY", 0, 1, zeros(4))], fails("size")],
  "6.4 RST with the wrong size": [[open(1), frame("RST", 0, 1, zeros(5))], failsOpen("size")],
  "6.5 an acknowledgement": [[frame("SETTINGS", ack, 0)], ""],
  "6.5 an acknowledgement with settings": [[frame("SETTINGS", ack, 0, zeros(6))], fails("size")],
  "6.5 SETTINGS on a stream": [[frame("SETTINGS", 0, 1)], fails("protocol")],
  "6.5 a truncated setting": [[frame("SETTINGS", 0, 0, zeros(7))], fails("size")],
  "6.5 an invalid second setting": [
    [frame("SETTINGS", 0, 0, [0, 9], u32(0), [0, 2], u32(2))],
    fails("protocol"),
  ],
  ...Object.fromEntries(
    [
      [2, 1],
      [2, 2, "protocol"],
      [0x102, 2],
      [4, windowMax],
      [4, windowMax + 1, "flow-control"],
      [6, windowMax + 1],
      [5, 16_383, "protocol"],
      [5, 16_384],
      [5, 2 ** 24 - 1],
      [5, 2 ** 24, "protocol"],
    ].map(([name, value, code]) => [
      `6.5.2 setting ${name} is ${value}`,
      [[setting(name, value)], code === undefined ? "SETTINGS ack" : fails(code)],
    ]),
  ),
  "6.6 PUSH": [[frame("PUSH", 0, 1, u32(2))], fails("protocol")],
  "6.7 an unsolicited PING acknowledgement": [[frame("PING", ack, 0, "stopping")], ""],
  "6.7 PING on a stream": [[frame("PING", 0, 1, zeros(8))], fails("protocol")],
  "6.7 PING with the wrong size": [[frame("PING", 0, 0, zeros(7))], fails("size")],
  "6.8 GOAWAY": [[frame("GOAWAY", 0, 0, zeros(8)), open(1)], "open 3"],
  "6.8 GOAWAY on a stream": [[frame("GOAWAY", 0, 1, zeros(8))], fails("protocol")],
  "6.9 WINDOW with the wrong size": [[frame("WINDOW", 0, 0, zeros(3))], fails("size")],
  "6.9 a zero increment for the connection": [[window(0, 0)], fails("flow-control")],
  "6.9 a zero increment for a stream": [
    [open(1), window(1, 0), frame("DATA", 0, 1)],
    "open 3, cancel, RST 1 protocol, RST 1 closed",
  ],
  "6.9.1 the largest windows": [
    [open(1), window(0, windowMax - 65_535), window(1, windowMax - 65_535)],
    "open 3",
  ],
  "6.9.1 an overflow of the connection window": [
    [window(0, windowMax - 65_534)],
    fails("flow-control"),
  ],
  "6.9.1 an overflow of a stream window": [
    [open(1), window(1, windowMax - 65_534)],
    "open 3, cancel, RST 1 flow-control",
  ],
  "6.9.1 half of the window is used": [[open(1), data(1, 2 << 20)], "open 3"],
  "6.9.1 more than half of the window is used": [
    [open(1), open(3), data(3, 100), data(1, 2 << 20), data(1, 200), data(1, 300)],
    "open 3, open 3, WINDOW 0 2097252, WINDOW 1 2097352",
  ],
  "6.10 headers split across frames": [
    [continued(1, block, 7), frame("DATA", 0, 1)],
    "open 3, data 0",
  ],
  "6.10 END_STREAM on the first frame of split headers": [
    [
      frame("HEADERS", endStream, 1),
      frame("CONTINUATION", 0, 1, block),
      frame("CONTINUATION", endHeaders, 1),
    ],
    "open 3, end",
  ],
  "6.10 CONTINUATION without HEADERS": [
    [frame("CONTINUATION", endHeaders, 1, block)],
    fails("protocol"),
  ],
  "6.10 CONTINUATION on a different stream": [
    [frame("HEADERS", 0, 1), frame("CONTINUATION", endHeaders, 3, block)],
    fails("protocol"),
  ],
  "6.10 another frame in the middle of split headers": [
    [frame("HEADERS", 0, 1), frame(99, 0, 1)],
    fails("protocol"),
  ],
  "8.1 trailers": [[open(1), open(1, endStream)], "open 3, end"],
  "8.1 headers twice": [[open(1), open(1)], failsOpen("protocol")],
  "8.2.2 te: trailers": [[open(1, 0, { te: "trailers" })], "open 4"],
  ...Object.fromEntries(
    [
      "connection",
      "keep-alive",
      "proxy-connection",
      "transfer-encoding",
      "upgrade",
      "te",
      "Upper",
      ":status",
    ].map((name) => [`8.2 the header ${name}`, [[open(1, 0, { [name]: "x" })], "RST 1 protocol"]]),
  ),
  "8.3.1 an empty path": [[open(1, 0, { ":path": "" })], "RST 1 protocol"],
  "8.3.1 an empty authority": [[open(1, 0, { ":authority": "" })], "open 4"],
  "10.5.1 the largest headers": [[continued(1, headersOf(64 << 10))], "open 4"],
  "10.5.1 headers that are too large": [[continued(1, headersOf((64 << 10) + 1))], "RST 1 size"],
  "10.5.1 a header block that is far too large": [
    [continued(1, headersOf(257 << 10))],
    fails("protocol"),
  ],
};

test.each(Object.entries(conversations))(
  "the server follows RFC 9113, section %s",
  async (_, [frames, expected]) => {
    expect(await (await start()).say(...frames)).toBe(expected);
  },
);

test("the server announces its limits, and can read the preface and frames one byte at a time", async () => {
  const { greeting, say } = await start(zeros(0));
  const [streams, initialWindow, headerBytes] = ["000300002710", "000400400000", "000600010000"];
  expect(greeting).toBe(
    `SETTINGS ${streams}${initialWindow}${headerBytes}, WINDOW 0 ${(4 << 20) - 65_535}`,
  );
  const bytes = Buffer.concat([preface, open(1), frame("DATA", endStream, 1, "ab")]);
  expect(await say([...bytes].map((byte) => Buffer.of(byte)))).toBe("open 3, data 2, end");
  const wrong = await start(Buffer.from(`${preface}`.replace("SM", "MS")));
  expect(wrong.greeting).toEndWith(fails("protocol"));
});

test("a stream beyond the announced limit is refused until another stream has ended", async () => {
  const { say, streams } = await start();
  const opened = Array.from({ length: 10_001 }, (_, at) =>
    frame("HEADERS", endHeaders | endStream, 2 * at + 1, [0x83, 0x86, 0x84]),
  );
  expect(await say(opened)).toEndWith("open 3, end, RST 20001 refused");
  streams[0].end(zeros(1));
  expect(await say(open(20_003))).toBe("open 3, HEADERS 1 1 end");
});

test("the acknowledgement of each ping is delayed", async () => {
  const { say, wait } = await start();
  for (const text of ["12345678", "abcdefgh"]) {
    expect(await say(frame("PING", 0, 0, text))).toBe("");
    expect(await wait(50)).toBe(`PING ack ${text}`);
  }
});

describe("a response", () => {
  const isSettled = async (promise: Promise<void>) =>
    Promise.race([promise.then(() => true), new Promise((resolve) => nextTurn(resolve, false))]);

  test("sends its headers only once, and sends nothing after its trailers", async () => {
    const { say, streams } = await start();
    await say(open(1));
    const [stream] = streams;
    for (const _ of [1, 2]) {
      stream.sendHeaders(zeros(2));
      stream.sendHeaders(zeros(2));
      expect(stream.send(zeros(16_385))).toBe(true);
      stream.resetIfWaiting();
      stream.end(zeros(3));
    }
    stream.reset(8);
    stream.cancel();
    expect(await say()).toBe("HEADERS 1 2, DATA 1 16384, DATA 1 1, HEADERS 1 3 end, RST 1 none");
  });

  test("waits for both the stream window and the connection window, and can be reset while it is waiting", async () => {
    const { say, streams } = await start();
    await say(setting(4, 10), open(1, endStream), open(3, endStream));
    expect(streams[0].send(zeros(65_540))).toBe(false);
    const drained = streams[0].drained();
    streams[0].end(zeros(3));
    expect(await say()).toBe("DATA 1 10");
    expect(await say(setting(4, 15))).toBe("SETTINGS ack, DATA 1 5");
    expect(await say(window(1, 70_000))).toEndWith("DATA 1 16384, DATA 1 16368");
    expect(await isSettled(drained)).toBe(false);
    expect(await say(window(0, 6))).toBe("DATA 1 5, HEADERS 1 3 end");
    expect(await isSettled(drained)).toBe(true);

    streams[1].send(zeros(2));
    const dropped = streams[1].drained();
    streams[1].resetIfWaiting();
    streams[1].sendHeaders(zeros(2));
    expect(await say(window(0, 9))).toBe("cancel, DATA 3 1, RST 3 cancel");
    expect(await isSettled(dropped)).toBe(true);
  });

  test("waits while the socket's buffer is full, and the server stops reading in the meantime", async () => {
    const { say, streams, socket } = await start();
    await say(open(1));
    socket.writableNeedDrain = true;
    expect(streams[0].send(zeros(5))).toBe(false);
    const drained = streams[0].drained();
    expect(await say(window(1, 1))).toBe("DATA 1 5");
    expect([socket.isPaused, await isSettled(drained)]).toEqual([true, false]);
    socket.writableNeedDrain = false;
    socket.emit("drain");
    expect([socket.isPaused, await isSettled(drained)]).toEqual([false, true]);
    streams[0].send(zeros(5));
    socket.emit("close");
    socket.emit("close");
    expect(await say(open(3))).toBe("cancel, destroyed");
    expect(socket.isPaused).toBe(false);
  });
});

test.each(["answers", "does not answer"])(
  "section 6.8: a connection drains gracefully if the client %s the ping",
  async (how) => {
    const { say, wait, streams, connection } = await start();
    connection.drain();
    connection.drain();
    expect(await say()).toBe(`GOAWAY ${windowMax} none, PING stopping`);
    expect(await say(frame("PING", ack, 0, "any ping"), open(1, endStream))).toBe("open 3, end");
    const answer = frame("PING", ack, 0, "stopping");
    expect(await (how === "answers" ? say(answer) : wait(1000))).toBe("GOAWAY 1 none");
    expect(await say(answer, open(3), frame("DATA", 0, 3))).toBe("");
    streams[0].end(zeros(3));
    expect(await say()).toBe("HEADERS 1 3 end, FIN");
    expect(await say(setting(2, 0))).toBe("");
    expect(await wait(250)).toBe("destroyed");
  },
);
