/** The stream of a channel on simulated paths: what arrives, how fast, and what it does to other traffic. */
import { describe, expect, spyOn, test } from "bun:test";
import { noDeadline } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { streamLimits } from "../../../src/protocol/stream/packets.ts";
import { streamBudgets } from "../../../src/protocol/stream/streams.ts";
import { bodyOf, type End, Path, wideLink } from "./stream-path.ts";

const mebibyte = 1 << 20;
const sumsOf = (bodies: readonly Uint8Array[]) =>
  bodies.map((body) => `${body.length} ${Bun.hash.crc32(body)}`);
const arrivedAt = (end: End) => sumsOf(end.streamed.map(({ body }) => body));

/** Two servers that have measured their round trip. */
function start(options = {}) {
  const path = new Path(options);
  const [one, two] = path.servers();
  one.stream(two, [bodyOf(1)]);
  path.runUntil(() => one.statusOf(two).pendingBytes === 0);
  two.streamed.length = 0;
  return { path, one, two };
}

describe("messages", () => {
  test.each([1, 2, 3, 4, 5, 6])(
    "arrive once, in order and unchanged in both directions, despite loss, copies and reordering (seed %d)",
    (seed) => {
      const random = seededRandom(seed);
      const { path, one, two } = start({ seed });
      Object.assign(path.options, { loss: 0.04 * seed, duplicates: 0.1, jitterMs: 30 });
      const bodies = Array.from({ length: 60 }, (_, at) =>
        bodyOf(random.below([3, 1200, 2400, 20_000][random.below(4)]), at),
      );
      for (const body of bodies) {
        one.stream(two, [body]);
        two.stream(one, [body]);
        path.clock.advance(random.below(5));
      }
      path.runUntil(() => one.statusOf(two).pendingBytes + two.statusOf(one).pendingBytes === 0);
      expect(arrivedAt(two)).toEqual(sumsOf(bodies));
      expect(arrivedAt(one)).toEqual(sumsOf(bodies));
    },
  );

  test("arrive wherever the ends of datagrams and packets fall in headers and tags", () => {
    const { path, one, two } = start();
    const bodies = [];
    for (let length = 1140; length < 1190; length++) {
      bodies.push(bodyOf(length), bodyOf(8 * 1181 - 1200 + length), bodyOf(0));
      one.stream(two, bodies.slice(-3, -2));
      one.stream(two, bodies.slice(-2));
    }
    path.runUntil(() => two.streamed.length === bodies.length);
    expect(arrivedAt(two)).toEqual(sumsOf(bodies));
  });

  test("a large one frees its encrypted and its decrypted copy, but not a packet that contains a whole message", () => {
    const { path, one, two } = start();
    // Packets grow while none is lost.
    one.stream(two, [bodyOf(2 * mebibyte)]);
    path.runUntil(() => two.streamed.pop() !== undefined);
    const { transfer } = ArrayBuffer.prototype;
    let freedBytes = 0;
    using _ = spyOn(ArrayBuffer.prototype, "transfer").mockImplementation(function (length) {
      freedBytes += this.byteLength;
      return transfer.call(this, length);
    });
    const bodies = [bodyOf(mebibyte), bodyOf(10), bodyOf(mebibyte, 1)];
    one.stream(two, bodies);
    path.runUntil(() => two.streamed.length === bodies.length);
    expect(arrivedAt(two)).toEqual(sumsOf(bodies));
    expect(freedBytes / (2 * mebibyte)).toBeWithin(1.5, 2.01);
  });

  test("the largest arrives; a larger one is dropped and counted", () => {
    const { path, one, two } = start();
    const largest = bodyOf(streamLimits.messageBytesMax);
    one.stream(two, [new Uint8Array(largest.length + 1), largest]);
    path.runUntil(() => two.streamed.length > 0);
    expect(arrivedAt(two)).toEqual(sumsOf([largest]));
    expect(one.dropped).toEqual(["unsent-stream-full"]);
  });

  test("a lost one at the end of the stream is sent again after little more than a round trip", () => {
    const { path, one, two } = start();
    for (let count = 0; count < 20; count++) {
      one.stream(two, [bodyOf(9)]);
      path.clock.advance(40);
    }
    path.options.loss = 1;
    one.stream(two, [bodyOf(100)]);
    path.options.loss = 0;
    expect(path.runUntil(() => two.streamed.length === 21)).toBeLessThan(50);
  });

  test("small ones share acknowledgements, and an idle stream has no timer", () => {
    const { path, one, two } = start({ roundTripMs: 2 });
    const before = two.sent.datagrams;
    for (let count = 0; count < 100; count++) {
      one.stream(two, [bodyOf(9)]);
      path.clock.advance(1);
    }
    path.clock.advance(streamBudgets.silenceMsMax);
    expect(two.sent.datagrams - before).toBeLessThanOrEqual(11);
    expect([one, two].map(({ channels }) => channels.nextDeadline)).toEqual([
      noDeadline,
      noDeadline,
    ]);
    expect(one.dropped).toEqual([]);
  });

  test("the status names the oldest one that has not arrived, and those that were not begun can be cancelled", () => {
    const { path, one, two } = start();
    const firstAt = path.clock.now();
    one.stream(two, [bodyOf(mebibyte, 1)]);
    path.clock.advance(1);
    one.stream(two, [bodyOf(mebibyte, 2)]);
    expect(one.statusOf(two).pendingSince).toBe(firstAt);
    one.statusOf(two).cancelUnsent();
    one.stream(two, [bodyOf(7)]);
    path.runUntil(() => one.statusOf(two).pendingSince === noDeadline);
    expect(arrivedAt(two)).toEqual(sumsOf([bodyOf(mebibyte, 1), bodyOf(7)]));
  });
});

describe("speed", () => {
  const link = { bytesPerMs: 25_000 };
  const shareOf = (mebibytes: number, ms: number, bytesPerMs: number) =>
    (mebibytes * mebibyte) / ms / bytesPerMs;

  test("1 MiB between servers takes less than three round trips, also the first time", () => {
    const { one, two } = start();
    expect(one.transfer(two, 1)).toBeLessThan(60);
  });

  test.each([0, 0.01])("with a loss of %d, the stream fills the link and wastes little", (loss) => {
    const { one, two } = start({ loss, bottleneck: link });
    const ms = one.transfer(two, 10);
    expect(shareOf(10, ms, link.bytesPerMs)).toBeGreaterThan(0.7);
    expect(one.sent.bytes / (10 * mebibyte)).toBeLessThan(1.1);
  });

  test("bursts grow on a path without loss", () => {
    const { one, two } = start({ roundTripMs: 2 });
    one.transfer(two, 2);
    const before = two.sent.datagrams;
    const numbers = one.packetCount;
    one.transfer(two, 2);
    expect(one.packetCount - numbers).toBeLessThan((2 * mebibyte) / 50_000);
    expect(two.sent.datagrams - before).toBeLessThan(40);
    expect(one.sent.buffers).toBeLessThan(one.sent.datagrams / 20);
  });

  /** Sends heartbeats during a transfer. Returns their delays. */
  function heartbeatDelays({ path, one, two }, mebibytes: number): number[] {
    const sentAt = [];
    two.datagrams.length = 0;
    one.transfer(two, mebibytes, () => {
      if (path.clock.now() < (sentAt.at(-1) ?? 0) + 60) return;
      sentAt.push(path.clock.now());
      one.ping(two);
    });
    path.clock.advance(1000);
    expect(two.datagrams).toHaveLength(sentAt.length);
    return two.datagrams.map(({ at }, index) => at - sentAt[index]);
  }

  test("behind a slow link with a long queue, heartbeats pass within an election timeout, and soon within a few round trips", () => {
    const delays = heartbeatDelays(start({ bottleneck: { bytesPerMs: 1250 } }), 3);
    expect(Math.max(...delays)).toBeLessThan(500);
    expect(Math.max(...delays.slice(-15))).toBeLessThan(80);
  });

  test("a short queue overflows little", () => {
    const { one, two } = start({ bottleneck: { bytesPerMs: 1250, queueBytes: 30_000 } });
    const ms = one.transfer(two, 3);
    expect(shareOf(3, ms, 1250)).toBeGreaterThan(0.8);
    expect(one.sent.bytes / (3 * mebibyte)).toBeLessThan(1.3);
  });

  test("the rate follows a link that becomes slower, and faster again", () => {
    const ends = start({ bottleneck: { bytesPerMs: 5000 } });
    const { path, one, two } = ends;
    one.transfer(two, 2);
    path.queues.bottleneck = { ...wideLink, bytesPerMs: 1000 };
    expect(Math.max(...heartbeatDelays(ends, 4).slice(-10))).toBeLessThan(100);
    path.queues.bottleneck = { ...wideLink, bytesPerMs: 5000 };
    one.transfer(two, 3);
    expect(shareOf(2, one.transfer(two, 2), 5000)).toBeGreaterThan(0.7);
  });

  test("after a pause, the window follows a round trip that has grown", () => {
    const { path, one, two } = start({ roundTripMs: 1, bottleneck: { bytesPerMs: 5000 } });
    one.transfer(two, 2);
    path.clock.advance(2000);
    path.options.roundTripMs = 100;
    expect(one.transfer(two, 1)).toBeLessThan(600);
  });
});

describe("the size of datagrams", () => {
  test.each([
    [1200, 1200],
    [1400, 1352],
    [1472, 1472],
    [9000, 8952],
  ])(
    "on a path that silently drops more than %d bytes, it becomes %d",
    (datagramBytesMax, found) => {
      const { one, two } = start({ bottleneck: { datagramBytesMax } });
      one.transfer(two, 1);
      expect(one.sent.largest).toBe(found);
    },
  );

  test("if the path begins to drop them later, the stream returns to small ones and goes on", () => {
    const { path, one, two } = start();
    one.transfer(two, 1);
    path.queues.bottleneck = { ...wideLink, datagramBytesMax: 1200 };
    expect(one.transfer(two, 1)).toBeLessThan(500);
  });

  test("that is also noticed if all messages are smaller than the datagrams that worked before", () => {
    const { path, one, two } = start({ bottleneck: { datagramBytesMax: 9000 } });
    one.transfer(two, 1);
    path.clock.advance(100);
    path.queues.bottleneck = wideLink;
    const times = Array.from({ length: 12 }, () => {
      one.stream(two, [bodyOf(4000)]);
      return path.runUntil(() => one.statusOf(two).pendingBytes === 0);
    });
    expect(times.at(-1)).toBeLessThanOrEqual(31);
  });
});

describe("outages", () => {
  test("a cancelled stream sends nothing until the other process is heard again", () => {
    const { path, one, two } = start();
    path.options.loss = 1;
    one.stream(two, [bodyOf(100)]);
    one.statusOf(two).cancelUnsent();
    const before = one.sent.datagrams;
    path.clock.advance(5000);
    expect(one.sent.datagrams).toBe(before);
    path.options.loss = 0;
    two.ping(one);
    expect(path.runUntil(() => two.streamed.length === 1)).toBeLessThan(50);
  });

  test("after a partition, the stream continues as soon as any datagram arrives", () => {
    const { path, one, two } = start();
    path.options.loss = 1;
    one.stream(two, [bodyOf(50_000)]);
    path.clock.advance(5100);
    expect(one.sent.datagrams).toBeLessThan(70);
    path.options.loss = 0;
    two.ping(one);
    expect(path.runUntil(() => two.streamed.length === 1)).toBeLessThan(120);
  });

  test("a silent channel is closed and frees its messages; the next one works", () => {
    const { path, one, two } = start();
    path.options.loss = 1;
    one.stream(two, [bodyOf(50_000)]);
    path.clock.advance(streamBudgets.silenceMsMax + 1);
    expect(one.dropped).toEqual(["stream-failed"]);
    expect(one.statusOf(two)).toBeNull();
    path.options.loss = 0;
    one.connect(two);
    one.stream(two, [bodyOf(9)]);
    path.clock.advance(100);
    expect(arrivedAt(two)).toEqual(sumsOf([bodyOf(9)]));
  });

  test("a restarted process does not get the messages for its predecessor", () => {
    const { path, one, two } = start();
    one.stream(two, [bodyOf(9)]);
    path.runUntil(() => two.streamed.length === 1);
    two.stop();
    const restarted = path.start(2);
    path.clock.advance(200);
    one.connect(restarted);
    one.stream(restarted, [bodyOf(5)]);
    path.clock.advance(2 * streamBudgets.silenceMsMax);
    expect(arrivedAt(restarted)).toEqual(sumsOf([bodyOf(5)]));
  });
});

describe("memory", () => {
  /** A node with clients that have open channels. */
  function withClients(count: number) {
    const path = new Path({ roundTripMs: 2 });
    const node = path.start(1);
    const clients = Array.from({ length: count }, (_, at) => path.start(10 + at, { node: 0 }));
    for (const client of clients) client.connect(node);
    return { path, node, clients };
  }
  const large = new Uint8Array(mebibyte);

  test("messages for clients that do not answer are limited, for each and for all; others get small ones at once, and large ones after a second", () => {
    const { path, node, clients } = withClients(10);
    path.options.loss = 1;
    for (const client of clients) node.stream(client, Array(10).fill(large));
    const pending = clients.map((client) =>
      Math.floor(node.statusOf(client).pendingBytes / mebibyte),
    );
    expect(pending).toEqual([7, 7, 7, 7, 7, 7, 7, 7, 7, 1]);
    for (const client of clients) client.stop();
    path.options.loss = 0;
    const late = path.start(99, { node: 0 });
    late.connect(node);
    node.stream(late, [large, bodyOf(3000)]);
    path.clock.advance(streamBudgets.crowdedSilenceMsMax);
    node.stream(late, [large]);
    path.clock.advance(100);
    expect(late.streamed.map(({ body }) => body.length)).toEqual([3000, mebibyte]);
  });

  test("clients that stop within a message keep another one waiting for a second at most", () => {
    const { path, node, clients } = withClients(65);
    const [last, ...others] = clients;
    for (const client of others) {
      client.stream(node, [large]);
      client.stop();
    }
    path.clock.advance(10);
    last.stream(node, [large]);
    const ms = path.runUntil(() => node.streamed.length === 1);
    expect(ms).toBeGreaterThan(streamBudgets.crowdedSilenceMsMax - 20);
    expect(ms).toBeLessThan(2500);
  });
});
